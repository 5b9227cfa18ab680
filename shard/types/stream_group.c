/* Consumer groups. An entry that was delivered and not acknowledged (a nack) is in two trees, the
 * group's and its consumer's, under the entry's ID. The entry itself may have been deleted. */
#include "shard/base/assert.h"
#include "shard/types/stream_load.h"
#include "shard/types/stream_priv.h"

/* ---- trees of names */

void *stream_names_at(const struct bptree *names, uint64_t rank)
{
    struct bptree_cursor at;
    void *item;
    double score;
    bptree_seek(names, rank, 1, &at);
    return bptree_next(&at, 1, &score, &item) ? item : NULL;
}

void *stream__name_find(const struct bptree *names, struct bytes name, bptree_key_fn key_of)
{
    if (names->count == 0) return NULL;
    uint64_t rank = names->count == 1 ? 0 : bptree_count_keys(names, name, false, key_of);
    void *item = stream_names_at(names, rank);
    return item != NULL && bytes_equal(key_of(item), name) ? item : NULL;
}

bool stream__name_try_add(struct bptree *names, void *item, bptree_key_fn key_of, uint64_t *bytes)
{
    uint64_t before = names->bytes;
    if (!bptree_try_insert(names, 0, item, key_of)) return false;
    *bytes += names->bytes - before;
    return true;
}

void stream__name_remove(struct bptree *names, const void *item, bptree_key_fn key_of,
                         uint64_t *bytes)
{
    uint64_t before = names->bytes;
    bptree_remove(names, 0, item, key_of);
    /* If the tree shrank, the unsigned difference wraps, and the sum still comes out right. */
    *bytes += names->bytes - before;
}

struct bytes stream__group_key(const void *item)
{
    return stream_group_name(item);
}

struct bytes stream__consumer_key(const void *item)
{
    return stream_consumer_name(item);
}

/* ---- Memory accounting. Each change counts for both the group and the stream. */

static size_t group_bytes(const struct stream_group *g)
{
    return slab_good_size(sizeof *g + g->name_len);
}

static size_t consumer_bytes(const struct stream_consumer *c)
{
    return slab_good_size(sizeof *c + c->name_len);
}

static size_t nack_bytes(void)
{
    return slab_good_size(sizeof(struct stream_nack));
}

static void count_since(struct stream *s, struct stream_group *g, uint64_t before)
{
    s->bytes += g->bytes - before;
}

static bool pend_try_add(struct stream_group *g, struct idtree *t, struct stream_id id,
                         struct stream_nack *n)
{
    uint64_t before = t->bytes;
    bool ok = idtree_try_add(t, id, n);
    g->bytes += t->bytes - before;
    return ok;
}

static struct stream_nack *pend_remove(struct stream_group *g, struct idtree *t,
                                       struct stream_id id)
{
    uint64_t before = t->bytes;
    struct stream_nack *n = idtree_remove(t, id);
    g->bytes += t->bytes - before;
    return n;
}

static void nack_free(struct stream_group *g, struct stream_nack *n)
{
    g->bytes -= nack_bytes();
    slab_free(n, sizeof *n);
}

/* ---- groups */

struct stream_group *stream_group_find(const struct stream *s, struct bytes name)
{
    return stream__name_find(&s->groups, name, stream__group_key);
}

struct stream_group *stream_group_try_new(struct stream *s, struct bytes name,
                                          struct stream_id last, int64_t read)
{
    struct stream_group *g = slab_try_alloc(slab_good_size(sizeof *g + name.len));
    if (g == NULL) return NULL;
    *g = (struct stream_group){.name_len = (uint32_t)name.len};
    stream_group_place(s, g, last, read);
    if (name.len > 0) memcpy(g->name, name.data, name.len);
    if (!stream__name_try_add(&s->groups, g, stream__group_key, &s->bytes)) {
        slab_free(g, group_bytes(g));
        return NULL;
    }
    stream_note_name(s, name);
    g->bytes = group_bytes(g);
    s->bytes += g->bytes;
    return g;
}

/* Frees a tree of pending entries leaf by leaf, about *max entries per call. With `nacks` it frees
 * the entries too. Returns true when the tree is empty. */
