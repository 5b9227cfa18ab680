#include "shard/types/value_walk.h"

#include <pthread.h>

#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/types/hash_priv.h"
#include "shard/types/set.h"
#include "shard/types/types_priv.h"
#include "shard/types/value.h"
#include "shard/types/zset_priv.h"

/* The list of value walks of all shards. It is short, and is searched only when a watched table
 * changes. */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct value_walk *walks;

static void lock(void)
{
    int err = pthread_mutex_lock(&mutex);
    assert(err == 0);
}

static void unlock(void)
{
    int err = pthread_mutex_unlock(&mutex);
    assert(err == 0);
}

static struct table *table_of(const struct record *r)
{
    enum value_encoding e = record_encoding(r);
    return e == ENC_HASHTABLE || e == ENC_SKIPLIST ? record_out(r)->ptr : NULL;
}

static struct value_walk *find(const struct table *t)
{
    lock();
    struct value_walk *w = walks;
    while (w != NULL && w->table != t)
        w = w->next;
    unlock();
    return w;
}

/* ---- buckets */

static void give(struct value_walk *w)
{
    if (w->count > 0) w->see(w, w->nodes, w->count);
    w->count = 0;
}

static void gather(void *ctx, void *node)
{
    struct value_walk *w = ctx;
    if (w->count == VALUE_WALK_NODES) give(w);
    w->nodes[w->count++] = node;
    __builtin_prefetch(node);
}

static void see_bucket(struct value_walk *w, uint32_t index)
{
    if (table_bucket_mark(w->table, index) == w->mark) return;
    if (!w->quiet) table_bucket_each(w->table, index, gather, w);
    table_bucket_set_mark(w->table, index, w->mark);
}

static void on_change(struct table *t, uint32_t home_index)
{
    struct value_walk *w = find(t);
    assert(w != NULL);
    see_bucket(w, home_index);
    give(w);
}

/* ---- Beginning and ending a walk. */

bool value_walk_fits(const struct record *r)
{
    const struct table *t = table_of(r);
    if (record_is_engine(r))
        return engine_value_walk(engine_value_of(r)) == NULL && value_len(r) > 0 &&
               value_bytes(r) > ENGINE_PIECE_BYTES;
    if (t == NULL || t->count < VALUE_WALK_LEN_MIN || (t->flags & TABLE_WATCHED)) return false;
    return !(r->flags & RECORD_TIMED);
}

void value_walk_begin(struct value_walk *w, const struct record *r)
{
    struct table *t = table_of(r);
    w->table = t;
    w->type = record_type(r);
    w->len = value_len(r);
    w->bucket = w->count = 0;
    w->quiet = false;
    w->engine = NULL;
    if (record_is_engine(r)) {
        engine_walk_begin(w, engine_value_of(r));
        return;
    }
    /* Between walks all buckets have the same mark, so the opposite of bucket 0's mark means
     * "visited". */
    w->mark = table_bucket_mark(t, 0) ^ TABLE__WALK_A;
    lock();
    table_watcher = on_change;
    w->next = walks;
    walks = w;
    unlock();
    t->flags |= TABLE_WATCHED;
}

static void end(struct value_walk *w)
{
    w->table->flags &= (uint16_t)~TABLE_WATCHED;
    lock();
    struct value_walk **link = &walks;
    while (*link != w)
        link = &(*link)->next;
    *link = w->next;
    w->table = NULL;
    unlock();
}

bool value_walk_step(struct value_walk *w, uint32_t buckets)
{
    if (w->engine != NULL) return engine_walk_step(w);
    if (w->table == NULL) return false;
    for (; buckets > 0 && w->bucket < w->table->buckets; w->bucket++, buckets--)
        see_bucket(w, w->bucket);
    give(w);
    if (w->bucket < w->table->buckets) return true;
    end(w);
    return false;
}

/* A copy leaves as much of the work budget and of the process as it takes. */
bool value_walk_may_copy(size_t bytes)
{
    struct memory_use use = budget_use();
    return use.work + 2 * bytes <= budget_limit(use) && headroom_has(2 * bytes);
}

bool value_walk_lets_go(const struct record *r, uint32_t max)
{
    const struct table *t = table_of(r);
    if (likely(t == NULL || !(t->flags & TABLE_WATCHED))) return true;
    struct value_walk *w = find(t);
    assert(w != NULL);
    return !value_walk_step(w, max);
}

struct value_element value_walk_element(const struct value_walk *w, const void *node)
{
    if (value_walk_is_engine(w)) return (struct value_element){.name = *(const struct bytes *)node};
    if (w->type == VALUE_HASH)
        return (struct value_element){hash_node_field(node), hash_node_value(node), 0};
    if (w->type == VALUE_ZSET)
        return (struct value_element){.name = zset_node_member(node),
                                      .score = zset_node_score(node)};
    return (struct value_element){.name = set_node_member(node)};
}
