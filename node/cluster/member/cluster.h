/* node/cluster/member/cluster.h: connects the control plane (cluster/) to this process. It opens the
 * Raft log, gives every worker a slot map, and checks each request against that map before it
 * runs.
 *
 * In cluster mode the Raft log runs on the control thread (cluster/control/loop.h). Without
 * cluster mode, worker 0 keeps the log by itself and no worker has a slot map. */
#ifndef MOON_NODE_CLUSTER_MEMBER_CLUSTER_H
#define MOON_NODE_CLUSTER_MEMBER_CLUSTER_H

#include "cluster/control/loop.h"
#include "cluster/topology/route.h"
#include "cluster/topology/show.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"

#define CLUSTER_SEEDS_MAX 32u
struct cluster_seed {
    char host[256];
    uint16_t bus_port; /* 0 means the same bus port as this node. */
};

enum cluster_mode { CLUSTER_MODE_REDIRECT, CLUSTER_MODE_PROXY };
/* The cluster settings, except for cluster-enabled, which is config.cluster_enabled. */
struct cluster_opts {
    uint32_t mode; /* An enum cluster_mode. */
    bool full_coverage, reads_when_down, cross_slot, proxy_splits_multi, proxy_splits_keys;
    uint32_t port; /* The bus port; 0 means the client port plus 10,000. */
    char bus_bind[CONFIG_BIND_MAX][64];
    uint32_t bus_bind_count; /* 0 means that the bus uses the `bind` setting. */
    char announce_ip[256], announce_hostname[264]; /* The settings limit both to 255 characters. */
    char zone[256], machine[256];                  /* Where the node runs; empty if unknown. */
    bool witness;
    uint32_t announce_port, announce_tls_port, announce_bus_port;
    uint32_t endpoint; /* An enum cluster_endpoint. */
    int64_t node_timeout_ms;
    uint32_t voter_timeout_ms, initial_nodes, initial_replicas;
    struct cluster_seed seeds[CLUSTER_SEEDS_MAX];
    uint32_t seeds_count;
};
extern struct cluster_opts cluster_opts;

/* The state of cluster-wide definitions on this node. node/cluster/catalog writes it, and any thread may
 * read it. */
extern struct cluster_definitions {
    atomic_bool pending; /* The node still lacks some definitions, and is not ready. */
    /* The number of members that have yet to restart with a new password. */
    _Atomic uint32_t awaited;
    /* The number of definitions that were set aside, not applied, because they conflicted with the
     * cluster's when a node's definitions were merged in. */
    _Atomic uint32_t aside;
    /* The credential that a node needs to join: "anybody" (none), "password" or "certificate". */
    const char *_Atomic admission;
} cluster_definitions;

/* ---- Functions that worker 0 calls. */
struct ctl *cluster_solo(void); /* Returns the Raft log of a node without cluster mode, or NULL. */
void cluster_rewrite_raft_log(void); /* See ctl_rewrite_files(). */
/* cluster_post() queues work for the control thread, and returns false if the node is stopping.
 * The control thread sends the result back with cluster_answer(), whose `run` is then called on
 * worker 0. */
MUST_CHECK bool cluster_post(struct loop_post *post);
struct cluster_answer {
    struct inbox_link link;
    void (*run)(struct cluster_answer *answer, struct worker *w);
};
void cluster_answer(struct cluster_answer *answer);
/* Takes ownership of the slots that have keys but no owner, as Redis does. Call it after the
 * data is loaded and before it is served; it runs the worker's event loop while it waits. On
 * false it has logged the reason. */
bool cluster_take_slots(struct worker *w);

/* ---- Startup. The main thread calls this function to validate the cluster settings; on false it
 * has logged the reason. */
bool cluster_settings_fit(void);

/* ---- Functions and variables for any worker. */
/* A counter that rises with each new slot map, and with each answer of the control thread to
 * worker 0. */
extern _Atomic uint64_t cluster_map_version;
/* Admits a request in cluster mode (w->map is set). With ADMISSION_REFUSED, `reply` has the error
 * or redirection. */
