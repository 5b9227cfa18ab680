/* engines/search/query/awaited.h: runs a query whose caller reads the matching documents, which may
 * be offloaded. Once a match is on disk, it and all later matches wait in a queue while their
 * values are read. So they keep their order, and the shard serves other clients meanwhile. Runs on
 * the shard's thread. */
#ifndef MOON_SEARCH_QUERY_AWAITED_H
#define MOON_SEARCH_QUERY_AWAITED_H

#include "engines/search/query/find.h"

struct awaited {
    /* The caller sets ix, take, reads and ctx, and zeroes the rest. */
    const struct index *ix;
    void (*take)(void *ctx, const struct doc *doc, double score, double distance);
    /* True if `take` would read this document. */
    bool (*reads)(void *ctx, const struct db_key *key, double score, double distance);
    void *ctx;
    struct buf queue;
    /* Offsets into `queue`: the end of the matches passed to `take`, and the end of those
     * prefetched. */
    size_t taken, fetched;
    uint32_t ahead; /* The number of matches that are prefetched but not yet taken. */
    bool matched;
};
/* Like match_step(): returns true if there is more to do. */
bool awaited_step(struct awaited *a, struct match *m, uint64_t until);
void awaited_free(struct awaited *a);

#endif
