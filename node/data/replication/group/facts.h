/* node/data/replication/group/facts.h: describes a shard's keys in short slices, and checks such facts
 * against another copy. Facts hold at the position of a stream at which they are sent. Replicas
 * (compare.c) and a second site (node/data/site/compare.c) are both compared in this way. The format is in
 * node/data/replication/group/FORMAT.md. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_FACTS_H
#define MOON_NODE_DATA_REPLICATION_GROUP_FACTS_H

#include "shard/exec/shard.h"
#include "shard/types/section.h"

/* ---- Describing, on the shard's thread. */

/* How far the description of one shard for one copy has come. */
struct facts_round {
    /* When the round began, and when its next slice may run. A began_ns of 0 resets the round. */
    uint64_t began_ns, rest_ns;
    uint32_t db, next_slot; /* A `db` of DATABASES_MAX means that it has ended. */
    bool is_in_slot;        /* `cursor` walks the slot before next_slot. */
    uint64_t cursor;
    /* The large values at the cursor are described in parts, in the order of their keys' hashes. */
    bool is_in_large;
    uint64_t large_hash, parts_left;
    uint32_t loads; /* How often the present one has been read from the disk. */
    struct value_section part;
};
struct facts_style {
    uint32_t rest_factor;  /* The pause after a slice, as a multiple of its CPU time. */
    uint32_t byte_rest_ns; /* The least pause for each byte of it. */
    bool by_key;           /* The copy has other tag rules, so it cannot check sums of slots. */
};
/* Appends a slice of facts, if one is due. Returns the milliseconds until the round's next slice, or
 * 0 if there is no hurry. */
uint64_t facts_describe(const struct shard *s, struct facts_round *round, struct facts_style style,
                        struct buf *out);

/* ---- Checking, on each shard of the copy. */

struct facts_check {
    const struct shard *shard;
    uint32_t flow, flows; /* Which of the primary's shards the facts are about. */
    /* The remaining fields are for a second site, and are zero on a replica. `slots` is a bitmap of
     * the source's slots that have been copied up to this position. */
    const uint8_t *slots;
    bool (*is_here)(uint16_t slot); /* Tells whether this node has all keys of one of its slots. */
    bool has_other_rules;
    struct buf *differing_out; /* It receives a uint16_t for each slot that differs. */
};
void facts_check(const struct facts_check *c, struct bytes facts);

/* ---- What the checks have found. Any thread may call these functions. */

/* Returns when the oldest difference that is not repaired was found, or 0. */
uint64_t facts_found_ms(void);
void facts_add_differing(uint64_t slots_out[static SLOT_COUNT / 64]);
/* Appends the first slots that differ, and returns the number of all. */
uint32_t facts_name_differing(struct buf *out);
/* Forgets the differences in a bitmap of slots. NULL forgets all, and when rounds have ended. */
void facts_forget(const uint8_t *slots);
struct info_writer;
void facts_info(struct info_writer *w);

#endif
