/* node/dispatch/dispatch_priv.h: what the files of this folder share: the messages between
 * workers, and the merging of several shards' answers into one reply. An answer goes from one
 * worker to another, and a reply goes to a client. */
#ifndef MOON_NODE_DISPATCH_DISPATCH_PRIV_H
#define MOON_NODE_DISPATCH_DISPATCH_PRIV_H

#include "node/dispatch/backpressure.h"
#include "node/dispatch/dispatch.h"
#include "node/dispatch/forward.h"
#include "node/dispatch/hold.h"

enum msg_kind {
    MSG_REQUEST,
    MSG_BLOCK,
    MSG_EVERYWHERE,
    MSG_TXN,
    /* One shard's share of an optimistic read. The keys' hashes and slots precede the keys
     * (gather.c). */
    MSG_GATHER,
    MSG_EXEC,
    MSG_WATCH,
    MSG_UNWATCH,
    MSG_PROBE, /* An empty request, which the shard answers once its WAL has caught up. */
};

/* A request to another worker. It is followed by uint32_t lengths[argc] and the arguments'
 * bytes. For MSG_BLOCK, those are in `block` instead. */
struct msg_request {
    uint8_t kind, db, proto, access;
    uint32_t argc;
    uint32_t conn_index, pend, part;
    uint32_t wire_bytes;
    uint64_t conn_id;
    /* The first key's hash. For MSG_EXEC, the bytes used in `block`; for MSG_WATCH and
     * MSG_UNWATCH, the watcher. */
    uint64_t hash;
    const struct cmd_spec *spec;
    void *block;
    size_t block_bytes;
    uint16_t slot, user;
    /* The sender's conn.round. A shard that has sent one request back also sends back the
     * connection's later ones, until this number changes (answer.c). */
    uint32_t round;
    union {
        uint64_t taken; /* Bytes of this shard's large answers that the connection has received. */
        struct everywhere *everywhere;
        struct tx_part *tx_part; /* For MSG_TXN, which uses no other field. */
    };
};
enum answer_kind {
    ANSWER_REPLY,
    ANSWER_RETURNED,
    ANSWER_EVERYWHERE,
    ANSWER_TXN,
    ANSWER_GATHER,
    ANSWER_SERVED, /* Only in a held_answer: an answer to a blocked client, which block.c sends. */
    ANSWER_PUSHES, /* Only in a held_answer: push messages, which push.c sends. */
    ANSWER_RAN,    /* The request has run. Its answer waits for the WAL and follows separately. */
};
struct msg_answer {
    uint64_t conn_id;
    uint32_t conn_index, pend, part;
    uint8_t kind;
    size_t len; /* Length of the reply, which follows this struct or is in `block`. */
    /* A reply too large for the ring, or a request that is sent back. The receiver frees it. */
    uint8_t *block;
    size_t block_bytes;
    union {
        uint64_t counted; /* Bytes to add to conn.far_bytes. */
        struct everywhere *everywhere;
        struct blocked *served;
        struct push *pushes;
        struct multishard *txn; /* The transaction whose part on shard `part` is done. */
    };
};
struct returned { /* A request that a shard sent back to its connection without running it. */
    struct returned *next;
    uint32_t shard;
    uint32_t inline_bytes;
    struct msg_request m; /* The arguments follow in inline_bytes, or are in m.block. */
};
/* An answer that waits on the answering worker until its WAL is safe up to lsn. */
struct held_answer {
    struct held_answer *next;
    uint64_t lsn;
    uint32_t to;
    struct msg_answer answer; /* Any reply bytes are in answer.block. */
};
struct everywhere {
    struct everywhere *next; /* Links the calls that wait for mailbox space. */
    everywhere_part *part;
    ask_begin *begin; /* Set instead of `part` by worker_ask() and worker_ask_all(). */
    ask_begin *lead;  /* See everywhere__ask_all(). It is NULL once it has been called. */
    bool borrows;
    bool visits; /* The asker is running `begin` on a borrowed shard. Only its thread reads this. */
    uint32_t asker;
    everywhere_join *join;
    void *arg;
    const struct cmd_spec *spec;
    uint64_t conn_id;
    uint32_t conn_index, pend, left, count;
    bool in_exec; /* The joined reply is an element of the EXEC reply at placeholder `pend`. */
    uint32_t element;
    atomic_bool unknown; /* An answer waited for a WAL that failed. */
    /* `ticks` is the time that workers have spent after the command returned. `call` is a copy
     * of that command, if it is counted only at the end. */
    _Atomic uint64_t ticks;
    struct open_call *call;
    struct buf out[SHARDS_MAX];
};
/* Like worker_ask_all(). `lead` is NULL, or runs first on the asking worker, which then calls
 * everywhere__led() at once or later. With `borrows`, the asking thread runs `begin` for the
 * shards that sleep. */
