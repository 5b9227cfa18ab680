/* node/cluster/catalog/plan.c: the helpers of all planners, on worker 0. A planner only reads the
 * definitions and fills in a list of changes, so it can run again if another node's change
 * commits first. */
#include <stdlib.h>

#include "node/cluster/catalog/catalog_priv.h"
#include "shard/base/crc.h"

#define TOMBSTONES_MAX 8192u
#define TOMBSTONES_PRUNED 512u /* This many of the oldest tombstones are dropped at a time. */
#define BURIED_NAME_BYTES 48u  /* No quota counts a tombstone, and only its key is compared. */
#define ANSWERED_KEPT 1024u

const struct def *plan__find(const struct plan *p, enum def_kind kind, struct bytes name)
{
    return defs_find(p->base, def_key(kind, name));
}

const struct def *plan__tombstone(const struct plan *p, struct def_key key)
{
    return defs_find(p->base, def_key_under(DEF_DROPPED, &key, ""));
}

void plan__put(struct plan *p, enum def_kind kind, const struct bytes *words, uint32_t count)
{
    struct def *d = def_new(def_key(kind, words[0]), words, count);
    const struct def *old = defs_find(p->base, d->key), *tombstone = plan__tombstone(p, d->key);
    if (tombstone != NULL) defs_add(p->edit, def_new(tombstone->key, NULL, 0));
    /* A setting is rewritten even with the same value, because that cancels the local overrides on
     * individual nodes. */
    if (kind != DEF_SETTING && def_same(d, old)) {
        (void)plan__excuses(p, old);
        def_release(d);
    } else {
        defs_add(p->edit, d);
    }
}

void plan__bury(struct plan *p, const struct def_key *key, struct bytes name, bool documents)
{
    if (name.len > BURIED_NAME_BYTES) name.len = BURIED_NAME_BYTES;
    const struct bytes words[] = {name, BYTES_LIT("DD")};
    defs_add(p->edit, def_new(def_key_under(DEF_DROPPED, key, ""), words, 1 + documents));
}

void plan__drop(struct plan *p, const struct def *d)
{
    enum def_kind kind = def_kind(d);
    defs_add(p->edit, def_new(d->key, NULL, 0));
    if (kind == DEF_USER || kind == DEF_LIBRARY || kind == DEF_INDEX || kind == DEF_WORKSPACE ||
        kind == DEF_RULE)
        plan__bury(p, &d->key, d->words[0], false);
}

static int by_version(const void *one, const void *other)
{
    const struct def *a = *(struct def *const *)one, *b = *(struct def *const *)other;
    return (a->version > b->version) - (a->version < b->version);
}

void plan__prune_tombstones(struct plan *p)
{
    struct def_range all = defs_of(p->base, DEF_DROPPED);
    size_t count = (size_t)(all.end - all.at), bytes = count * sizeof(struct def *);
    if (count <= TOMBSTONES_MAX) return;
    struct def **oldest = memcpy(mem_alloc(MEM_CLUSTER, bytes), all.at, bytes);
    qsort(oldest, count, sizeof(struct def *), by_version);
    for (size_t i = 0; i < TOMBSTONES_PRUNED; i++)
        defs_add(p->edit, def_new(oldest[i]->key, NULL, 0));
    mem_free(MEM_CLUSTER, oldest, bytes);
}

/* ---- Tolerating commands that tools send to every node. */

/* A ring of the generations that this node has committed, and of checksums of the definitions
 * for which plan__excuses() has already returned true. */
static uint64_t answered[ANSWERED_KEPT];
static uint32_t answered_count;

bool plan__excuses(struct plan *p, const struct def *d)
{
    if (d == NULL || worker_self()->map->nodes_count == 1) return false;
    uint64_t sum = crc64(d->version, d->key.text, d->key.len);
    for (uint32_t i = 0; i < ANSWERED_KEPT; i++)
        if (answered[i] == d->version || answered[i] == sum) return false;
    buf_add(p->excused, &sum, sizeof sum);
    return true;
}

void plan__note_committed(uint64_t generation, struct bytes excused)
{
    answered[answered_count++ % ANSWERED_KEPT] = generation;
    for (size_t at = 0; at < excused.len; at += sizeof *answered)
        memcpy(&answered[answered_count++ % ANSWERED_KEPT], excused.data + at, sizeof *answered);
}
