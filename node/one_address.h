/* node/one_address.h: what other modules need so that a cluster looks like one server. node/proxy
 * implements it, and its README.md has the overview. These functions run on the client's worker. */
#ifndef MOON_NODE_ONE_ADDRESS_H
#define MOON_NODE_ONE_ADDRESS_H

#include "node/worker.h"

/* Returns true if a search on this node must also query other nodes. */
bool proxy_searches_other_nodes(const struct worker *w);
/* Returns true if c takes the cluster for one server, or is the peer of a client that does. */
static inline bool proxy_is_one_address(const struct conn *c)
{
    return c->session.access & ACCESS_ONE_ADDRESS;
}
/* Returns true if c has asked for proxy mode, by its port or with CLIENT CAPA. */
bool proxy_is_asked_for(const struct conn *c);
/* Returns the error for a command that a script may not call at the one address, or NULL. */
const char *proxy_refuses_call(const struct worker *w, const struct request *rq);
/* Aborts c's TXN on the node to which it has gone, if it has. */
void proxy_abort_txn(struct conn *c);

/* ---- Commands whose answer has a share on every node (shares.c). */

enum proxy_merge {
    MERGE_SUM,      /* Integers. */
    MERGE_COUNTS,   /* Arrays of the same names, each followed by its count. */
    MERGE_NAMES,    /* Arrays of names, of which each is listed once. */
    MERGE_DISTINCT, /* The same, but the reply is the number of distinct items. */
    MERGE_LINES,    /* Texts. */
    MERGE_SUCCESS,  /* The first reply that is no error. */
    MERGE_KEYSPACE, /* INFO, whose section Keyspace counts the keys of all groups. */
};
/* Returns true if the reply to that call must include the other nodes. */
bool proxy_needs_shares(const struct call *c);
/* The command has written this node's share to its reply, from offset `start` on. If
 * proxy_needs_shares(), this function takes that back, sends `question` to the other nodes and
 * replies all shares merged. A node that does not answer within two seconds has no share. */
void proxy_add_shares(struct call *c, size_t start, enum proxy_merge how, struct bytes question);
/* Appends a command in RESP. */
void proxy_write_command(struct buf *out, const struct bytes *argv, uint32_t argc);
/* Call it after a client has subscribed, or has begun to track prefixes. The reply that begins at
 * `start` then waits until the other nodes know. */
void proxy_announce(struct call *c, size_t start);
/* Returns true if a client of the one address has subscribed on another node. Any thread. */
bool proxy_has_listeners(void);

#endif
