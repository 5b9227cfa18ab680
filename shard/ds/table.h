/* shard/ds/table.h: Moon's hash table of pointers, with linear hashing (Litwin 1980). It holds a
 * slot's keys, the fields of a large hash, and the members of large sets and sorted sets.
 *
 * A bucket has 64 bytes: 7 entries of a 48-bit pointer and the low 16 hash bits, 7 tag bytes (hash
 * bits 16–23), and one meta byte (overflow link in use, two walk marks, "some key here expires").
 * Each step of growth splits one bucket, so no call rehashes more than that, and entries move only
 * in a split or merge. Up to 64 buckets form one array; more are kept in 4 KiB segments under a
 * two-level directory. The head has 16 bytes, so that a shard's 16,384 slot heads stay in the L2
 * cache. One thread uses a table.
 *
 * Lookups and prefetches are inline here, so that the caller's key_of is inlined too. Everything
 * that changes a table is in table.c, which also shows the layout. */
#ifndef MOON_DS_TABLE_H
#define MOON_DS_TABLE_H

#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "shard/base/assert.h"
#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"

struct table_bucket;
struct table {
    uint64_t root : 48; /* The bucket array, or the directory above 64 buckets; 0 if empty. */
    /* Bit 0 is TABLE__SEGMENTED, and bit 15 is TABLE_WATCHED. The table's owner may use bits
     * 8–14. */
    uint64_t flags : 16;
    uint32_t buckets; /* The buckets in use, without overflow buckets. */
    uint32_t count;   /* The number of entries. */
};
static_assert(sizeof(struct table) == 16, "hot slot head");

/* Returns an item's key. */
typedef struct bytes (*table_key_fn)(const void *item);
/* The item's hash, needed when the stored 24 bits do not suffice to split (over 2^24 buckets). */
typedef uint64_t (*table_hash_fn)(const void *item);

/* The position of an entry, valid until the table's next insert, remove or split. */
struct table_pos {
    struct table_bucket *bucket; /* This may be an overflow bucket. */
    struct table_bucket *home;   /* The first bucket of the chain. */
    uint32_t home_index;
    uint32_t entry; /* The index in the bucket, from 0 to 6. */
};

/* Returns the key's item, or NULL, and then *pos_out is undefined. pos_out may be NULL. */
HOT_INLINE void *table_find(const struct table *t, uint64_t hash, struct bytes key,
                            table_key_fn key_of, struct table_pos *pos_out);
/* Returns true if this item is stored under that hash. The item is not read, so it may have been
 * freed. */
bool table_holds(const struct table *t, uint64_t hash, const void *item);
/* Inserts an item whose key must be absent, and may split one bucket. Returns false, with nothing
 * changed, if memory runs out. pos_out may be NULL, and is valid after the split. */
MUST_CHECK bool table_insert(struct table *t, uint64_t hash, void *item, table_hash_fn hash_of,
                             struct table_pos *pos_out);
void table_replace(struct table *t, const struct table_pos *pos,
                   void *item); /* The new item must have the same key and hash. */
/* Removes an entry, and may merge one bucket if the load is low. */
void table_remove(struct table *t, const struct table_pos *pos, table_hash_fn hash_of);
/* These prefetch a batch of keys, each function in its own sweep over the batch: first the bucket,
 * then the item whose tag and hash bits match. If no item matches and the chain continues, the
 * second sweep prefetches the overflow bucket and returns true. table_prefetch_overflow() then
 * prefetches the item in a third sweep, which one key in six needs. */
HOT_INLINE const struct table_bucket *table_prefetch_bucket(const struct table *t, uint64_t hash);
/* A prefetch sweep for a caller that keeps the bucket pointers, which are valid until the table
 * changes. It prefetches the matching item in `b`, from its start to the offset `reach`, which is
 * between 64 and 128. If there is none, it prefetches and returns b's overflow bucket, if any. */
HOT_INLINE const struct table_bucket *table_prefetch_in(const struct table_bucket *b, uint64_t hash,
                                                        size_t reach);
HOT_INLINE bool table_prefetch_item(const struct table *t, uint64_t hash);
HOT_INLINE void table_prefetch_overflow(const struct table *t, uint64_t hash);

/* SCAN: calls `each` for all entries of the bucket that holds position `cursor` (a position in
 * bit-reversed hash order, below 2^32) and returns the next position, 0 at the end. Every entry
 * that is present throughout the scan is seen at least once, even if the table grows or shrinks
 * between calls. `each` must not change the table. */
uint64_t table_scan(const struct table *t, uint64_t cursor, void (*each)(void *ctx, void *item),
                    void *ctx);
/* Returns a uniformly random entry, or NULL if the table is empty. */
void *table_random(const struct table *t, struct rng *rng);
/* Removes all entries in slices: hands out up to `max` items per call and frees emptied buckets;
 * returns false when the table is empty and all its memory is returned. */
