/* node/replication/group/client.h: what replication keeps for a client's connection. On the connection's worker. */
#ifndef MOON_NODE_REPLICATION_GROUP_CLIENT_H
#define MOON_NODE_REPLICATION_GROUP_CLIENT_H

#include "node/replication/group/flow_priv.h"

#define CLIENT_SLOTS_MAX 32u /* noted one by one; more count as all */

struct flow_client {
    struct conn *conn;
    struct flow_client *next, **link; /* among those who wait; link NULL: it does not */
    /* What it has asked for. */
    enum topo_mode durability;
    uint64_t max_lag_ms; /* 0: any */
    struct flow_token *after;
    /* Its next request waits. */
    bool held;
    uint64_t after_ms; /* since when for `after`; 0: not */
    /* Replies that have not reached the gate depend on these slots, at this level. */
    enum topo_mode level;
    uint32_t slots_count;
    uint16_t slots[CLIENT_SLOTS_MAX];
    /* Counted as conn.out_begin: output up to open_end may leave, that up to wait_end when `needs` are committed. */
    uint64_t open_end, wait_end, wait_ms;
    uint64_t term; /* in which its commands were admitted */
    enum topo_mode wait_level;
    uint64_t needs[]; /* by flow */
};
struct flow_token {
    uint64_t group, history; /* group: the first bytes of its id */
    struct flow_position at;
};

/* ---- gate.c */
struct flow_client *flow__client(struct conn *c); /* made at the first call */
/* The reply to c's next request depends on that slot, or JOURNAL_SLOT_ALL. */
void flow__gate_reply(struct conn *c, uint16_t slot);
void flow__hold_request(struct conn *c); /* it is parsed again when something has changed */
static inline enum topo_mode flow__level(const struct flow_client *fc)
{
    return fc->durability > flows.orders.mode ? fc->durability : flows.orders.mode;
}

/* ---- admit.c */
const char *flow__write_refusal(enum topo_mode level); /* NULL: a write at that level can commit */
bool flow__redirect_blocked(struct conn *c);           /* false: c does not wait for a key */

/* ---- client_cmd.c */
bool flow__token_is_applied(const struct flow_token *t);

#endif
