/* node/cluster/cluster.h: this node in its cluster: the control log, a slot map on every worker, and what is asked of
 * a request before it runs. In cluster mode the log is Raft's, on a thread of its own (cluster/control/loop.h). In a
 * node without cluster mode worker 0 keeps it alone and nothing else happens: no worker has a map. */
#ifndef MOON_NODE_CLUSTER_CLUSTER_H
#define MOON_NODE_CLUSTER_CLUSTER_H

#include "cluster/control/loop.h"
#include "cluster/topology/route.h"
#include "cluster/topology/show.h"
#include "node/config/config.h"
#include "node/worker.h"

#define CLUSTER_SEEDS_MAX 32u
struct cluster_seed {
    char host[256];
    uint16_t bus_port; /* 0: as this node's */
};

enum cluster_mode { CLUSTER_MODE_REDIRECT, CLUSTER_MODE_PROXY };
/* Settings; cluster-enabled itself is config.cluster_enabled. */
struct cluster_opts {
    uint32_t mode; /* enum cluster_mode */
    bool full_coverage, reads_when_down, proxy_splits_multi;
    uint32_t port; /* of the bus; 0: 10,000 above the clients' */
    char bus_bind[CONFIG_BIND_MAX][64];
    uint32_t bus_bind_count;                       /* 0: as bind */
    char announce_ip[256], announce_hostname[264]; /* rows bound them at 255 */
    char zone[256], machine[256];                  /* where the node runs; empty: not known */
    bool witness;
    uint32_t announce_port, announce_tls_port, announce_bus_port;
    uint32_t endpoint; /* enum cluster_endpoint */
    int64_t node_timeout_ms;
    uint32_t voter_timeout_ms, initial_nodes, initial_replicas;
    struct cluster_seed seeds[CLUSTER_SEEDS_MAX];
    uint32_t seeds_count;
};
extern struct cluster_opts cluster_opts;

/* What node/catalog tells of this node; any thread reads it. */
extern struct cluster_definitions {
    atomic_bool pending;      /* it lacks definitions of the cluster, and is not ready */
    _Atomic uint32_t awaited; /* members that have not started with a new password yet */
    _Atomic uint32_t aside;   /* definitions that lost a merge */
    const char
        *_Atomic admission; /* what a node needs to join: "anybody", "password", "certificate" */
} cluster_definitions;
#define CLUSTER_UNFINISHED_UPGRADE                                                                 \
    "ERR This needs the upgrade of the cluster to be finished: moonctl cluster upgrade finish"
/* At feature level 1 nothing brings a primary without slots the indexes, functions and workspaces that this node has.
 * Returns the error for a move of slots to such a one, or NULL. */
const char *cluster_refuses_first_slots(const struct worker *w);

/* ---- worker 0 */
/* To the ctl thread; and what it made of it back to worker 0, whose `run` it is. False: the node stops. */
MUST_CHECK bool cluster_post(struct loop_post *post);
struct cluster_answer {
    struct inbox_link link;
    void (*run)(struct cluster_answer *answer, struct worker *w);
};
void cluster_answer(struct cluster_answer *answer);
/* After the data was loaded, before it is served: slots that have keys and no owner become this node's, as in
 * Redis. Turns the worker. False: why was logged. */
bool cluster_claim_slots(struct worker *w);

/* ---- main, at the start. False: why was logged. */
bool cluster_settings_fit(void);
/* ---- main, when all shards have their data and nobody changes it: what cluster mode cannot serve. */
bool cluster_data_fits(void); /* false: why was logged */

/* ---- any worker */
/* Rises with each new map. */
extern _Atomic uint64_t cluster_map_version;
/* In cluster mode (w->map): false: the request may not run here, `reply` says why; or it waits
 * (c->skip_batch). */
bool cluster_admits(struct conn *c, const struct request *rq, struct reply *reply);
/* A command of a script: in cluster mode there is database 0 only. NULL: it may run; else the error. */
const char *cluster_refuses(const struct request *rq);
/* The same of requests that run together: *slot is that of all keys so far, SLOTMAP_NONE at first. */
bool cluster_admits_next(const struct conn *c, const struct request *rq, uint16_t *slot,
                         struct reply *reply);
/* The same of a command that a script calls: why not, in Redis's words, or NULL. *slot as above; slot NULL: any. */
const char *cluster_refuses_script(const struct request *rq, uint16_t *slot);
bool cluster_is_on(struct call *c); /* false: replied */
/* Keys of database 0 on all shards. */
uint64_t cluster_keys(void);
void cluster_self(struct ctl_self *out);           /* by the settings */
void cluster_control(struct cluster_control *out); /* of the control log, as last told */
struct route_rules cluster_rules(void);
/* In cluster mode: the worker's map with what this node sees of the others, for a client that came by TLS or not. */
struct cluster_view cluster_view_open(const struct worker *w, bool tls);
void cluster_view_close(const struct cluster_view *v);
struct cluster_client cluster_client_of(const struct conn *c); /* for route_reply() */
/* Any thread: the replication offset that other nodes show of this one. 0: a replica without data. */
void cluster_set_offset(uint64_t offset);
uint64_t cluster_offset(void);
/* On the control thread: what CLUSTER INFO shows of the agent's survey. */
void cluster_set_health(struct cluster_health surveyed);

#endif
