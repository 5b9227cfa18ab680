/* node/core/cluster_hooks.h: the hooks through which features call the top of the cluster's data plane, whose
 * headers they may not include. Each table is defined by the folder that its comment names. The hooks run on
 * the client's worker unless they say otherwise. */
#ifndef MOON_NODE_CORE_CLUSTER_HOOKS_H
#define MOON_NODE_CORE_CLUSTER_HOOKS_H

#include "node/core/worker.h"

struct info_writer;

/* ---- The one address, at which a whole cluster looks like one server (node/cluster/proxy). */

/* A bit of request.access during admission: the request will run on other nodes. */
#define ACCESS_FORWARDED 8u

/* Returns true if c is a proxy-mode client that sees the cluster as one server, or is the
 * connection over which another node forwards such a client's requests. */
static inline bool proxy_is_one_address(const struct conn *c)
{
    return c->session.access & ACCESS_ONE_ADDRESS;
}
/* The setting cluster-proxy-identity. */
enum { IDENTITY_CLUSTER, IDENTITY_STANDALONE };
extern uint32_t proxy_identity;

enum proxy_merge {
    MERGE_SUM, /* Adds up integers. */
    /* Adds up the counts in arrays of name-count pairs. All nodes list the same names. */
    MERGE_COUNTS,
    MERGE_NAMES,    /* Merges arrays of names, and lists each name once. */
    MERGE_DISTINCT, /* Replies the number of distinct names in the arrays. */
    MERGE_LINES,    /* Concatenates texts. */
    MERGE_QUERIES,  /* For QUERY LIST: lists one query for each client. */
    MERGE_SHAPES,   /* For QUERY STATS: adds up the rows of equal shapes. */
    MERGE_ANY,      /* Replies 1 if any node does. */
    MERGE_SUCCESS,  /* Takes the first reply that is not an error. */
    MERGE_KEYSPACE, /* For INFO: makes the Keyspace section count the keys of all groups. */
};

struct proxy_caller;
struct topo_id;
/* Gets the member's reply in RESP 2, or nothing if it was not reached in time. It must not use the
 * caller before it has returned. */
typedef void proxy_hear(void *arg, struct bytes reply);

