/* node/one_address.h: the interface that other modules use in proxy mode, in which a whole cluster
 * looks like one server at one address. node/proxy implements it, and its README.md has the
 * overview. These functions run on the client's worker. */
#ifndef MOON_NODE_ONE_ADDRESS_H
#define MOON_NODE_ONE_ADDRESS_H

#include "node/worker.h"

/* A bit of request.access during admission: the request will run on other nodes. */
#define ACCESS_FORWARDED 8u

/* Returns true if a search on this node must also query other nodes. */
bool proxy_searches_other_nodes(const struct worker *w);
/* Returns true if c is a proxy-mode client that sees the cluster as one server, or is the
 * connection over which another node forwards such a client's requests. */
static inline bool proxy_is_one_address(const struct conn *c)
{
    return c->session.access & ACCESS_ONE_ADDRESS;
}
/* Returns true if c has asked for proxy mode, by its port or with CLIENT CAPA. */
bool proxy_is_asked_for(const struct conn *c);
/* The setting cluster-proxy-identity. */
enum { IDENTITY_CLUSTER, IDENTITY_STANDALONE };
extern uint32_t proxy_identity;
/* Returns true if INFO, HELLO, ROLE and CLUSTER must answer c as a single primary does. c may be
 * NULL. */
bool proxy_is_standalone(const struct conn *c);
/* Returns the error for a command that a proxy-mode client's script may not call, or NULL. */
const char *proxy_refuses_call(const struct worker *w, const struct request *rq);
/* Returns true for a query of c's TXN that every primary answers from its share. */
bool proxy_asks_shares(const struct conn *c, const struct cmd_spec *spec);
/* Returns the id of the client for which that connection stands, or else its own. Any thread may
 * call it. */
uint64_t proxy_client_id(uint64_t conn_id);
/* Returns true if c waits in a forwarded command that CLIENT UNBLOCK can end. */
bool proxy_shows_blocked(const struct conn *c);
bool proxy_watches(const struct conn *c); /* Returns true if c watches keys, here or elsewhere. */
/* Returns true if no reply that c awaits rests on what this node has done as a primary. */
bool proxy_has_all_pends(const struct conn *c);
/* Returns true for a PUBLISH that need not wait, because the earlier requests only await their counts. */
bool proxy_may_publish(const struct conn *c, const struct request *rq);
/* Returns true if this node's replicas cannot vouch for the client's writes. c is NULL in a script. */
bool proxy_wrote_elsewhere(const struct conn *c);
/* If c's TXN was forwarded to another node, aborts it there. */
void proxy_abort_txn(struct conn *c);

/* ---- Commands whose reply is merged from a partial result ("share") of every node (shares.c). */

enum proxy_merge {
    MERGE_SUM, /* Adds up integers. */
    /* Adds up the counts in arrays of name-count pairs. All nodes list the same names. */
    MERGE_COUNTS,
    MERGE_NAMES,    /* Merges arrays of names, and lists each name once. */
    MERGE_DISTINCT, /* Replies the number of distinct names in the arrays. */
    MERGE_LINES,    /* Concatenates texts. */
    MERGE_QUERIES,  /* For QUERY LIST: lists one query for each client. */
    MERGE_ANY,      /* Replies 1 if any node does. */
    MERGE_SUCCESS,  /* Takes the first reply that is not an error. */
    MERGE_KEYSPACE, /* For INFO: makes the Keyspace section count the keys of all groups. */
};
/* Returns true if the reply to this command must include the results of the other nodes. */
bool proxy_needs_shares(const struct call *c);
/* Call it after a command has written this node's result to its reply, from offset `start` on. If
 * proxy_needs_shares(), it removes that result from the reply, sends `question` to the other nodes,
 * and replies with all results merged. A node that does not answer within two seconds is left
 * out. */
void proxy_add_shares(struct call *c, size_t start, enum proxy_merge how, struct bytes question);
/* Does the same with a question that is given as its arguments. */
void proxy_merge_with_nodes(struct call *c, size_t start, enum proxy_merge how,
                            const struct bytes *argv, uint32_t argc);
/* Appends a command in RESP. */
void proxy_write_command(struct buf *out, const struct bytes *argv, uint32_t argc);
/* Call it after a client has subscribed, or has begun to track prefixes. The reply that begins at
 * `start` then waits until the other nodes have been notified. */
void proxy_announce(struct call *c, size_t start);
/* Returns true if a proxy-mode client has subscribed on another node. Any thread may call it. */
bool proxy_has_listeners(void);

/* ---- Requests of the node itself to any member, also to this one (caller.c). */

struct proxy_caller;
struct topo_id;
/* Gets the member's reply in RESP 2, or nothing if it was not reached in time. It must not use the
 * caller before it has returned. */
typedef void proxy_hear(void *arg, struct bytes reply);
struct proxy_caller *proxy_caller_new(struct worker *w);
void proxy_caller_free(struct proxy_caller *k); /* No call may be in progress. */
/* Sends one command, which is never repeated. `hear` is called in a later loop iteration. */
void proxy_call(struct proxy_caller *k, struct topo_id member, const struct bytes *argv,
                uint32_t argc, uint32_t wait_ms, proxy_hear *hear, void *arg);

#endif
