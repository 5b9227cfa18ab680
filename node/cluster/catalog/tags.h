/* node/cluster/catalog/tags.h: the definition of the cluster's tag rules, for the files tags*.c. */
#ifndef MOON_NODE_CLUSTER_CATALOG_TAGS_H
#define MOON_NODE_CLUSTER_CATALOG_TAGS_H

#include "node/cluster/catalog/catalog_priv.h"
#include "node/cluster/placement/means.h"
#include "node/cluster/placement/placement.h"

#define BAD_RULE                                                                                   \
    "ERR A tag rule is a prefix such as bull:*: of up to 64 characters. It has no blank, and * "   \
    "stands between other characters. Braces go around one star, as in chat:{*}:log, or around "   \
    "all but the last character, as in {jobs}: . A cluster has up to 8,000 characters of rules"

struct tags {
    bool is_defined;
    struct tag_rules active, wanted, goal; /* `wanted` is the next step towards the goal. */
    struct tag_rules lifted, own; /* What an operator has lifted, and the agent has added. */
    struct tags_change {          /* This struct is also the format in the Raft log. */
        uint64_t attempt, committed;
        uint64_t layout, map_version; /* The primaries and slots with which the attempt began. */
        uint64_t keys, bytes;         /* What moves, as far as the groups have reported it. */
        uint64_t keys_max, bytes_max;
        uint32_t phase;    /* An enum placement_phase. */
        uint32_t tries;    /* The attempts that a group has given up. */
        uint32_t watch_ms; /* It is 0 unless the agent of release 0.3 has begun the change. */
        uint32_t unused[7];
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

bool tags__are_hindered(void); /* A primary is down, or slots are moving. */
/* Plans the agent's change of the rules, if there is one, and records the event. */
void tags__plan_unasked(struct plan *p, const struct tags *next, struct db_slot_stats most,
                        struct bytes news);

/* An operator's request to add or lift one rule. */
struct tags_order {
    struct rule_text rule;
    bool adds, is_legacy;
    uint64_t keys_max, bytes_max;
    bool is_proposed;
    uint64_t hindered_ms; /* Since when the change cannot go on, or 0. */
    char error[400];
    void (*done)(struct tags_order *o); /* It may free the order. */
};
/* Returns false if this node is carrying out another order. */
MUST_CHECK bool tags__take_order(struct tags_order *o);

/* ---- What the agent has placed (tags_placed.c) */

struct placed { /* This struct is also the format in the Raft log. */
    struct means means;
    uint32_t homes[MEANS_SLOTS_MAX], target; /* Groups, as placed__mark() names them. */
    uint16_t doubt;   /* It grows with each decision, and so does the pause before the next. */
    bool is_lifted;   /* The rules are to go, and the slots to return to their homes. */
    bool is_anchored; /* The target has slots that are too large to move. */
    uint32_t zero;
    uint64_t at_ms; /* The Unix time of the last decision. */
};
#define EACH_PLACED(d, e, list) EACH_DEF(d, defs_of(list, DEF_TAGS)) if (placed__read(d, e))
bool placed__read(const struct def *d, struct placed *out);
void placed__put(struct plan *p, const struct placed *e);
uint32_t placed__mark(uint16_t group);
uint16_t placed__own_group(void); /* Returns SLOTMAP_NONE unless this node is a primary. */
uint64_t placed__age_ms(const struct placed *e);
bool placed__is_moving(const struct placed *e); /* The decision is still being carried out. */
bool placed__has_rules(const struct placed *e, const struct tags *s);
struct db_slot_stats placed__added_max(void); /* Returns how much the agent brings together. */
void placed__choose_target(struct placed *e);
/* Finds this primary's slots that should go to one other group, and returns their number. */
uint32_t placed__leaving(const struct placed *e, uint16_t slots[MEANS_SLOTS_MAX], uint16_t *to);
bool placed__are_heavy(const uint16_t *slots, uint32_t count);
void placed__move_slots(const struct tags *s);
void placed__reply(struct reply *r, const struct defs *list,
                   const struct tags *s); /* On any worker. */

/* ---- The agent (tags_agent.c) */

void tags__watch(const struct tags *s); /* Ends windows, and looks at their samples. */
/* Returns the change that the agent wants to make now, or NULL. */
const struct change_kind *tags__run_agent(const struct tags *s);
/* Returns the active rules, without those whose keys fill this node faster than they can be spread. */
const struct tag_rules *tags__early_fence(const struct tags *s);
/* Replies three fields of CLUSTER TAGRULES LIST. Any thread may call it. */
void tags__reply_families(struct reply *r, const struct defs *list);

#endif