static bool free_pending(struct stream_group *g, struct idtree *t, bool nacks, uint32_t *max)
{
    while (t->root != NULL) {
        if (*max == 0) return false;
        uint64_t before = t->bytes;
        struct idtree_node *leaf = idtree_take_leaf(t);
        /* Account for the tree's whole change in size, since inner nodes may have been freed
         * too. */
        g->bytes += t->bytes - before;
        for (uint32_t i = 0; i < leaf->count && nacks; i++)
            nack_free(g, leaf->entries[i].item);
        *max -= *max < leaf->count ? *max : leaf->count;
        idtree_free_leaf(leaf);
    }
    return true;
}

static bool free_consumers(struct stream_group *g, uint32_t *max)
{
    while (g->consumers.count > 0) {
        struct stream_consumer *c = stream_names_at(&g->consumers, 0);
        if (!free_pending(g, &c->pending, false, max) || *max == 0) return false;
        --*max;
        stream__name_remove(&g->consumers, c, stream__consumer_key, &g->bytes);
        g->bytes -= consumer_bytes(c);
        slab_free(c, consumer_bytes(c));
    }
    return true;
}

bool stream__free_group_slice(struct stream *s, struct stream_group *g, uint32_t *max)
{
    uint64_t before = g->bytes;
    bool gone = free_pending(g, &g->times, false, max) && free_pending(g, &g->pending, true, max) &&
                free_consumers(g, max);
    count_since(s, g, before);
    if (!gone) return false;
    stream__name_remove(&s->groups, g, stream__group_key, &s->bytes);
    s->bytes -= group_bytes(g);
    assert(g->bytes == group_bytes(g));
    slab_free(g, group_bytes(g));
    return true;
}

#define FREE_AT_ONCE_MAX 64u

void stream_group_remove(struct stream *s, struct stream_group *g, struct record **rest_out)
{
    *rest_out = NULL;
    if (g->pending.count + g->consumers.count > FREE_AT_ONCE_MAX &&
        (*rest_out = stream__try_new_rest()) != NULL) {
        struct stream *rest = stream_of(*rest_out);
        if (stream__name_try_add(&rest->groups, g, stream__group_key, &rest->bytes)) {
            stream__name_remove(&s->groups, g, stream__group_key, &s->bytes);
            s->bytes -= g->bytes;
            rest->bytes += g->bytes;
            return;
        }
        record_free(*rest_out);
        *rest_out = NULL;
    }
    uint32_t max;
    do
        max = UINT32_MAX;
    while (!stream__free_group_slice(s, g, &max));
}

/* ---- consumers */

struct stream_consumer *stream_consumer_find(const struct stream_group *g, struct bytes name)
{
    return stream__name_find(&g->consumers, name, stream__consumer_key);
}

struct stream_consumer *stream_consumer_try_new(struct stream *s, struct stream_group *g,
                                                struct bytes name, int64_t now_ms)
{
    uint64_t before = g->bytes;
    struct stream_consumer *c = slab_try_alloc(slab_good_size(sizeof *c + name.len));
    if (c == NULL) return NULL;
    *c = (struct stream_consumer){
        .seen_ms = now_ms, .active_ms = -1, .name_len = (uint32_t)name.len};
    if (name.len > 0) memcpy(c->name, name.data, name.len);
    if (!stream__name_try_add(&g->consumers, c, stream__consumer_key, &g->bytes)) {
        slab_free(c, consumer_bytes(c));
        return NULL;
    }
    stream_note_name(s, name);
    g->bytes += consumer_bytes(c);
    count_since(s, g, before);
    return c;
}

struct stream_consumer *stream_nobody(const struct stream_group *g)
{
    struct stream_consumer *c = stream_consumer_find(g, BYTES_LIT(""));
    return c != NULL && c->seen_ms < 0 ? c : NULL;
}

void stream_consumer_remove(struct stream *s, struct stream_group *g, struct stream_consumer *c)
{
    uint64_t before = g->bytes;
    struct idtree_cursor at = idtree_from(&c->pending, STREAM_ID_MIN);
    for (; at.leaf != NULL; idtree_step(&at, false)) {
        struct stream_nack *n = pend_remove(g, &g->pending, idtree_at(at)->id);
        (void)pend_remove(g, &g->times, stream__time_key(n));
        nack_free(g, n);
    }
    uint32_t max = UINT32_MAX;
    while (!free_pending(g, &c->pending, false, &max))
        max = UINT32_MAX;
    stream__name_remove(&g->consumers, c, stream__consumer_key, &g->bytes);
    g->bytes -= consumer_bytes(c);
    slab_free(c, consumer_bytes(c));
    count_since(s, g, before);
}

