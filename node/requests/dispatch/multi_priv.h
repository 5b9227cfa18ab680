/* node/requests/dispatch/multi_priv.h: the MULTI and WATCH state that multi.c, condition.c and watch.c share. It
 * belongs to the connection's worker. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_MULTI_PRIV_H
#define MOON_NODE_REQUESTS_DISPATCH_MULTI_PRIV_H

#include "node/core/worker.h"
#include "shard/base/memory/budget.h"

/* A queue is a struct body, and then a struct entry and the arguments for each command. */
struct body {
    size_t log_bytes;
    /* The number of queued commands, and the number of data commands among them. */
    uint32_t count, data_count;
    uint32_t queries;
    uint32_t flags; /* The flags of all queued commands, or-ed. */
    bool scripts;
};
struct entry {
    const struct cmd_spec *spec;
    /* The error to reply if the user lost the right to run the command after it was queued. */
    const char *denied;
    uint64_t hash;
    uint32_t argc, wire_bytes;
    /* Distance to the next entry. The arguments follow, as message__write_args() writes them. */
    size_t bytes;
    uint16_t slot;
    uint8_t db, proto;
    uint8_t access; /* Bits of enum exec_access. */
    /* The entry is a data command, or a query (such as a search) that runs in order with the data
     * commands. */
    bool is_data;
    /* An enum condition_kind. Such an entry is counted nowhere, and its value follows its arguments. */
    uint8_t condition;
    bool runs_twice; /* It changes the session, here and on the node that runs the data commands. */
};
static_assert(sizeof(struct body) % 8 == 0 && sizeof(struct entry) % 8 == 0,
              "what lies behind is aligned");

static inline struct body *body_of(struct buf *queue)
{
    return (struct body *)(void *)queue->data;
}

static inline struct entry *entry_at(const struct buf *queue, size_t at)
{
    return (struct entry *)(void *)(queue->data + at);
}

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
    bool has_conditions;   /* EXEC's conditions are at the end of the queue. */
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
struct entry *multi__add_entry(struct multi *m, const struct request *rq);
struct request multi__request_of(struct worker *w, const struct entry *e);
void multi__check_again(struct conn *c, struct entry *e, const struct session *s);
/* Judges the conditions on the held shards (condition.c). Returns false after replying. */
bool multi__conditions_hold(struct conn *c, struct reply *reply);

/* ---- WATCH and UNWATCH (watch.c) */
void watch__run_unwatch(struct call *call);
void watch__forget(struct conn *c);
void watch__describe(const struct conn *c, struct conn_traits *t);
void watch__end_iteration(struct worker *w);

#endif