enum admission cluster_admit(struct conn *c, const struct request *rq, struct reply *reply);
/* Checks a command that a script calls against the limits of cluster mode, such as SORT with
 * patterns among several groups. Returns the error, or NULL if it may run. */
const char *cluster_refuses(const struct request *rq);
/* Checks the next command of an EXEC, whose keys must all belong to this node. *slot is
 * a slot of the keys so far, initially SLOTMAP_NONE. On false, `reply` has the error. */
bool cluster_admits_next(const struct conn *c, const struct request *rq, uint16_t *slot,
                         struct reply *reply);
/* Checks that the keys of a command that a script calls belong to this node. Returns Redis's
 * error text, or NULL. *slot is the slot of the script's keys so far; if `slot` is NULL, several
 * slots are allowed. */
const char *cluster_refuses_script(const struct request *rq, uint16_t *slot);
/* Without cluster mode, replies with an error and returns false. */
bool cluster_is_on(struct call *c);
/* Returns the number of keys in all databases and shards. */
uint64_t cluster_keys(void);
/* Returns the number of keys that a shard has in the slot, in all databases. */
uint64_t cluster_slot_keys(const struct shard *s, uint16_t slot);
/* Returns true if another group owns slots, or may hold keys of a slot that CLUSTER SETSLOT has
 * marked as moving. */
bool cluster_has_other_groups(const struct worker *w);
/* Returns true if the slot map shows this node as a primary, or as in no group. */
/* Returns the slot of an argument by which the command is routed. Tag rules apply only to keys. */
static inline uint16_t cluster_slot_of(const struct cmd_spec *spec, struct bytes name)
{
    return unlikely(spec->key_flags & KEY_NOT_KEY) ? slot_of_name(name) : slot_of_key(name);
}
/* True for a shard channel that is named like a key with a tag rule. A script or transaction may
 * publish to it from the node of that key. */
static inline bool cluster_is_ruled_channel(const struct request *rq)
{
    return unlikely(rq->spec->flags & CMD_PUBSUB) && rq->spec->keys.first > 0 &&
           slot_is_ruled(rq->argv[1]);
}
bool cluster_is_primary(const struct worker *w);
/* Returns true if a request may use keys in several slots of one group. */
bool cluster_crosses_slots(void);
/* node/cluster/proxy sets these functions. */
extern struct cluster_proxy {
    /* For a proxy-mode client, takes_request() and takes_blocked() forward a request that would get
     * MOVED, and return true. */
    bool (*takes_request)(struct conn *c, const struct request *rq);
    bool (*takes_blocked)(struct conn *c); /* Forwards the request in which c is blocked. */
    /* For a connection inside a TXN. These point to txn_reply_not_here() and txn_fence() of
     * node/requests/txn/txn.h. */
    void (*reply_in_txn)(const struct conn *c, uint16_t slot, struct reply *reply);
    void (*fence_txn)(struct conn *c);
} cluster_proxy;
void cluster_self(struct ctl_self *out); /* Fills in what this node announces, from the settings. */
/* Copies the control thread's latest report on the Raft log. */
void cluster_control(struct cluster_control *out);
struct route_rules cluster_rules(void);
/* In cluster mode: combines the worker's slot map with what this node observes of the others.
 * `tls` says whether the client is connected over TLS. Free it with cluster_view_close(). */
struct cluster_view cluster_view_open(const struct worker *w, bool tls);
void cluster_view_close(const struct cluster_view *v);
/* Replies the redirect or error for a request of c that cannot run here. */
void cluster_reply_route(const struct conn *c, enum route r, uint16_t slot, struct reply *reply);
/* Describes the client for route_reply(). */
struct cluster_client cluster_client_of(const struct conn *c);
/* The replication offset that this node reports to others; 0 marks a replica without data. Any
 * thread may set or read it. */
void cluster_set_offset(uint64_t offset);
uint64_t cluster_offset(void);
/* Stores the cluster agent's latest health summary, for CLUSTER INFO. Called on the control
 * thread. */
void cluster_set_health(struct cluster_health surveyed);

#endif
