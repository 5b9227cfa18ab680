/* Estimates the holes that a workspace has left and compaction cannot close. No quota counts them, and
 * they could take the memory that the quotas of others promise.
 *
 * A sample is taken each time that the workspace has grown or shrunk by a megabyte. It is blamed for
 * what it has lost, as long as the node's waste stays that much higher than before. Compaction keeps up
 * with steady turnover. */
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

void workspace__sample_holes(struct workspace_totals *t)
{
    struct holes *h = &t->holes;
    int64_t used = t->bytes, was = atomic_load_explicit(&h->used, memory_order_relaxed);
    if (likely(!is_a_sample(used - was)) || t->quota == 0 ||
        !atomic_compare_exchange_strong(&h->used, &was, used))
        return;
    int64_t stranded = t->stranded_bytes;
    stranded -= atomic_exchange(&h->stranded, stranded);
    int64_t lost = max_i64(min_i64(was - used, stranded), 0);
    if (lost > 0 || h->bytes > 0) (void)settle(h);
    h->bytes += lost;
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
