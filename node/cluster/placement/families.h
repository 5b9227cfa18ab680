/* node/cluster/placement/families.h: what this node has seen of the families of keys (shard/base/kinship.h)
 * whose requests cross nodes. The agent (node/cluster/catalog/tags_agent.c) makes tag rules of them. Any
 * thread may call these functions. */
#ifndef MOON_NODE_CLUSTER_PLACEMENT_FAMILIES_H
#define MOON_NODE_CLUSTER_PLACEMENT_FAMILIES_H

#include "node/core/worker.h"
#include "shard/base/kinship.h"

#define FAMILIES_MAX 64u
#define FAMILY_WINDOWS                                                                             \
    5u /* A family is ripe after it has qualified in this many windows in a row. */

struct family_use { /* The keys of one request. A zeroed struct has none. */
    struct kinship kinship;
    uint32_t hashes[8];
    uint16_t group;
    bool is_apart, writes;
    bool has_structure; /* Some command is not one that a cache of strings would send. */
};
void families_add_command(struct family_use *use, const struct request *rq, const uint32_t *key_at,
                          uint32_t keys);
void families_note(const struct family_use *use, uint64_t spent_us);
/* Notes a request, which may be an EXEC, that is refused because its keys are on several nodes. */
void families_note_refused(struct conn *c, const struct request *rq);

struct family {
    uint8_t name[FAMILY_BYTES_MAX];
    uint32_t len;
    uint64_t requests, spent_us;
    struct family_window {
        uint32_t requests, writes;
        uint32_t repeats; /* The requests that share a key with a recent one. */
    } now, last;
    uint32_t streak; /* The windows in a row in which it has qualified. */
    uint32_t recent[32];
};
static inline struct bytes family_name(const struct family *f)
{
    return bytes_view(f->name, f->len);
}
/* Returns why the last window did not qualify the family for a rule, or NULL. */
const char *family_lacks(const struct family *f);
void families_end_window(void);
uint32_t families_list(struct family out[FAMILIES_MAX]);
void families_start_over(struct bytes name); /* Ends the streaks of the families in this one. */

#endif
