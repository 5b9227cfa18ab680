/* engines/search/query/awaited.h: matching for a query that reads its documents, which may be
 * offloaded. From the first document on disk on, matches wait in a queue while their values are
 * read, so they keep their order and the shard serves others. It runs on the shard's thread. */
#ifndef MOON_SEARCH_QUERY_AWAITED_H
#define MOON_SEARCH_QUERY_AWAITED_H

#include "engines/search/query/find.h"

struct awaited {
    /* The caller sets these four, and the rest starts zeroed. */
    const struct index *ix;
    void (*take)(void *ctx, const struct doc *doc, double score, double distance);
    /* True if `take` would read this document. */
    bool (*reads)(void *ctx, const struct db_key *key, double score, double distance);
    void *ctx;
    struct buf queue;
    size_t taken, fetched; /* Offsets into the queue. */
    uint32_t ahead;        /* The matches between those two. */
    bool matched;
};
/* Like match_step(): returns true if there is more to do. */
bool awaited_step(struct awaited *a, struct match *m, uint64_t until);
void awaited_free(struct awaited *a);

#endif
