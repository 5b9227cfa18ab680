/* node/cluster/placement/families.h: what this node has seen of the families of keys (shard/base/kinship.h)
 * whose requests cross nodes. The agent (node/cluster/catalog/tags_agent.c) makes tag rules of them. Any
 * thread may call these functions. */
#ifndef MOON_NODE_CLUSTER_PLACEMENT_FAMILIES_H
#define MOON_NODE_CLUSTER_PLACEMENT_FAMILIES_H

#include "node/core/worker.h"
#include "shard/base/kinship.h"

#define FAMILIES_MAX 64u
/* A family is ripe after it has qualified in this many windows in a row. */
#define FAMILY_WINDOWS 5u

struct family_use { /* The keys of one request. A zeroed struct has none. */
    struct kinship kinship;
    uint32_t hashes[8];
    uint16_t group;
    bool is_apart, writes, is_pipeline;
    bool has_structure; /* Some command is not one that a cache of strings would send. */
    uint8_t takes; /* How surely some command takes an element as the consumer of a queue does. */
};
void families_add_command(struct family_use *use, const struct request *rq, const uint32_t *key_at,
                          uint32_t keys);
void families_note(const struct family_use *use, uint64_t spent_us);
/* Notes a request, which may be an EXEC, that is refused because its keys are on several nodes. */
void families_note_refused(struct conn *c, const struct request *rq);

/* A client's pipeline, if that is short and only changes collections, one in each command. */
struct family_pipeline {
    struct family_use use;
    uint64_t command; /* The conn.commands of its last request. */
    uint64_t began_ticks;
    bool is_whole; /* No input followed that request. */
};
static inline bool family_takes_in_pipeline(const struct request *rq)
{
    return (rq->spec->flags & CMD_WRITE) &&
           (rq->spec->acl & (ACL_LIST | ACL_SET | ACL_SORTEDSET | ACL_HASH | ACL_STREAM)) &&
           spec_is_simple(rq->spec, rq->argc);
}
/* The request is one of those. A pipeline begins only at a request that `is_first` to be unanswered. */
void families_add_to_pipeline(struct family_pipeline *p, const struct conn *c,
                              const struct request *rq, bool is_first, bool is_last);
void families_end_pipeline(struct family_pipeline *p); /* It is whole, and has all its replies. */

struct family {
    struct rule_text name;
    uint64_t requests, spent_us, takes;
    bool has_structure;
    struct family_window {
        uint64_t spent_us;
        uint32_t requests, pipelines, structures, writes;
        /* The requests of which some key, or every key, is a recent one. */
        uint32_t repeats, whole_repeats;
    } now, last;
    uint32_t streak; /* The windows in a row in which it has qualified. */
    uint32_t recent[64], newest;
};
static inline struct bytes family_name(const struct family *f)
{
    return rule_bytes(&f->name);
}
/* Returns why the last window did not qualify the family for a rule, or NULL. */
const char *family_lacks(const struct family *f);
void families_end_window(void);
uint32_t families_list(struct family out[FAMILIES_MAX]);
void families_start_over(struct bytes name); /* Ends the streaks of the families in this one. */

#endif
