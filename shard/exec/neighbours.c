/* Eviction by pages, on the thread that holds the shard.
 *
 * Sampled victims are scattered over memory, so each leaves a hole that only a value of the same
 * size can fill. When sizes change, compaction would have to copy about ten bytes for each that it
 * frees. But keys that were written together are adjacent in memory, and so are their values. Most
 * of a victim's neighbours are therefore as useless as it is, and evicting them next frees whole
 * pages.
 *
 * If nearly all records of a slab run are evicted, the run takes no new records meanwhile, and the
 * few remaining keys are then moved out with their values.
 *
 * Victims are therefore correlated, under the random policies too. A back pointer in each value
 * would spare compaction its scan, but would push values of 4 KiB into the next size class. */
#include "shard/exec/neighbours.h"

#include "shard/base/compact.h"
#include "shard/db/upkeep.h"
#include "shard/exec/compaction.h"
#include "shard/exec/shard.h"

/* With fewer evictable keys than this, there are too few pages for eviction by pages to help. */
#define KEYS_MIN 2048u
#define PREFETCH_AHEAD 4u
#define MOVES_AT_ONCE 16u
/* Examining this many memory blocks costs about as much as sampling for one victim. */
#define BLOCKS_PER_VICTIM 32u

static struct candidate *noted(const struct neighbours *n)
{
    return (struct candidate *)(void *)n->list.data;
}

static uint32_t noted_count(const struct neighbours *n)
{
    return (uint32_t)(n->list.len / sizeof(struct candidate));
}

bool neighbours_are_due(struct neighbours *n, uint64_t evictable_keys)
{
    if (n->list.len > 0 || evictable_keys < KEYS_MIN || !compaction_settings.enabled) return false;
    return n->pause == 0 || --n->pause == 0;
}

static void note(struct neighbours *n, uint8_t db, struct record *r, uint64_t disuse)
{
    struct db_key key = db_key(db, record_key(r));
    struct candidate c = {r, key.hash, disuse, key.slot, db};
    buf_add(&n->list, &c, sizeof c);
}

void neighbours_gather(struct neighbours *n, const struct candidate *victim,
                       bool (*is_alike)(void *ctx, const struct record *r, uint64_t *disuse_out),
                       void *ctx)
{
    if (record_block_bytes(victim->record) > SLAB_BYTES_MAX) return;
    struct slab_run run = slab_run_of(victim->record);
    uint64_t disuse;
    n->list.tag = MEM_EXEC;
    for (size_t i = 0; i < run.count; i++) {
        struct record *r = (struct record *)(void *)(run.first + i * run.bytes);
        if (r != victim->record && db_may_be_record(r, run.bytes) && is_alike(ctx, r, &disuse))
            note(n, victim->db, r, disuse);
    }
    n->victims = noted_count(n);
    n->pause = n->victims < run.count / BLOCKS_PER_VICTIM ? run.count / BLOCKS_PER_VICTIM : 0;
    if (n->victims == 0 || n->victims < run.used / 4) return;
    if (n->victims >= run.used / 4 * 3) slab_vacate(victim->record);
    for (size_t i = 0; i < run.count; i++) {
        struct record *r = (struct record *)(void *)(run.first + i * run.bytes);
        if (db_may_be_record(r, run.bytes) && !is_alike(ctx, r, &disuse)) note(n, victim->db, r, 0);
    }
}

static void prefetch(const struct shard *s, const struct candidate *c)
{
    db_prefetch_bucket(s->ks, &(struct db_key){.hash = c->hash, .slot = c->slot, .db = c->db});
}

bool neighbours_next(struct neighbours *n, struct shard *s, struct candidate *out)
{
    uint32_t count = noted_count(n);
    if (n->at + PREFETCH_AHEAD < count) prefetch(s, &noted(n)[n->at + PREFETCH_AHEAD]);
    if (n->at < n->victims) {
        *out = noted(n)[n->at++];
        return true;
    }
    if (count == 0) return false;
    struct candidate *stays = noted(n) + n->at;
    uint32_t moves = count - n->at < MOVES_AT_ONCE ? count - n->at : MOVES_AT_ONCE;
    if (moves > 0) compaction_move(s, stays, moves);
    n->at += moves;
    if (n->at < count) return false;
    slab_vacate(NULL);
    n->list.len = n->victims = n->at = 0;
    return false;
}

void neighbours_free(struct neighbours *n)
{
    buf_free(&n->list);
}
