/* node/worker.h: one thread of the node: a shard, the connections that live on it, and the
 * mailboxes to and from the other workers. */
#ifndef MOON_NODE_WORKER_H
#define MOON_NODE_WORKER_H

#include "node/conn.h"
#include "node/node.h"
#include "node/part.h"
#include "shard/exec/block.h"
#include "shard/exec/cross.h"
#include "shard/exec/multishard.h"
#include "shard/rt/mailbox.h"

/* Runs the next statement for the index i of each shard in the mask. */
#define EACH_SHARD(i, mask)                                                                        \
    for (uint64_t left_ = (mask), once_ = 1; left_ != 0; left_ &= left_ - 1, once_ = 1)            \
        for (uint32_t i = (uint32_t)__builtin_ctzll(left_); once_; once_ = 0)

#define BATCH_MAX                                                                                  \
    128u /* requests parsed before they are run: keeps views, buckets and records in cache */

struct held_answer;
struct slotmap;

/* Requests travel in one ring, answers in another: an answer always has room, because no more requests
 * are outstanding than answers fit (CREDIT_MAX in backpressure.c). */
struct peer {
    struct worker *worker;
    struct mailbox *requests_out, *requests_in;
    struct mailbox *answers_out, *answers_in;
    uint32_t outstanding;       /* requests sent, not yet answered */
    _Atomic size_t block_bytes; /* of them, in blocks; the peer takes off what it has run */
    bool owes_wake;             /* we took such bytes off */
    struct flow *flows;         /* answers on their way to its connections, by index (answer.c) */
    uint32_t flows_cap;
    uint32_t over; /* flows over their bound */
};

struct for_conn { /* a connection of any worker; id 0: none */
    uint64_t id;
    uint32_t index;
    uint16_t home, user; /* its worker; its session's */
};

struct queued { /* one request of a batch */
    struct request rq;
    struct conn *conn; /* NULL: from a peer */
    union {
        struct {
            size_t end;      /* conn->consumed after it */
            const char *bad; /* protocol error after the requests before it */
        };
        struct { /* from a peer: whose answer it is */
            uint64_t conn_id;
            uint64_t taken;
            uint32_t conn_index, pend, part, round;
            struct tx_part *part_here; /* SCHED: rq.argc is 0 */
            struct exec_known known;   /* gather.c: of all keys; else NULL */
            uint32_t from;
            uint16_t user;
            uint8_t proto;
            void *block; /* the request's bytes, if too large for the ring; freed after the run */
            size_t block_bytes;
        };
    };
};

static inline struct for_conn asker_of(const struct queued *q) /* from a peer */
{
    return (struct for_conn){
        .id = q->conn_id, .index = q->conn_index, .home = (uint16_t)q->from, .user = q->user};
}

#define MULTISHARD_KEY_CHAINS 8192u /* as many keys as 50 pipelines of 16 MGETs of 10 have open */
struct multishard_work {            /* transactions over several shards: multishard.c */
    struct tx_shard shard;
    struct multishard *retry, **retry_tail; /* of its connections: rounds to be begun again */
    uint32_t open, waits; /* of its connections: transactions; lone commands that wait for some */
    size_t bytes;         /* of the former */
    struct multishard *alone; /* a barrier that is held for a request of one of its connections */
    uint32_t alone_passes;
    uint64_t posted;          /* bits: workers to be woken */
    struct buf joined;        /* scratch: the reply of one whose parts are all in */
    struct conn *gathered;    /* those that had parts in this drain of a mailbox (gather.c) */
    uint64_t gathers, redone; /* reads without intents; of them, as transactions in the end */
    struct open_key *keys[MULTISHARD_KEY_CHAINS];
    _Alignas(64) struct inbox posts; /* of struct tx_part, by any worker */
};

/* The tokens that a worker has taken for one command (dispatch/hold.h). */
struct hold {
    bool on;
    /* Bits: the shards whose threads were in the kernel, and those whose threads wait between two commands. */
    uint64_t asleep, paused;
    uint64_t mono_ns;
    /* Statistics, which other threads read with stat_get(): holds for commands and barriers; the time in those holds, once for
     * each shard of the command beyond the first; the time spent waiting for tokens. */
    uint64_t commands, barriers, extra_ticks, waited_ticks;
    uint64_t since_ticks;
};

