/* node/dispatch/multi_priv.h: the state that multi.c and watch.c share. */
#ifndef MOON_NODE_DISPATCH_MULTI_PRIV_H
#define MOON_NODE_DISPATCH_MULTI_PRIV_H

#include "node/worker.h"

struct multi {
    struct buf queue;
    uint64_t watcher;
    uint64_t keys, watched; /* shards with keys of the commands; with watched keys */
    uint32_t watched_keys;  /* while some are */
    bool aborted;           /* a command was refused while queueing */
    bool rests;             /* in multi_work.resting: the EXEC at `place` waits for room */
    uint32_t place;
};

struct multi_work {                 /* of a worker */
    struct conn *resting;           /* their EXECs want room with everybody; by room_next */
    uint64_t watchers;              /* numbers given so far */
    uint64_t unwatch_on;            /* bits: shards with numbers in: */
    struct buf unwatch[SHARDS_MAX]; /* watchers that are to be forgotten there */
};

static inline struct multi_work *work_of(const struct worker *w)
{
    return part_state(w, multi);
}

static inline struct multi *multi_of(const struct conn *c) /* NULL: none so far */
{
    return c->part[CONN_PART(multi)];
}

struct multi *multi__state(struct conn *c); /* made if there is none */

/* ---- watch.c */
void watch__run(struct call *call);
void watch__run_unwatch(struct call *call);
void watch__forget(struct conn *c);
void watch__end_pass(struct worker *w);
bool watch__may_send(const struct worker *w);

#endif