/* ---- Pending entries. */

static void drop_nack(struct stream_group *g, struct stream_nack *n)
{
    (void)pend_remove(g, &g->times, stream__time_key(n));
    (void)pend_remove(g, &n->consumer->pending, n->id);
    nack_free(g, n);
}

static struct stream_nack *nack_try_list(struct stream_group *g, struct stream_id id,
                                         int64_t when_ms)
{
    struct stream_nack *n = slab_try_alloc(sizeof *n);
    if (n == NULL) return NULL;
    *n = (struct stream_nack){.id = id, .delivered_ms = when_ms};
    g->bytes += nack_bytes();
    if (pend_try_add(g, &g->pending, id, n)) return n;
    nack_free(g, n);
    return NULL;
}

static bool nack_try_own(struct stream_group *g, struct stream_consumer *c, struct stream_nack *n)
{
    n->consumer = c;
    n->order = g->orders++;
    if (!pend_try_add(g, &c->pending, n->id, n)) return false;
    if (pend_try_add(g, &g->times, stream__time_key(n), n)) return true;
    (void)pend_remove(g, &c->pending, n->id);
    return false;
}

static struct stream_nack *nack_try_new(struct stream_group *g, struct stream_consumer *c,
                                        struct stream_id id, int64_t when_ms)
{
    struct stream_nack *n = nack_try_list(g, id, when_ms);
    if (n == NULL || nack_try_own(g, c, n)) return n;
    nack_free(g, pend_remove(g, &g->pending, id));
    return NULL;
}

struct stream_nack *stream_try_list_pending(struct stream *s, struct stream_group *g,
                                            struct stream_id id, int64_t when_ms)
{
    uint64_t before = g->bytes;
    struct stream_nack *n = nack_try_list(g, id, when_ms);
    count_since(s, g, before);
    return n;
}

bool stream_try_own_pending(struct stream *s, struct stream_group *g, struct stream_consumer *c,
                            struct stream_nack *n)
{
    uint64_t before = g->bytes;
    bool ok = nack_try_own(g, c, n);
    count_since(s, g, before);
    return ok;
}

/* Moves a pending entry to another consumer, or records a new delivery. */
static bool nack_try_move(struct stream_group *g, struct stream_nack *n, struct stream_consumer *c,
                          int64_t when_ms)
{
    struct stream_nack now = *n;
    now.delivered_ms = when_ms;
    now.order = g->orders++;
    now.consumer = c;
    if (!pend_try_add(g, &g->times, stream__time_key(&now), n)) return false;
    if (n->consumer != c) {
        if (!pend_try_add(g, &c->pending, n->id, n)) {
            (void)pend_remove(g, &g->times, stream__time_key(&now));
            return false;
        }
        (void)pend_remove(g, &n->consumer->pending, n->id);
    }
    (void)pend_remove(g, &g->times, stream__time_key(n));
    *n = now;
    return true;
}

struct stream_nack *stream_try_pend(struct stream *s, struct stream_group *g,
                                    struct stream_consumer *c, struct stream_id id, int64_t when_ms)
{
    uint64_t before = g->bytes;
    struct idtree_node *last = g->pending.last;
    struct stream_nack *n = NULL;
    if (last != NULL && stream_id_compare(last->entries[last->count - 1].id, id) >= 0)
        n = idtree_find(&g->pending, id);
    if (n == NULL)
        n = nack_try_new(g, c, id, when_ms);
    else if (!nack_try_move(g, n, c, when_ms))
        n = NULL;
    count_since(s, g, before);
    return n;
}

bool stream_try_copy_nack(struct stream *s, struct stream_group *g, struct stream_consumer *c,
                          const struct stream_nack *from)
{
    uint64_t orders = g->orders;
    g->orders = from->order;
    struct stream_nack *n = stream_try_pend(s, g, c, from->id, from->delivered_ms);
    g->orders = orders;
    if (n != NULL) n->deliveries = from->deliveries;
    return n != NULL;
}

