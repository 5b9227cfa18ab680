/* engines/graph/plan/rows.c: lists and hash tables of rows. Sorting and growing must count their
 * work so that the query can be suspended, which rules out qsort() and the shard's hash tables. */
#include "engines/graph/plan/rows.h"

struct gvalue *row_list_reserve(struct run *r, struct row_list *list)
{
    if (list->count == list->allocated) {
        list->rows = gpool_room(r->c, &list->pool, list->rows, list->allocated, sizeof *list->rows);
        if (list->rows == NULL) return NULL;
        size_t width = (size_t)list->key_count + list->slots.count;
        list->rows[list->allocated++] =
            gpool_alloc(r->c, &list->pool, width * sizeof(struct gvalue));
    }
    return list->rows[list->count];
}

void row_list_commit(struct run *r, struct row_list *list)
{
    struct gvalue *row = list->rows[list->count++];
    for (uint32_t i = 0; i < list->key_count; i++)
        run_keep(r, row[i]);
    for (uint32_t i = 0; i < list->slots.count; i++)
        row[list->key_count + i] = run_keep(r, r->row[list->slots.at[i]]);
}

bool row_list_take(struct run *r, const struct op *op, void *list)
{
    if (row_list_reserve(r, list) == NULL) return false;
    row_list_commit(r, list);
    return gctx_work(r->c, op->slots.count);
}

void row_list_restore(struct run *r, const struct row_list *list, size_t index)
{
    for (uint32_t i = 0; i < list->slots.count; i++)
        r->row[list->slots.at[i]] = list->rows[index][list->key_count + i];
}

int row_list_order(struct run *r, const struct row_list *list, const struct gvalue *a,
                   const struct gvalue *b)
{
    for (uint32_t i = 0; i < list->key_count; i++) {
        int order = gv_order(r->c, a[i], b[i]);
        if (order != 0) return (order < 0) != list->keys[i].descending ? -1 : 1;
    }
    return 0;
}

static bool merge_sort(struct run *r, const struct row_list *list, struct gvalue **rows,
                       size_t count, struct gvalue **spare)
{
    if (count < 2) return true;
    size_t half = count / 2;
    if (!merge_sort(r, list, rows, half, spare) ||
        !merge_sort(r, list, rows + half, count - half, spare))
        return false;
    for (size_t i = 0; i < half; i++) {
        if (!gctx_work(r->c, 1)) return false;
        spare[i] = rows[i];
    }
    for (size_t left = 0, right = half, out = 0; left < half; out++) {
        if (!gctx_work(r->c, 1)) return false;
        bool from_right = right < count && row_list_order(r, list, rows[right], spare[left]) < 0;
        rows[out] = from_right ? rows[right++] : spare[left++];
    }
    return true;
}

bool row_list_sort(struct run *r, struct row_list *list)
{
    struct gpool mark = list->pool;
    struct gvalue **spare = gpool_alloc(r->c, &list->pool, list->count / 2 * sizeof *spare);
    bool ok = spare != NULL && merge_sort(r, list, list->rows, list->count, spare);
    gpool_rewind(r->c, &list->pool, mark);
    return ok;
}

static uint64_t hash_key(struct run *r, const struct row_table *t, const struct gvalue *key)
{
    uint64_t hash = 0;
    for (uint32_t i = 0; i < t->width; i++) {
        hash += key[i].type == GV_NODE ? key[i].id : gv_hash(r->c, key[i]);
        hash *= 0x9e3779b97f4a7c15u;
        hash ^= hash >> 32;
    }
    return hash;
}

static struct row_entry *find(struct run *r, const struct row_table *t, const struct gvalue *key,
                              uint64_t hash)
{
    if (t->count == 0) return NULL;
    for (struct row_entry *e = t->buckets[hash & (t->capacity - 1)];
         e != NULL && gctx_work(r->c, 2); e = e->same_bucket) {
        if (e->hash != hash) continue;
        uint32_t same = 0;
        while (same < t->width && gv_order(r->c, key[same], e->key[same]) == 0)
            same++;
        if (same == t->width) return e;
    }
    return NULL;
}

struct row_entry *row_table_find(struct run *r, const struct row_table *t, const struct gvalue *key)
{
    return find(r, t, key, hash_key(r, t, key));
}

static void insert(struct row_table *t, struct row_entry *e)
{
    struct row_entry **bucket = &t->buckets[e->hash & (t->capacity - 1)];
    e->same_bucket = *bucket;
    *bucket = e;
}

static bool grow(struct run *r, struct row_table *t)
{
    t->capacity = t->capacity > 0 ? t->capacity * 4 : 32;
    t->buckets = gpool_zeroed(r->c, t->pool, t->capacity * sizeof *t->buckets);
    if (t->buckets == NULL) return false;
    for (struct row_entry *e = t->first; e != NULL; e = e->next) {
        if (!gctx_work(r->c, 2)) return false;
        insert(t, e);
    }
    return true;
}

struct row_entry *row_table_add(struct run *r, struct row_table *t, const struct gvalue *key)
{
    uint64_t hash = hash_key(r, t, key);
    struct row_entry *e = find(r, t, key, hash);
    t->added = e == NULL;
    if (e != NULL) return e;
    if (t->count == t->capacity && !grow(r, t)) return NULL;
    e = gpool_zeroed(r->c, t->pool, sizeof *e + t->width * sizeof *key + t->payload_bytes);
    if (e == NULL) return NULL;
    e->hash = hash;
    for (uint32_t i = 0; i < t->width; i++)
        e->key[i] = run_keep(r, key[i]);
    insert(t, e);
    *(t->count++ > 0 ? &t->last->next : &t->first) = e;
    t->last = e;
    return e;
}

void pool_release(struct gctx *c, struct gpool *pool)
{
    while (gpool_drop_block(c, pool))
        (void)gctx_work(c, 16); /* Ignore the result: freeing must continue even after a timeout. */
}
