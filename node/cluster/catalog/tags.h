/* node/cluster/catalog/tags.h: the definition of the cluster's tag rules, for the files tags*.c. */
#ifndef MOON_NODE_CLUSTER_CATALOG_TAGS_H
#define MOON_NODE_CLUSTER_CATALOG_TAGS_H

#include "node/cluster/catalog/catalog_priv.h"
#include "node/cluster/placement/placement.h"
#include "shard/base/kinship.h"

#define BAD_RULE                                                                                   \
    "ERR A tag rule is a prefix such as bull:*: of up to 64 characters. It has no blank, and * "   \
    "stands between other characters. Braces go around one star, as in chat:{*}:log, or around "   \
    "all but the last character, as in {jobs}: . A cluster has up to 8,000 characters of rules"

struct tags {
    bool is_defined;
    struct tag_rules active, wanted, goal; /* `wanted` is the next step towards the goal. */
    struct tag_rules lifted, tried;        /* By an operator, and by the agent. */
    struct tags_change {                   /* This struct is also the format in the Raft log. */
        uint64_t attempt, committed;
        uint64_t layout, map_version; /* The primaries and slots with which the attempt began. */
        uint64_t keys, bytes;         /* What moves, as far as the groups have reported it. */
        uint64_t keys_max, bytes_max;
        uint32_t phase; /* An enum placement_phase. */
        uint32_t tries; /* The attempts that a group has given up. */
        /* The rest is 0 unless the agent has ordered the change (struct tags_order). */
        uint32_t watch_ms, crossings;
        uint64_t uses, direct_uses, reads; /* The sums of the groups' reports. */
        uint32_t stride;     /* If the change takes steps, how far each goes (struct tag_rule). */
        uint32_t is_unasked; /* The agent has begun the change. */
        uint64_t moved;      /* The keys that the earlier steps have moved. */
    } change;
    struct bytes awaited;  /* The ids of the groups that have yet to finish the phase. */
    struct bytes ticks;    /* Each is a struct placement_tick. */
    struct bytes obstacle; /* The error with which the last change was called off. */
    struct bytes news;     /* The last event, as a sentence. */
};
/* The result borrows from the list, and is too large for the stack. Any thread may call it. */
void tags__read(const struct defs *list, struct tags *out);
const struct tags *tags__now(void); /* On worker 0. The result is valid until the next call. */
/* Takes the next awaited group that still has slots. Returns NULL if there is none. */
const struct slotmap_group *tags__next_awaited(struct bytes *ids);

/* A request to add or lift one rule. */
struct tags_order {
    struct rule_text rule;
    bool adds, is_legacy;
    uint64_t keys_max, bytes_max;
    /* Only the agent gives these three. The nodes count the other requests for the keys for
     * watch_ms. `crossings` is the number of requests across nodes per second. */
    uint32_t watch_ms, crossings;
    char reason[200];
    bool is_proposed;
    uint64_t hindered_ms; /* Since when the change cannot go on, or 0. */
    char error[400];
    void (*done)(struct tags_order *o); /* It may free the order. */
};
/* Returns false if this node is carrying out another order. */
MUST_CHECK bool tags__take_order(struct tags_order *o);

/* ---- The agent (tags_agent.c) */

void tags__run_agent(const struct tags *s);
bool tags__agent_may_try(const struct tags *s, struct bytes rule);
/* Returns true, with an error in `why`, if the nodes' reports speak against the agent's rule. */
bool tags__agent_objects(const struct tags_change *c, struct buf *why);
/* Replies three fields of CLUSTER TAGRULES LIST. Any thread may call it. */
void tags__reply_families(struct reply *r, const struct defs *list, const struct tags *s);

#endif
