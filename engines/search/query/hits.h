/* engines/search/query/hits.h: the top hits of a query, on one shard or merged over all shards. */
#ifndef MOON_SEARCH_QUERY_HITS_H
#define MOON_SEARCH_QUERY_HITS_H

#include "shard/base/arena.h"
#include "shard/base/buf.h"

/* Buffer space to reserve for one item of a long answer, in addition to its strings. */
#define ITEM_ROOM 2048u
#define YIELDS_MAX 8u /* The most distances that a query can name. */

enum order_by { BY_SCORE, BY_DISTANCE, BY_NUMBER, BY_TEXT };
struct order {
    enum order_by by;
    bool descending;
};

struct hit {
    /* `written_us` and `place` break ties, so that paging neither repeats nor loses a hit. */
    int64_t written_us; /* 0 if unknown. */
    /* The shard's number in the high bits, and the document's number in the low bits. */
    uint64_t place;
    struct bytes key;
    double score, distance;
    double number;     /* For BY_NUMBER. NaN means none, which sorts last in either direction. */
    struct bytes text; /* For BY_TEXT. NULL data means none, which also sorts last. */
    double yields[YIELDS_MAX];
    uint32_t stamp; /* The version of the document that matched, or 0 if it is not known. */
    /* The document's fields, if they were read when it matched. Otherwise data is NULL. */
    struct bytes fields;
};
int hit_compare(const struct hit *a, const struct hit *b, const struct order *o);

/* For several SORTBY fields, `text` has all their values, composed so that their bytes sort in the wanted
 * order. `number` is then the first value, or NaN. Missing values are given as for struct hit. */
void sort_key_add_number(struct buf *key, double v, bool descending);
void sort_key_add_text(struct buf *key, struct bytes v, bool descending);
bool sort_key_has_first(struct bytes key);
void sort_key_first_text(struct bytes key, bool descending, struct buf *out);

struct hits {
    struct order order;
    uint32_t keep; /* The number of hits that are wanted. */
    struct hit *v;
    uint32_t count, cap;
    /* `worst` is valid: it is v[keep - 1] of the last sort, so new hits that rank below it are
     * dropped. */
    bool full;
    /* hits_add() does not prune. The caller calls hits_prune() when hits_are_many(). */
    bool prunes_later;
    struct hit worst;
    struct arena texts[2]; /* The hits' keys and sort texts are copied into these arenas. */
    uint32_t texts_at;
};
void hits_init(struct hits *h, struct order order, uint32_t keep);
void hits_free(struct hits *h);
/* False if the hit ranks too low to be kept. */
bool hits_want(const struct hits *h, const struct hit *one);
void hits_add(struct hits *h, const struct hit *one);
/* Returns true if there are twice as many hits as wanted, so that the worse half can be dropped. */
static inline bool hits_are_many(const struct hits *h)
{
    return h->count / 2 >= h->keep && h->count >= 16;
}
/* Doubles the capacity, pausing as needed under paced_run(). hits_add() calls this when the array
 * is full. */
void hits_grow(struct hits *h);
void hits_prune(struct hits *h);
void hits_sort(struct hits *h); /* Sorts the hits, and keeps at most `keep`. */

/* Writes the hits for another shard. Nodes of older versions neither write nor read stamps and
 * fields. */
void hits_write(const struct hits *h, bool with_stamps, struct buf *out);
struct reader { /* A cursor over a shard's serialized answer. */
    const uint8_t *at, *end;
};
uint32_t read_u32(struct reader *r);
uint64_t read_u64(struct reader *r);
double read_double(struct reader *r);
/* Reads a byte string. Its data is NULL only if a NULL string was written. */
struct bytes read_bytes(struct reader *r);
void write_u32(struct buf *out, uint32_t v);
void write_u64(struct buf *out, uint64_t v);
void write_double(struct buf *out, double v);
void write_bytes(struct buf *out, struct bytes v);
void hits_read(struct hits *h, struct reader *r, uint32_t shard); /* Adds the hits to h. */

#endif
