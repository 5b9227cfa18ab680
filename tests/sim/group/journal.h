/* tests/sim/group/journal.h: a model of the writing and replaying calls of shard/journal/journal.h, linked in their place:
 * real WAL records in memory, without frames and files, under `appendfsync everysec`. */
#ifndef MOON_TESTS_SIM_GROUP_JOURNAL_H
#define MOON_TESTS_SIM_GROUP_JOURNAL_H

#include "shard/journal/journal.h"

#define WORLD_SHARDS_MAX 3u

struct world_node;

/* TRUNCATED and REPAIRED both shorten one WAL at a random point. Only a repair leaves a mark that
 * the node can see. */
enum damage { UNDAMAGED, EMPTIED, TRUNCATED, REPAIRED, ROLLED_BACK, DAMAGES };

struct journal {
    struct buf records;
    size_t written, syncing, durable; /* Byte positions in the WAL's records. */
    bool in_group, joins;
};
struct journal_set {
    struct journal logs[WORLD_SHARDS_MAX];
    struct buf recovered; /* the surviving WAL records of earlier processes */
    struct buf snapshot;  /* `recovered` as it was at an earlier moment */
    bool was_cut;
};

/* Completes the pending sync. Returns false if there is none. */
bool disk_complete_sync(struct journal *j);
/* Call this when the node's process has ended. It keeps only the records that recovery would
 * keep. */
void disk_crash(struct world_node *n, bool power_loss, enum damage damage);
void disk_take_snapshot(struct world_node *n);
void disk_close_logs(struct journal_set *disk);

#endif
