/* A packed hash is a listpack of alternating fields and values, in the order of insertion. The full
 * encoding is in hash_full.c, and packed hashes with TTLs are in hash_timed.c. The record holds the
 * earliest expiry time, so a lookup sees at once that a field has expired. */
#include "shard/types/hash.h"

#include "shard/ds/listpack.h"
#include "shard/types/hash_priv.h"
#include "shard/types/packed_priv.h"
#include "shard/types/trail.h"
#include "shard/types/value.h"

static void note_due(struct record *r);

/* Turns the packed hash into a full one. */
static bool convert(struct record **r, uint64_t expected)
{
    struct bytes blob = record_blob(*r);
    uint64_t count = hash_len(*r);
    struct hash_full *h = hash_full_try_new(count > expected ? count : expected);
    if (h == NULL) return false;
    const uint8_t *end = lp_end(blob);
    for (const uint8_t *p = hash_packed_first(*r); p < end;) {
        char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
        struct bytes field = lp_text(p, tmp_f);
        p = lp_next(p);
        if (!hash_full_try_add(h, field, lp_text(p, tmp_v))) goto out_free;
        p = lp_next(p);
        if (!hash_is_timed(*r)) continue;
        if (!hash_full_try_set_time(h, field, hash_timed_read(p))) goto out_free;
        p = lp_next(p);
    }
    if (!record_try_set_full(r, ENC_HASHTABLE, h)) goto out_free;
    if (hash_is_timed(*r)) note_due(*r);
    return true;
out_free:
    hash_full_free(h);
    return false;
}

/* Stores the earliest expiry time of the hash's fields in the record. */
static void note_due(struct record *r)
{
    struct bptree_cursor first;
    void *node;
    double time_ms;
    bptree_seek(&hash_full(r)->due, 0, 1, &first);
    bool any = bptree_next(&first, 1, &time_ms, &node);
    r->flags = (uint8_t)(any ? r->flags | RECORD_TIMED : r->flags & ~RECORD_TIMED);
    record_out(r)->due_ms = any ? (int64_t)time_ms : 0;
}

/* ---- Both encodings. */

static const uint8_t *find_packed(const struct record *r, struct bytes field)
{
    struct bytes blob = record_blob(r);
    struct lp_item item;
    lp_item_text(field, &item);
    if (hash_is_timed(r)) return hash_timed_find(r, &item);
    return lp_find(lp_begin(blob), lp_end(blob), &item, 2);
}

struct record *hash_try_new(struct bytes key, int64_t expire_ms)
{
    return packed_try_new(key, VALUE_HASH, expire_ms);
}

uint64_t hash_len(const struct record *r)
{
    return hash_is_full(r)    ? hash_full(r)->fields.count
           : hash_is_timed(r) ? lp_count(record_blob(r)) / 3
                              : lp_count(record_blob(r)) / 2;
}

bool hash_get(const struct record *r, struct bytes field, char tmp[NUM_I64_TEXT_MAX],
              struct bytes *value_out)
{
    if (hash_is_full(r)) {
        const void *node = hash_full_find(hash_full(r), field);
        if (node == NULL) return false;
        *value_out = hash_node_value(node);
        return true;
    }
    const uint8_t *p = find_packed(r, field);
    if (p == NULL) return false;
    *value_out = lp_text(lp_next(p), tmp);
    return true;
}

bool hash_has(const struct record *r, struct bytes field)
{
    if (!hash_is_full(r)) return find_packed(r, field) != NULL;
    return hash_full_find(hash_full(r), field) != NULL;
}

bool hash_try_expect(struct record **r, size_t longest_bytes)
{
    if (hash_is_full(*r) || longest_bytes <= type_limits.hash_listpack_value) return true;
    return convert(r, 0);
}

static enum hash_set_result packed_set(struct record **r, struct bytes field, struct bytes value)
{
    struct lp_item items[2];
    lp_item_text(field, &items[0]);
    lp_item_text(value, &items[1]);
    struct bytes blob = record_blob(*r);
    const uint8_t *end = lp_end(blob), *p = lp_find(lp_begin(blob), end, &items[0], 2);
    uint32_t count = lp_count(blob) / 2, most = type_limits.hash_listpack_entries;
    if (p != NULL && count <= most) {
        p = lp_next(p);
        if (lp_matches(p, &items[1])) return HASH_UPDATED;
        return packed_try_put(r, p, lp_entry_size(p), &items[1], 1, 0) ? HASH_UPDATED : HASH_NOMEM;
    }
    if (p == NULL && count < most) {
        return packed_try_put(r, end, 0, items, 2, 2) ? HASH_ADDED : HASH_NOMEM;
    }
    if (!convert(r, (uint64_t)count + 1)) return HASH_NOMEM;
    return hash_full_set(hash_full(*r), field, value, false);
}

