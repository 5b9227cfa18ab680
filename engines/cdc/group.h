/* engines/cdc/group.h: what the members of a group share about their change stream (node/data/DESIGN.md).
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

enum { /* The kinds of WAL records besides CDC_IMAGE; see engines/cdc/FORMAT.md. */
       CDC_TICK = 2,
       CDC_STATE = 3,
       CDC_MOVE_BEGINS = 4,
       CDC_MOVE_ENDS = 5,
       CDC_SHIFT_BEGINS = 6, /* A key changes its slot within the group, up to CDC_MOVE_ENDS. */
       CDC_NOTE = 7,         /* Its second argument is a struct standby_note. */
};
#define CDC_GROUP_SLOTS_MAX 256u
#define CDC_TERMS_MAX 1024u
#define CDC_QUIET_MAX 16u

/* These structs are also the format in the WAL. */
struct cdc_tick {
    uint64_t time, previous; /* Ticks are named by rising times, in µs since 1970. */
    uint64_t term;           /* A random number that identifies this primary's tenure. */
    /* Set when hash slots have migrated here. Consumers must read this tick of the slots' former
     * group before they read on. */
    uint64_t after_time;
    uint32_t after_group, zero;
};
struct cdc_term {
    /* `last` is the term's last surviving tick. Later ticks were lost with its primary. */
    uint64_t term, last;
};
struct group_slot {
    char name[72];
    /* The slot's first tick and its last acknowledged tick. `born` is 0 until the next tick is
     * made. */
    uint64_t born, acked;
    /* If not 0, the consumer is still reading that member's WAL, up to `born`. */
    uint32_t snapshot_node;
    uint8_t of_cluster, broken;
    uint8_t was_widened; /* It was a slot of the snapshot's node, whose cursors lead into it. */
    uint8_t zero;
    uint64_t owned
        [SLOT_COUNT /
         64]; /* The hash slots of the group at `born`. It is logged only during a cluster's snapshot. */
};

extern struct cdc_group {
    pthread_mutex_t lock; /* Guards all fields except any_count and cluster_count. */
    struct cdc_tick last;
    /* A quiet stretch is a range of ticks without any change. A consumer whose cursor is in the
     * range can skip to its end without reading the WAL. */
    struct cdc_quiet {
        uint64_t from, to;
    } quiet[CDC_QUIET_MAX];
    uint32_t quiet_count;
    uint64_t arrival; /* The last tick at which hash slots migrated into this group. */
    uint32_t terms_count, slots_count;
    struct cdc_term terms[CDC_TERMS_MAX]; /* The terms that have ended. */
    struct group_slot slots[CDC_GROUP_SLOTS_MAX];
    /* The number of all CDC slots, and of the unbroken cluster-wide ones. Any thread may read
     * them. */
    _Atomic uint32_t any_count, cluster_count;
} cdc_group;
#define EACH_GROUP_SLOT(s)                                                                         \
    for (struct group_slot *s = cdc_group.slots; s < cdc_group.slots + cdc_group.slots_count; s++)

/* Returns a nonzero number for a group or node, made from the first bytes of its ID. */
static inline uint32_t stream_number(const void *id)
{
    const uint8_t *b = id;
    uint32_t number = (uint32_t)b[0] << 24 | (uint32_t)b[1] << 16 | (uint32_t)b[2] << 8 | b[3];
    return number != 0 ? number : 1;
}

void cdc_group_lock(void);
void cdc_group_unlock(void); /* Also recomputes any_count and cluster_count. */
/* ---- Functions that require the lock. */
struct group_slot *cdc_group_find(const char *name);
struct group_slot *cdc_group_add(const char *name); /* Returns NULL if there are too many slots. */
void cdc_group_drop(struct group_slot *s);
uint64_t cdc_group_oldest(void); /* Returns the earliest tick that a slot needs, or UINT64_MAX. */
/* Returns the end of the quiet stretch that contains `tick`, or `tick` itself if there is none. */
uint64_t cdc_group_skip_quiet(uint64_t tick);
void cdc_group_note_quiet(void); /* Records that nothing changed between the last two ticks. */
bool cdc_group_has_survived(const struct cdc_tick *t);
void cdc_group_end_term(void); /* Ends the term of the last tick. */
void cdc_group_encode(struct buf *out);

/* ---- Functions that run on a shard. */
void cdc_log_record(struct shard *s, const struct engine_record *u);
/* Returns true if migrations must put cdc_mark_move() marks around their effects. The marks tell
 * CDC readers that those effects only move a hash slot between groups, and are not client
 * writes. */
static inline bool cdc_marks_moves(void)
{
    return unlikely(cdc_group.cluster_count > 0);
}
void cdc_mark_move(struct shard *s, uint16_t slot, bool begins);

/* ---- Engine hooks. Shard 0 handles these records for the whole node. */
MUST_CHECK enum rc cdc_group_apply(const struct engine_record *u);
void cdc_group_restate(engine_put *put, void *to);

#endif
