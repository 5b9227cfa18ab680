/* node/core/module.h: how the core of the node calls features without including their headers.
 *
 * A module is a table of hooks, plus private state on each worker and connection. One
 * line in modules.def registers it:
 *
 *   struct pubsub { … };
 *   const struct worker_module pubsub_module = {.state_bytes = sizeof(struct pubsub),
 *                                           .conn_closed = leave_channels};
 *   … struct pubsub *p = module_state(w, pubsub); …
 *
 * Each per-iteration hook costs an indirect call, so a module that most nodes never use is
 * `on_demand`. A hook that must run at some other point is a callback that the feature sets only
 * while it needs it (conn.may_send, dispatch_feed). */
#ifndef MOON_NODE_CORE_MODULE_H
#define MOON_NODE_CORE_MODULE_H

#include <signal.h>
#include <stdatomic.h>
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

typedef void module_step(struct worker *w);
typedef bool module_asks(const struct worker *w);
typedef void module_conn(struct conn *c);

/* The outcome of admission, or of one of its steps. */
enum admission {
    ADMISSION_RUN,     /* The request proceeds to the next step, or runs. */
    ADMISSION_REFUSED, /* An error was replied, or the connection was closed. */
    ADMISSION_TAKEN,   /* A module answers the request, for example by forwarding it. */
    ADMISSION_WAIT,    /* The request is parsed again later; see conn_postpone(). */
};
/* The admission steps of a client's request, in order. Each step runs only on the condition in its
 * comment, and exactly one module supplies it. */
enum admit_stage {
    /* This step runs for a connection with CONN_TXN, and replaces all other steps. If it returns
     * ADMISSION_RUN, the request runs as it would outside a TXN. */
    ADMIT_TXN,
    ADMIT_UNKNOWN, /* Runs if the registry has no such command, and may set the request's spec. */
    ADMIT_ADD_ID,  /* Runs for commands with CMD_NEEDS_ID, before the arity is checked. */
    ADMIT_ADD_FIELDS, /* Runs for commands with CMD_NEEDS_FIELDS, before the arity is checked. */
    /* Runs for a client in a workspace (ACCESS_SCOPED). Later steps see key names with the
     * workspace prefix. */
    ADMIT_WORKSPACE,
    ADMIT_RIGHTS, /* Runs if the user has ACL restrictions. */
    /* Runs in cluster mode, and calls admit_locally() for a request that this node serves. */
    ADMIT_ROUTE,
    ADMIT_ROLE,    /* Runs if role_is_limited(). */
    ADMIT_OFFLOAD, /* Runs for connections with CONN_OFFLOADS. */
    /* This step and those up to ADMIT_MONITOR run for connections with CONN_INSPECTED. */
    ADMIT_SUBSCRIBED,
    ADMIT_PAUSE,
    ADMIT_PUSHES,
    ADMIT_TRACKING,
    ADMIT_MONITOR,
    ADMIT_SLICES, /* Runs if the request is about to run on every shard. */
    ADMIT_STAGES
};
typedef enum admission admit_step(struct conn *c, struct request *rq);
/* The admission steps of a command that a script calls. Commands inside EXEC go through
 * CALL_TRACKING only. A step returns NULL, or the error that refuses the command. */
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

/* The hooks of a module. They run on the worker's thread unless their comment says otherwise.
 * Any hook may be NULL. */
struct worker_module {
    /* Size of the module's state on each worker. The state is zeroed, has its own cache lines,
     * and lives as long as the worker. */
    size_t state_bytes;
    /* If set, the per-iteration hooks and conn_closed are never called outside cluster mode. */
    bool cluster_only;
    /* While *only_if is false, the per-iteration hooks and conn_closed are not called. A change
     * takes effect with modules_list_steps(). */
    const bool *only_if;
    /* If set, the per-iteration hooks are not called until module_use() switches them on. */
    bool on_demand;

    /* The hooks from `run_tool` to `stop` run on the main thread, in this order. If `init` or
     * `bind` returns false, it has logged the reason and the node does not start. */
    /* Runs a tool instead of the server and returns the exit status, or -1 if the command line
     * asks for none. */
    int (*run_tool)(struct io *io);
    /* May change node.shards and cluster mode to match the data directory. */
    void (*choose_shards)(struct io *io);
    bool (*init)(void), (*bind)(void); /* Called before and after the client ports are bound. */
    void (*start)(void);               /* Called once the workers are running. */
    /* Loads the data while each worker runs load_shard(). Returns false if a shutdown was
     * requested or if it has set *failed_out. */
    bool (*load)(struct io *io, const sigset_t *signals, bool *failed_out);
    module_step *load_shard;
    /* Called on SIGTERM or SIGINT. Returning true keeps the node running until the module calls
     * node_stop(). */
    bool (*before_stop)(const sigset_t *signals, const char *signal_name);
    void (*stop)(void); /* Called at shutdown, while the workers still run. */

    /* Called when the shard exists but has no data yet. If it returns false, it has logged the
     * reason and the node does not start. */
    bool (*open)(struct worker *w);

    /* Called for each worker, with all shards paused, when cluster mode is switched on at run
     * time. */
    module_step *enter_cluster;

    /* The hooks of one loop iteration. iteration_begin runs before any message is read. go_on runs
     * after answers are read and before new requests, to resume work that waited for answers or
     * mailbox space. iteration_end runs after all requests, before the WAL is written and messages
     * and replies are sent. replies_sent comes last. */
    module_step *iteration_begin, *go_on, *iteration_end, *replies_sent;
    /* True if the module has work for another iteration. If no module has, the thread may sleep,
     * so code that hands it work must wake it. */
    module_asks *pending;
    void (*cron)(struct worker *w, int64_t now_ms); /* Called once a second. */

