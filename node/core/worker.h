/* node/core/worker.h: a worker is one thread of the node, with its shard, its connections, and mailboxes
 * to and from the other workers.
 *
 * The thread runs an event loop. Each iteration ("pass" in identifiers) parses requests into a
 * batch, runs or forwards them, writes the WAL and sends the replies.
 *
 * A worker's state belongs to the thread that holds its run token. That is normally its own thread.
 * Another worker may borrow the token while the thread sleeps (dispatch/borrow.h), or hold it for a
 * multi-shard command (dispatch/hold.h). */
#ifndef MOON_NODE_CORE_WORKER_H
#define MOON_NODE_CORE_WORKER_H

#include "node/core/conn.h"
#include "node/core/module.h"
#include "node/core/node.h"
#include "shard/exec/block.h"
#include "shard/exec/cross.h"
#include "shard/rt/mailbox.h"

/* Runs the next statement for the index i of each shard in the mask. */
#define EACH_SHARD(i, mask)                                                                        \
    for (uint64_t left_ = (mask), once_ = 1; left_ != 0; left_ &= left_ - 1, once_ = 1)            \
        for (uint32_t i = (uint32_t)__builtin_ctzll(left_); once_; once_ = 0)

/* The most requests that are parsed before any of them runs. The arguments, hash buckets and
 * records of this many requests still fit in the CPU cache. */
#define BATCH_MAX 128u

struct held_pushes;
struct leaving;
struct slotmap;

/* One worker's link to another. Requests and answers use separate rings. An answer always finds
 * space, because no more requests are outstanding than answers fit (CREDIT_MAX in
 * dispatch/backpressure.c). */
struct peer {
    struct worker *worker;
    struct mailbox *requests_out, *requests_in;
    struct mailbox *answers_out, *answers_in;
    uint32_t outstanding; /* Requests sent and not yet answered. */
    /* Bytes of large requests in flight. The peer subtracts each one that it has run. */
    _Atomic size_t block_bytes;
    bool wake_due; /* This worker has reduced the peer's block_bytes, so the peer must be woken. */
    /* Flow control for answers to the peer's connections, by conn.index (dispatch/answer.c). */
    struct flow *flows;
    uint32_t flows_cap;
    uint32_t over; /* Number of `flows` that are over their limit. */
};

struct for_conn { /* Identifies a connection on any worker. An id of 0 means no connection. */
    uint64_t id;
    uint32_t index;
    uint16_t home, user; /* The index of the connection's worker, and the connection's ACL user. */
};

struct queued { /* One request of a batch. */
    struct request rq;
    struct conn *conn; /* NULL if another worker sent the request. */
    union {
        struct {
            size_t end;      /* The value of conn->consumed once this request is done. */
            const char *bad; /* A protocol error, reported after the requests before it have run. */
        };
        struct { /* For a request from another worker: where the answer goes. */
            uint64_t conn_id;
            uint64_t taken;
            uint32_t conn_index, pend, round;
            uint32_t from;
            uint16_t user;
            uint8_t proto;
            /* The request's bytes if they were too large for the ring. Freed after it has run. */
            void *block;
            size_t block_bytes;
        };
    };
};

/* Returns the client connection for which another worker sent this request. */
static inline struct for_conn asker_of(const struct queued *q)
{
    return (struct for_conn){
        .id = q->conn_id, .index = q->conn_index, .home = (uint16_t)q->from, .user = q->user};
}

/* The run tokens that a worker has taken for one command (dispatch/hold.h). */
struct hold {
    bool on;
    uint64_t shards; /* Mask of the held shards, apart from the worker's own. */
    uint64_t mono_ns;
    /* The clock_ticks() time at which the worker stops waiting for run tokens. */
    uint64_t until_ticks;
    /* The last shard whose run token the worker waited for but did not get. */
    uint32_t missed;
    /* Mask of the workers that want to be woken when this one begins its next loop iteration. */
    _Atomic uint64_t callers;
    /* Statistics, which other threads read with stat_get(). `commands` and `barriers` count
     * holds. `extra_ticks` is the time in command holds, multiplied by the number of shards
     * beyond the first. `waited_ticks` is the time spent waiting for tokens. */
    uint64_t commands, barriers, extra_ticks, waited_ticks;
    uint64_t since_ticks;
};

