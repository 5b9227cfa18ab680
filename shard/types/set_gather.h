/* shard/types/set_gather.h: the temporary result of a union or difference: distinct members from
 * several sets, each with a score. It is an array in the order of arrival, with an optional hash
 * index for lookups. Members are borrowed from their values, except those in the caller's buffer,
 * which are copied. It does not depend on any encoding. */
#ifndef MOON_TYPES_SET_GATHER_H
#define MOON_TYPES_SET_GATHER_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

struct gather_entry {
    const uint8_t *data;
    uint64_t hash; /* Set only if the gather has an index. */
    double score;
    uint32_t len;
};
struct gather_text; /* A block of copied members. */
struct gather {
    struct gather_entry *entries;
    /* Each place has hash bits 32–63 and the entry's number + 1, or 0 if free. NULL without an
     * index. */
    uint64_t *index;
    struct gather_text *texts;
    uint32_t count, cap;
    uint32_t mask; /* The size of the index, minus 1. */
};

static inline struct bytes gather_member(const struct gather_entry *e)
{
    return bytes_view(e->data, e->len);
}

/* Initializes an empty gather with space for `expected` entries. It grows as needed. Returns false,
 * with nothing to free, if memory runs out. */
MUST_CHECK bool gather_init(struct gather *g, uint64_t expected, bool indexed);
void gather_free(struct gather *g);
/* Prefetches the index position for a member with this hash. */
void gather_prefetch(const struct gather *g, uint64_t hash);
/* Returns NULL if the member is missing. It needs the index, as gather_put() does. */
const struct gather_entry *gather_find(const struct gather *g, uint64_t hash, struct bytes member);
/* Returns the member's entry, which is added with score 0 if needed (*added_out), and is valid
 * until the next one is added. Set `copied` if the member's bytes do not last. Returns NULL, with
 * nothing changed, if memory runs out. */
MUST_CHECK struct gather_entry *gather_put(struct gather *g, uint64_t hash, struct bytes member,
                                           bool copied, bool *added_out);
/* Like gather_put(), for a gather without an index and a member that is known to be new. */
MUST_CHECK struct gather_entry *gather_append(struct gather *g, struct bytes member, bool copied);
/* Sorts by score and then by member, which invalidates the index. It takes nearly O(n) if the
 * entries came as a few sorted runs. Returns false if memory runs out. */
MUST_CHECK bool gather_sort(struct gather *g);

#endif
