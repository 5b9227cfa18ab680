/* engines/search/vector/vector.h: the vectors of one field in one shard, or of one vector set. One thread at a time
 * uses a struct vectors. Those of several shards can be members of one graph: team.h. */
#ifndef MOON_SEARCH_VECTOR_H
#define MOON_SEARCH_VECTOR_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/rc.h"

enum vector_metric { VECTOR_COSINE, VECTOR_L2, VECTOR_IP };
enum vector_type {
    VECTOR_FLOAT32,
    VECTOR_FLOAT64,
    VECTOR_FLOAT16,
    VECTOR_BFLOAT16,
    VECTOR_INT8,
    VECTOR_UINT8,
};
/* Returns a document's current vector blob, which stays valid until the next call into this folder
 * returns. An empty or wrongly sized blob means that it cannot be read; the estimate from its code
 * is then used. */
typedef struct bytes vector_source(void *ctx, uint32_t doc);

struct vector_opts {
    uint32_t dim;
    enum vector_metric metric;
    enum vector_type type; /* The type of the blobs. */
    uint8_t bits;          /* Bits per dimension, from 1 to 8. With 0, floats are kept. */
    bool flat;             /* There is no graph, so every search compares all vectors. */
    bool grows_gently;     /* Memory is taken in small steps, so huge pages begin later. */
    uint16_t m, ef_construction;
    uint64_t seed; /* Seeds the rotation and the levels. It is the same in all shards. */
    /* Supplies exact vectors for linking those that their codes cannot tell apart. It is also
     * called inside vectors_put(), for other documents. May be NULL. */
    vector_source *blob_of;
    void *ctx;
    /* If set, vectors_work() measures the recall from time to time, with `ef`. */
    bool samples_recall;
    uint32_t ef;
    /* Notifies the owner that vectors_work() has work that the owner's own changes did not cause.
     * Any thread may call it, while holding a lock. It may be NULL for a graph with one member,
     * whose work then waits for the next vectors_work(). */
    void (*wake)(void *ctx);
};

struct vectors;
struct vectors *vectors_new(const struct vector_opts *opts);
void vectors_free(struct vectors *v);
/* Compacts an index from vectors_new() that has no open search, except for its nodes. `ctx` is the new
 * vector_opts.ctx. Returns the index's address. */
MUST_CHECK struct vectors *vectors_move(struct vectors *v, void *ctx);
/* Adds or replaces a document's vector. It is searchable at once, and vectors_work() links it
 * later. Returns RC_INVALID if the blob has another length or holds a NaN or infinity, or RC_NOMEM.
 * Nothing has changed then. */
MUST_CHECK enum rc vectors_put(struct vectors *v, uint32_t doc, struct bytes blob);
/* Like vectors_put(), but never waits for linking to catch up. Searches scan all vectors while many
 * are unlinked. */
MUST_CHECK enum rc vectors_put_later(struct vectors *v, uint32_t doc, struct bytes blob);
/* Returns the number of unlinked vectors if they are enough to slow searches down, and otherwise
 * 0. */
uint64_t vectors_backlog(const struct vectors *v);
void vectors_remove(struct vectors *v, uint32_t doc);
/* Builds and repairs the graph for about `budget_us`. Returns true if there is more to do. */
bool vectors_work(struct vectors *v, uint32_t budget_us);
uint64_t vectors_count(const struct vectors *v);
uint64_t vectors_bytes(const struct vectors *v);
/* Returns the recall@10 of graph searches in the last sample, or 1 while all searches are exact. */
double vectors_recall(const struct vectors *v);

struct vector_hit {
    uint32_t doc;
    /* 1 - cos for COSINE, the squared distance for L2, and 1 - product for IP. Less is nearer. */
    float distance;
};
/* Returns the exact distance between two blobs, or NaN if one is no vector of this kind. */
float vectors_distance(const struct vectors *v, struct bytes query, struct bytes blob);
#define VECTOR_PREFETCH_MAX 32u
struct vector_plan;
struct vector_query {
    struct bytes blob; /* The query vector. It must stay valid only during the call. */
    uint32_t k;        /* 0 means all within the radius. */
    uint32_t ef;       /* The HNSW beam width. If 0, it is derived from k. */
    float radius;      /* If positive, all vectors within this distance are found, whatever k is. */
    /* The filter: a bit for each of docs_max documents, or NULL for all. It must stay valid until
     * the search ends. */
    const uint64_t *only;
    uint32_t docs_max;
    uint64_t only_count;
    bool exact;             /* All vectors are compared, whether or not there is a graph. */
    vector_source *blob_of; /* Supplies vectors for exact distances. May be NULL. */
    bool has_cheap_blobs;   /* blob_of only looks a vector up in memory. */
    /* May be NULL. It returns false if blob_of would wait for the disk, and the search then pauses
     * and asks again. */
    bool (*is_at_hand)(void *ctx, uint32_t doc);
    /* May be NULL. It is called with up to VECTOR_PREFETCH_MAX documents that blob_of will be asked
     * for next. */
    void (*prefetch)(void *ctx, const uint32_t *docs, uint32_t count);
    void *ctx;
    /* A shared plan (team.h), or NULL. It must stay valid until the search ends. */
    struct vector_plan *plan;
};
/* One search, in slices. Vectors may be put and removed between them, but the struct vectors must
 * not be freed. Creating one returns RC_INVALID for a blob that vectors_put() would refuse. */
struct vector_search;
MUST_CHECK enum rc vector_search_new(struct vectors *v, const struct vector_query *q,
                                     struct vector_search **out);
/* Returns true to be called again. */
bool vector_search_step(struct vector_search *s, uint32_t budget_us);
const struct vector_hit *vector_search_hits(const struct vector_search *s,
                                            uint32_t *count_out); /* The nearest hit comes first. */
void vector_search_free(struct vector_search *s);

#endif
