/* node/dispatch/dispatch_priv.h: what the files of this folder share: the messages between workers, and how the
 * answers of several shards become one reply. */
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
    MSG_GATHER, /* a request; but first its keys' hashes and slots (gather.c) */
    MSG_EXEC,
    MSG_WATCH,
    MSG_UNWATCH,
    MSG_PROBE, /* nothing: answered when the log of the shard is not behind */
};

struct
    msg_request { /* then: uint32_t lengths[argc], the arguments' bytes; or (MSG_BLOCK) in block */
    uint8_t kind, db, proto, access;
    uint32_t argc;
    uint32_t conn_index, pend, part;
    uint32_t wire_bytes;
    uint64_t conn_id;
    uint64_t hash; /* MSG_EXEC: bytes used of the block; MSG_WATCH, MSG_UNWATCH: the watcher */
    const struct cmd_spec *spec;
    void *block;
    size_t block_bytes;
    uint16_t slot, user;
    uint32_t round; /* conn.round: the first of a new one ends the giving back */
    union {
        uint64_t taken; /* bytes of this shard's counted answers that the connection has */
        struct everywhere *everywhere;
        struct tx_part *tx_part; /* MSG_TXN, which has no more than that */
    };
};
enum answer_kind {
    ANSWER_REPLY,
    ANSWER_RETURNED,
    ANSWER_EVERYWHERE,
    ANSWER_TXN,
    ANSWER_GATHER,
    ANSWER_SERVED, /* only while held: block.c sends it */
    ANSWER_PUSHES, /* likewise: push.c */
    ANSWER_RAN,    /* it has run; its answer waits for the log and comes by itself */
};
struct msg_answer {
    uint64_t conn_id;
    uint32_t conn_index, pend, part;
    uint8_t kind;
    size_t len;     /* of the reply's bytes that follow, or of block */
    uint8_t *block; /* replies over ANSWER_INLINE_MAX, a request given back; freed by the asker */
    size_t block_bytes;
    union {
        uint64_t counted; /* what it adds to conn.far_bytes */
        struct everywhere *everywhere;
        struct blocked *served;
        struct push *pushes;
        struct multishard *txn; /* its part of shard `part` */
    };
};
struct returned { /* a request given back to its connection without being run */
    struct returned *next;
    uint32_t shard;
    uint32_t inline_bytes;
    struct msg_request m; /* then the arguments (inline_bytes), or they are in m.block */
};
struct held_answer { /* waits in the answering worker until the log is durable up to lsn */
    struct held_answer *next;
    uint64_t lsn;
    uint32_t to;
    struct msg_answer answer; /* with a block, or of a transaction's part */
};
struct everywhere {
    struct everywhere *next; /* of those that wait for room */
    everywhere_part *part;
    ask_begin *begin; /* or this, on one worker */
    uint32_t asker;
    everywhere_join *join;
    void *arg;
    const struct cmd_spec *spec;
    uint64_t conn_id;
    uint32_t conn_index, pend, left, count;
    bool in_exec; /* the joined reply is an element of the EXEC at pend */
    uint32_t element;
    atomic_bool unknown; /* a log failed for which an answer waited */
    /* Time that workers have spent on it after its command returned; and that command, if it is counted at the end. */
    _Atomic uint64_t ticks;
    struct open_call *call;
    struct buf out[SHARDS_MAX];
};
/* How the answers of several shards become one. */
struct merge {
    enum cmd_spread spread;
    uint32_t shards, left, elements;
    uint8_t proto;
    uint8_t *shard_of; /* SPREAD_GATHER: element → shard */
    struct scan *scan; /* SPREAD_CURSOR: instead of parts (scan.c) */
    struct buf part[]; /* by shard */
};

struct multishard;

/* NULL: that connection of w has closed. */
static inline struct conn *dispatch__conn(const struct worker *w, uint32_t index, uint64_t id)
{
    struct conn *c = index < w->conns_cap ? w->conns[index] : NULL;
    return c != NULL && c->id == id ? c : NULL;
}

