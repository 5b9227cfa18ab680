/* engines/cdc/group.h: what the members of a cluster group share about their change stream (docs/adr/0061).
 *
 * The primary cuts the stream by ticks: records on all shards at once, which reach the replicas as any write does. So a tick names the
 * same state on every member, and is a position that outlasts a failover. Ticks also carry the slots, when those have changed. */
#ifndef MOON_CDC_GROUP_H
#define MOON_CDC_GROUP_H

#include <pthread.h>
#include <stdatomic.h>

#include "shard/base/slot.h"
#include "shard/engine.h"

struct shard;

enum { /* kinds of WAL records beside CDC_IMAGE; docs/internals/formats/cdc.md */
       CDC_TICK = 2,
       CDC_STATE = 3,
       CDC_MOVE_BEGINS = 4,
       CDC_MOVE_ENDS = 5,
};
#define CDC_GROUP_SLOTS_MAX 256u
#define CDC_TERMS_MAX 1024u
#define CDC_QUIET_MAX 16u

/* These structs are the bytes of the log, too. */
struct cdc_tick {
    uint64_t time, previous; /* µs since 1970; they rise */
    uint64_t term;           /* drawn by the primary for its time in office */
    /* Hash slots arrive here. What follows comes after that tick of their former group. */
    uint64_t after_time;
    uint32_t after_group, zero;
};
struct cdc_term {
    uint64_t term, last; /* Later ticks of that primary did not survive it. */
};
struct group_slot {
    char name[72];
    uint64_t born, acked; /* ticks; 0 until the next one is made */
    uint32_t
        snapshot_node; /* not 0: the consumer is still reading that member's log, up to `born` */
    uint8_t of_cluster, broken;
    uint16_t zero;
    uint64_t owned
        [SLOT_COUNT /
         64]; /* The hash slots of the group at `born`. It is logged only during a cluster's snapshot. */
};

extern struct cdc_group {
    pthread_mutex_t lock; /* of all but the counts at the end */
    struct cdc_tick last;
    /* No change lies between the two ticks of a quiet stretch, so a cursor in it needs no WAL to go on. */
    struct cdc_quiet {
        uint64_t from, to;
    } quiet[CDC_QUIET_MAX];
    uint32_t quiet_count;
    uint64_t arrival; /* The last tick at which hash slots arrived. */
    uint32_t terms_count, slots_count;
    struct cdc_term terms[CDC_TERMS_MAX]; /* that have ended */
    struct group_slot slots[CDC_GROUP_SLOTS_MAX];
    _Atomic uint32_t any_count, cluster_count; /* of slots; any thread */
} cdc_group;
#define EACH_GROUP_SLOT(s)                                                                         \
    for (struct group_slot *s = cdc_group.slots; s < cdc_group.slots + cdc_group.slots_count; s++)

void cdc_group_lock(void);
void cdc_group_unlock(void); /* It renews the counts. */
/* ---- under the lock */
struct group_slot *cdc_group_find(const char *name);
struct group_slot *cdc_group_add(const char *name); /* NULL: there are too many */
void cdc_group_drop(struct group_slot *s);
uint64_t cdc_group_oldest(void); /* the earliest tick that a slot needs; UINT64_MAX: none does */
uint64_t
cdc_group_skip_quiet(uint64_t tick); /* the latest tick that is known to name the same state */
void cdc_group_note_quiet(void);     /* Nothing has changed since the tick before the last. */
bool cdc_group_has_survived(const struct cdc_tick *t);
void cdc_group_end_term(void); /* that of the last tick */
void cdc_group_encode(struct buf *out);

/* ---- on the shard */
void cdc_log_record(struct shard *s, const struct engine_record *u);
/* Inside a group of the log: the effects on this hash slot between the two calls only move it between groups. */
static inline bool cdc_marks_moves(void)
{
    return unlikely(cdc_group.cluster_count > 0);
}
void cdc_mark_move(struct shard *s, uint16_t slot, bool begins);

/* ---- for the engine's table. One shard speaks for the node. */
MUST_CHECK enum rc cdc_group_apply(const struct engine_record *u);
void cdc_group_restate(engine_put *put, void *to);

#endif
