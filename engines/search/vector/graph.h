/* engines/search/vector/graph.h: the graph of near ones (HNSW) over codes: what a struct vectors is made of, how it is walked,
 * and how nodes come into it. */
#ifndef MOON_SEARCH_VECTOR_GRAPH_H
#define MOON_SEARCH_VECTOR_GRAPH_H

#include "engines/search/vector/codec.h"
#include "engines/search/vector/kernels.h"
#include "engines/search/vector/nearest.h"
#include "engines/search/vector/store.h"
#include "engines/search/vector/vector.h"

#define LEVEL_MAX 15u
#define STRAYS_MAX 64u

/* Who was looked at in one walk. */
struct seen {
    uint64_t *bits;
    uint32_t words;
};

struct walk {
    struct vectors *v;
    struct probe probe;
    struct beam beam;
    struct seen seen;
    const uint64_t *only; /* bits of documents that may be found; NULL: all */
    uint32_t docs_max;
    bool hop; /* few pass: neighbours of those that do not are looked at in their place */
    struct nearest *within; /* also gets all that are estimated in `radius`; NULL: not asked */
    float radius;
};

enum repair_stage {
    REPAIR_IDLE,
    REPAIR_MARK,
    REPAIR_MEND,
    REPAIR_PART,
    REPAIR_FREE,
    REPAIR_REACH,
    REPAIR_TIE
};
struct repair {
    enum repair_stage stage;
    uint32_t at;   /* node, or word of the bits */
    uint32_t best; /* node of the highest level that stays; NO_NODE: none yet */
    bool moved;
    struct seen reached, followed;
};

/* The node that is on its way into the graph. */
struct insert {
    uint32_t id;   /* NO_NODE: none */
    uint32_t at;   /* links that were answered */
    uint8_t level; /* being linked */
    bool first;    /* level */
    enum { INSERT_WALK, INSERT_BACK } stage;
};

/* The recall of some searches for stored vectors: sample.c. */
struct sample {
    struct vector_search *search;
    uint32_t asked; /* queries so far */
    uint32_t doc;   /* whose vector is the query */
    uint32_t found, wanted;
    float farthest;   /* of the true nearest */
    bool walks;       /* the exact search is through */
    uint64_t changes; /* v->changes when the last sample ended */
    double recall;
};

struct vectors {
    struct vector_opts opts;
    struct codec codec;
    struct store store;

    uint32_t count;        /* documents */
    uint32_t linked;       /* of them in the graph */
    uint32_t dead;         /* removed, still in the graph */
    uint32_t entry, top;   /* where walks begin, and its level; NO_NODE: there is no graph */
    uint32_t floats_width; /* dim, in whole lanes */
    uint32_t with_floats;  /* nodes */
    float blur;            /* distance.c */
    bool is_centred;       /* the centre is chosen */
    float *centre;         /* NULL: the origin */
    struct {               /* the vector that is being put: its owner may not show it yet */
        uint32_t doc;
        struct bytes blob;
    } putting;
    struct sample sample;
    bool is_held;            /* saved.h */
    struct restore *restore; /* under way; NULL: none */
    uint32_t restored;
    uint32_t *tail; /* nodes that wait to be linked */
    uint32_t tail_count, tail_cap;
    uint32_t few; /* so many are looked at one by one: no graph below it, and no longer tail */
    uint32_t strays
        [STRAYS_MAX]; /* so far from all that walks may miss them: every search looks at them */
    uint32_t strays_count;
    uint64_t compared; /* codes so far: what time is measured by */
    uint64_t changes;  /* documents put and removed */
    uint32_t searches; /* open ones */

    struct walk build;
    struct insert insert;
    struct repair repair;
    uint32_t unproven; /* nodes linked, removed since it was last seen that all can be reached */
    /* For linking, from the first node on: room for the probes of 2 m + 2 nodes, and keys. */
    uint8_t *probes;
    struct probe *chosen;
    uint64_t *keys;
    uint32_t keys_cap;
    uint32_t *gone;
    struct seen spare; /* of the last search, for the next */
};