/* State of the script that a worker is running (dispatch/script.c). */
struct script_work {
    /* The script has the node's single "right to roam": it may wait for more shards while it
     * runs. */
    bool has_right;
    bool widened; /* The script began on one shard and has since taken others. */
    bool again;   /* The script was aborted before any effect and must run again. */
    /* Statistics, which other threads read with stat_get(). */
    uint64_t restarts, right_ticks;
    uint64_t since_ticks;
    /* When a long-running script was last seen holding this worker's token. */
    _Atomic uint64_t held_up_ns;
};

/* The connections that wait for one of WAITS_IN_QUEUE, longest wait first
 * (dispatch/backpressure.c). */
struct wait_queue {
    struct conn *first, **tail;
    /* The insertion point after the connections that ran no request in this loop iteration. */
    struct conn **front;
    /* Mask of the shards whose mailboxes are full and have connections waiting. */
    uint64_t mailboxes;
    uint64_t shards; /* Mask of the shards whose long commands connections are waiting for. */
    bool log;        /* Some connection waits for the WAL to catch up. */
    struct unlock_wait locks;
};

struct worker {
    struct shard shard;
    uint32_t index;
    pthread_t thread;
    struct peer peers[SHARDS_MAX];
    uint32_t outstanding; /* Requests to all peers that are not yet answered. */
    /* Mask of the peers whose mailboxes the event loop polls. Nothing is in flight with the
     * other peers, unless they announce it by setting their bit in `mail`. */
    uint64_t in_touch;
    struct {
        _Alignas(64) _Atomic uint64_t mail;
    };
    /* Mask of the shards whose run tokens we have borrowed (dispatch/borrow.h). */
    uint64_t borrowed;
    /* Mask of the borrowed or held shards whose threads are paused between two commands. The
     * threads of the other borrowed or held shards are asleep in the kernel. */
    uint64_t paused;
    uint64_t borrowed_ticks; /* clock_ticks() when the first of the borrowed shards was taken. */
    uint64_t borrows;        /* Tokens borrowed so far. Other threads read it with stat_get(). */
    bool publish_due;        /* There are answers or pushes that have not been published. */
    bool pushes_behind; /* Undelivered pushes exceed PUSH_AHEAD_BYTES, so writes wait (push.h). */
    /* Backpressure for a transaction that left another shard's WAL lagging. Writes on this worker
     * wait until its own WAL is committed up to this position. 0 if there was no such
     * transaction. */
    uint64_t behind_lsn;
    /* Number of requests of this worker's connections that other shards sent back without
     * running them (dispatch/answer.c). */
    uint32_t returned;
    void *module[MODULES_COUNT];            /* Per-worker state of the modules (module.h). */
    struct conn **conns;                    /* Connections by conn.index. Free entries are NULL. */
    uint32_t conns_cap, conns_count;        /* Other threads read conns_count with stat_get32(). */
    uint32_t *conns_free, conns_free_count; /* Stack of free indexes in `conns`. */
    struct conn *ready_head, **ready_tail;
    struct conn *dirty;
    struct conn *awaits_commit; /* Connections whose output waits for WALs. */
    struct held_pushes *held_pushes, **held_pushes_tail; /* Pushes that wait for this WAL. */
    struct leaving *leaving; /* Connections that may move to another worker (dispatch/balance.c). */
    uint64_t moved; /* Connections moved away so far. Other threads read it with stat_get(). */
    /* The rebalancing round. A connection with a different conn.deal is reassigned. */
    uint32_t deal;
    struct inbox sockets; /* Sockets that worker 0 has accepted for this worker (listen.c). */
    struct wait_queue queue;
    struct buf later; /* The functions queued by worker_later(). */
    struct queued *batch;
    uint32_t batch_count;
    uint64_t batch_id;
    /* Maps each block of slots to its shard, for worker_shard_of(). */
    uint8_t shard_of_block[SLOT_COUNT / SLOT_BLOCK];
    uint64_t read_ticks; /* clock_ticks() when the clocks were last read. */
    /* Once clock_ticks() passes this value, dispatch_run() rereads the clocks or gives back
     * borrowed shards. */
    uint64_t due_ticks;
    /* The connection whose request dispatch_run() is processing. Unlike `running`, it stays set
     * while the worker waits for other shards. */
    const struct conn *in_turn;
    /* The connection whose request is running. For another worker's connection it is NULL, and
     * `running_for` identifies the client, if any. */
    const struct conn *running;
    struct for_conn running_for;
    struct arena args;     /* Holds the argv arrays of the batch. */
    struct buf part_reply; /* Scratch buffer in which an answer to a peer is written. */
    struct timer cron;
    struct hold hold;
    struct script_work script;
    struct cross cross;  /* Context of the request that runs on held shards (dispatch/cross.c). */
    struct slotmap *map; /* The cluster's slot map, or NULL outside cluster mode. */
    uint64_t map_version;
    uint16_t map_me;    /* This node's index in `map`. */
    struct ops_sample { /* The instantaneous_* rates of INFO, sampled once a second. */
        uint64_t commands, in_bytes, out_bytes;
        int64_t at_ms;
        uint64_t commands_per_s, in_per_s, out_per_s;
    } ops;
    uint64_t txids;                  /* Sequence number of the last node_txid(). */
    bool wal_had_failed;             /* shard.wal_failed as of the previous loop iteration. */
    bool refuses;                    /* This worker's WAL cannot be written. */
    _Atomic uint64_t replayed_bytes; /* Progress of WAL replay (persistence/load.c). */
    /* Progress of shutdown (stop.c). */
    enum worker_stage { WORKER_RUNS, WORKER_STOPS, WORKER_LEAVES } stage;
};

