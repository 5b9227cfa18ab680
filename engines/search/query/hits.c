#include "engines/search/query/hits.h"

#include <math.h>
#include <stdlib.h>

#include "engines/paced/paced.h"
#include "shard/base/assert.h"

#define SORTED_AT_ONCE 1024u
/* This bit of the serialized hit count says that the hits carry stamps. */
#define HAS_STAMPS (1u << 31)

/* ---- Ordering hits. */

static int by_double(double a, double b)
{
    return (a > b) - (a < b);
}

/* Hits without a value come last in either direction. */
static int by_presence(bool a_missing, bool b_missing)
{
    return (int)a_missing - (int)b_missing;
}

static int by_value(const struct hit *a, const struct hit *b, const struct order *o)
{
    int missing = 0, order = 0;
    switch (o->by) {
    case BY_SCORE:
        return by_double(b->score, a->score);
    case BY_DISTANCE:
        order = by_double(a->distance, b->distance);
        break;
    case BY_NUMBER:
        missing = by_presence(isnan(a->number) != 0, isnan(b->number) != 0);
        order = by_double(a->number, b->number);
        break;
    case BY_TEXT:
        missing = by_presence(a->text.data == NULL, b->text.data == NULL);
        order = bytes_compare(a->text, b->text);
        break;
    }
    return missing != 0 ? missing : o->descending ? -order : order;
}

int hit_compare(const struct hit *a, const struct hit *b, const struct order *o)
{
    int order = by_value(a, b, o);
    if (order != 0) return order;
    return a->written_us != b->written_us ? (a->written_us > b->written_us ? 1 : -1)
                                          : (a->place > b->place) - (a->place < b->place);
}

static int compare(const void *a, const void *b, void *order)
{
    pace();
    return hit_compare(a, b, order);
}

/* ---- Composed sort keys. Each value follows a byte that is 1 if it is missing. A text ends with two zero
 * bytes, and its own zeros are followed by a 1. Descending order inverts the value's bits. */

void sort_key_add_number(struct buf *key, double v, bool descending)
{
    const uint64_t sign = UINT64_C(1) << 63;
    uint64_t bits;
    bool is_missing = isnan(v);
    buf_add_byte(key, is_missing);
    if (is_missing) return;
    memcpy(&bits, &(double){v == 0 ? 0 : v}, sizeof bits);
    bits = bits & sign ? ~bits : bits | sign;
    for (int shift = 56; shift >= 0; shift -= 8)
        buf_add_byte(key, (uint8_t)((descending ? ~bits : bits) >> shift));
}

void sort_key_add_text(struct buf *key, struct bytes v, bool descending)
{
    uint8_t zero = descending ? 0xff : 0;
    buf_add_byte(key, v.data == NULL);
    if (v.data == NULL) return;
    for (size_t i = 0; i < v.len; i++) {
        buf_add_byte(key, v.data[i] ^ zero);
        if (v.data[i] == 0) buf_add_byte(key, 1 ^ zero);
    }
    buf_add(key, (uint8_t[]){zero, zero}, 2);
}

bool sort_key_has_first(struct bytes key)
{
    return key.len > 0 && key.data[0] == 0;
}

void sort_key_first_text(struct bytes key, bool descending, struct buf *out)
{
    uint8_t zero = descending ? 0xff : 0;
    for (size_t i = 1; i + 1 < key.len && (key.data[i] != zero || key.data[i + 1] != zero); i++) {
        buf_add_byte(out, key.data[i] ^ zero);
        i += key.data[i] == zero;
    }
}

/* ---- Keeping the best hits */

void hits_init(struct hits *h, struct order order, uint32_t keep)
{
    *h = (struct hits){.order = order, .keep = keep};
    arena_init(&h->texts[0]);
    arena_init(&h->texts[1]);
}

void hits_free(struct hits *h)
{
    mem_free(MEM_EXEC, h->v, h->cap * sizeof *h->v);
    arena_free(&h->texts[0]);
    arena_free(&h->texts[1]);
}

static struct bytes copy(struct hits *h, struct bytes v)
{
    if (v.data == NULL) return v;
    uint8_t *to = arena_alloc(&h->texts[h->texts_at], v.len + 1);
    memcpy(to, v.data, v.len);
    return bytes_view(to, v.len);
}

static void copy_texts(struct hits *h, struct hit *one)
{
    one->key = copy(h, one->key);
    one->text = copy(h, one->text);
    if (unlikely(one->fields.data != NULL)) one->fields = copy(h, one->fields);
}

struct sorted {
    const struct hit *v;
    const struct order *order;
};

static int compare_places(const void *a, const void *b, void *sorted)
{
    const struct sorted *s = sorted;
    pace();
    return hit_compare(&s->v[*(const uint32_t *)a], &s->v[*(const uint32_t *)b], s->order);
}

/* Sorts an array of indexes, and then moves the hits in steps that can pause. qsort() on the hits
 * themselves would move them all at once, after its last comparison. */
static void sort_many(struct hits *h)
{
    uint32_t *from = mem_alloc(MEM_EXEC, h->count * sizeof *from);
    for (uint32_t i = 0; i < h->count; i++, pace())
        from[i] = i;
    qsort_r(from, h->count, sizeof *from, compare_places, &(struct sorted){h->v, &h->order});
    for (uint32_t i = 0; i < h->count; i++, pace()) {
        struct hit first = h->v[i];
        uint32_t at = i;
        for (uint32_t next; (next = from[at]) != i; at = next, pace()) {
            h->v[at] = h->v[next];
            from[at] = at;
        }
        h->v[at] = first;
        from[at] = at;
    }
    mem_free(MEM_EXEC, from, h->count * sizeof *from);
}