bool stream_nack_is_timed(const struct stream_group *g, const struct stream_nack *n)
{
    return idtree_find(&g->times, stream__time_key(n)) == n;
}

bool stream_has_pending(const struct stream *s, const struct stream_group *g, int64_t until_ms)
{
    struct idtree_cursor at = idtree_from(&g->times, STREAM_ID_MIN);
    for (; at.leaf != NULL; idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        if (n->delivered_ms > until_ms) return false;
        if (stream_has(s, n->id)) return true;
    }
    return false;
}

struct stream_nack *stream_oldest_pending(struct stream *s, struct stream_group *g,
                                          int64_t until_ms)
{
    while (g->times.first != NULL) {
        struct stream_nack *n = g->times.first->entries[0].item;
        if (n->delivered_ms > until_ms) return NULL;
        if (stream_has(s, n->id)) return n;
        uint64_t before = g->bytes;
        (void)pend_remove(g, &g->times, stream__time_key(n));
        count_since(s, g, before);
    }
    return NULL;
}

bool stream_ack(struct stream *s, struct stream_group *g, struct stream_id id)
{
    uint64_t before = g->bytes;
    struct stream_nack *n = pend_remove(g, &g->pending, id);
    if (n == NULL) return false;
    drop_nack(g, n);
    count_since(s, g, before);
    return true;
}

struct stream_id stream_read_by_all(const struct stream *s)
{
    struct stream_id read = STREAM_ID_MAX;
    for (uint64_t i = 0; i < s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&s->groups, i);
        if (stream_id_compare(g->last, read) < 0) read = g->last;
    }
    return read;
}

static struct stream_group *next_group(struct bptree_cursor *at)
{
    void *group;
    double score;
    return bptree_next(at, 1, &score, &group) ? group : NULL;
}

bool stream_is_wanted(const struct stream *s, struct stream_id id)
{
    struct bptree_cursor at;
    bptree_seek(&s->groups, 0, 1, &at);
    for (const struct stream_group *g; (g = next_group(&at)) != NULL;)
        if (stream_id_compare(g->last, id) < 0 || idtree_find(&g->pending, id) != NULL) return true;
    return false;
}

void stream_forget(struct stream *s, struct stream_id id)
{
    struct bptree_cursor at;
    bptree_seek(&s->groups, 0, 1, &at);
    for (struct stream_group *g; (g = next_group(&at)) != NULL;)
        if (g->pending.count > 0) (void)stream_ack(s, g, id);
}

enum stream_deleted stream_delete_by(struct stream *s, struct stream_id id, enum stream_refs refs)
{
    if (refs == STREAM_DELREF) stream_forget(s, id);
    if (refs == STREAM_ACKED && stream_is_wanted(s, id) && stream_has(s, id))
        return STREAM_STILL_WANTED;
    return stream_remove(s, id) ? STREAM_DELETED : STREAM_ABSENT;
}

/* ---- Counting the entries that a group has read */

bool stream_has_gap(const struct stream *s, struct stream_id id)
{
    if (s->count == 0 || stream_id_is_zero(s->max_deleted)) return false;
    return stream_id_compare(id, s->max_deleted) <= 0;
}

int64_t stream_read_at(const struct stream *s, struct stream_id id)
{
    int order = stream_id_compare(id, s->last);
    if (s->added == 0) return 0;
    if ((s->count == 0 && order < 0) || order == 0) return (int64_t)s->added;
    if (order > 0) return STREAM_READ_UNKNOWN;
    if (stream_id_is_zero(s->max_deleted) || stream_id_compare(s->max_deleted, s->first) < 0) {
        int at_first = stream_id_compare(id, s->first);
        if (at_first <= 0) return (int64_t)(s->added - s->count) + (at_first == 0);
    }
    return STREAM_READ_UNKNOWN;
}

int64_t stream_group_lag(const struct stream *s, const struct stream_group *g)
{
    int64_t read = g->read;
    bool gap = stream_has_gap(s, g->last);
    if (s->count == 0) return 0;
    if (!gap && stream_id_compare(g->last, s->first) < 0) return (int64_t)s->count;
    if (gap || read == STREAM_READ_UNKNOWN) read = stream_read_at(s, g->last);
    return read == STREAM_READ_UNKNOWN ? read : (int64_t)s->added - read;
}

