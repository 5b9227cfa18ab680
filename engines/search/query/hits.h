/* engines/search/query/hits.h: the best documents of a query, in one shard or of all. */
#ifndef MOON_SEARCH_QUERY_HITS_H
#define MOON_SEARCH_QUERY_HITS_H

#include "shard/base/arena.h"
#include "shard/base/buf.h"

#define ITEM_ROOM 2048u /* One item of a long answer takes at most this much besides its texts. */
#define YIELDS_MAX 8u   /* The most distances that a query can name. */

enum order_by { BY_SCORE, BY_DISTANCE, BY_NUMBER, BY_TEXT };
struct order {
    enum order_by by;
    bool descending;
};

struct hit {
    /* These two decide between equal hits, so that pages neither repeat nor lose any. */
    int64_t written_us; /* It is 0 if it is not known. */
    uint64_t place;     /* The shard, and then the document's number. */
    struct bytes key;
    double score, distance;
    double number;     /* For BY_NUMBER. NaN means none, which sorts last in either direction. */
    struct bytes text; /* For BY_TEXT. NULL data means none, which also sorts last. */
    double yields[YIELDS_MAX];
    uint32_t stamp; /* The version of the document that matched, or 0 if it is not known. */
    struct bytes
        fields; /* What that version shows, if it was read with the match. Otherwise data is NULL. */
};
int hit_compare(const struct hit *a, const struct hit *b, const struct order *o);

struct hits {
    struct order order;
    uint32_t keep; /* The number of hits that are wanted. */
    struct hit *v;
    uint32_t count, cap;
    bool full; /* `worst` is set to v[keep - 1] of the last sort, so later hits can be dropped. */
    bool prunes_later; /* Its owner calls hits_prune() when hits_are_many(). */
    struct hit worst;
    struct arena texts[2]; /* Keys and texts are copied into these. */
    uint32_t texts_at;
};
void hits_init(struct hits *h, struct order order, uint32_t keep);
void hits_free(struct hits *h);
bool hits_want(const struct hits *h, const struct hit *one); /* False if it would not be kept. */
void hits_add(struct hits *h, const struct hit *one);
/* Returns true if there are twice as many as are wanted, so that the worse half can go. */
static inline bool hits_are_many(const struct hits *h)
{
    return h->count / 2 >= h->keep && h->count >= 16;
}
/* Doubles the room for hits, in steps if it is paced. hits_add() does so when it has to. */
void hits_grow(struct hits *h);
void hits_prune(struct hits *h);
void hits_sort(struct hits *h); /* Sorts the hits, and keeps at most `keep`. */

/* Writes the hits for another shard. Nodes of older versions neither write nor read stamps and
 * fields. */
void hits_write(const struct hits *h, bool with_stamps, struct buf *out);
struct reader { /* Reads what a shard wrote. */
    const uint8_t *at, *end;
};
uint32_t read_u32(struct reader *r);
uint64_t read_u64(struct reader *r);
double read_double(struct reader *r);
/* The result's data is NULL only if it was written that way. */
struct bytes read_bytes(struct reader *r);
void write_u32(struct buf *out, uint32_t v);
void write_u64(struct buf *out, uint64_t v);
void write_double(struct buf *out, double v);
void write_bytes(struct buf *out, struct bytes v);
void hits_read(struct hits *h, struct reader *r, uint32_t shard); /* Adds the hits to h. */

#endif
