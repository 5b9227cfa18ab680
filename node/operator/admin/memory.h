/* node/operator/admin/memory.h: the memory figures that MEMORY and INFO share. Any worker may read them. */
#ifndef MOON_NODE_OPERATOR_ADMIN_MEMORY_H
#define MOON_NODE_OPERATOR_ADMIN_MEMORY_H

#include <stdint.h>

/* Returns the memory used once the shards were set up, before any data was loaded. */
uint64_t memory_at_start(void);
/* Returns the highest `used` ever passed to this function. The peak is thus sampled only when it
 * is asked for. */
uint64_t memory_peak(uint64_t used);

/* The memory of the replication streams. As in Redis, the part beyond repl-backlog-size is
 * attributed to lagging replicas. node/data/replication sets the callback at startup. */
struct replication_memory {
    uint64_t backlog, replicas;
};
extern struct replication_memory (*memory_of_replication)(void);

/* The breakdown of resident memory that INFO, MEMORY DOCTOR, the metrics and the console all
 * show. The kinds add up to `resident`. */
#define MEMORY_KINDS 12u
struct memory_account {
    uint64_t resident;
    struct memory_kind {
        const char *name;
        uint64_t bytes;
    } kinds[MEMORY_KINDS];
};
void memory_account_read(struct memory_account *out);

#endif