/* ---- distance.c */

/* From a query: distances as in vector_hit, estimated. From a node: those by which the graph is linked. */
void graph_distances(struct vectors *v, const struct probe *p, const struct node *const *nodes,
                     uint32_t count, float *out);
/* What was done since v->compared was `before`. */
uint64_t graph_us(const struct vectors *v, uint64_t before);
#define SLACK_LIKELY 3.3f /* standard deviations: exceeded in one case of 2,000 */
#define SLACK_SURE 6.5f   /* in one of 25 billion */
/* By how much the distance of a query from a node may differ from what was estimated. */
float graph_slack(const struct vectors *v, const struct probe *p, const struct node *n,
                  float distance, float deviations);
/* Is `excess` more than SLACK_SURE at any distance? It is quicker to say than the slack. */
HOT_INLINE bool graph_is_beyond(const struct vectors *v, const struct probe *p,
                                const struct node *n, float excess)
{
    /* The slack is at most (r + 2 r²) |p| |n| for r deviations, twice that for L2; 2 r |p| |n| covers it while r < 0.4. */
    float most = SLACK_SURE * SLACK_SURE * (node_error(n) + p->error);
    float lengths = p->norm * n->norm * (v->opts.metric == VECTOR_L2 ? 2 : 1);
    float beyond = excess - 0.001f * (p->length + n->length) * (p->length + n->length);
    return beyond > 0 && most < 0.16f && beyond * beyond > 4 * most * lengths * lengths;
}
/* Are two nodes so near that their codes say little of how near? */
bool graph_is_blurred(struct vectors *v, const struct probe *p, const struct node *n);
/* `x` is the query, which is changed; `room` has v->floats_width + v->codec.width floats. */
void graph_query(const struct vectors *v, double *x, double norm, float *room, struct probe *out);

/* ---- encode.c */

/* `x` is changed; `scratch` has v->codec.width floats. */
void node_encode(struct vectors *v, struct node *n, double *x, double norm, float *scratch);
/* Chooses the centre when there are enough vectors. */
void centre_choose(struct vectors *v);
void floats_make(const struct vectors *v, const double *x, float *out);
/* The vector, for cosines of length 1, in v->floats_width floats. NULL: the node has only its code. */
HOT_INLINE const float *floats_of(const struct vectors *v, const struct node *n)
{
    if (v->codec.bits == 0) return (const void *)n->code;
    return n->has_floats ? store_rest(&v->store, n)->floats : NULL;
}
/* Reads them from the node's document. False: it has none, or there is no memory. */
bool floats_fetch(struct vectors *v, const struct node *n);
void floats_drop(struct vectors *v, struct node *n);
/* Frees what the node holds, and lets it be used again. */
void node_give(struct vectors *v, uint32_t id);

/* ---- saved.c */

void restore_step(struct vectors *v); /* some µs of it */
void restore_free(struct vectors *v);

/* ---- sample.c */

bool sample_wanted(const struct vectors *v);
void sample_step(struct vectors *v); /* some µs of it */
void sample_stop(struct vectors *v);

/* ---- walking */

void seen_clear(struct seen *s, const struct vectors *v);
void seen_grow(struct seen *s, const struct vectors *v); /* nodes may have come */
void seen_free(struct seen *s);
/* True: it was there. */
HOT_INLINE bool seen_add(struct seen *s, uint32_t node)
{
    uint64_t bit = 1ull << node % 64, was = s->bits[node / 64];
    s->bits[node / 64] = was | bit;
    return (was & bit) != 0;
}
HOT_INLINE bool seen_has(const struct seen *s, uint32_t node)
{
    return (s->bits[node / 64] >> node % 64 & 1) != 0;
}