/* ---- merge.c */
void merge__reply(const struct merge *m, struct reply *reply);
/* Its elements are whole replies. */
void merge__replies(const struct merge *m, struct reply *reply);
struct merge *merge__new(enum cmd_spread spread, uint32_t shards, uint32_t elements, uint8_t proto);
/* The same of parts that lie elsewhere, by shard. */
struct merge_parts {
    enum cmd_spread spread;
    uint32_t shards, elements;
    const uint8_t *shard_of;
    const struct bytes *part;
    size_t *at; /* SPREAD_GATHER: where its next element begins in each; 0: the first */
};
void merge__views(const struct merge_parts *m, struct reply *reply);
size_t merge__skip_element(const struct bytes *part, size_t at); /* where the next begins */
/* Of a part with one reply behind the other; if its log failed, with one error for all. */
struct bytes merge__next_reply(const struct bytes *part, size_t *at);
/* One part is here; the last one writes the reply and frees the merge. */
void merge__part(struct conn *c, uint32_t number, struct merge *m, uint32_t part,
                 struct bytes wire);

/* ---- scan.c */
void scan__start(struct worker *w, struct conn *c, struct request *rq);
void scan__part(struct conn *c, uint32_t number, struct merge *m, struct bytes wire);
void scan__free(struct scan *s);
/* On held shards; from that one on. */
void scan__run_all(struct cross *cross, const struct request *rq, uint32_t shard,
                   struct reply *reply);

/* ---- messages.c */
size_t message__args_bytes(const struct bytes *argv, uint32_t argc);
void message__write_args(uint8_t *to, const struct bytes *argv, uint32_t argc);
void message__read_args(const uint8_t *from, struct bytes *argv, uint32_t argc); /* as views */
/* A message that will be answered, for which there is room: fills in whose it is, and its place. */
void message__push(struct worker *w, struct peer *p, size_t bytes); /* what was reserved for p */
uint64_t message__senders(struct worker *w); /* bits: the peers that may have sent something */
void message__send(struct conn *c, uint32_t to, struct msg_request *m);
/* The same of several for one place (m->pend). */
void message__send_part(struct conn *c, uint32_t to, struct msg_request *m);
/* A whole request, for which there is room (backpressure.h). */
void message__send_request(struct worker *w, uint32_t to, const struct request *rq, struct conn *c,
                           uint32_t pend, uint32_t part);

/* ---- everywhere.c */
void everywhere__here(struct worker *w, uint32_t from,
                      struct everywhere *e);                        /* this worker is asked */
void everywhere__part_done(struct worker *w, struct everywhere *e); /* one more part is done */

/* Around the run of a command about the connection. True: it has asked workers that have not answered yet, and is counted when
 * they have, with their time and that of its join. */
void everywhere__call_begins(struct worker *w);
bool everywhere__call_goes_on(struct worker *w, const struct request *rq, uint64_t ticks);

/* ---- prefetch.c */
/* Requests whose lines are brought near together. A shard keeps some twenty misses in flight, and a prefetch
 * that has to wait for its page walk or for a free place holds up all behind it: groups of 16 cost 10 to 15 %
 * less than groups of 32 or than loading ahead one by one while others run. */
#define PREFETCH_GROUP 16u
void prefetch__group(struct worker *w, const struct queued *q, uint32_t n);

/* ---- dispatch.c */
uint32_t dispatch__shard_of_cursor(const struct worker *w, const struct request *rq);
uint32_t dispatch__shard_by_keys(struct worker *w,
                                 uint8_t db); /* one that has some, drawn by their number */
/* Sends a request of c to the shard of its keys. */
void dispatch__run_there(struct worker *w, struct conn *c, struct request *rq, uint32_t shard);
/* Borrows a shard for a request, unless its own thread had better run it. */
MUST_CHECK bool dispatch__borrows(struct worker *w, const struct request *rq, uint32_t shard);
void dispatch__run_peer(struct worker *w, struct queued *q);
/* So many requests of the batch, q the first, are seen to as one: nothing of the others is left in it. */
void dispatch__take_along(struct conn *c, struct queued *q, uint32_t calls);
/* A command about the connection: runs and counts it. */
void dispatch__call(struct worker *w, struct conn *c, const struct request *rq,
                    struct reply *reply);
/* Adds such a command to the statistics, the slow log and the latency monitor. */
void dispatch__count_call(struct worker *w, const struct request *rq, uint64_t ticks,
                          uint64_t reply_bytes);
/* A reply that shard_run() made for c. */
void dispatch__reply_end(struct worker *w, struct conn *c, const struct reply *reply, size_t start);
#define ERR_WAIT_NOMEM "OOM no memory for waiting"

/* ---- merge.c */
/* All parts are there: writes the reply, frees the merge. */
void merge__finish(struct merge *m, struct reply *reply);

