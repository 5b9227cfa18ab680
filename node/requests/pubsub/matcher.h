/* node/requests/pubsub/matcher.h: finds the patterns that match a channel, or the prefixes of a key,
 * without trying all of them. Several threads may read a matcher at once, but a change needs
 * exclusive access. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_MATCHER_H
#define MOON_NODE_REQUESTS_PUBSUB_MATCHER_H

#include "node/requests/pubsub/book.h"

struct matcher {
    /* Patterns with the same literal prefix and suffix form a group, which holds the addresses of
     * their entries (struct page). */
    struct book groups;
    /* The distinct pairs of prefix and suffix lengths, each with its number of patterns. */
    struct idset shapes;
};

/* Adds a name's entry (page), which must stay at its address until it is dropped. `globs` says
 * whether this matcher's names are patterns or prefixes. Returns false if memory runs out. */
MUST_CHECK bool matcher_add(struct matcher *m, bool globs, const struct page *p);
void matcher_drop(struct matcher *m, bool globs, const struct page *p);
/* Calls `each` for every entry whose name matches `text`. The patterns share the steps of one
 * command, and `undecided` gets those for which too few are left; it may be NULL for prefixes.
 * Neither function may change the matcher. */
typedef void matcher_found(void *ctx, const struct page *p);
void matcher_each(const struct matcher *m, bool globs, struct bytes text, matcher_found *each,
                  matcher_found *undecided, void *ctx);

#endif
