/* engines/search/query/show.h: HIGHLIGHT and SUMMARIZE: how FT.SEARCH presents the text of its
 * hits. */
#ifndef MOON_SEARCH_QUERY_SHOW_H
#define MOON_SEARCH_QUERY_SHOW_H

#include "engines/search/index/index.h"
#include "engines/search/query/query.h"
#include "engines/search/text/highlight.h"

/* One HIGHLIGHT or SUMMARIZE option. Each can be given several times, with different FIELDS. */
struct show_option {
    const struct show_option *before;
    /* The FIELDS list. If empty, the option applies to all TEXT fields that no other occurrence
     * names. */
    struct args names;
    struct summary how; /* HIGHLIGHT sets only the opening and closing tags. */
};
struct show {
    /* The last occurrence of each option, or NULL. */
    const struct show_option *highlight, *summarize;
};
/* Parses one of the two options, and sets *took if it was one. Returns false with an error in
 * `why`. */
MUST_CHECK bool show_read(struct show *s, struct args *a, struct arena *arena, struct buf *why,
                          bool *took);

/* Looks up the query's words in one shard. Returns NULL if no field needs highlighting or
 * summarizing. The result points into the index, so it must be closed in the slice that opened
 * it. */
struct highlighter *show_open(const struct show *s, const struct index *ix, const struct query *q);
/* Highlights and summarizes a field's value. `name` is the field's name or path. A changed value is
 * built in `out`. Returns false if the work budget refuses it. */
bool show_value(const struct show *s, struct highlighter *h, const struct definition *d,
                struct bytes name, struct bytes *value, struct buf *out);

#endif
