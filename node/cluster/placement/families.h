/* node/cluster/placement/families.h: what this node has seen of the requests that cross nodes. It keeps a
 * sample of them for the agent (means.h), and counts them by family (shard/base/kinship.h) for the
 * operator. Any thread may call these functions. */
#ifndef MOON_NODE_CLUSTER_PLACEMENT_FAMILIES_H
#define MOON_NODE_CLUSTER_PLACEMENT_FAMILIES_H

#include "node/core/worker.h"
#include "shard/base/kinship.h"

#define FAMILIES_MAX 64u
#define SAMPLE_WINDOWS 8u /* The sample reaches back so many windows. */
#define SAMPLE_KEYS_MAX 24u

struct sample {   /* One request. In a list of samples, its names follow it. */
    float weight; /* The number of requests that it stands for. */
    uint32_t spent_us;
    uint32_t volatiles; /* A bit for each key that is a string or gets an expiry, as in a cache. */
    uint16_t names_len;
    uint8_t keys, kind;
    uint8_t age;    /* In windows. */
    uint8_t family; /* An index for families_judge(), or FAMILIES_MAX. */
    uint8_t takes;  /* How surely some command takes an element as the consumer of a queue does. */
    bool has_structure; /* Some command is not one that a cache of strings would send. */
};

struct family_use { /* The keys of one request, one for each slot. A zeroed struct has none. */
    struct sample sample;
    uint32_t commands;
    bool is_apart, is_pipeline;
    uint16_t slots[SAMPLE_KEYS_MAX];
    uint8_t names[640]; /* Each name follows a byte with its length. */
};
/* Returns the key's number in the sample, or SAMPLE_KEYS_MAX if that cannot take it. */
uint32_t families_add_key(struct family_use *use, struct bytes key);
void families_add_command(struct family_use *use, const struct request *rq, const uint32_t *key_at,
                          uint32_t keys);
void families_note(const struct family_use *use, uint64_t spent_us);
/* Notes a request, which may be an EXEC, that is refused because its keys are on several nodes. */
void families_note_refused(struct conn *c, const struct request *rq);

static inline struct bytes sample_next_name(const uint8_t **names)
{
    struct bytes name = bytes_view(*names + 1, **names);
    *names += 1 + name.len;
    return name;
}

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
    uint64_t requests, spent_us;
    uint32_t activity; /* Its requests, halved with each window. */
    bool needs_advice;
    const char *verdict; /* What the agent makes of it, or NULL. */
};
static inline struct bytes family_name(const struct family *f)
{
    return rule_bytes(&f->name);
}
uint32_t families_list(struct family out[FAMILIES_MAX]);
void families_judge(uint32_t family, const char *verdict, bool is_together);
void families_end_window(void);
void families_copy_samples(struct buf *out); /* Those of the ended windows, oldest first. */

#endif