bool table_drain(struct table *t, uint32_t max, void (*each)(void *ctx, void *item), void *ctx);
/* Pre-sizes an empty table for `count` entries. */
MUST_CHECK bool table_reserve(struct table *t, uint32_t count);
size_t
table_bytes(const struct table *t); /* Returns the memory of the buckets and the directory. */
/* Checks all invariants, for tests and DEBUG. */
bool table_check(const struct table *t, table_key_fn key_of, table_hash_fn hash_of);

/* The "some entry of this bucket chain expires" bit, kept by db/expire. A split gives it to both
 * buckets, a merge keeps it if either had it. */
bool table_bucket_expires(const struct table *t, uint32_t home_index);
void table_bucket_set_expires(struct table *t, uint32_t home_index, bool on);
/* A bucket's mark for the snapshot walk (db/walk.c): 0 or TABLE__WALK_A. A split gives the mark to
 * both halves, and buckets with different marks are not merged. A new table's first bucket has mark
 * 0. */
static inline uint8_t table_bucket_mark(const struct table *t, uint32_t home_index);
static inline void table_bucket_set_mark(struct table *t, uint32_t home_index, uint8_t mark);
/* A table with this flag notifies table_watcher before the entries of a bucket chain, or their
 * items, change. The table's own functions do so, except for table_drain(). A caller that changes
 * an item in place must notify it too. */
enum { TABLE_WATCHED = 1 << 15 };
extern void (*table_watcher)(struct table *t, uint32_t home_index);
static inline void table_will_change(struct table *t, uint32_t home_index)
{
    if (unlikely(t->flags & TABLE_WATCHED)) table_watcher(t, home_index);
}
/* Calls `each` for the entries of one home bucket and its overflow chain. */
void table_bucket_each(const struct table *t, uint32_t home_index,
                       void (*each)(void *ctx, void *item), void *ctx);
/* Returns the bucket from which bucket n was split off, and into which it is merged again. n must
 * be positive. */
static inline uint32_t table_split_source(uint32_t n)
{
    return n & ~(UINT32_C(1) << (31 - __builtin_clz(n)));
}

/* ---- The layout, which is private to the inline functions below and to table.c. */

#define TABLE__ENTRIES 7u
#define TABLE__SEGMENT_SHIFT 6u /* A segment has 64 buckets, or 4 KiB. */
#define TABLE__PAGE_SHIFT 9u    /* A directory page points to 512 segments. */
#define TABLE__PTR_MASK ((UINT64_C(1) << 48) - 1)

enum { TABLE__SEGMENTED = 1 }; /* A bit of table.flags. See table.c for bits 1–7. */
enum {
    TABLE__LINK = 1,
    TABLE__WALK_A = 2,
    TABLE__WALK_B = 4,
    TABLE__EXPIRES = 8
}; /* These are the bits of bucket.meta. */

struct table_bucket {
    uint64_t entry[TABLE__ENTRIES]; /* A pointer, with hash bits 0–15 above it; 0 if free. */
    uint8_t tag[TABLE__ENTRIES];    /* hash bits 16–23 */
    uint8_t meta;
};
static_assert(sizeof(struct table_bucket) == 64, "a bucket is one cache line");

struct table__dir {
    uint64_t overflows; /* The table's overflow buckets, counted in its topmost directory. */
    void *at[];         /* The segments, or pages of segments. */
};

HOT_INLINE uint32_t table__room(const struct table *t)
{
    return (uint32_t)t->flags >> 1 & 31u;
}

/* Returns the index of a hash's bucket: the hash's lowest bits. Buckets that linear hashing has
 * already split in the current round use one more bit. */
HOT_INLINE uint32_t table__index(const struct table *t, uint64_t hash)
{
    uint32_t mask = UINT32_MAX >> __builtin_clz((t->buckets - 1) | 1);
    uint32_t i = (uint32_t)hash & mask;
    return i < t->buckets ? i : i & mask >> 1;
}

HOT_INLINE struct table_bucket *table__bucket(const struct table *t, uint32_t index)
{
    uintptr_t root = (uintptr_t)t->root;
    if (likely(!(t->flags & TABLE__SEGMENTED))) return (struct table_bucket *)root + index;
    const struct table__dir *d = (const struct table__dir *)root;
    uint32_t segment = index >> TABLE__SEGMENT_SHIFT;
    if (table__room(t) > TABLE__PAGE_SHIFT) {
        d = d->at[segment >> TABLE__PAGE_SHIFT];
        segment &= (1u << TABLE__PAGE_SHIFT) - 1;
    }
    return (struct table_bucket *)d->at[segment] + (index & ((1u << TABLE__SEGMENT_SHIFT) - 1));
}

