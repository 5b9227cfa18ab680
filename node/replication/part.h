/* node/replication/part.h: how other threads get a worker to do something for replication. */
#ifndef MOON_NODE_REPLICATION_PART_H
#define MOON_NODE_REPLICATION_PART_H

#include <stdint.h>

enum replication_wake {
    WAKE_DEMOTED = 1 << 0, /* the node has become a replica */
    WAKE_WAITERS = 1 << 1, /* clients in WAIT may have their answer */
};
/* Any thread. Each of the workers (bits) sees to it at the end of its next pass. */
void replication_wake(uint64_t workers, enum replication_wake why);

#endif
