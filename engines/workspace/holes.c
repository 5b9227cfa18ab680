/* Estimates the holes that a workspace has left and compaction cannot close. No quota counts them, and
 * they could take the memory that the quotas of others promise.
 *
 * A sample is taken each time that the workspace has grown or shrunk by a megabyte. It is blamed for
 * what it has lost, as long as the node's waste stays that much higher than before. Compaction keeps up
 * with steady turnover, except in search indexes, which it never moves. A new document fills the holes
 * of an old one of its size, so there a workspace is also blamed for what it has lost of each size. */
#include "engines/workspace/workspace_priv.h"
#include "shard/base/headroom.h"
#include "shard/base/minmax.h"

#define SAMPLE_BYTES (1 << 20)
#define FREE_BYTES (16 << 20) /* By default, compaction leaves so much waste alone. */

/* Returns the holes that are there now, and takes back the blame for others. The waste wavers with the
 * buffers of the WAL, so only large differences are believed. A value that is being freed in the background
 * may still leave holes. */
static int64_t settle(struct holes *h)
{
    int64_t waste = (int64_t)headroom_measure_waste() + *h->freeing;
    if (h->bytes == 0 || waste - h->others > h->bytes + 2 * FREE_BYTES)
        h->others = waste - h->bytes;
    int64_t rise = waste - h->others;
    h->bytes = rise <= 0 ? 0 : min_i64(h->bytes, rise + FREE_BYTES);
    return min_i64(h->bytes, rise);
}

static bool is_a_sample(int64_t change)
{
    return change >= SAMPLE_BYTES || change <= -SAMPLE_BYTES;
}

/* Returns about how much the workspace's indexes take for so many bytes of documents. */
static int64_t in_indexes(const struct workspace_totals *t, int64_t bytes)
{
    int64_t indexes = t->index_bytes, keys = t->bytes - t->history_bytes - indexes;
    return (int64_t)((double)bytes * (double)indexes / (double)max_i64(keys, SAMPLE_BYTES));
}

void workspace__sample_holes(struct workspace_totals *t)
{
    struct holes *h = &t->holes;
    int64_t used = t->bytes, was = atomic_load_explicit(&h->used, memory_order_relaxed);
    if (likely(!is_a_sample(used - was) && !is_a_sample(h->vacated)) || t->quota == 0 ||
        !atomic_compare_exchange_strong(&h->used, &was, used))
        return;
    int64_t stranded = t->stranded_bytes;
    stranded -= atomic_exchange(&h->stranded, stranded);
    int64_t lost = max_i64(min_i64(was - used, stranded), 0);
    int64_t vacated = in_indexes(t, atomic_exchange(&h->vacated, 0));
    int64_t freed = vacated >= 0 ? max_i64(lost, vacated) : lost + vacated;
    if (freed > 0 || h->bytes > 0) (void)settle(h);
    h->bytes += max_i64(freed, -h->bytes);
}

/* There are four sizes for each doubling from 64 bytes on, like the allocator's. */
static uint64_t size_of_document(uint64_t bytes)
{
    if (bytes < 64) return 0;
    int top = 63 - __builtin_clzll(bytes);
    return min_u64((uint64_t)(top - 6) * 4 + (bytes >> (top - 2) & 3), DOCUMENT_SIZES - 1);
}

void workspace_note_document(const struct shard *s, const struct engine_change *c)
{
    struct bytes scope = scope_of(c->key->name);
    if (scope.len == 0 || c->bytes == c->bytes_before) return;
    const struct workspace *ws = workspace_find(s, scope);
    if (ws == NULL || ws->totals->quota == 0) return;
    struct holes *h = &ws->totals->holes;
    h->vacant[size_of_document(c->bytes_before)] += (int64_t)c->bytes_before;
    _Atomic int64_t *vacant = &h->vacant[size_of_document(c->bytes)];
    int64_t filled = min_i64(*vacant, (int64_t)c->bytes);
    *vacant -= filled;
    h->vacated += (int64_t)c->bytes_before - filled;
}

static bool outgrows_quota(const struct workspace_totals *t, int64_t holes)
{
    return unlikely(holes > FREE_BYTES) && t->quota > 0 &&
           t->bytes + holes > t->quota + SAMPLE_BYTES;
}

bool workspace_has_too_many_holes(struct workspace_totals *t)
{
    return outgrows_quota(t, t->holes.bytes) && workspace_endangers_others(t) &&
           outgrows_quota(t, settle(&t->holes));
}