static bool is_sorted(const struct hits *h)
{
    for (uint32_t i = 1; i < h->count; i++)
        if (hit_compare(&h->v[i - 1], &h->v[i], &h->order) > 0) return false;
    return true;
}

void hits_sort(struct hits *h)
{
    if (h->count > SORTED_AT_ONCE)
        sort_many(h);
    else if (!is_sorted(h)) /* The hits of a KNN come in order. */
        qsort_r(h->v, h->count, sizeof *h->v, compare, &h->order);
    if (h->count > h->keep) h->count = h->keep;
}

void hits_prune(struct hits *h)
{
    static const struct arena_mark start;
    hits_sort(h);
    struct arena *old = &h->texts[h->texts_at];
    h->texts_at ^= 1;
    for (uint32_t i = 0; i < h->count; i++, pace())
        copy_texts(h, &h->v[i]);
    arena_rewind(old, start);
    h->worst = h->v[h->count - 1];
    h->full = true;
}

HOT_INLINE bool is_wanted(const struct hits *h, const struct hit *one)
{
    return h->keep > 0 && (!h->full || hit_compare(one, &h->worst, &h->order) < 0);
}

bool hits_want(const struct hits *h, const struct hit *one)
{
    return is_wanted(h, one);
}

void hits_grow(struct hits *h)
{
    uint32_t cap = h->cap == 0 ? 16 : h->cap * 2;
    h->v = paced_grow(MEM_EXEC, h->v, h->cap * sizeof *h->v, cap * sizeof *h->v);
    h->cap = cap;
}

void hits_add(struct hits *h, const struct hit *one)
{
    if (!is_wanted(h, one)) return;
    if (h->count == h->cap) hits_grow(h);
    h->v[h->count] = *one;
    copy_texts(h, &h->v[h->count++]);
    if (hits_are_many(h) && !h->prunes_later) hits_prune(h);
}

/* ---- Passing hits between shards. */

void write_u32(struct buf *out, uint32_t v)
{
    buf_add(out, &v, sizeof v);
}

void write_u64(struct buf *out, uint64_t v)
{
    buf_add(out, &v, sizeof v);
}

void write_double(struct buf *out, double v)
{
    buf_add(out, &v, sizeof v);
}

/* The length is written plus one, so that a missing text differs from an empty one. */
void write_bytes(struct buf *out, struct bytes v)
{
    write_u64(out, v.data == NULL ? 0 : v.len + 1);
    buf_add_bytes(out, v);
}

/* Inlined, so that the length is a constant. Otherwise the compiler copies with `rep movs`, which
 * takes long to start. */
HOT_INLINE void take(struct reader *r, void *to, size_t len)
{
    assert((size_t)(r->end - r->at) >= len);
    memcpy(to, r->at, len);
    r->at += len;
}

uint32_t read_u32(struct reader *r)
{
    uint32_t v;
    take(r, &v, sizeof v);
    return v;
}

uint64_t read_u64(struct reader *r)
{
    uint64_t v;
    take(r, &v, sizeof v);
    return v;
}

double read_double(struct reader *r)
{
    double v;
    take(r, &v, sizeof v);
    return v;
}

struct bytes read_bytes(struct reader *r)
{
    uint64_t len = read_u64(r);
    if (len == 0) return bytes_view(NULL, 0);
    assert((uint64_t)(r->end - r->at) >= len - 1);
    struct bytes v = bytes_view(r->at, len - 1);
    r->at += len - 1;
    return v;
}

void hits_write(const struct hits *h, bool with_stamps, struct buf *out)
{
    write_u32(out, h->count | (with_stamps ? HAS_STAMPS : 0));
    for (uint32_t i = 0; i < h->count; i++, pace()) {
        const struct hit *one = &h->v[i];
        paced_room(out, one->key.len + one->text.len + one->fields.len + ITEM_ROOM);
        write_u64(out, one->place);
        write_bytes(out, one->key);
        write_bytes(out, one->text);
        write_double(out, one->score);
        write_double(out, one->distance);
        write_double(out, one->number);
        buf_add(out, one->yields, sizeof one->yields);
        if (!with_stamps) continue;
        write_u64(out, (uint64_t)one->written_us);
        write_u32(out, one->stamp);
        write_bytes(out, one->fields);
    }
}

void hits_read(struct hits *h, struct reader *r, uint32_t shard)
{
    uint32_t count = read_u32(r);
    for (uint32_t left = count & ~HAS_STAMPS; left > 0; left--, pace()) {
        struct hit one;
        one.place = read_u64(r) | (uint64_t)shard << 32;
        one.key = read_bytes(r);
        one.text = read_bytes(r);
        one.score = read_double(r);
        one.distance = read_double(r);
        one.number = read_double(r);
        take(r, one.yields, sizeof one.yields);
        one.written_us = count & HAS_STAMPS ? (int64_t)read_u64(r) : 0;
        one.stamp = count & HAS_STAMPS ? read_u32(r) : 0;
        one.fields = count & HAS_STAMPS ? read_bytes(r) : bytes_view(NULL, 0);
        hits_add(h, &one);
    }
}
