/* node/catalog/tags.h: the definition of the cluster's tag rules, as tags.c and tags_cmd.c share it. */
#ifndef MOON_NODE_CATALOG_TAGS_H
#define MOON_NODE_CATALOG_TAGS_H

#include "node/catalog/catalog_priv.h"
#include "node/placement/placement.h"

#define BAD_RULE                                                                                   \
    "ERR A tag rule is a prefix such as bull:*: of up to 64 characters. It has no blank or "       \
    "brace, and * stands between other characters. A cluster has up to 8,000 characters of rules"

struct tags {
    bool is_defined;
    struct tag_rules active, wanted;
    /* The agent has tried these rules, or an operator has lifted them. It adds none like them. */
    struct tag_rules spent;
    struct tags_change { /* This struct is also the format in the Raft log. */
        uint64_t attempt, committed;
        uint64_t layout, map_version; /* The primaries and slots with which the attempt began. */
        uint64_t keys, bytes;         /* What moves, as far as the groups have reported it. */
        uint64_t keys_max, bytes_max;
        uint32_t phase; /* An enum placement_phase. */
        uint32_t tries; /* The attempts that a group has given up. */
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
    struct tag_rules rule;
    bool adds, is_agents;
    uint64_t keys_max, bytes_max;
    char reason[200]; /* The agent's. */
    bool is_proposed;
    char error[400];
    void (*done)(struct tags_order *o); /* It may free the order. */
};
/* Returns false if this node is carrying out another order. */
MUST_CHECK bool tags__take_order(struct tags_order *o);

#endif