void everywhere__ask_all(struct call *c, ask_begin *lead, ask_begin *begin, bool borrows,
                         everywhere_join *join, void *arg);
void everywhere__led(struct worker *w, struct everywhere *e);
/* Collects the answers of several shards, to merge them into one reply. */
struct merge {
    enum cmd_spread spread;
    uint32_t shards, left, elements;
    uint8_t proto;
    uint8_t db;        /* For SPREAD_ANY: the database whose key counts weigh the shards. */
    uint8_t *shard_of; /* For SPREAD_GATHER: the shard of each element. */
    struct scan *scan; /* For SPREAD_CURSOR: the state that replaces `part` (scan.c). */
    struct buf part[]; /* The answer of each shard. */
};

struct multishard;

/* Looks up a connection of w by index and id. Returns NULL if it has closed. */
static inline struct conn *dispatch__conn(const struct worker *w, uint32_t index, uint64_t id)
{
    struct conn *c = index < w->conns_cap ? w->conns[index] : NULL;
    return c != NULL && c->id == id ? c : NULL;
}

/* ---- Merging the answers of several shards (merge.c) */
void merge__reply(const struct merge *m, struct reply *reply);
/* Like merge__reply(), when each element is the whole reply of its own command. */
void merge__replies(const struct merge *m, struct reply *reply);
struct merge *merge__new(enum cmd_spread spread, uint32_t shards, uint32_t elements, uint8_t proto);
/* Like struct merge, with views of answers that are stored elsewhere. */
struct merge_parts {
    enum cmd_spread spread;
    uint32_t shards, elements;
    uint8_t db;
    const uint8_t *shard_of;
    const struct bytes *part;
    /* For SPREAD_GATHER: the offset of the next element in each shard's answer, or 0 before the
     * first. */
    size_t *at;
};
void merge__views(const struct merge_parts *m, struct reply *reply);
/* Returns the offset of the element after the one at `at`. */
size_t merge__skip_element(const struct bytes *part, size_t at);
/* Returns the next of the consecutive replies in one shard's answer. If the shard's WAL failed,
 * the answer is one error, which is returned for every reply. */
struct bytes merge__next_reply(const struct bytes *part, size_t *at);
/* Stores one shard's answer. The last one writes the reply and frees the merge. */
void merge__part(struct conn *c, uint32_t number, struct merge *m, uint32_t part,
                 struct bytes wire);

/* ---- SCAN over several shards (scan.c) */
void scan__start(struct worker *w, struct conn *c, struct request *rq);
void scan__part(struct conn *c, uint32_t number, struct merge *m, struct bytes wire);
void scan__free(struct scan *s);
/* Runs SCAN on held shards, starting at `shard`. */
void scan__run_all(struct cross *cross, const struct request *rq, uint32_t shard,
                   struct reply *reply);

/* ---- Encoding and sending messages between workers (messages.c) */
size_t message__args_bytes(const struct bytes *argv, uint32_t argc);
void message__write_args(uint8_t *to, const struct bytes *argv, uint32_t argc);
/* Decodes a message's arguments, which then point into `from`. */
void message__read_args(const uint8_t *from, struct bytes *argv, uint32_t argc);
/* Queues the message that was reserved in p's request ring. */
void message__push(struct worker *w, struct peer *p, size_t bytes);
/* Returns the mask of the peers that may have sent something. */
uint64_t message__senders(struct worker *w);
/* Sends a message that will be answered, and creates its reply placeholder. It fills in the
 * sender's fields. The caller has checked for space. */
