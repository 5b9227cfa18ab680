/* node/requests/dispatch/ask_held.h: queries inside a transaction. A query is a command that reads all
 * shards through engine_ask(), such as FT.SEARCH or TS.MRANGE. It normally runs in slices on the
 * shards' own threads (ask.c). Inside a transaction, the connection's worker holds all shards and
 * computes their answers itself, so that nothing comes between the query and the other commands. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_ASK_HELD_H
#define MOON_NODE_REQUESTS_DISPATCH_ASK_HELD_H

#include "node/core/worker.h"
#include "shard/engine.h"

static inline bool ask_is_query(const struct cmd_spec *spec)
{
    return spec->spread == SPREAD_CONN &&
           (spec->txn == IN_TXN_INDEX || spec->txn == IN_TXN_DATABASE || spec->txn == IN_TXN_NAMES);
}

/* Runs a query to completion and adds it to the command statistics. c's worker must hold all
 * shards. */
void ask_run_held(struct conn *c, const struct request *rq, struct reply *reply);
/* The same for a script, which has taken all shards. */
void ask_run_in_script(const struct request *rq, struct reply *reply);
/* True during either of the two. engine_ask() must then hand its request to ask_held(). */
bool ask_is_held(void);
void ask_held(const struct engine *engine, struct bytes question, engine_join *join, void *arg,
              const bool *hidden_slots);

/* Returns false only if `write` is sure to leave the answer of `query` as it is. */
bool ask_may_be_changed(struct worker *w, const struct request *query, const struct request *write);
/* True if the query would first have to wait until its index is built on w's shard. */
bool ask_awaits_index(struct worker *w, const struct request *query);

#endif