extern const struct one_address_hooks {
    /* Returns true if a search on this node must also query other nodes. */
    bool (*searches_other_nodes)(const struct worker *w);
    /* Returns true if c has asked for proxy mode, by its port or with CLIENT CAPA. */
    bool (*is_asked_for)(const struct conn *c);
    /* Returns true if INFO, HELLO, ROLE and CLUSTER must answer c as a single primary does. c may be
     * NULL. */
    bool (*is_standalone)(const struct conn *c);
    /* Returns the error for a command that a proxy-mode client's script may not call, or NULL. */
    const char *(*refuses_call)(const struct worker *w, const struct request *rq);
    /* Runs the SCAN of such a client's script or MULTI on the held shards, or on s if `held` is NULL. */
    void (*scan_in_place)(struct shard *s, struct cross *held, const struct request *rq,
                          struct reply *reply);
    /* Returns the id of the client for which that connection stands, or else its own. Any thread may
     * call it. */
    uint64_t (*client_id)(uint64_t conn_id);
    /* Returns true if c waits in a forwarded command that CLIENT UNBLOCK can end. */
    bool (*shows_blocked)(const struct conn *c);
    bool (*watches)(const struct conn *c); /* Returns true if c watches keys, here or elsewhere. */
    /* Returns true if no reply that c awaits rests on what this node has done as a primary. */
    bool (*has_all_pends)(const struct conn *c);
    /* Returns true for the command that carries one node's share of a question to all nodes. */
    bool (*is_share)(const struct cmd_spec *spec);
    /* Returns true for a PUBLISH that need not wait, because the earlier requests only await their counts. */
    bool (*may_publish)(const struct conn *c, const struct request *rq);
    /* Returns true if this node's replicas cannot vouch for the client's writes. c is NULL in a script. */
    bool (*wrote_elsewhere)(const struct conn *c);
    /* Makes c's next WAIT ask all groups, because a commit on its behalf may write to any. */
    void (*note_writes_anywhere)(struct conn *c);
    /* If c's TXN was forwarded to another node, aborts it there. */
    void (*abort_txn)(struct conn *c);
    /* Returns true if the reply to this command must include the results of the other nodes. */
    bool (*needs_shares)(const struct call *c);
    /* Call it after a command has written this node's result to its reply, from offset `start` on. If
     * needs_shares(), it removes that result from the reply, sends `question` to the other nodes,
     * and replies with all results merged. A node that does not answer within two seconds is left
     * out. */
    void (*add_shares)(struct call *c, size_t start, enum proxy_merge how, struct bytes question);
    /* Does the same with a question that is given as its arguments. */
    void (*merge_with_nodes)(struct call *c, size_t start, enum proxy_merge how,
                             const struct bytes *argv, uint32_t argc);
    /* Call it after a client has subscribed, or has begun to track prefixes. The reply that begins at
     * `start` then waits until the other nodes have been notified. */
    void (*announce)(struct call *c, size_t start);
    /* Returns true if a proxy-mode client has subscribed on another node. Any thread may call it. */
    bool (*has_listeners)(void);
    struct proxy_caller *(*caller_new)(struct worker *w);
    void (*caller_free)(struct proxy_caller *k); /* No call may be in progress. */
    /* Sends one command, which is never repeated. `hear` is called in a later loop iteration. */
    void (*call)(struct proxy_caller *k, struct topo_id member, const struct bytes *argv,
                 uint32_t argc, uint32_t wait_ms, proxy_hear *hear, void *arg);
} one_address;

/* ---- Transactions across nodes (node/cluster/across). */

struct draft;

extern const struct across_hooks {
    /* Returns true if c's requests may use the keys of several groups. */
    bool (*is_on)(const struct conn *c);
    /* Returns true for a query of c's TXN that every primary answers from its share. */
    bool (*asks_shares)(const struct conn *c, const struct cmd_spec *spec);
    /* Returns true if an undecided part on this node could change what the draft has searched or listed.
     * The caller holds the draft's shards. */
    bool (*threatens)(const struct draft *d);
    /* Returns true if a reply could show a commit that may yet abort, and so must wait for the replicas. */
    bool (*may_leak)(bool names_no_key);
    /* Returns true while a transaction keeps the slot from changing its owner. */
    bool (*holds_slot)(uint16_t slot);
    /* Returns true if no part on this node waits for its transaction's outcome. */
    bool (*is_settled)(void);
    /* Makes this node refuse new commits until release(), or for three seconds. Their coordinators
     * try again. Returns false if a caller with another token holds them. */
    bool (*hold)(uint64_t token);
    /* Returns true if the commits were held from the token's first hold() until now. */
    bool (*release)(uint64_t token);
    bool (*is_held)(void);
    /* Returns true if a part that began by that time still exists. All shards must be paused. */
    bool (*has_part_of)(uint64_t mono_ms);
    /* Claims the keys of the stored parts. Worker 0 calls it once the data is loaded. */
    void (*loaded)(struct worker *w);
} across;

/* ---- How the node presents itself to a client of cluster-sentinel-port (node/cluster/sentinel). */

extern const struct sentinel_port_hooks {
    /* Returns "sentinel", "cluster" or "standalone", for INFO and HELLO. c may be NULL. */
    const char *(*mode_for)(const struct conn *c);
    /* For a client of the sentinel port: replies an error to a command that accesses data, and then
     * returns false. */
    bool (*admits)(struct conn *c, const struct request *rq);
    void (*reply_role)(struct reply *reply);
    /* Writes the Sentinel section of INFO. */
    void (*info)(const struct conn *c, struct info_writer *w);
} sentinel_port;

#endif
