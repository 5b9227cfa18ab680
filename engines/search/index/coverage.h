/* engines/search/index/coverage.h: finds the indexes whose prefixes cover a key, without checking
 * every index.
 *
 * The prefixes of all indexes are kept sorted. Each entry links to the nearest earlier entry that
 * is a prefix of it. So one binary search and a walk along those links find all prefixes that match
 * a key. */
#ifndef MOON_SEARCH_INDEX_COVERAGE_H
#define MOON_SEARCH_INDEX_COVERAGE_H

#include "engines/search/index/index.h"

struct covered {
    struct index *index;
    /* The index's workspace prefix followed by one of its key prefixes. The entry owns the
     * bytes. */
    struct bytes prefix;
    /* `next` is the nearest earlier entry that is a prefix of this one or equal to it. `shorter` is
     * the nearest one that is a proper prefix. Either may be NULL. */
    const struct covered *next, *shorter;
    uint8_t db;
};

struct coverage { /* A zeroed coverage is empty. */
    struct covered *v;
    uint32_t count, cap;
};

/* Returns the most that coverage_add() keeps for an index with this definition. */
size_t coverage_bytes(const struct definition *def);
void coverage_add(struct coverage *c, struct index *ix);
void coverage_remove(struct coverage *c, const struct index *ix);
void coverage_free(struct coverage *c);

/* Returns a list, linked by `next`, in which every index that covers the key appears once. Its
 * order changes only with the catalog. An index outside all workspaces is also listed for keys of
 * workspaces, so confirm each entry with definition_covers(). */
const struct covered *coverage_find(const struct coverage *c, const struct db_key *key);

/* `ix` takes the place of `old`, which has the same prefixes. */
void coverage_replace(struct coverage *c, const struct index *old, struct index *ix);

#endif
