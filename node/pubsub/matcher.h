/* node/pubsub/matcher.h: finds the patterns that match a channel, or the prefixes of a key, without trying all of them. Used by
 * one thread at a time, or read by several. */
#ifndef MOON_NODE_PUBSUB_MATCHER_H
#define MOON_NODE_PUBSUB_MATCHER_H

#include "node/pubsub/book.h"

struct matcher {
    /* Pages that begin and end with the same literal bytes are one group, which holds their addresses. */
    struct book groups;
    /* The pairs of lengths that these beginnings and ends have, each with its number of pages. */
    struct idset shapes;
};

/* `globs`: the names of this matcher are patterns, else prefixes. The page stays where it is until it is dropped. False: no memory. */
MUST_CHECK bool matcher_add(struct matcher *m, bool globs, const struct page *p);
void matcher_drop(struct matcher *m, bool globs, const struct page *p);
/* `each` must not change the matcher. */
void matcher_each(const struct matcher *m, bool globs, struct bytes text,
                  void (*each)(void *ctx, const struct page *p), void *ctx);

#endif
