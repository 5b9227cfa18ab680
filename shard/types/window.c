/* A bucket chain seldom holds more than 14 entries, so a window nearly always holds a whole chain.
 * A longer chain is read again, skipping the entries already returned. */
#include "shard/types/window.h"

struct fill {
    struct window *w;
    uint32_t seen;
};

static void fill_one(void *ctx, void *item)
{
    struct fill *f = ctx;
    if (f->seen++ < f->w->skip || f->w->filled == WINDOW_ITEMS) return;
    f->w->items[f->w->filled++] = item;
    /* Each item of a chain is a cache miss. Prefetching lets the misses overlap. */
    __builtin_prefetch(item);
}

static void refill(struct window *w)
{
    w->next = w->filled = 0;
    while (w->filled == 0 && w->bucket < w->table->buckets) {
        struct fill f = {.w = w, .seen = 0};
        table_bucket_each(w->table, w->bucket, fill_one, &f);
        if (w->skip + w->filled == f.seen) {
            w->bucket++;
            w->skip = 0;
        } else {
            w->skip += w->filled;
        }
    }
}

void window_start(struct window *w, const struct table *t)
{
    w->table = t;
    w->bucket = w->skip = w->next = w->filled = 0;
}

void *window_next(struct window *w)
{
    assert(w->next <= w->filled);
    if (w->next == w->filled) refill(w);
    return w->next < w->filled ? w->items[w->next++] : NULL;
}