/* Sets a field of a packed hash with TTLs, which must have room for one more field. */
static enum hash_set_result timed_set(struct record **r, struct bytes field, struct bytes value,
                                      bool keeps)
{
    const int64_t none = -1;
    const uint8_t *p = find_packed(*r, field);
    struct lp_item items[3];
    lp_item_text(field, &items[0]);
    lp_item_text(value, &items[1]);
    hash_timed_item(&none, &items[2]);
    if (p == NULL)
        return packed_try_put(r, lp_end(record_blob(*r)), 0, items, 3, 3) ? HASH_ADDED : HASH_NOMEM;
    size_t at = (size_t)(p - record_blob(*r).data);
    if (!packed_try_put(r, lp_next(p), lp_entry_size(lp_next(p)), &items[1], 1, 0))
        return HASH_NOMEM;
    if (!keeps) hash_timed_set(*r, record_blob(*r).data + at, -1);
    return HASH_UPDATED;
}

static bool stays_timed(const struct record *r, uint64_t more)
{
    return hash_len(r) + more <= HASH_TIMED_FIELDS_MAX &&
           hash_len(r) + more <= type_limits.hash_listpack_entries;
}

static enum hash_set_result set(struct record **r, struct bytes field, struct bytes value,
                                bool keeps)
{
    uint32_t longest = type_limits.hash_listpack_value;
    if (unlikely(value_trail != NULL)) value_trail->element_changes(*r, field);
    if (!hash_is_full(*r)) {
        bool fits = field.len <= longest && value.len <= longest &&
                    record_blob(*r).len + field.len + value.len <= PACKED_BYTES_MAX;
        if (fits && !hash_is_timed(*r)) return packed_set(r, field, value);
        if (fits && (stays_timed(*r, 1) || hash_has(*r, field)))
            return timed_set(r, field, value, keeps);
        if (!convert(r, 0)) return HASH_NOMEM;
    }
    enum hash_set_result done = hash_full_set(hash_full(*r), field, value, keeps);
    if (unlikely((*r)->flags & RECORD_TIMED)) note_due(*r);
    return done;
}

enum hash_set_result hash_set(struct record **r, struct bytes field, struct bytes value)
{
    return set(r, field, value, false);
}

enum hash_set_result hash_set_value(struct record **r, struct bytes field, struct bytes value)
{
    return set(r, field, value, true);
}

bool hash_delete(struct record **r, struct bytes field)
{
    if (unlikely(value_trail != NULL)) value_trail->element_changes(*r, field);
    if (!hash_is_full(*r)) {
        const uint8_t *p = find_packed(*r, field);
        if (p == NULL) return false;
        const uint8_t *after = lp_next(lp_next(p));
        packed_cut(r, p, (size_t)((hash_is_timed(*r) ? lp_next(after) : after) - p),
                   hash_packed_stride(*r));
        if (hash_is_timed(*r)) hash_timed_note_due(*r);
        return true;
    }
    bool removed = hash_full_remove(hash_full(*r), field);
    if (unlikely((*r)->flags & RECORD_TIMED)) note_due(*r);
    return removed;
}

/* ---- TTLs of fields. */

int64_t hash_time(const struct record *r, struct bytes field)
{
    if (!hash_is_full(r)) {
        const uint8_t *p = find_packed(r, field);
        return p == NULL ? -2 : hash_is_timed(r) ? hash_timed_read(lp_next(lp_next(p))) : -1;
    }
    const void *node = hash_full_find(hash_full(r), field);
    return node != NULL ? hash_node_time(node) : -2;
}

bool hash_try_set_time(struct record **r, struct bytes field, int64_t time_ms)
{
    if (unlikely(value_trail != NULL)) value_trail->time_changes(*r, field);
    if (!hash_is_full(*r)) {
        if (time_ms == -1 && !hash_is_timed(*r)) return true;
        if (hash_is_timed(*r) || stays_timed(*r, 0)) {
            if (!hash_is_timed(*r) && !hash_timed_try_begin(r)) return false;
            hash_timed_set(*r, find_packed(*r, field), time_ms);
            return true;
        }
        if (!convert(r, 0)) return false;
    }
    bool ok = hash_full_try_set_time(hash_full(*r), field, time_ms);
    note_due(*r);
    return ok;
}

uint64_t hash_times(const struct record *r)
{
    return hash_is_full(r) ? hash_full(r)->due.count : hash_is_timed(r) ? hash_timed_count(r) : 0;
}

