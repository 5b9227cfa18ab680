/* node/dispatch/step.h: a step is a function that answers a request and needs exclusive use of
 * some shards. TXN uses steps for its commands and its commit. */
#ifndef MOON_NODE_DISPATCH_STEP_H
#define MOON_NODE_DISPATCH_STEP_H

#include "node/worker.h"

struct step {
    uint64_t shards; /* Mask of the shards that the step needs; never 0. */
    bool writes;
    bool here; /* Run the step on the connection's thread, even if its one shard is busy. */
    /* Does the work, on any worker's thread. w is that thread's worker. */
    void (*run)(struct step *s, struct worker *w, struct reply *reply);
    /* Called before the step waits or goes to another thread. The callback must copy any data
     * that the step has borrowed from the request. */
    void (*detach)(struct step *s);
    /* Called at the end on the connection's thread, even if the connection has closed or an
     * error was replied instead of calling `run`. */
    void (*done)(struct step *s);

    /* The remaining fields are private to step.c. */
    struct everywhere *ask;
    struct for_conn asker;
    struct buf out;
    struct reply reply;
};

/* Starts a step. All earlier requests of c must be answered. Returns false if c was stalled; the
 * request is then parsed again later. */
bool step_start(struct conn *c, const struct cmd_spec *spec, struct step *s);

#endif
