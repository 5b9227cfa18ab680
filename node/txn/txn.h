/* node/txn/txn.h: connections between TXN BEGIN and its end (CONN_TXN). */
#ifndef MOON_NODE_TXN_TXN_H
#define MOON_NODE_TXN_TXN_H

#include "node/worker.h"

/* Admits a request of such a connection and answers it, or stalls. True: instead it is to run as it would outside. */
bool txn_request(struct conn *c, struct request *rq);
/* Of a command that its script calls: the error, or NULL. */
const char *txn_refuses_call(const struct conn *c, const struct request *rq);

/* These two take any connection. */
void txn_reset(struct conn *c); /* as TXN ABORT */
/* A request was refused, so the transaction cannot commit. spec NULL: an unknown command. */
void txn_refused(struct conn *c, const struct cmd_spec *spec);

#endif
