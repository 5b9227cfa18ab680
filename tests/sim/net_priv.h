/* tests/sim/net_priv.h: the internals of the simulated cluster, shared by net_raft.c, net_check.c
 * and net_faults.c. */
#ifndef MOON_TESTS_NET_PRIV_H
#define MOON_TESTS_NET_PRIV_H

#include "raftlog/raftlog_priv.h" /* lint: allow private-headers, invariants look inside */
#include "tests/sim/net_raft.h"
#include "tests/sim/net_topology.h"

#define NET_RUNS_MAX 4096u /* the most terms that can have a leader */
#define NET_INDEX_MAX 65536u

enum event_kind {
    EVENT_MESSAGE,
    EVENT_TICK,
    EVENT_CLIENT,
    EVENT_CRASH,
    EVENT_START,
    EVENT_PAUSE,
    EVENT_CUT,
    EVENT_HEAL_CUT,
    EVENT_DISK,
    EVENT_CHURN,
    EVENT_TRANSFER,
};
struct event {
    uint64_t at_us, number;
    enum event_kind kind;
    uint32_t a, b;
    uint64_t from, to;
    uint8_t *data; /* The event owns these bytes. */
    uint32_t bytes;
};

/* The model state machine: a hash chain over all applied commands. */
struct model {
    uint64_t index, chain, count; /* These describe the last applied command. */
};
struct proposal {
    struct rl_call call;
    struct net *net;
    uint32_t client, slot;
    bool busy;
};
struct operation {
    uint64_t counter; /* 0 if the operation is free */
    uint64_t payload_seed;
    uint32_t bytes;
    struct buf entry; /* the encoded topology entry */
    bool resolved;
    /* The second proposal deliberately repeats the first on another node. */
    struct proposal
    try
        [2];
};
struct client {
    uint64_t next_counter, resolved;
    uint32_t hint; /* the position of the node that is believed to lead */
    struct operation op[NET_WINDOW];
};
struct node {
    uint64_t id;
    bool exists, lost; /* A lost node has a damaged disk, and stays down. */
    bool frozen, removing;
    struct rl *rl;
    struct io_sim *sim;
    struct io *io;
    struct model model;
    struct topology *topology; /* NULL if the node is down, or if the run has no topology */
    /* This counts the starts, so that ticks from an earlier start are ignored. */
    uint32_t life;
    int64_t rate_ppm;
    uint64_t offset_ms, paused_until_us, step_in_life;
    bool disk_faulted;
    uint64_t stopped_at_us;
    /* How far the checks have examined this node's log. */
    uint64_t seen_last, seen_last_term, seen_members, seen_commit;
    uint64_t led_term;
    struct rl_call admin;
    bool admin_busy;
};
/* This is what the checks know about one Raft index. */
struct at_index {
    uint64_t chain, prev_index; /* the hash chain of the applied commands, including this one */
    uint64_t client, counter;
    /* the term of the committed entry, or 0 if none is known to be committed */
    uint64_t term;
    /* the term in which it was first committed; leaders of later terms must have it */
    uint64_t commit_term;
    bool applied;
};
/* For the log matching property, this maps (index, term) to the entry and its predecessor. */
struct by_term {
    uint64_t index, term, hash, prev_term;
};
struct note {
    uint64_t at_us;
    uint32_t node;
    const char *what;
    uint64_t a, b;
};

struct net {
    uint64_t seed;
    struct net_opts opts;
    struct rng rng;
    uint64_t now_us, numbers, steps;
    struct event **heap;
    uint32_t heap_count, heap_cap;
    struct node node[NET_NODES_MAX];
    uint32_t nodes;
    uint64_t next_id;
    bool cut[NET_NODES_MAX][NET_NODES_MAX];
    bool calm;  /* No more faults are injected. */
    bool quiet; /* No more entries are proposed. */
    enum net_verdict (*filter)(void *ctx, const struct net_message *m);
    void *filter_ctx;
    struct event **kept;
    uint32_t kept_count, kept_cap;
    struct client client[NET_CLIENTS];
    struct at_index *at; /* This has NET_INDEX_MAX elements. */
    uint64_t applied, committed;
    struct by_term *terms; /* a hash table with open addressing */
    uint32_t term_count, term_cap;
    struct {
        uint64_t term, id;
    } lead[NET_RUNS_MAX];
    uint32_t leads;
    /* Per-client marks that check that each request is applied only once. */
    uint8_t *counters[NET_CLIENTS];
    struct world *world; /* NULL if only the model is applied from the log */
    struct note note[NET_EVENTS_KEPT];
    uint64_t notes;
    uint64_t faults; /* the number of faults that took effect */
};

void net__push(struct net *n, struct event e);
void net__after(struct net *n, enum event_kind kind, uint64_t us, uint32_t a, uint32_t b);
/* Returns a random delay in µs, roughly exponentially distributed. */
uint64_t net__spread(struct net *n, uint32_t mean_ms);
void net__open(struct net *n, uint32_t place, bool bootstrap);
void net__renew(struct net *n, uint32_t place);
void net__down(struct net *n, uint32_t place, bool power);
void net__fault(struct net *n, const struct event *e);
void net__plan_faults(struct net *n);
void net__heal(struct net *n);
bool net__may_lose(const struct net *n);
void net__client(struct net *n, uint32_t c);
void net__check(struct net *n, uint32_t place);
bool net__clients_idle(const struct net *n);
void net__check_clients(struct net *n);
void net__checked_start(struct net *n, uint32_t place);
struct rl_machine net__machine(struct node *node);
struct net *net__of(const struct node *node);

#endif
