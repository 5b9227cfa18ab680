/* node/requests/dispatch/multi_priv.h: the MULTI and WATCH state that multi.c and watch.c share. It
 * belongs to the connection's worker. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_MULTI_PRIV_H
#define MOON_NODE_REQUESTS_DISPATCH_MULTI_PRIV_H

#include "node/core/worker.h"
#include "shard/base/memory/budget.h"

struct multi {
    struct buf queue;
    uint64_t watcher;
    /* Masks of the shards with keys of queued commands, and with watched keys. */
    uint64_t keys, watched;
    size_t watched_bytes;  /* The length of the watched names. */
    uint32_t watched_keys; /* Number of watched keys, valid while `watched` is not 0. */
    uint16_t watched_slot; /* The slot of the first watched key. */
    bool watches_slots;    /* The watched keys are in more than one slot. */
    bool is_spoiled;       /* EXEC must act as if a watched key had changed. */
    bool lacks_watch;      /* A WATCH was refused for memory or a quota. */
    bool aborted;          /* A command was refused while queueing. */

    /* While EXEC runs its connection commands: the number of its reply placeholder, and the index
     * of the running command. */
    uint32_t place, element;
    /* EXEC's remaining connection commands have to wait, so the connection is on
     * multi_work.resting. */
    bool rests;
    struct conn *resting_next;
};

struct multi_work { /* Per-worker state. */
    struct conn *resting;
    /* Number of watcher ids issued so far. A watcher is one connection's set of watched keys. */
    uint64_t watchers;
    uint64_t unwatch_on; /* Mask of the shards whose `unwatch` buffer is not empty. */
    /* For each shard, the watcher ids that it has yet to forget. */
    struct buf unwatch[SHARDS_MAX];
};

static inline struct multi_work *work_of(const struct worker *w)
{
    return module_state(w, multi);
}

/* Returns NULL if c has used neither MULTI nor WATCH. */
static inline struct multi *multi_of(const struct conn *c)
{
    return c->module[CONN_MODULE(multi)];
}

struct multi *multi__state(struct conn *c); /* Returns c's state, creating it if needed. */

/* ---- WATCH and UNWATCH (watch.c) */
void watch__run_unwatch(struct call *call);
void watch__forget(struct conn *c);
void watch__describe(const struct conn *c, struct conn_traits *t);
void watch__end_iteration(struct worker *w);

#endif