/* The script that a worker runs (dispatch/script.c). */
struct script_work {
    bool has_right; /* the node's one right to wait for shards in the middle of a script */
    bool widened;   /* it began on one shard, and has taken others */
    bool again;     /* it has ended without effects, and is to run again */
    /* Statistics, as in struct hold. */
    uint64_t restarts, right_ticks;
    uint64_t since_ticks;
    /* When a script that takes long was last seen to hold this worker. */
    _Atomic uint64_t held_up_ns;
};

struct worker {
    struct shard shard;
    struct multishard_work txn;
    uint32_t index;
    pthread_t thread;
    struct peer peers[SHARDS_MAX];
    uint32_t outstanding; /* over all peers */
    /* Bits: the peers whose mailboxes a pass looks at. Between the others and this worker nothing is under way, except what
     * `mail` announces: peers set their bit there when they have published something. */
    uint64_t in_touch;
    struct {
        _Alignas(64) _Atomic uint64_t mail;
    };
    uint64_t borrowed;       /* bits: shards whose token we hold (borrow.h) */
    uint64_t borrowed_ticks; /* clock_ticks() when we took the first of them */
    uint64_t borrows;        /* tokens taken; others read it with stat_get() */
    uint64_t refused;        /* rounds of transactions that came to nothing; likewise */
    bool owes_publish;       /* answers were sent, or pushes made, that nobody has published */
    bool pushes_behind; /* over PUSH_AHEAD_BYTES (push.h): writes wait. Asked for each request */
    /* Writes wait until replies up to this position of the own log may leave, because a transaction that ends there left the
     * log of another shard behind. 0: none did. */
    uint64_t behind_lsn;
    uint32_t returned;       /* over all connections: requests that were given back (answer.c) */
    void *part[PARTS_COUNT]; /* part.h: what is not named here is a part's */
    struct conn **conns;     /* by index, NULL: free */
    uint32_t conns_cap, conns_count;        /* the latter: others read it with stat_get32() */
    uint32_t *conns_free, conns_free_count; /* indexes */
    struct conn *ready_head, **ready_tail;
    struct conn *dirty;
    struct conn *gated;
    struct conn *far_gated;         /* their output waits for the logs of other shards (gate.c) */
    struct conn *leaving;           /* they may move to another worker (balance.c) */
    uint64_t moved;                 /* connections that have; others read it with stat_get() */
    uint32_t deal;                  /* a connection with another number is dealt again */
    struct inbox sockets;           /* accepted by worker 0 for this one (listen.c) */
    struct conn *room, **room_tail; /* CONN_WAIT_ROOM, who waits longest first */
    struct conn **room_front;       /* behind those who got nothing in this pass */
    uint64_t room_shards,
        room_txns; /* bits: those whose mailbox somebody waits for; with a transaction */
    bool room_log; /* somebody waits for the disk */
    struct queued *batch;
    uint32_t batch_count;
    uint64_t batch_id;
    uint64_t read_ticks; /* clock_ticks() when this pass read the clocks */
    uint64_t due_ticks;  /* then dispatch_run() sees to the clocks, or to what is borrowed */
    /* The connection whose request in the batch has begun and not ended. Unlike `running`, it stays set during a wait. */
    const struct conn *in_turn;
    const struct conn *running; /* whose request runs now; NULL: for_conn's, or nobody's */
    struct for_conn running_for;
    struct arena args;                          /* argv of the batch */
    struct buf part_reply;                      /* an answer to a peer while it is written */
    struct held_answer *held_head, **held_tail; /* answers waiting for the log */
    struct timer cron;
    struct hold hold;
    struct script_work script;
    struct cross cross;  /* of a request that runs on held shards (cross.c) */
    struct slotmap *map; /* in cluster mode: who owns which slot (cluster.h); else NULL */
    uint64_t map_version;
    uint16_t map_me;    /* this node in it */
    struct ops_sample { /* instantaneous_* of INFO, by cron */
        uint64_t commands, in_bytes, out_bytes;
        int64_t at_ms;
        uint64_t commands_per_s, in_per_s, out_per_s;
    } ops;
    uint64_t txids;                  /* node_txid(): the number of the last one */
    bool was_lifted;                 /* shard.lifted of the last pass */
    bool refuses;                    /* its log cannot be written */
    _Atomic uint64_t replayed_bytes; /* load.c */
    enum worker_stage { WORKER_RUNS, WORKER_STOPS, WORKER_LEAVES } stage; /* stop.c */
};

/* From here on w runs something for that connection, which it may not look at; for the slow log. */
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