/* Returns a mask whose bit e is set if entry e has this tag. A link in entry 6 never matches. */
HOT_INLINE uint32_t table__match(const struct table_bucket *b, uint8_t tag)
{
    uint64_t tags;
    memcpy(&tags, (const uint8_t *)b + sizeof b->entry, sizeof tags);
    uint32_t used = 0x7fu >> (b->meta & TABLE__LINK);
#ifdef __SSE2__
    __m128i same = _mm_cmpeq_epi8(_mm_cvtsi64_si128((long long)tags), _mm_set1_epi8((char)tag));
    return (uint32_t)_mm_movemask_epi8(same) & used;
#else
    uint64_t x = tags ^ UINT64_C(0x0101010101010101) * tag;
    uint64_t zero = ~(((x & UINT64_C(0x7f7f7f7f7f7f7f7f)) + UINT64_C(0x7f7f7f7f7f7f7f7f)) | x |
                      UINT64_C(0x7f7f7f7f7f7f7f7f));
    return (uint32_t)((zero >> 7) * UINT64_C(0x0102040810204080) >> 56) &
           used; /* The multiplication packs one bit of each byte into a mask. */
#endif
}

HOT_INLINE void *table__entry_item(uint64_t entry)
{
    return (void *)(uintptr_t)(entry & TABLE__PTR_MASK);
}

HOT_INLINE struct table_bucket *table__next(const struct table_bucket *b)
{
    return b->meta & TABLE__LINK ? table__entry_item(b->entry[TABLE__ENTRIES - 1]) : NULL;
}

/* A call of memcmp costs more than the comparison of a usual key. */
HOT_INLINE bool table__same_key(struct bytes a, struct bytes b)
{
    if (a.len != b.len) return false;
    size_t n = a.len;
    if (likely(n >= 8)) {
        uint64_t x, y;
        if (unlikely(n > 64)) return memcmp(a.data, b.data, n) == 0;
        for (size_t i = 0; i + 8 < n; i += 8) {
            memcpy(&x, a.data + i, 8);
            memcpy(&y, b.data + i, 8);
            if (x != y) return false;
        }
        memcpy(&x, a.data + n - 8, 8);
        memcpy(&y, b.data + n - 8, 8);
        return x == y;
    }
    if (n >= 4) {
        uint32_t x, y, v, w;
        memcpy(&x, a.data, 4);
        memcpy(&y, b.data, 4);
        memcpy(&v, a.data + n - 4, 4);
        memcpy(&w, b.data + n - 4, 4);
        return ((x ^ y) | (v ^ w)) == 0;
    }
    for (size_t i = 0; i < n; i++) {
        if (a.data[i] != b.data[i]) return false;
    }
    return true;
}

HOT_INLINE void *table_find(const struct table *t, uint64_t hash, struct bytes key,
                            table_key_fn key_of, struct table_pos *pos_out)
{
    if (unlikely(t->count == 0)) return NULL;
    uint32_t index = table__index(t, hash);
    struct table_bucket *home = table__bucket(t, index), *b = home;
    do {
        for (uint32_t m = table__match(b, (uint8_t)(hash >> 16)); m != 0; m &= m - 1) {
            uint32_t e = (uint32_t)__builtin_ctz(m);
            uint64_t entry = b->entry[e];
            void *item = table__entry_item(entry);
            if ((uint16_t)(entry >> 48) != (uint16_t)hash || item == NULL) continue;
            if (unlikely(!table__same_key(key_of(item), key))) continue;
            if (pos_out != NULL) *pos_out = (struct table_pos){b, home, index, e};
            return item;
        }
        b = table__next(b);
    } while (unlikely(b != NULL));
    return NULL;
}

static inline uint8_t table_bucket_mark(const struct table *t, uint32_t home_index)
{
    return table__bucket(t, home_index)->meta & TABLE__WALK_A;
}

static inline void table_bucket_set_mark(struct table *t, uint32_t home_index, uint8_t mark)
{
    struct table_bucket *b = table__bucket(t, home_index);
    b->meta = (uint8_t)((b->meta & ~TABLE__WALK_A) | mark);
}

HOT_INLINE const struct table_bucket *table_prefetch_bucket(const struct table *t, uint64_t hash)
{
    if (t->count == 0) return NULL;
    const struct table_bucket *b = table__bucket(t, table__index(t, hash));
    __builtin_prefetch(b);
    return b;
}

HOT_INLINE const struct table_bucket *table_prefetch_in(const struct table_bucket *b, uint64_t hash,
                                                        size_t reach)
{
    for (uint32_t m = table__match(b, (uint8_t)(hash >> 16)); m != 0; m &= m - 1) {
        uint64_t entry = b->entry[__builtin_ctz(m)];
        if ((uint16_t)(entry >> 48) != (uint16_t)hash) continue;
        const char *item = table__entry_item(entry);
        __builtin_prefetch(item);
        __builtin_prefetch(item + 64);
        if (reach > 64) __builtin_prefetch(item + reach);
        return NULL;
    }
    b = table__next(b);
    if (b != NULL) __builtin_prefetch(b);
    return b;
}

HOT_INLINE bool table_prefetch_item(const struct table *t, uint64_t hash)
{
    return t->count != 0 &&
           table_prefetch_in(table__bucket(t, table__index(t, hash)), hash, 64) != NULL;
}

HOT_INLINE void table_prefetch_overflow(const struct table *t, uint64_t hash)
{
    if (t->count == 0) return;
    const struct table_bucket *b = table__next(table__bucket(t, table__index(t, hash)));
    if (b != NULL) (void)table_prefetch_in(b, hash, 64);
}

#endif