void message__send(struct conn *c, uint32_t to, struct msg_request *m);
/* Like message__send(), for one of several messages that share the placeholder m->pend. */
void message__send_part(struct conn *c, uint32_t to, struct msg_request *m);
/* Sends a whole request. The caller has checked for space (backpressure.h). */
void message__send_request(struct worker *w, uint32_t to, const struct request *rq, struct conn *c,
                           uint32_t pend, uint32_t part);

/* ---- Running a function on other workers for one command (everywhere.c) */
/* Runs this worker's share of a call from worker `from`. */
void everywhere__here(struct worker *w, uint32_t from, struct everywhere *e);
/* Counts one answer. The last one runs the join. */
void everywhere__part_done(struct worker *w, struct everywhere *e);

/* Call these two functions before and after running a connection command. The second returns
 * true if the command still waits for workers' answers. The command is then counted when they
 * have arrived, including their time and that of its join. */
void everywhere__call_begins(struct worker *w);
bool everywhere__call_goes_on(struct worker *w, const struct request *rq, uint64_t ticks);

/* ---- Prefetching a batch's keys into the CPU cache (prefetch.c) */
/* Requests that are prefetched together. A core keeps about twenty cache misses in flight, and a
 * prefetch that waits for a page walk or a free buffer stalls those behind it. Groups of 16 cost
 * 10 to 15 % less than groups of 32, or than prefetching one by one while other requests run. */
#define PREFETCH_GROUP 16u
void prefetch__group(struct worker *w, const struct queued *q, uint32_t n);

/* ---- Routing and running single requests (dispatch.c) */
uint32_t dispatch__shard_of_cursor(const struct worker *w, const struct request *rq);
/* Picks a random shard, weighted by its number of keys in db. */
/* Sends a request of c to the shard of its keys. */
void dispatch__run_there(struct worker *w, struct conn *c, struct request *rq, uint32_t shard);
/* Borrows a shard for a request, unless the command is slow enough to be better left to the
 * shard's own thread. */
MUST_CHECK bool dispatch__borrows(struct worker *w, const struct request *rq, uint32_t shard);
void dispatch__run_peer(struct worker *w, struct queued *q);
/* Marks `calls` requests of the batch, starting at q, as handled together. All but the first
 * become empty entries. */
void dispatch__take_along(struct conn *c, struct queued *q, uint32_t calls);
/* Runs and counts a connection command. */
void dispatch__call(struct worker *w, struct conn *c, const struct request *rq,
                    struct reply *reply);
/* Adds a connection command to the statistics, the slow log and the latency monitor. */
void dispatch__count_call(struct worker *w, const struct request *rq, uint64_t ticks,
                          uint64_t reply_bytes);
/* Finishes a reply that shard_run() wrote for c. */
void dispatch__reply_end(struct worker *w, struct conn *c, const struct reply *reply, size_t start);
#define ERR_WAIT_NOMEM "OOM no memory to let the command wait for its keys. Retry later"

/* ---- Finishing a merged reply (merge.c) */
/* Writes the reply and frees the merge. All parts must have arrived. */
void merge__finish(struct merge *m, struct reply *reply);

/* ---- Commands that hold several shards (cross.c) */
void cross__dispatch(struct worker *w, struct conn *c, struct request *rq, uint64_t shards);
/* The result of cross__begin(). With CROSS_READY the shards are held and w->cross has begun;
 * call cross__end() soon. With CROSS_WAITS, c is stalled or has closed. With CROSS_REFUSED,
 * *why_out is the error to reply. */
enum cross_ready { CROSS_READY, CROSS_WAITS, CROSS_REFUSED };
enum cross_ready cross__begin(struct worker *w, struct conn *c, uint64_t mask, bool writes,
                              const char **why_out);
/* cross__end() ends the hold. `shards` are those that the reply depends on, and *commit_wait_out gets
 * the WAL positions that it must wait for. */
