/* engines/search/query/hits.h: the best documents of a query, in one shard or of all. */
#ifndef MOON_SEARCH_QUERY_HITS_H
#define MOON_SEARCH_QUERY_HITS_H

#include "shard/base/arena.h"
#include "shard/base/buf.h"

#define ITEM_ROOM 2048u /* What one item of a long answer takes beside its texts, at most. */
#define YIELDS_MAX 8u   /* distances that a query gives names to */

enum order_by { BY_SCORE, BY_DISTANCE, BY_NUMBER, BY_TEXT };
struct order {
    enum order_by by;
    bool descending;
};

struct hit {
    /* These two decide between equal hits, so that pages neither repeat nor lose any. */
    int64_t written_us; /* 0 if it is not known */
    uint64_t place;     /* shard, then the number of the document */
    struct bytes key;
    double score, distance;
    double number;     /* BY_NUMBER; NaN: it has none, and comes last either way */
    struct bytes text; /* BY_TEXT; data NULL: likewise */
    double yields[YIELDS_MAX];
    uint32_t stamp; /* The version of the document that matched, or 0 if it is not known. */
    struct bytes
        fields; /* What that version shows, if it was read with the match. Otherwise data is NULL. */
};
int hit_compare(const struct hit *a, const struct hit *b, const struct order *o);

struct hits {
    struct order order;
    uint32_t keep; /* so many are wanted */
    struct hit *v;
    uint32_t count, cap;
    bool full; /* v[keep - 1], as last sorted, is `worst`: what comes behind it is of no use */
    bool prunes_later; /* its owner calls hits_prune() when hits_are_many() */
    struct hit worst;
    struct arena texts[2]; /* keys and texts are copied */
    uint32_t texts_at;
};
void hits_init(struct hits *h, struct order order, uint32_t keep);
void hits_free(struct hits *h);
bool hits_want(const struct hits *h, const struct hit *one); /* False if it would not be kept. */
void hits_add(struct hits *h, const struct hit *one);
/* Twice as many as are wanted: the better half stays. */
static inline bool hits_are_many(const struct hits *h)
{
    return h->count / 2 >= h->keep && h->count >= 16;
}
/* Doubles the room for hits, in steps if it is paced. hits_add() does so when it has to. */
void hits_grow(struct hits *h);
void hits_prune(struct hits *h);
void hits_sort(struct hits *h); /* in order, `keep` at most */

/* From shard to shard. Nodes of older versions neither write nor read stamps and fields. */
void hits_write(const struct hits *h, bool with_stamps, struct buf *out);
struct reader { /* of what a shard wrote */
    const uint8_t *at, *end;
};
uint32_t read_u32(struct reader *r);
uint64_t read_u64(struct reader *r);
double read_double(struct reader *r);
struct bytes read_bytes(struct reader *r); /* data is never NULL but for those written so */
void write_u32(struct buf *out, uint32_t v);
void write_u64(struct buf *out, uint64_t v);
void write_double(struct buf *out, double v);
void write_bytes(struct buf *out, struct bytes v);
void hits_read(struct hits *h, struct reader *r, uint32_t shard); /* adds them */

#endif