/* The nearest node of the level above `level`, or of that itself, to begin a walk from. */
uint32_t graph_descend(struct vectors *v, const struct probe *p, uint32_t level);
/* Empties the beam and puts `from` into it. */
void walk_begin(struct walk *w, uint32_t want, uint32_t from);
/* Puts those into the beam to whom no way may lead. */
void walk_strays(struct walk *w);
/* Looks at the neighbours of the nearest node that was not walked yet. False: there is none. */
bool walk_on(struct walk *w, uint32_t level);
/* May the node's document be found, by w->only? */
bool walk_passes(const struct walk *w, uint32_t id);
/* Up to `most` twins of a node that may be found. */
void walk_twins(struct walk *w, uint32_t id, float distance, uint32_t most, struct nearest *near);
void walk_neighbours(struct walk *w, uint32_t node, uint32_t level);

/* ---- links */

static inline uint32_t links_most(const struct vectors *v, uint32_t level)
{
    return level == 0 ? 2u * v->opts.m : v->opts.m;
}
HOT_INLINE uint32_t *links_of(const struct vectors *v, struct node *n, uint32_t level,
                              uint32_t *count_out)
{
    if (likely(level == 0)) {
        *count_out = n->links;
        return store_links(&v->store, n);
    }
    uint32_t *upper = n->upper + (size_t)(level - 1) * (v->opts.m + 1u);
    *count_out = upper[0];
    return upper + 1;
}
void links_set_count(const struct vectors *v, struct node *n, uint32_t level, uint32_t count);

/* A node as probe; `room` is one of v->probes. */
struct probe graph_probe(const struct vectors *v, uint32_t node, uint32_t room);
/* Of the nodes in keys (near_key by distance to one node, the nearest first), appends to the `count` in `links` those that are
 * nearer to it than to any already there, until there are `most`. Returns how many there are. */
uint32_t graph_choose(struct vectors *v, const uint64_t *keys, uint32_t keys_count, uint32_t *links,
                      uint32_t count, uint32_t most);
/* `from` links to `to`; if it has all links it may have, the best are chosen anew. */
void graph_link_back(struct vectors *v, uint32_t from, uint32_t to, uint32_t level);
void stray_add(struct vectors *v, uint32_t id);
void strays_sift(struct vectors *v); /* others may have come to know some */
/* Its links of the lowest level are gone. */
void graph_unlink(struct vectors *v, uint32_t id);
/* So many more, or less, link to each: for node.known. */
void graph_know(struct vectors *v, const uint32_t *links, uint32_t count, int32_t more);

/* ---- insert.c */

/* Some µs of putting a node of the tail into the graph. There must be one. */
void insert_step(struct vectors *v);
void insert_prepare(struct vectors *v);
void insert_free(struct vectors *v);
/* Chooses links of the lowest level anew, and sees to it that one of the neighbours links back. */
void graph_relink(struct vectors *v, uint32_t id);
void graph_raise(struct vectors *v, struct node *n, uint8_t level);
/* Takes its links above the lowest level away, and its floats. */
void graph_strip(struct vectors *v, struct node *n);
void tail_remove(struct vectors *v, uint32_t id);

/* ---- twins.c */

#define TWIN_PLACES 8u /* of a walk's nearest, among which a twin is */
/* Takes it out of the tail and hangs it on one of the nearest that has its vector. False: there is none. */
bool twin_join(struct vectors *v, uint32_t id, const struct beam *near);
/* Its node is free. */
void twin_leave(struct vectors *v, uint32_t id);
/* The document of a linked node is gone: that of its first twin takes the place. False: it has none. */
bool twin_inherit(struct vectors *v, uint32_t head);

/* ---- repair.c: removed nodes leave the graph, and whoever cannot be reached is tied to it again */

bool repair_wanted(const struct vectors *v);
void repair_step(struct vectors *v); /* some µs of it */
void repair_free(struct repair *r);

#endif