    admit_step *admit[ADMIT_STAGES];
    call_step *admit_call[CALL_STAGES];
    /* In cluster mode, checks the next queued command at EXEC. *slot is the slot of the keys so
     * far. Returns false after replying an error. */
    bool (*admit_exec)(const struct conn *c, const struct request *rq, uint16_t *slot,
                       struct reply *reply);

    module_conn *conn_opened, *conn_reset; /* conn_reset is called for the RESET command. */
    /* Fills in the module's own fields of *t. */
    void (*conn_describe)(const struct conn *c, struct conn_traits *t);
    /* Called when a request was answered BUSY without going through admission, and for a refused TXN DO. spec is NULL for
     * an unknown command. */
    void (*conn_refused)(struct conn *c, const struct cmd_spec *spec);
    /* Implements CLIENT UNBLOCK. An empty error ends the wait as a timeout would. Returns false
     * if c is not blocked in this module. */
    bool (*conn_unblock)(struct conn *c, struct bytes error);
    /* Implements CLIENT KILL TYPE master. Returns false if there is no such link. */
    bool (*kill_primary_link)(void);
    /* Called when a connection closes. The connection accepts no more replies, but its memory is
     * still valid. */
    module_conn *conn_closed;
    /* Called before an idle connection moves, if the module has state in c->module. Returns true
     * if that state is valid on any worker or has been freed. Without this hook, such a
     * connection never moves. */
    bool (*conn_may_move)(struct conn *c);
    /* Returns the module's memory for c, for CLIENT LIST and memory limits. */
    size_t (*conn_bytes)(const struct conn *c);

    /* Called at the start of a checkpoint, with all shards paused. The module may write its
     * state into the checkpoint. */
    void (*checkpoint)(struct worker *w, struct journal *checkpoint);
    void (*release_log)(void); /* Called just before the WAL directory is closed. */

    /* The shutdown hooks, in order (stop.c). `has_pending_work` is true while the module has work in flight
     * that must finish before the WALs close. `close_files` runs after the WAL has closed and
     * before clients are disconnected, since a client may then start a new node on this
     * directory. `close` runs when no connection is left. */
    module_asks *has_pending_work;
    module_step *close_files, *close;
};

enum module_id {
#define MODULE(name) MODULE_##name,
#define MODULE_OF_CONN(name) MODULE(name)
#include "node/core/modules.def"
#undef MODULE
    MODULES_COUNT
};
enum conn_module_id {
#define MODULE(name)
#undef MODULE_OF_CONN
#define MODULE_OF_CONN(name) CONN_MODULE_##name,
#include "node/core/modules.def"
#undef MODULE
#undef MODULE_OF_CONN
    CONN_MODULES_COUNT
};
/* Returns a module's state on worker w as a `void *`. */
#define module_state(w, name) ((w)->module[MODULE_##name])
#define CONN_MODULE(name) CONN_MODULE_##name

/* Registers a module that is not in modules.def, for test programs. Call module_join() before the
 * first worker is created. */
#define MODULES_BESIDE_MAX 2u
void module_join(const struct worker_module *module);

/* ---- Declarations for the code that calls the hooks */
#define MODULE_STEPS_MAX (MODULES_COUNT + MODULES_BESIDE_MAX + 1u)
extern const struct worker_module *all_modules[MODULE_STEPS_MAX]; /* NULL-terminated. */
/* Runs the next statement for each module p that has the hook. It scans all modules, so frequent
 * hooks use module_steps instead. */
#define FOR_MODULES(p, hook)                                                                       \
    for (const struct worker_module *const *at_ = all_modules, *p; (p = *at_) != NULL; at_++)      \
        if (p->hook != NULL)
/* The frequent hooks, collected from all modules. Each per-iteration hook has a bit mask of the
 * modules that define it. conn_closed is NULL-terminated. */
extern struct module_steps {
    uint64_t iteration_begin, go_on, iteration_end, replies_sent, pending;
    module_conn *conn_closed[MODULE_STEPS_MAX];
    admit_step *admit[ADMIT_STAGES];
    call_step *admit_call[CALL_STAGES];
} module_steps;
extern _Atomic uint64_t modules_in_use; /* Mask of the modules whose per-iteration hooks run. */
/* Switches a module's per-iteration hooks on permanently, on all workers. Any thread may call it,
 * and must do so before it gives those hooks work. */
static inline void module_use(enum module_id id)
{
    if (!(atomic_load(&modules_in_use) >> id & 1))
        atomic_fetch_or(&modules_in_use, UINT64_C(1) << id);
}
#define MODULES_RUN(hook, w)                                                                       \
    for (uint64_t due_ = module_steps.hook & modules_in_use; due_ != 0; due_ &= due_ - 1)          \
    all_modules[__builtin_ctzll(due_)]->hook(w)
static inline bool modules_pending(const struct worker *w)
{
    for (uint64_t due = module_steps.pending & modules_in_use; due != 0; due &= due - 1)
        if (all_modules[__builtin_ctzll(due)]->pending(w)) return true;
    return false;
}
bool modules_init(void); /* Runs the `init` hooks. On failure it logs why and returns false. */
void modules_make(struct worker *w); /* Allocates the modules' states. Main thread only. */
/* Runs the `open` hooks. On failure it logs why and returns false. */
bool modules_open(struct worker *w);
bool modules_let_move(struct conn *c);
void modules_list_steps(void); /* Fills module_steps. Once workers run, they must be paused. */
void modules_enter_cluster(void);
bool modules_owe(const struct worker *w);
void modules_close_files(struct worker *w);
void modules_close(struct worker *w); /* Runs the `close` hooks in reverse order. */

#endif