uint64_t hash_drop_due(struct record *r, int64_t now_ms, uint64_t max)
{
    if (!hash_is_timed(r)) return 0;
    if (!hash_is_full(r)) return hash_timed_drop_due(r, now_ms, max);
    struct hash_full *h = hash_full(r);
    uint64_t dropped = 0;
    for (; dropped < max && h->due.count > 0; dropped++) {
        struct bptree_cursor first;
        void *node;
        double time_ms;
        bptree_seek(&h->due, 0, 1, &first);
        if (!bptree_next(&first, 1, &time_ms, &node) || time_ms > (double)now_ms) break;
        if (unlikely(value_trail != NULL)) value_trail->element_changes(r, hash_node_field(node));
        hash_full_remove(h, hash_node_field(node));
    }
    note_due(r);
    return dropped;
}

void hash_times_start(const struct record *r, struct hash_times_iter *it_out)
{
    *it_out = (struct hash_times_iter){.cursor.leaf = NULL};
    if (!hash_is_timed(r)) return;
    if (hash_is_full(r))
        bptree_seek(&hash_full(r)->due, 0, 1, &it_out->cursor);
    else
        it_out->packed = r;
}

bool hash_times_next(struct hash_times_iter *it, struct bytes *field_out, int64_t *time_ms_out)
{
    void *node;
    double time_ms;
    if (it->packed != NULL) {
        it->last = hash_timed_next(it->packed, it->last, time_ms_out);
        if (it->last == NULL) it->packed = NULL;
        if (it->last != NULL) *field_out = lp_text(it->last, it->tmp);
        return it->last != NULL;
    }
    if (!bptree_next(&it->cursor, 1, &time_ms, &node)) return false;
    *field_out = hash_node_field(node);
    *time_ms_out = (int64_t)time_ms;
    return true;
}

/* ---- walks */

void hash_iter_start(const struct record *r, struct hash_iter *it_out)
{
    it_out->record = r;
    it_out->at = LP_HEAD_BYTES;
    if (hash_is_full(r))
        window_start(&it_out->window, &hash_full(r)->fields);
    else if (hash_is_timed(r))
        it_out->at = (uint64_t)(hash_packed_first(r) - record_blob(r).data);
}

bool hash_iter_next(struct hash_iter *it, char tmp_f[NUM_I64_TEXT_MAX],
                    char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field_out, struct bytes *value_out)
{
    if (hash_is_full(it->record)) {
        const void *node = window_next(&it->window);
        if (node == NULL) return false;
        *field_out = hash_node_field(node);
        *value_out = hash_node_value(node);
        return true;
    }
    struct bytes blob = record_blob(it->record);
    const uint8_t *p = blob.data + it->at;
    if (p == lp_end(blob)) return false;
    *field_out = lp_text(p, tmp_f);
    p = lp_next(p);
    *value_out = lp_text(p, tmp_v);
    if (hash_is_timed(it->record)) p = lp_next(p);
    it->at = (uint64_t)(lp_next(p) - blob.data);
    return true;
}

struct scan {
    void (*each)(void *ctx, struct bytes field, struct bytes value);
    void *ctx;
};

static void scan_node(void *ctx, void *item)
{
    struct scan *s = ctx;
    s->each(s->ctx, hash_node_field(item), hash_node_value(item));
}

uint64_t hash_scan(const struct record *r, uint64_t cursor,
                   void (*each)(void *ctx, struct bytes field, struct bytes value), void *ctx)
{
    if (hash_is_full(r)) {
        struct scan s = {.each = each, .ctx = ctx};
        return table_scan(&hash_full(r)->fields, cursor, scan_node, &s);
    }
    struct hash_iter it;
    struct bytes field, value;
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    hash_iter_start(r, &it);
    while (hash_iter_next(&it, tmp_f, tmp_v, &field, &value))
        each(ctx, field, value);
    return 0;
}

void hash_random(const struct record *r, struct rng *rng, char tmp_f[NUM_I64_TEXT_MAX],
                 char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field_out, struct bytes *value_out)
{
    if (hash_is_full(r)) {
        const void *node = table_random(&hash_full(r)->fields, rng);
        assert(node != NULL);
        *field_out = hash_node_field(node);
        *value_out = hash_node_value(node);
        return;
    }
    struct bytes blob = record_blob(r);
    uint32_t count = lp_count(blob);
    assert(count > 0);
    const uint8_t *p =
        lp_seek(lp_begin(blob), lp_end(blob), count,
                hash_is_timed(r) + rng_below(rng, hash_len(r)) * hash_packed_stride(r));
    *field_out = lp_text(p, tmp_f);
    *value_out = lp_text(lp_next(p), tmp_v);
}
