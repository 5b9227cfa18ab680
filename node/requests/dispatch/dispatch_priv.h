/* node/requests/dispatch/dispatch_priv.h: what the files of this folder share: above all the messages
 * between workers. An answer goes from one
 * worker to another, and a reply goes to a client. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_DISPATCH_PRIV_H
#define MOON_NODE_REQUESTS_DISPATCH_DISPATCH_PRIV_H

#include "node/requests/dispatch/backpressure.h"
#include "node/requests/dispatch/commit_wait.h"
#include "node/requests/dispatch/forward.h"
#include "node/requests/dispatch/hold.h"
#include "node/requests/dispatch/receipt.h"

enum msg_kind {
    MSG_REQUEST,
    MSG_EVERYWHERE,
    MSG_PROBE, /* An empty request, which the shard answers once its WAL has caught up. */
};

/* A request to another worker. It is followed by uint32_t lengths[argc] and the arguments'
 * bytes. Those of a large request are in `block` instead. */
struct msg_request {
    uint8_t kind, db, proto, access;
    uint32_t argc;
    uint32_t conn_index, pend;
    uint32_t wire_bytes;
    uint64_t conn_id;
    uint64_t hash; /* The first key's hash. */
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
    };
    struct ticket ticket;
};
/* A request from another worker keeps its ticket in the arena, right before its argv. */
static inline struct ticket message__ticket(const struct queued *q)
{
    return ((const struct ticket *)(const void *)q->rq.argv)[-1];
}
enum answer_kind {
    ANSWER_REPLY,
    ANSWER_RETURNED,
    ANSWER_LOCKED, /* Like ANSWER_RETURNED, because the request has met a key lock. */
    ANSWER_EVERYWHERE,
};
struct msg_answer {
    uint64_t conn_id;
    uint32_t conn_index, pend;
    uint8_t kind;
    size_t len; /* Length of the reply, which follows this struct or is in `block`. */
    /* A reply too large for the ring, or a request that is sent back. The receiver frees it. */
    uint8_t *block;
    size_t block_bytes;
    union {
        uint64_t lsn;     /* The position of the sender's WAL that the reply waits for, or 0. */
        uint64_t unlocks; /* For ANSWER_LOCKED: the result of shard_await_unlock(). */
        struct everywhere *everywhere;
    };
};
struct returned { /* A request that a shard sent back to its connection without running it. */
    uint32_t shard;
    uint32_t inline_bytes;
    struct msg_request m; /* The arguments follow in inline_bytes, or are in m.block. */
};
struct everywhere {
    struct everywhere *next; /* Links the calls that wait for mailbox space. */
    everywhere_task *task;
    ask_begin *begin; /* Set instead of `task` by worker_ask() and worker_ask_all(). */
    /* The `lead` argument of everywhere__ask_all(). It is set to NULL once it has been called. */
    ask_begin *lead;
    bool borrows;
    /* The requesting worker is running `begin` on a borrowed shard. Only that worker's thread reads
     * this flag. */
    bool visits;
    uint32_t asker;
    everywhere_join *join;
    void *arg;
    const struct cmd_spec *spec;
    uint64_t conn_id;
    uint32_t conn_index, pend, left, count;
    bool in_exec; /* The merged reply is one element of the EXEC reply at placeholder `pend`. */
    uint32_t element;
    uint64_t lsn[SHARDS_MAX]; /* The WAL positions that the reply waits for, or 0. */
    /* `ticks` is the time that workers have spent on the command after it returned. `call` is a
     * copy of the command, if it is added to the statistics only at the end. */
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

/* Looks up a connection of w by index and id. Returns NULL if it has closed. */
static inline struct conn *dispatch__conn(const struct worker *w, uint32_t index, uint64_t id)
{
    struct conn *c = index < w->conns_cap ? w->conns[index] : NULL;
    return c != NULL && c->id == id ? c : NULL;
}

/* ---- Commands that are not about named keys (spread.c) */
static inline bool spread_is_everywhere(const struct cmd_spec *spec)
{
    return spec->spread == SPREAD_EVERY_SUM || spec->spread == SPREAD_EVERY_CONCAT ||
           spec->spread == SPREAD_EVERY_OK || spec->spread == SPREAD_ANY;
}
/* Returns the mask of the shards that a SCAN needs. */
uint64_t spread__scan_shards(const struct request *rq, bool may_end_early);

/* ---- Engines that keep indexes (ask.c) */
extern const struct engine_indexes *ask__indexes;
/* Does one slice of the index work for a command that deletes many keys. Returns true if the
 * request was postponed because more is left. */
bool ask__runs_in_slices(struct conn *c, struct request *rq);

/* ---- Key locks (locks.c). The first three functions return a shard that has a matching key lock,
 * or NULL. */
struct shard *locks__any(uint64_t shards);
struct shard *locks__of_key(const struct db_key *key);
struct shard *locks__met(struct worker *w, const struct request *rq);
/* Unless `met` is NULL, postpones c's request until that shard releases a lock, and returns true. */
bool locks__postpone(struct conn *c, struct shard *met);
/* True if the lock just met will not end soon, so that the request is refused instead of waiting. */
bool locks__met_doubt(void);

/* ---- Encoding and sending messages between workers (messages.c) */
size_t message__args_bytes(const struct bytes *argv, uint32_t argc);
void message__write_args(uint8_t *to, const struct bytes *argv, uint32_t argc);
/* Decodes a message's arguments, which then point into `from`. */
void message__read_args(const uint8_t *from, struct bytes *argv, uint32_t argc);
/* Queues a message that will be answered, and returns the address of `bytes` bytes of payload space
 * after it. The caller has checked for space (backpressure.h). */
uint8_t *message__put(struct worker *w, uint32_t to, const struct msg_request *m, size_t bytes);
/* Returns the mask of the peers that may have sent something. */
uint64_t message__senders(struct worker *w);
/* Like message__put(), for a request of c. It fills in the sender's fields. */
uint8_t *message__send(struct conn *c, uint32_t to, struct msg_request *m, size_t bytes);
/* Sends a request to the shard of its keys, or postpones it if that mailbox is full. */
void message__send_request(struct conn *c, const struct request *rq, uint32_t to);

/* ---- Running a function on other workers for one command (everywhere.c) */
/* Runs this worker's share of a worker_everywhere() or worker_ask() call from worker `from`. */
void everywhere__here(struct worker *w, uint32_t from, struct everywhere *e);
/* Counts one worker's answer. After the last one it runs the join function, which writes the
 * reply. */
void everywhere__part_done(struct worker *w, struct everywhere *e);

/* Call these two functions before and after running a connection command. The second returns true
 * if the command still waits for workers' answers. The command is then added to the statistics when
 * they have arrived, with the time of the workers and of the join function. */
void everywhere__call_begins(struct worker *w);
bool everywhere__call_goes_on(struct worker *w, const struct request *rq, uint64_t ticks);
/* Starts the calls that c's last command has queued, unless the batch has spent its time on such
 * calls. The others start in the next iteration. */
void everywhere__begin_for(struct worker *w, const struct conn *c);

/* ---- Prefetching a batch's keys into the CPU cache (prefetch.c) */
/* Requests that are prefetched together. A core keeps about twenty cache misses in flight, and a
 * prefetch that waits for a page walk or a free buffer stalls those after it. Groups of 16 cost 10
 * to 15 % less than groups of 32, or than prefetching one by one while other requests run. */
#define PREFETCH_GROUP 16u
void prefetch__group(struct worker *w, const struct queued *q, uint32_t n);

/* ---- Routing and running single requests (dispatch.c) */
/* Borrows a shard for a request, unless the command is slow enough to be better left to the
 * shard's own thread. */
MUST_CHECK bool dispatch__borrows(struct worker *w, const struct request *rq, uint32_t shard);
/* Like dispatch__borrows(), for the batch's request rq. It also waits briefly for the shard if
 * requests of c would otherwise have to wait for this one. c may close meanwhile. */
MUST_CHECK bool dispatch__takes(struct worker *w, struct conn *c, struct request *rq,
                                uint32_t shard);
/* Runs a connection command, such as SELECT, and adds it to the statistics. */
void dispatch__call(struct worker *w, struct conn *c, const struct request *rq,
                    struct reply *reply);
/* Adds a connection command to the statistics, the slow log and the latency monitor. */
void dispatch__count_call(struct worker *w, const struct request *rq, uint64_t ticks,
                          uint64_t reply_bytes, bool failed);
/* Finishes a reply that shard s has just written for c. */
void dispatch__reply_end(struct conn *c, const struct shard *s, const struct reply *reply,
                         size_t start);
#define ERR_WAIT_NOMEM "OOM no memory to let the command wait for its keys. Retry later"

/* ---- Commands that hold several shards (cross.c) */
void cross__dispatch(struct worker *w, struct conn *c, struct request *rq, uint64_t shards);
/* Holds the shards for a request. Returns false if it was postponed or refused, or c has closed. */
MUST_CHECK bool cross__hold(struct conn *c, const struct request *rq, uint64_t mask);
/* Like cross__hold(), and begins w->cross; call cross__end() soon. */
MUST_CHECK bool cross__begin(struct conn *c, const struct request *rq, uint64_t mask, bool writes);
/* Releases the held shards. c's output from offset `from` of c->out on waits until the current
 * writes of `shards` are committed. c may be NULL if `shards` is 0. */
void cross__end(struct worker *w, struct conn *c, uint64_t shards, size_t from);
/* Ends the hold and finishes c's reply, which leaves once the WALs allow it. */
void cross__reply(struct worker *w, struct conn *c, struct reply *reply, size_t start);
/* The commands that run between these two calls form one transaction in the WALs. */
void cross__tx_begin(struct worker *w, bool scripts);
void cross__tx_end(struct worker *w);
/* Holds `shards`, and serves the blocked moves (such as BLMOVE) whose keys are locked on the shards
 * in `sources`. */
enum hold_result cross__serve_kept(struct worker *w, uint64_t sources, uint64_t shards);
/* Begins a cross-shard run in the middle of a script that has so far used only `home`. */
void cross__begin_inside(struct worker *w, struct shard *home);

/* ---- Choosing and taking the shards of a script (script.c) */
/* Runs a script of c on the shards of its declared keys, or sends it there. */
void script__place(struct worker *w, struct conn *c, struct request *rq);
/* Returns false, without an effect, if a recess of `tenant` has overtaken the script. */
bool script__run_peer(struct worker *w, const struct request *rq, uint64_t tenant,
                      struct ticket ticket, struct reply *reply);
/* Takes the right to roam (to wait for more shards in mid-script) in advance, for a script that
 * cannot be restarted. Call it between two commands; other threads may work on w's shard
 * meanwhile. It gives up and returns false after some tens of microseconds. */
MUST_CHECK bool script__take_right_soon(struct worker *w);
void script__drop_right(struct worker *w); /* Releases the right to roam, if w has it. */

/* ---- MULTI and EXEC (multi.c) */
/* Queues a command that was admitted. */
/* Queues the conditions of an EXEC with arguments. Returns false if it has refused the EXEC. */
bool multi__take_conditions(struct conn *c, const struct request *rq);
void multi__queue(struct conn *c, const struct request *rq);
void multi__abort(struct conn *c); /* Notes that a command was refused, so that EXEC will fail. */
bool multi__writes(const struct conn *c); /* True if a queued command may write. */
void multi__exec(struct call *call);
/* Holds the transaction's shards for multi__exec(). Returns false as cross__begin() does. */
bool multi__prepare_exec(struct conn *c, const struct request *rq);
/* Refuses an EXEC that was not admitted, which still ends the transaction. */
void multi__refuse_exec(struct conn *c, const char *why);
void watch__run(struct call *call);
/* Holds the shards of the keys for watch__run(). Returns false as cross__hold() does. */
bool watch__prepare(struct conn *c, const struct request *rq);
void multi__join_drop(struct join *j);
/* For worker_everywhere() inside an EXEC. The first function announces that the running command's
 * element of the reply comes later, and says which it is. The second delivers it. */
void multi__element_due(struct conn *c, uint32_t *number_out, uint32_t *element_out);
void multi__element(struct conn *c, uint32_t number, uint32_t element, struct bytes wire);

/* ---- Answering other workers' requests (answer.c) */
/* Sends the request back without running it if necessary, and then returns true. That is necessary
 * for flow control, if a key of the request is locked, or if an earlier request of its connection
 * was sent back. */
bool answer__gave_back(struct worker *w, const struct queued *q);
COLD void answer__give_back(struct worker *w, const struct queued *q, struct shard *locked);
/* Sends the answer to a peer's request, which is in w->part_reply, and frees the request. */
void answer__send(struct worker *w, const struct queued *q);
void answer__drop_returned(struct returned *r);
void answer__push(struct worker *w, uint32_t to, const struct msg_answer *a, struct bytes wire);

#endif
