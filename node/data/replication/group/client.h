/* node/data/replication/group/client.h: the replication state of a client connection, used only on
 * the connection's worker. Most of it serves the commit wait, which holds a reply
 * back until the writes that it depends on are committed in the group. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_CLIENT_H
#define MOON_NODE_DATA_REPLICATION_GROUP_CLIENT_H

#include "node/data/replication/group/flow_priv.h"

/* The most slots that are tracked individually per client. Beyond this, its replies wait for the
 * writes to all slots. */
#define CLIENT_SLOTS_MAX 32u

struct flow_client {
    struct conn *conn;
    /* Links in the worker's list of waiting clients. `link` is NULL if it is not waiting. */
    struct flow_client *next, **link;
    /* Options set by CLIENT DURABILITY and READONLY. */
    enum topo_mode durability;
    /* The most that this replica may lag for the client's reads. 0 means no limit. */
    uint64_t max_lag_ms;
    struct flow_token *after;
    /* The client's next request is postponed. */
    bool held;
    uint64_t after_ms; /* When the client began to wait for the `after` token, or 0. */
    /* The durability level and the slots of the replies that have not begun to wait for replication
     * yet. */
    enum topo_mode level;
    bool names_no_key; /* One of them reads keys that it does not name, as a search does. */
    uint32_t slots_count;
    uint16_t slots[CLIENT_SLOTS_MAX];
    /* Output positions, counted like conn.out_begin. Output up to open_end may be sent. Output
     * up to wait_end has waited since wait_ms for `needs` to be committed. */
    uint64_t open_end, wait_end, wait_ms;
    /* The value of `term` in commit_wait.c when the client's commands were admitted. That counter rises
     * whenever this node stops serving as primary. */
    uint64_t term;
    enum topo_mode wait_level;
    /* For each flow (one shard's replication stream), the offset that must be committed. */
    uint64_t needs[];
};
struct flow_token {
    /* `group` holds the first bytes of the group's ID, and `history` its count of promotions. */
    uint64_t group, history;
    struct flow_position at;
};

/* ---- The commit wait and postponed requests (commit_wait.c). */
/* Returns the connection's replication state, creating it on first use. */
struct flow_client *flow__client(struct conn *c);
/* Makes the reply to the next request of `c` wait until the writes to `slot` are committed in the
 * group. JOURNAL_SLOT_ALL means all slots. */
void flow__commit_wait_reply(struct conn *c, uint16_t slot);
/* Postpones the current request. It is parsed again when the state changes. */
void flow__hold_request(struct conn *c);
static inline enum topo_mode flow__level(const struct flow_client *fc)
{
    return fc->durability > flows.orders.mode ? fc->durability : flows.orders.mode;
}

/* ---- Deciding which requests this member accepts (admit.c). */
/* Returns the error for a write that cannot commit at this durability level, or NULL. */
const char *flow__write_refusal(enum topo_mode level);
/* Releases a client blocked on a key with MOVED or CLUSTERDOWN. Returns false if it is not
 * blocked. */
bool flow__redirect_blocked(struct conn *c);

/* ---- The tokens of CLIENT TOKEN, which name a replication position (client_cmd.c). */
bool flow__token_is_applied(const struct flow_token *t);

#endif
