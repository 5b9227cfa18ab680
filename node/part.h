/* node/part.h: parts: how the core of the node calls features without including them. A part is a table of
 * hooks, and states on each worker and connection that nobody else looks into, joined by one line in parts.def:
 *
 *   struct pubsub { … };                                            // pubsub.c
 *   const struct worker_part pubsub_part = {.state_bytes = sizeof(struct pubsub), .conn_closed = leave_channels};
 *   … struct pubsub *p = part_state(w, pubsub); …
 *
 * A step costs an indirect call for those who have it, once per pass. What must cost less, or belongs between two other
 * steps, is a callback that the feature sets only while it is needed (conn.may_send, dispatch_feed). */
#ifndef MOON_NODE_PART_H
#define MOON_NODE_PART_H

#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct bytes;
struct cmd_spec;
struct conn;
struct conn_traits;
struct io;
struct journal;
struct reply;
struct request;
struct worker;

typedef void part_step(struct worker *w);
typedef bool part_asks(const struct worker *w);
typedef void part_conn(struct conn *c);

/* The steps that a client's request passes, in this order, each on the condition given. Exactly one part supplies each step. It
 * returns false if the request goes no further: it was answered or forwarded, or it waits (conn.skip_batch). */
enum admit_stage {
    ADMIT_TXN,     /* CONN_TXN; the step admits the request itself, and true runs it as outside */
    ADMIT_UNKNOWN, /* the registry has no such command; true: the step has set its spec */
    ADMIT_ADD_ID,  /* CMD_NEEDS_ID; the arity is checked after this */
    ADMIT_ADD_FIELDS, /* CMD_NEEDS_FIELDS; likewise */
    ADMIT_WORKSPACE,  /* ACCESS_SCOPED; later steps see the key names that the workspace gives */
    ADMIT_RIGHTS,     /* the user is restricted */
    ADMIT_ROUTE,   /* cluster mode; the step calls admit_locally() for a request that stays here */
    ADMIT_ROLE,    /* role_is_limited() */
    ADMIT_OFFLOAD, /* CONN_OFFLOADS */
    ADMIT_SUBSCRIBED, /* CONN_INSPECTED, from here to ADMIT_MONITOR */
    ADMIT_PAUSE,
    ADMIT_PUSHES,
    ADMIT_TRACKING,
    ADMIT_MONITOR,
    ADMIT_SLICES, /* the request is about to run on every shard */
    ADMIT_STAGES
};
typedef bool admit_step(struct conn *c, struct request *rq);
/* The same for a command that a script calls; commands of an EXEC pass CALL_TRACKING only. A step returns NULL or the error. */
enum call_stage {
    CALL_RIGHTS,
    CALL_DATABASE,
    CALL_TXN,
    CALL_ROLE,
    CALL_TRACKING,
    CALL_MONITOR,
    CALL_STAGES
};
typedef const char *call_step(struct worker *w, const struct request *rq, bool script_wrote);

/* Hooks run on the worker's thread unless their comment says otherwise. A hook that is NULL is not called. */
struct worker_part {
    /* Of its state on each worker: zeroed, in cache lines of its own, there as long as the worker is. */
    size_t state_bytes;
    bool
        cluster_only; /* outside of cluster mode the steps of a pass and conn_closed are left out, and cost nothing */
    const bool *only_if; /* likewise if this setting, which is fixed at the start, is off */

    /* The process, on the main thread and in this order. False: the reason was logged, and the node does not start. */
    int (*run_tool)(
        struct io *io); /* returns the exit status, or -1 if the command line asks for none */
    void (*choose_shards)(
        struct io *io); /* may change node.shards and cluster mode, by what the directory holds */
    bool (*init)(void), (*bind)(void); /* before and after the clients' ports are bound */
    void (*start)(void);               /* the workers run */
    /* Brings the data while each worker runs load_shard(). False: a stop was asked for, or *failed_out is set. */
    bool (*load)(struct io *io, const sigset_t *signals, bool *failed_out);
    part_step *load_shard;
    /* SIGTERM or SIGINT has come. True: the node goes on until the part calls node_stop(). */
    bool (*before_stop)(const sigset_t *signals, const char *signal_name);
    void (*stop)(void); /* the workers still run */

    /* The shard is there, its data is not. False: why was logged, and the node does not start. */
    bool (*open)(struct worker *w);

    /* Cluster mode is switched on while the node runs, with all shards paused. It is called for each worker. */
    part_step *enter_cluster;