/* Returns slot_shard() for this node, without a division. */
static inline uint32_t worker_shard_of(const struct worker *w, uint16_t slot)
{
    return w->shard_of_block[slot / SLOT_BLOCK];
}

/* Attributes the commands that w runs next to that connection, for the slow log. The connection
 * may belong to another worker, so w must not access it. */
static inline void worker_runs_for(struct worker *w, struct for_conn of)
{
    w->running = NULL;
    w->running_for = of;
}
static inline void worker_runs_for_nobody(struct worker *w)
{
    worker_runs_for(w, (struct for_conn){.id = 0});
}

/* Reports a command that did not run on a shard to the slow log, if it is notable. */
static inline void worker_note_call(struct worker *w, const struct request *rq, uint64_t ns,
                                    uint64_t reply_bytes)
{
    if (shard_is_notable(&node.shared, rq, ns, reply_bytes) && w->shard.on_notable != NULL)
        w->shard.on_notable(&w->shard, rq, ns, reply_bytes);
}

/* The clock is read once per loop iteration. Call this after slow work, so that later commands
 * see the current time. */
void worker_read_clocks(struct worker *w);
/* Rereads stale clocks and gives back shards that were borrowed for too long. Call it when
 * shard.ticks > due_ticks. */
void worker_see_to_due(struct worker *w);
static inline void worker_due_by(struct worker *w, uint64_t ticks)
{
    if (ticks < w->due_ticks) w->due_ticks = ticks;
}

/* Calls `work` at the end of one of w's next loop iterations, where it may begin a barrier. */
void worker_later(struct worker *w, module_step *work);

/* Returns the worker that this thread runs, or NULL on other threads. */
struct worker *worker_self(void);

/* For assertions: true if this is w's own thread. With w NULL, true if this thread is not a
 * worker. */
static inline bool worker_is_self(const struct worker *w)
{
    return worker_self() == w;
}
/* Returns the shards whose run tokens w's thread has: its own, the borrowed ones and the held
 * ones. */
