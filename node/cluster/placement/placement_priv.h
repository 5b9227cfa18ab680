/* node/cluster/placement/placement_priv.h: what the files of node/cluster/placement share. The state belongs to
 * worker 0. A slice is a step of a millisecond or two, during which all shards are paused. */
#ifndef MOON_NODE_CLUSTER_PLACEMENT_PLACEMENT_PRIV_H
#define MOON_NODE_CLUSTER_PLACEMENT_PLACEMENT_PRIV_H

#include "node/cluster/member/cluster.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/placement/placement.h"

/* ---- Rounds, which every worker runs between two batches of requests (rounds.c). */

typedef bool round_step(struct worker *w); /* Returns false to be called again. */
void rounds__begin(round_step *step);
bool rounds__run(void);
/* Raises, closes or lowers the fence. Returns true if it is at rest, either closed or down. */
bool rounds__follow_fence(struct worker *w, const struct tag_rules *active,
                          const struct tag_rules *wanted);

/* ---- This node's keys that move (keys.c). */

extern struct moving {
    uint64_t attempt;
    struct tag_rules to;
    _Atomic uint64_t keys, bytes; /* What the scan has found. */
    _Atomic uint64_t freed;       /* The memory of the keys that leave this group. */
    _Atomic uint64_t handled;
    bool sends_nothing; /* The other groups take no part, so only keys that stay here are packed. */
    bool skips_foreign; /* The keys that leave were sent before. */
    bool is_receiving;  /* Other primaries may send parcels of this attempt. */
    bool has_parcels;
    bool keeps_queues; /* The agent's changes must not rename a queue's dead letters. */
    char refusal[400]; /* Why the keys cannot move, or empty. */
} moving;

/* Forgets the noted keys and what was packed. With `notes` it begins to note them anew. */
void keys__reset(bool notes);
round_step keys__scan;
struct rules_watched keys__watched(void); /* Returns the sum of all shards. */
bool keys__first(struct db_key *out);     /* Returns false if no key is noted. */
/* These two run a slice, and return true when all noted keys are done. */
bool keys__pack(const struct slotmap *map, uint16_t own_group, uint64_t until_ns);
bool keys__delete(uint64_t until_ns);
/* Between these two, changes are one transaction, and neither history nor events. */
void keys__begin_writing(void);
void keys__end_writing(void);
/* Applies an effect on the key in args[0]. */
MUST_CHECK bool keys__apply(uint8_t db, uint32_t opcode, const struct bytes *args, uint32_t argc);
PRINTF_LIKE(1, 2) void keys__refuse(const char *format, ...);
struct key_text { /* A key as an error shows it. */
    char text[64];
};
struct key_text keys__text(struct bytes key);

/* ---- Parcels (parcels.c). */

/* Adds a WAL record to what a group will be sent. */
void parcels__add(uint16_t group, const struct journal_head *head, const struct bytes *args,
                  uint32_t argc);
bool parcels__are_due(void); /* Returns true if enough is packed for a message. */
/* Sends the next message, or stores it if it is for this group. Returns true once nothing is left. */
bool parcels__send(struct worker *w);
bool parcels__are_in_flight(void);
uint64_t parcels__sent(void); /* Returns a counter of the messages that have arrived. */
void parcels__reset(void);
void parcels__close(void);
/* These two run a slice, and return true when no such parcel is left. */
bool parcels__unpack(uint64_t until_ns);
bool parcels__drop_others(uint64_t until_ns); /* Deletes those of other attempts. */

/* ---- Measuring slots (crowding.c), on every worker. */

void crowding__measure(struct worker *w, int64_t now_ms);
module_step crowding__follow_growth;
void crowding__show(struct buf *info);

static inline struct shard *shard_of_key(const struct db_key *key)
{
    return &node.workers[slot_shard(key->slot, node.shards)]->shard;
}
static inline bool slice_is_over(uint64_t until_ns)
{
    return clock_mono_ns(&clock_real) >= until_ns;
}

#endif