    /* A pass: before anything is taken in; when answers are in, for what waited for them or for room, before new requests run;
     * when all requests ran, before the log's frame, messages and replies leave. */
    part_step *pass_begin, *go_on, *pass_end;
    /* Is there something for a pass to do? If nobody says so the thread may sleep, and whoever brings news wakes it. */
    part_asks *pending;
    void (*cron)(struct worker *w, int64_t now_ms); /* once a second */

    admit_step *admit[ADMIT_STAGES];
    call_step *admit_call[CALL_STAGES];
    /* Checks the next queued command at EXEC in cluster mode. *slot is that of the keys so far. False: it has replied. */
    bool (*admit_exec)(const struct conn *c, const struct request *rq, uint16_t *slot,
                       struct reply *reply);

    part_conn *conn_opened, *conn_reset; /* the latter is the command RESET */
    void (*conn_describe)(const struct conn *c, struct conn_traits *t); /* sets the part's fields */
    /* A request was answered BUSY without being admitted. spec is NULL for an unknown command. */
    void (*conn_refused)(struct conn *c, const struct cmd_spec *spec);
    /* CLIENT UNBLOCK; an empty error ends the wait as a timeout does. False: c does not wait in this part. */
    bool (*conn_unblock)(struct conn *c, struct bytes error);
    bool (*kill_primary_link)(void); /* CLIENT KILL TYPE master; false: there is none */
    part_conn *conn_closed;          /* c answers nobody any more, its memory is there still */
    /* c is at rest, and the part has state in c->part. True: that state is valid on any worker, or was freed. NULL: c stays. */
    bool (*conn_may_move)(struct conn *c);
    size_t (*conn_bytes)(const struct conn *c); /* beside struct conn, for CLIENT LIST and limits */

    /* A checkpoint begins, with all shards paused: the part may write its state into it. */
    void (*checkpoint)(struct worker *w, struct journal *checkpoint);
    void (*release_log)(void); /* the directory of the WAL is about to be closed */

    /* The end (stop.c). Is something under way that must be over before the logs are closed? Then the log is, and whoever sees
     * its connection end may start the next node on this directory; then no connection is left. */
    part_asks *owes;
    part_step *close_files, *close;
};

enum part_id {
#define PART(name) PART_##name,
#define PART_OF_CONN(name) PART(name)
#include "node/parts.def"
#undef PART
    PARTS_COUNT
};
enum conn_part_id {
#define PART(name)
#undef PART_OF_CONN
#define PART_OF_CONN(name) CONN_PART_##name,
#include "node/parts.def"
#undef PART
#undef PART_OF_CONN
    CONN_PARTS_COUNT
};
/* A `void *`, which the part gives its type. */
#define part_state(w, name) ((w)->part[PART_##name])
#define CONN_PART(name) CONN_PART_##name

/* Programs for tests bring parts along that are in no list. Before the first worker is made. */
#define PARTS_BESIDE_MAX 2u
void part_join(const struct worker_part *part);

/* ---- for the callers of hooks */
#define PART_STEPS_MAX (PARTS_COUNT + PARTS_BESIDE_MAX + 1u)
extern const struct worker_part *all_parts[PART_STEPS_MAX]; /* then NULL */
/* Runs the next statement for each part p that has the hook. It looks at all parts: frequent hooks are in part_steps. */
#define FOR_PARTS(p, hook)                                                                         \
    for (const struct worker_part *const *at_ = all_parts, *p; (p = *at_) != NULL; at_++)          \
        if (p->hook != NULL)
extern struct part_steps { /* only those who have the step; then NULL */
    part_step *pass_begin[PART_STEPS_MAX], *go_on[PART_STEPS_MAX], *pass_end[PART_STEPS_MAX];
    part_asks *pending[PART_STEPS_MAX];
    part_conn *conn_closed[PART_STEPS_MAX];
    admit_step *admit[ADMIT_STAGES];
    call_step *admit_call[CALL_STAGES];
} part_steps;
static inline void parts_run(part_step *const *steps, struct worker *w)
{
    for (; *steps != NULL; steps++)
        (*steps)(w);
}
static inline bool parts_pending(const struct worker *w)
{
    for (part_asks *const *asks = part_steps.pending; *asks != NULL; asks++)
        if ((*asks)(w)) return true;
    return false;
}
bool parts_init(void);             /* false: why was logged */
void parts_make(struct worker *w); /* their states; by the main thread */
bool parts_open(struct worker *w); /* false: why was logged */
bool parts_let_move(struct conn *c);
void parts_enter_cluster(void);
bool parts_owe(const struct worker *w);
void parts_close_files(struct worker *w);
void parts_close(struct worker *w); /* the last one first */

#endif
