/* node/cluster/migration/export.h: the source's side of an atomic slot migration. Each shard queues a
 * snapshot of the slots, and their later changes, in its lane (export.c). A driver thread sends
 * the queues to the target and proposes each step to the Raft log (driver.c). A node runs one
 * export at a time. */
#ifndef MOON_NODE_CLUSTER_MIGRATION_EXPORT_H
#define MOON_NODE_CLUSTER_MIGRATION_EXPORT_H

#include "node/cluster/migration/migration_priv.h"
#include "node/data/replication/group/wire.h"
#include "shard/snapshot/effects.h"

struct export_queue {
    struct byte_window records;
    uint64_t sent;
    _Atomic uint64_t unsent; /* Bytes not yet sent. May be read without the lock. */
};
/* A lane is one worker's share of the export: its queues of data for the target. */
struct export_lane {
    pthread_mutex_t lock; /* Guards both queues. */
    struct export_queue snapshot, changes;
    atomic_bool walks, tapped;
    struct snap_effects walk;
    struct shard_tap tap;
};
static inline struct export_lane *export__lane(uint32_t worker)
{
    return module_state(node.workers[worker], migration_export);
}

enum export_stage {
    EXPORT_IDLE,
    EXPORT_CONNECTS,
    EXPORT_WANTS_SNAPSHOT,
    EXPORT_STREAMS,
    EXPORT_OVER
};
extern struct slot_export {
    /* Set by worker 0 before the thread starts. */
    struct slotmap *map;                    /* The export holds a reference to this map. */
    const struct topo_migration *migration; /* Points into `map`. */
    uint64_t slots[SLOT_COUNT / 64];
    pthread_t thread;

    _Atomic uint32_t stage;
    const char *_Atomic fault; /* If set, the static reason why the migration must be aborted. */
    atomic_bool interrupted;
    _Atomic uint64_t planned; /* Identifies the migration that the statistics below describe. */
    _Atomic uint64_t sent_bytes, pause_ms; /* Statistics for the status commands. */
} slot_export;

void *export__drive(void *unused);

static inline bool effect_is_of_key(uint32_t op)
{
    return op != OP_TX && op != OP_SOME && (op < OP_FLUSHDB || op > OP_SWAPDB) &&
           (op < OP_FUNCTION_LOAD || op > OP_FUNCTION_FLUSH);
}

#endif
