/* node/requests/txn/named.h: transactions with an id, which belong to no client's connection. The worker
 * of a client sends an errand to the worker that has the transaction, and gets it back with the reply. */
#ifndef MOON_NODE_REQUESTS_TXN_NAMED_H
#define MOON_NODE_REQUESTS_TXN_NAMED_H

#include <pthread.h>

#include "node/core/worker.h"
#include "shard/ds/idtree.h"
#include "shard/exec/shapes.h"

#define NAMED_UNKNOWN                                                                              \
    "-NOTXN this user has no transaction with that id, and nothing was changed. It has ended, or " \
    "its node has restarted. If its COMMIT was sent before, that may have been applied\r\n"
#define NAMED_OUTCOME_UNKNOWN                                                                      \
    "-IOERR the outcome of this transaction is unknown, because its node or its session was "      \
    "lost. Read what it has written to find out\r\n"
#define NAMED_CONFLICT(why) "-TXNCONFLICT " why ". Nothing was committed: retry the transaction\r\n"

enum verb { VERB_DO, VERB_COMMIT, VERB_ABORT, VERB_FAIL };

struct order { /* Members send it to each other as it is, so its layout must not change. */
    struct stream_id key; /* The worker's serial number of the transaction, and a random one. */
    uint64_t owner;       /* A hash of the user and the workspace. */
    uint64_t sender; /* Differs for each connection, and after each reply that it has missed. */
    uint32_t step;   /* From 1, or 0 if the client does not number its requests. */
    uint8_t worker, verb, proto;
    uint8_t writes; /* To run the command twice would differ from running it once. */
};

struct errand {
    struct errand *next;
    struct order order;
    struct buf text; /* The command in RESP, or the error of VERB_FAIL. Later the reply. */
    bool is_answered;
    /* The remaining fields belong to the client's worker. */
    struct worker *home;
    struct conn *conn; /* NULL once it has closed. */
    uint32_t pend;
    struct proxy_caller *caller; /* Set if another member has the transaction. */
    bool is_relayed, is_lost;
};

struct all_named { /* Per-worker state. */
    struct idtree by_key;
    uint64_t serial, ended_count;
    uint64_t errands_out; /* Those of its clients. */
    struct named *first_ended, *last_ended;
    pthread_mutex_t lock; /* Guards the inbox. */
    struct errand *_Atomic inbox, *inbox_last;
};

static inline struct all_named *named__of(const struct worker *w)
{
    return module_state(w, named_txn);
}

struct cost { /* What a transaction has cost, for QUERY STATS. */
    struct shape shape;
    uint64_t ticks;
};

struct sender { /* Per-connection state. */
    struct errand *out;
    uint64_t misses;
    bool must_not_commit; /* A pipeline may have its COMMIT behind the TXN DO that was missed. */
    struct cost *cost;    /* That of its own transaction, while another module commits it. */
};

/* ---- The transaction's side (named.c) */

/* Begins a transaction for c's user on c's worker. Returns NULL, or the error. */
const char *named__begin(struct conn *c, bool read_committed, struct stream_id *key_out);
uint64_t named__owner(const struct conn *c);
/* Hands an errand to that worker. Any thread may call it. */
void named__post(struct worker *to, struct errand *e);
module_step named__go_on, named__close;
module_asks named__pending;
bool named__open(struct worker *w);
void named__cron(struct worker *w, int64_t now_ms);

/* ---- The client's side (named_cmd.c) */

struct sender *named__sender(struct conn *c);
void named__run_begin(struct call *call, bool read_committed);
void named__run_do(struct call *call);
void named__run_end(struct call *call, enum verb verb);
void named__come_home(struct errand *e);

/* ---- txn.c */

void txn__begin(struct conn *c, bool read_committed);

#endif
