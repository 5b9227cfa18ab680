/* node/cluster/placement/means.h: finds the mildest means that keep the keys of the sampled requests
 * (families.h) on one node. Worker 0 calls it after each window. README.md has the reasons. */
#ifndef MOON_NODE_CLUSTER_PLACEMENT_MEANS_H
#define MOON_NODE_CLUSTER_PLACEMENT_MEANS_H

#include "node/cluster/placement/families.h"
#include "shard/base/slot.h"

#define MEANS_SLOTS_MAX 128u

struct
    means { /* For keys that requests tie together. This struct is also a format in the Raft log. */
    struct rule_text name;         /* One of the keys. */
    uint32_t per_minute, spent_us; /* The requests that have crossed nodes, and the time of each. */
    uint16_t rules_len, slots_count;
    char rules[500];                 /* The tag rules that they need, separated by spaces. */
    uint16_t slots[MEANS_SLOTS_MAX]; /* The slots that must be in one group. */
};
static inline struct bytes means_rules(const struct means *m)
{
    return bytes_view(m->rules, m->rules_len);
}
/* These do nothing if it is there already. They return false if it does not fit. */
bool means_add_rule(struct means *m, struct bytes rule);
bool means_add_slot(struct means *m, uint16_t slot);

/* Appends a struct means for each set of keys that keeps crossing nodes. It builds on no rule but the
 * agent's `own`, and proposes none that overlaps a `barred` one. */
void means_find(const struct tag_rules *own, const struct tag_rules *barred, uint32_t window_ms,
                struct buf *out);

/* Returns true if some key could match both rules, as far as their beginnings tell. */
bool rules_overlap(struct bytes a, struct bytes b);
static inline bool rule_is_for_one_slot(struct bytes rule)
{
    return rule.len > 0 && memchr(rule.data, '*', rule.len) == NULL;
}

#endif