/* ---- cross.c */
void cross__dispatch(struct worker *w, struct conn *c, struct request *rq, uint64_t shards);
/* READY: the shards are held, w->cross is begun, and cross__end() must come soon. WAITS: c is stalled, or has closed. REFUSED:
 * *why_out is an error reply. */
enum cross_ready { CROSS_READY, CROSS_WAITS, CROSS_REFUSED };
enum cross_ready cross__begin(struct worker *w, struct conn *c, uint64_t mask, bool writes,
                              const char **why_out);
/* Ends the hold. `shards` are those that a reply depends on: *gate_out gets the positions that it has to wait for. */
struct gate;
void cross__end(struct worker *w, uint64_t shards, struct gate *gate_out);
/* The same for a reply that is made while the hold goes on. */
void cross__hold(struct worker *w, uint64_t shards, struct gate *gate_out);
/* The same for a reply of c that was begun: answers it, at once or when it may leave. */
void cross__reply(struct worker *w, struct conn *c, struct reply *reply, size_t start);
/* Around the commands of one transaction in the logs. */
void cross__tx_begin(struct worker *w, bool scripts);
void cross__tx_end(struct worker *w);
/* Serves keys of this shard that were kept until those shards are held too. False: they cannot be had now. */
bool cross__serve_kept(struct worker *w, uint64_t shards);
/* In the middle of a script that has run on home alone so far. */
void cross__begin_inside(struct worker *w, struct shard *home);

/* ---- script.c */
/* Runs a script of c where its declared keys are, or sends it there. */
void script__place(struct worker *w, struct conn *c, struct request *rq);
void script__run_peer(struct worker *w, const struct request *rq, struct reply *reply);
/* The right to roam, for a script that cannot run twice. Both are called between two commands, and others may work on w's shard
 * meanwhile. False: it was not free within some tens of µs. */
void script__take_right(struct worker *w);
MUST_CHECK bool script__take_right_soon(struct worker *w);
void script__drop_right(struct worker *w); /* if w has it */
/* After scripts that began on w's own shard. True: they took others, and the reply waits for shard_gate() of w's. */
bool script__end_here(struct worker *w);

/* ---- multi.c */
void multi__queue(struct conn *c, const struct request *rq); /* it was admitted */
void multi__abort(struct conn *c);                           /* it was not */
bool multi__writes(const struct conn *c);                    /* one of the queued commands does */
void multi__exec(struct call *call);
/* Before multi__exec(): takes the shards of the transaction if it runs in place. False: c waits, or was refused. */
bool multi__prepare_exec(struct worker *w, struct conn *c);
/* An EXEC that cannot even be looked at ends the transaction all the same. */
void multi__refuse_exec(struct conn *c, const char *why);
void multi__take_exec(struct worker *w, uint32_t from, const struct msg_request *r);
void multi__take_watch(struct worker *w, uint32_t from, const struct msg_request *r);
/* The shard has answered: the reply, or its parts. */
void multi__join(struct conn *c, uint32_t number, struct bytes wire);
/* worker_everywhere() inside an EXEC: one more part is due; and it is there. */
void multi__element_due(struct conn *c);
void multi__element(struct conn *c, uint32_t number, uint32_t element, struct bytes wire);

/* ---- answer.c */
/* The block of a request of a peer is done with: its sender may send the next. */
void answer__took_block(struct worker *w, const struct queued *q);
/* True: too much is on its way to the connection that asks; the request went back to it. */
bool answer__gave_back(struct worker *w, const struct queued *q);
/* Gives the request back to its connection, and all later ones of its round: they are sent again. */
void answer__give_back_round(struct worker *w, const struct queued *q);
/* Are requests of that round given back? */
bool answer__gives_back(const struct worker *w, uint32_t from, uint32_t conn_index,
                        uint64_t conn_id, uint32_t round);
/* A part of a transaction has come to its end here: when the log is durable up to lsn. */
void answer__part(struct worker *w, uint32_t to, struct multishard *t, uint64_t lsn);
/* The reply to a request of a peer: now, or (gated) when the log is durable. Empties `out`. */
void answer__send(struct worker *w, const struct queued *q, struct buf *out);
/* True: the answer of somebody who waited here is held: it may not be told yet. */
MUST_CHECK bool answer__hold_served(struct worker *w, uint32_t to, struct blocked *b);
void answer__push(struct worker *w, uint32_t to, const struct msg_answer *a, struct bytes wire);

#endif