/* A pass has one time, but where it takes long: what runs from here on in it does so at a later one. */
void worker_read_clocks(struct worker *w);
void worker_see_to_due(struct worker *w); /* shard.ticks > due_ticks */
static inline void worker_due_by(struct worker *w, uint64_t ticks)
{
    if (ticks < w->due_ticks) w->due_ticks = ticks;
}

/* The worker this thread runs; NULL on other threads. */
struct worker *worker_self(void);

/* Ownership, for assertions. This thread is w's own; with NULL, it is no worker's. */
static inline bool worker_is_self(const struct worker *w)
{
    return worker_self() == w;
}
/* The shards whose run tokens w's thread has: its own, those it has borrowed, and those of a hold. */
static inline uint64_t worker_holds(const struct worker *w)
{
    return shard_bit(w->index) | w->borrowed | w->hold.asleep | w->hold.paused;
}
/* This thread has w's run token. */
static inline bool worker_is_held(const struct worker *w)
{
    const struct worker *self = worker_self();
    if (self == w || self == NULL) return self == w;
    return worker_holds(self) >> w->index & 1;
}
/* This thread holds all shards, as between barrier_begin() and barrier_end(), so no other worker runs. */
static inline bool workers_are_paused(void)
{
    const struct worker *self = worker_self();
    return self != NULL && self->hold.on && worker_holds(self) == shards_all();
}
/* A script that takes long has had w's token within the last 100 ms. Any thread. */
bool worker_is_held_up(const struct worker *w);
/* Releases what waited for the cut over the logs, if that has moved. The caller has w's token. */
void worker_look_at_cut(struct worker *w);

/* Names a transaction that w coordinates (shard_tx_begin): unique among those in the logs and those of this
 * start. Positions are told by generation, so the generation is not in it. */
uint64_t node_txid(struct worker *w);
/* Takes a connected socket over, on the worker's own thread. */
void worker_adopt(struct worker *w, int fd, uint32_t kind);

/* Work on every worker for one command of a connection: CLIENT LIST, CONFIG SET appendfsync, …
 * `part` runs on each worker's thread and writes whatever bytes it likes to out; when all have, `join`
 * runs on the connection's worker with the parts by worker index and writes the reply. The command's
 * argv is gone by then: what is needed travels in arg. If the connection has gone meanwhile, join is
 * called with c->conn NULL and a muted reply, so that it can free arg. */
typedef void everywhere_part(struct worker *w, void *arg, struct buf *out);
typedef void everywhere_join(struct call *c, void *arg, const struct bytes *parts, uint32_t count);
everywhere_join everywhere_reply_ok;
void worker_everywhere(struct call *c, everywhere_part *part, everywhere_join *join, void *arg);

/* Work on one worker that may take its time: `begin` runs on that worker's thread, which calls
 * worker_answer() there and then, or later. `join` as above, with no parts. Nothing that the connection
 * sent behind this command is run before its reply. */
struct everywhere;
typedef void ask_begin(struct worker *w, struct everywhere *ask, void *arg);
void worker_ask(struct call *c, uint32_t to, ask_begin *begin, everywhere_join *join, void *arg);
void worker_answer(struct worker *w, struct everywhere *ask);
/* The same on all workers: the parts that join gets are what each wrote to its worker_answer_out() before it answered. An
 * answer that shows what is not durable yet waits for that, if it must: lsn, a position of the worker's log, or 0. */
void worker_ask_all(struct call *c, ask_begin *begin, everywhere_join *join, void *arg);
struct buf *worker_answer_out(struct worker *w, struct everywhere *ask);
/* Before the answer: this worker has spent so long on it. It counts as time of the command that asked. */
void worker_answer_took(struct everywhere *ask, uint64_t ticks);
void worker_answer_gated(struct worker *w, struct everywhere *ask, uint64_t lsn);

/* Every live connection of a worker, on its thread; fn may close but not free. */
void worker_each_conn(struct worker *w, void (*fn)(struct conn *c, void *ctx), void *ctx);

/* config.appendfsync is another one now, and this worker has a log. */
void worker_policy_changed(struct worker *w);
/* After another port or other addresses were set (CONFIG SET). False: logged why; some may be open. */
bool listen_again(struct worker *w);
/* This thread adopts the sockets that were accepted for `of`. */
void listen_take_dealt(struct worker *of);
/* In the midst of something that takes long, with the token of worker 0: this thread accepts who waits. */
void listen_take_now(void);

#endif
