/* node/data/replication/hooks.h: lets any thread ask a worker to do replication work, by setting a
 * wake-up reason that the worker handles at the end of its event-loop iteration. It also
 * declares a few helpers shared by this folder. */
#ifndef MOON_NODE_DATA_REPLICATION_HOOKS_H
#define MOON_NODE_DATA_REPLICATION_HOOKS_H

#include "node/data/replication/role.h"

enum replication_wake {
    WAKE_DEMOTED = 1 << 0,  /* The node has become a replica. */
    WAKE_WAITERS = 1 << 1,  /* Clients blocked in WAIT may be ready for their reply. */
    WAKE_FEED = 1 << 2,     /* The worker has collected effects for the backlog. */
    WAKE_REPLICAS = 1 << 3, /* The worker's replicas can be sent more, or must be closed. */
    WAKE_STAGING = 1 << 4,  /* Keys of a full sync have arrived. */
    WAKE_CONTROL = 1 << 5,  /* Worker 0 has node-wide work to do (psync/control.h). */
    WAKE_SYNC = 1 << 7,     /* Another node waits for a sync of the WAL. */
};
/* Wakes the workers in the bit mask. Each handles `why` at the end of its next event-loop
 * iteration. Any thread may call it. */
void replication_wake(uint64_t workers, enum replication_wake why);

/* Validates and copies a host. Only characters of host names and addresses are allowed, because
 * the text ends up in INFO and the configuration file. */
MUST_CHECK bool replication_read_host(struct bytes text, char out[static ROLE_HOST_BYTES]);
MUST_CHECK bool replication_read_port(struct bytes text, uint32_t *out);
/* Returns true if Moon would stay below 90% of the machine's or container's memory after
 * allocating more_bytes. */
bool replication_memory_fits(uint64_t more_bytes);

#endif