struct commit_wait;
void cross__end(struct worker *w, uint64_t shards, struct commit_wait *commit_wait_out);
/* Computes the WAL positions to wait for, as cross__end() does, but keeps the shards held. */
void cross__hold(struct worker *w, uint64_t shards, struct commit_wait *commit_wait_out);
/* Ends the hold and finishes c's reply, which leaves once the WALs allow it. */
void cross__reply(struct worker *w, struct conn *c, struct reply *reply, size_t start);
/* The commands that run between these two calls form one transaction in the WALs. */
void cross__tx_begin(struct worker *w, bool scripts);
void cross__tx_end(struct worker *w);
/* Holds those shards, and serves this shard's blocking moves that waited for them. Returns false
 * if they cannot be held now. */
bool cross__serve_kept(struct worker *w, uint64_t shards);
/* Begins a cross-shard run in the middle of a script that has so far used only `home`. */
void cross__begin_inside(struct worker *w, struct shard *home);

/* ---- Choosing and taking the shards of a script (script.c) */
/* Runs a script of c on the shards of its declared keys, or sends it there. */
void script__place(struct worker *w, struct conn *c, struct request *rq);
void script__run_peer(struct worker *w, const struct request *rq, struct reply *reply);
/* These two functions take the right to roam (to wait for more shards in mid-script) in advance,
 * for a script that cannot be restarted. Call them between two commands; other threads may work
 * on w's shard meanwhile. The second gives up and returns false after some tens of microseconds. */
void script__take_right(struct worker *w);
MUST_CHECK bool script__take_right_soon(struct worker *w);
void script__drop_right(struct worker *w); /* Releases the right to roam, if w has it. */
/* Ends a script that began on w's own shard. Returns true if the script took other shards; the
 * reply must then wait for shard_commit_lsn() of w's shard. */
bool script__end_here(struct worker *w);

/* ---- MULTI and EXEC (multi.c) */
/* Queues a command that was admitted. */
void multi__queue(struct conn *c, const struct request *rq);
void multi__abort(struct conn *c); /* Notes that a command was refused, so that EXEC will fail. */
bool multi__writes(const struct conn *c); /* True if a queued command may write. */
void multi__exec(struct call *call);
/* Prepares for multi__exec(): holds the transaction's shards if EXEC is to run on this thread.
 * Returns false if c must wait or was refused. */
bool multi__prepare_exec(struct worker *w, struct conn *c);
/* Refuses an EXEC that was not admitted, which still ends the transaction. */
void multi__refuse_exec(struct conn *c, const char *why);
void multi__take_exec(struct worker *w, uint32_t from, const struct msg_request *r);
void multi__take_watch(struct worker *w, uint32_t from, const struct msg_request *r);
/* Receives the reply of an EXEC's data commands, and then runs its connection commands. */
void multi__join(struct conn *c, uint32_t number, struct bytes wire);
/* For worker_everywhere() inside an EXEC. The first function announces that an element of the
 * reply comes later, and the second delivers it. */
void multi__element_due(struct conn *c);
void multi__element(struct conn *c, uint32_t number, uint32_t element, struct bytes wire);

/* ---- Answering other workers' requests (answer.c) */
/* Credits a large request's block back to its sender, which may then send the next. */
void answer__took_block(struct worker *w, const struct queued *q);
/* If too many answer bytes are in flight to the request's connection, sends the request back and
 * returns true. */
bool answer__gave_back(struct worker *w, const struct queued *q);
/* Sends the request back without running it, and likewise the connection's later requests with
 * the same msg_request.round. The connection resends them. */
void answer__give_back_round(struct worker *w, const struct queued *q);
/* True if that connection's requests with that msg_request.round are being sent back. */
bool answer__gives_back(const struct worker *w, uint32_t from, uint32_t conn_index,
                        uint64_t conn_id, uint32_t round);
/* Tells the coordinator that this shard's share of a transaction is done, once this shard's WAL
 * is safe up to lsn. */
void answer__part(struct worker *w, uint32_t to, struct multishard *t, uint64_t lsn);
/* Sends the answer to a peer's request, at once or when the WAL is safe. Empties `out`. */
void answer__send(struct worker *w, const struct queued *q, struct buf *out);
/* Holds the answer to a blocked client if it must wait for the WAL, and then returns true. */
MUST_CHECK bool answer__hold_served(struct worker *w, uint32_t to, struct blocked *b);
void answer__push(struct worker *w, uint32_t to, const struct msg_answer *a, struct bytes wire);

#endif
