/* node/replication/part.h: how other threads get a worker to do something for replication; small things that
 * the files of this folder share. */
#ifndef MOON_NODE_REPLICATION_PART_H
#define MOON_NODE_REPLICATION_PART_H

#include "node/replication/role.h"

enum replication_wake {
    WAKE_DEMOTED = 1 << 0,  /* the node has become a replica */
    WAKE_WAITERS = 1 << 1,  /* clients in WAIT may have their answer */
    WAKE_FEED = 1 << 2,     /* its thread has collected effects */
    WAKE_REPLICAS = 1 << 3, /* its replicas can be sent more, or are to be closed */
    WAKE_STAGING = 1 << 4,  /* keys of a full sync have come */
    WAKE_CONTROL = 1 << 5,  /* worker 0: control.h */
};
/* Any thread. Each of the workers (bits) sees to it at the end of its next pass. */
void replication_wake(uint64_t workers, enum replication_wake why);

/* A host goes into INFO and the configuration file, so only the characters of names and addresses pass. */
MUST_CHECK bool replication_read_host(struct bytes text, char out[static ROLE_HOST_BYTES]);
MUST_CHECK bool replication_read_port(struct bytes text, uint32_t *out);
bool replication_memory_fits(uint64_t more_bytes); /* into the machine or container */

#endif
