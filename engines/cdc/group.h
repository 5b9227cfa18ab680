/* engines/cdc/group.h: what the members of a group share about their change stream (docs/adr/0061).
 *
 * The primary divides the stream by ticks: records on all shards at once, which reach the replicas
 * like any write. So a tick names the same state on every member, and is a position that survives a
 * failover. Ticks also carry the CDC slots, when those have changed. */
#ifndef MOON_CDC_GROUP_H
#define MOON_CDC_GROUP_H

#include <pthread.h>
#include <stdatomic.h>

#include "shard/base/slot.h"
#include "shard/engine.h"

struct shard;

enum { /* The kinds of WAL records besides CDC_IMAGE; see docs/internals/formats/cdc.md. */
       CDC_TICK = 2,
       CDC_STATE = 3,
       CDC_MOVE_BEGINS = 4,
       CDC_MOVE_ENDS = 5,
};
#define CDC_GROUP_SLOTS_MAX 256u
#define CDC_TERMS_MAX 1024u
#define CDC_QUIET_MAX 16u

/* These structs are also the format in the WAL. */
struct cdc_tick {
    uint64_t time, previous; /* Ticks are named by rising times, in µs since 1970. */
    uint64_t term;           /* A random number that identifies this primary's tenure. */
    /* Set when hash slots arrive here: what follows comes after this tick of their former group. */
    uint64_t after_time;
    uint32_t after_group, zero;
};
struct cdc_term {
    uint64_t term, last; /* That primary's ticks after `last` were lost with it. */
};
struct group_slot {
    char name[72];
    uint64_t born, acked; /* These are ticks. `born` is 0 until the next tick is made. */
    /* If not 0, the consumer is still reading that member's WAL, up to `born`. */
    uint32_t snapshot_node;
    uint8_t of_cluster, broken;
    uint16_t zero;
    uint64_t owned
        [SLOT_COUNT /
         64]; /* The hash slots of the group at `born`. It is logged only during a cluster's snapshot. */
};

extern struct cdc_group {
    pthread_mutex_t lock; /* It guards all fields but the counts at the end. */
    struct cdc_tick last;
    /* No change lies between the two ticks of a quiet stretch, so a cursor in it needs no WAL to go on. */
    struct cdc_quiet {
        uint64_t from, to;
    } quiet[CDC_QUIET_MAX];
    uint32_t quiet_count;
    uint64_t arrival; /* The last tick at which hash slots arrived. */
    uint32_t terms_count, slots_count;
    struct cdc_term terms[CDC_TERMS_MAX]; /* The terms that have ended. */
    struct group_slot slots[CDC_GROUP_SLOTS_MAX];
    _Atomic uint32_t any_count, cluster_count; /* The numbers of CDC slots, for any thread. */
} cdc_group;
#define EACH_GROUP_SLOT(s)                                                                         \
    for (struct group_slot *s = cdc_group.slots; s < cdc_group.slots + cdc_group.slots_count; s++)

void cdc_group_lock(void);
void cdc_group_unlock(void); /* It also updates the counts. */
/* ---- under the lock */
struct group_slot *cdc_group_find(const char *name);
struct group_slot *cdc_group_add(const char *name); /* Returns NULL if there are too many slots. */
void cdc_group_drop(struct group_slot *s);
uint64_t cdc_group_oldest(void); /* Returns the earliest tick that a slot needs, or UINT64_MAX. */
/* Returns the latest tick that is known to name the same state. */
uint64_t cdc_group_skip_quiet(uint64_t tick);
void cdc_group_note_quiet(void); /* Nothing has changed since the tick before the last. */
bool cdc_group_has_survived(const struct cdc_tick *t);
void cdc_group_end_term(void); /* Ends the term of the last tick. */
void cdc_group_encode(struct buf *out);

/* ---- on the shard */
void cdc_log_record(struct shard *s, const struct engine_record *u);
/* Within a record group, the effects on a hash slot between two such marks only move it between
 * groups. */
static inline bool cdc_marks_moves(void)
{
    return unlikely(cdc_group.cluster_count > 0);
}
void cdc_mark_move(struct shard *s, uint16_t slot, bool begins);

/* ---- for the engine's table. One shard speaks for the node. */
MUST_CHECK enum rc cdc_group_apply(const struct engine_record *u);
void cdc_group_restate(engine_put *put, void *to);

#endif