static inline uint64_t worker_holds(const struct worker *w)
{
    return shard_bit(w->index) | w->borrowed | w->hold.shards;
}
/* True if this thread has w's run token. */
static inline bool worker_is_held(const struct worker *w)
{
    const struct worker *self = worker_self();
    if (self == w || self == NULL) return self == w;
    return worker_holds(self) >> w->index & 1;
}
/* True if this thread holds all shards, as between barrier_begin() and barrier_end(), so that no
 * other worker runs. */
static inline bool workers_are_paused(void)
{
    const struct worker *self = worker_self();
    return self != NULL && self->hold.on && worker_holds(self) == shards_all();
}
/* True if a long-running script has held w's token within the last 100 ms. Any thread may call
 * it. */
bool worker_is_held_up(const struct worker *w);
/* Releases the replies that waited for the cut over the WALs, if the cut has advanced. The
 * caller must hold w's token. */
void worker_look_at_cut(struct worker *w);
/* Recomputes the cut once, after several WALs were written with `tail.defers` set to postpone
 * that. */
void worker_settle_cut(void);

/* Returns an id for a transaction that w coordinates (shard_tx_begin()). It is unique among the
 * ids in the WALs and those issued since startup. WAL positions already carry the generation, so
 * the id does not. */
uint64_t node_txid(struct worker *w);
/* Turns a connected socket into a connection of w. Call it on w's own thread. */
void worker_adopt(struct worker *w, int fd, uint32_t kind);

/* Runs a function on every worker for one command, such as CLIENT LIST or CONFIG SET appendfsync.
 *
 * `task` runs on each worker's thread and writes any bytes to `out`. Then `join` runs on the
 * connection's worker with those outputs, by worker index, and writes the reply. The command's argv
 * is gone by then, so pass what is needed in `arg`. If the connection has closed, `join` still runs
 * so that it can free `arg`, with c->conn NULL and a muted reply. */
typedef void everywhere_task(struct worker *w, void *arg, struct buf *out);
typedef void everywhere_join(struct call *c, void *arg, const struct bytes *answers,
                             uint32_t count);
everywhere_join everywhere_reply_ok;
void worker_everywhere(struct call *c, everywhere_task *task, everywhere_join *join, void *arg);

/* Starts work that may take a while on one worker. `begin` runs on that worker's thread, which
 * calls worker_answer() at once or later. Then `join` runs as for worker_everywhere(), with no
 * answers. The connection's later requests wait for the reply. */
struct everywhere;
typedef void ask_begin(struct worker *w, struct everywhere *ask, void *arg);
void worker_ask(struct call *c, uint32_t to, ask_begin *begin, everywhere_join *join, void *arg);
void worker_answer(struct worker *w, struct everywhere *ask);
/* Like worker_ask(), on all workers. `join` receives what each worker wrote to
 * worker_answer_out() before it answered. An answer that may show data that is not yet durable
 * uses worker_answer_on_commit(). The reply then waits for position lsn of that WAL, unless it is 0. */
void worker_ask_all(struct call *c, ask_begin *begin, everywhere_join *join, void *arg);
struct buf *worker_answer_out(struct worker *w, struct everywhere *ask);
/* Adds this worker's time to the duration of the command that asked. Call it before answering. */
void worker_answer_took(struct everywhere *ask, uint64_t ticks);
void worker_answer_on_commit(struct worker *w, struct everywhere *ask, uint64_t lsn);

/* Calls fn for each open connection of w, on w's thread. fn may close the connection but not
 * free it. */
void worker_each_conn(struct worker *w, void (*fn)(struct conn *c, void *ctx), void *ctx);

/* Applies a changed config.appendfsync. The worker must have a WAL. */
void worker_policy_changed(struct worker *w);
/* Rebinds the TCP listeners after CONFIG SET changed a port or an address. On failure it logs
 * the reason and returns false, and some listeners may be open. */
bool listen_again(struct worker *w);
/* Makes the calling worker adopt the sockets that were accepted for worker `of`. */
void listen_take_assigned(struct worker *of);
/* Accepts pending connections onto the calling worker in the middle of a long operation. The
 * caller must hold worker 0's token. */
void listen_take_now(void);

#endif
