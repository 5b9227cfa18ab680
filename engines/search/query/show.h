/* engines/search/query/show.h: HIGHLIGHT and SUMMARIZE: how FT.SEARCH shows the text of what it found. */
#ifndef MOON_SEARCH_QUERY_SHOW_H
#define MOON_SEARCH_QUERY_SHOW_H

#include "engines/search/index/index.h"
#include "engines/search/query/query.h"
#include "engines/search/text/highlight.h"

struct show {
    bool highlights, summarizes;
    struct args highlighted, summarized; /* names of fields; none: all of TEXT */
    struct bytes open, close;
    struct summary summary;
};
/* Takes one of the two options. *took: it was one. False: `why`. */
MUST_CHECK bool show_read(struct show *s, struct args *a, struct buf *why, bool *took);

/* What the words of the query are in one shard; NULL: all is shown as it is. It reads the index, so it is closed in the slice
 * that opened it. */
struct highlighter *show_open(const struct show *s, const struct index *ix, const struct query *q);
/* The value of a field, by its name or its path, as it is to be shown; `out` holds what is new. */
struct bytes show_value(const struct show *s, const struct highlighter *h,
                        const struct definition *d, struct bytes name, struct bytes value,
                        struct buf *out);

#endif