void stream_group_place(const struct stream *s, struct stream_group *g, struct stream_id last,
                        int64_t read)
{
    g->last = last;
    g->read = read > (int64_t)s->added ? (int64_t)s->added : read;
}

void stream_group_advance(const struct stream *s, struct stream_group *g, struct stream_id id)
{
    bool follows = !stream_has_gap(s, g->last) && stream_id_compare(g->last, s->first) >= 0;
    if (follows && g->read != STREAM_READ_UNKNOWN)
        g->read += (uint64_t)g->read < s->added;
    else if (s->added > 0)
        g->read = stream_read_at(s, id);
    g->last = id;
}

/* ---- Copying and checking groups. */

/* Copies the pending entries in order of delivery time, so that the copy has the same order. Those
 * whose stream entries are deleted come last. */
static bool try_copy_pending(const struct stream_group *from, const struct idtree *t,
                             struct stream *to, struct stream_group *g)
{
    struct idtree_cursor at = idtree_from(t, STREAM_ID_MIN);
    for (; at.leaf != NULL; idtree_step(&at, false)) {
        const struct stream_nack *old = idtree_at(at)->item;
        if (t == &from->pending && stream_nack_is_timed(from, old)) continue;
        struct stream_consumer *c = stream_consumer_find(g, stream_consumer_name(old->consumer));
        struct stream_nack *n = stream_try_pend(to, g, c, old->id, old->delivered_ms);
        if (n == NULL) return false;
        n->deliveries = old->deliveries;
    }
    return true;
}

static bool try_copy_group(const struct stream_group *from, struct stream *to)
{
    struct stream_group *g =
        stream_group_try_new(to, stream_group_name(from), from->last, from->read);
    if (g == NULL) return false;
    for (uint64_t i = 0; i < from->consumers.count; i++) {
        const struct stream_consumer *old = stream_names_at(&from->consumers, i);
        struct stream_consumer *c =
            stream_consumer_try_new(to, g, stream_consumer_name(old), old->seen_ms);
        if (c == NULL) return false;
        c->active_ms = old->active_ms;
    }
    return try_copy_pending(from, &from->times, to, g) &&
           (from->times.count == from->pending.count ||
            try_copy_pending(from, &from->pending, to, g));
}

bool stream__try_copy_groups(const struct stream *from, struct stream *to)
{
    for (uint64_t i = 0; i < from->groups.count; i++)
        if (!try_copy_group(stream_names_at(&from->groups, i), to)) return false;
    return true;
}

static bool check_group(const struct stream_group *g)
{
    uint64_t bytes = group_bytes(g) + g->consumers.bytes + g->pending.bytes + g->times.bytes,
             pending = 0, times = 0;
    if (!idtree_check(&g->pending) || !idtree_check(&g->times) ||
        !bptree_check(&g->consumers, stream__consumer_key))
        return false;
    for (uint64_t i = 0; i < g->consumers.count; i++) {
        const struct stream_consumer *c = stream_names_at(&g->consumers, i);
        if (!idtree_check(&c->pending)) return false;
        struct idtree_cursor at = idtree_from(&c->pending, STREAM_ID_MIN);
        for (; at.leaf != NULL; idtree_step(&at, false)) {
            const struct stream_nack *n = idtree_at(at)->item;
            if (n->consumer != c || stream_id_compare(n->id, idtree_at(at)->id) != 0 ||
                idtree_find(&g->pending, n->id) != n)
                return false;
            times += stream_nack_is_timed(g, n);
        }
        pending += c->pending.count;
        bytes += consumer_bytes(c) + c->pending.bytes;
    }
    return times == g->times.count && pending == g->pending.count &&
           bytes + pending * nack_bytes() == g->bytes;
}

bool stream__check_groups(const struct stream *s, uint64_t *bytes)
{
    if (!bptree_check(&s->groups, stream__group_key)) return false;
    *bytes += s->groups.bytes;
    for (uint64_t i = 0; i < s->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&s->groups, i);
        if (!check_group(g)) return false;
        *bytes += g->bytes;
    }
    return true;
}
