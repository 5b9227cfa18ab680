/* node/dispatch/step.h: a function that answers a request and needs some shards to itself: a command of TXN, or its commit. */
#ifndef MOON_NODE_DISPATCH_STEP_H
#define MOON_NODE_DISPATCH_STEP_H

#include "node/worker.h"

struct step {
    uint64_t shards; /* not none */
    bool writes;
    bool here; /* it runs on the connection's thread even if its one shard is at work */
    /* On any thread, whose worker is w. */
    void (*run)(struct step *s, struct worker *w, struct reply *reply);
    /* Before it waits or travels: it copies what it has borrowed from the request. */
    void (*detach)(struct step *s);
    /* On the connection's thread, which may have closed the connection; also if an error was replied instead of `run`. */
    void (*done)(struct step *s);

    /* step.c */
    struct everywhere *ask;
    struct for_conn asker;
    struct buf out;
    struct reply reply;
};

/* All earlier requests of c are answered. False: c stalls, and the request comes again. */
bool step_start(struct conn *c, const struct cmd_spec *spec, struct step *s);

#endif
