/* engines/search/index/coverage.h: finds the indexes whose prefixes cover a key, without looking at the others.
 *
 * The prefixes of all indexes are kept sorted. Each links to the nearest one before it that it begins with, so one binary
 * search and a walk along those links give all prefixes of a key. */
#ifndef MOON_SEARCH_INDEX_COVERAGE_H
#define MOON_SEARCH_INDEX_COVERAGE_H

#include "engines/search/index/index.h"

struct covered {
    struct index *index;
    /* The scope of the index and one of its prefixes. The entry owns the bytes. */
    struct bytes prefix;
    /* The nearest earlier entry that this prefix begins with, and the nearest such one that is shorter. Either may be NULL. */
    const struct covered *next, *shorter;
    uint8_t db;
};

struct coverage { /* A zeroed coverage is empty. */
    struct covered *v;
    uint32_t count, cap;
};

void coverage_add(struct coverage *c, struct index *ix);
void coverage_remove(struct coverage *c, const struct index *ix);
void coverage_free(struct coverage *c);

/* The start of a list, linked by `next`, that has every index that covers the key once. Only a change of the catalog changes
 * its order. An index outside of workspaces is also listed for their keys: definition_covers() has the last word. */
const struct covered *coverage_find(const struct coverage *c, const struct db_key *key);

/* `ix` takes the place of `old`, which has the same prefixes. */
void coverage_replace(struct coverage *c, const struct index *old, struct index *ix);

#endif
