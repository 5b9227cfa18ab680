/* engines/search/query/show.h: HIGHLIGHT and SUMMARIZE: how FT.SEARCH shows the text of what it found. */
#ifndef MOON_SEARCH_QUERY_SHOW_H
#define MOON_SEARCH_QUERY_SHOW_H

#include "engines/search/index/index.h"
#include "engines/search/query/query.h"
#include "engines/search/text/highlight.h"

/* Each option can be given several times, with other FIELDS. */
struct show_option {
    const struct show_option *before;
    struct args names;  /* If there are none, it is for the TEXT fields that no other names. */
    struct summary how; /* HIGHLIGHT sets only the marks. */
};
struct show {
    const struct show_option *highlight, *summarize; /* The last of each, or NULL. */
};
/* Parses one of the two options, and sets *took if it was one. Returns false with an error in
 * `why`. */
MUST_CHECK bool show_read(struct show *s, struct args *a, struct arena *arena, struct buf *why,
                          bool *took);

/* Looks up the query's words in one shard. Returns NULL if everything is shown as it is. It reads
 * the index, so it must be closed in the slice that opened it. */
struct highlighter *show_open(const struct show *s, const struct index *ix, const struct query *q);
/* The value of a field, by its name or its path, as it is to be shown; `out` holds what is new. */
struct bytes show_value(const struct show *s, struct highlighter *h, const struct definition *d,
                        struct bytes name, struct bytes value, struct buf *out);

#endif
