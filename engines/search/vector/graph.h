/* engines/search/vector/graph.h: the graph of near ones (HNSW) over codes: what it is made of, how it is walked, and how nodes come
 * into it. README.md has the rules by which several threads share it. */
#ifndef MOON_SEARCH_VECTOR_GRAPH_H
#define MOON_SEARCH_VECTOR_GRAPH_H

#include "engines/search/vector/codec.h"
#include "engines/search/vector/kernels.h"
#include "engines/search/vector/nearest.h"
#include "engines/search/vector/store.h"
#include "engines/search/vector/team.h"

#define LEVEL_MAX 15u
#define STRAYS_MAX 64u
#define RECENT_MAX 256u

/* The nodes that one walk has visited. */
struct seen {
    uint64_t *bits;
    uint32_t words;
};

struct walk {
    struct vectors *v;
    struct probe probe;
    struct beam beam;
    struct seen seen;
    /* They are indexed by seat. If it is NULL, all documents may be found. */
    const struct vector_filter *filters;
    bool hop; /* Few documents pass, so the neighbours of those that do not are examined instead. */
    /* If not NULL, it also gets all nodes that are estimated to be within `radius`. */
    struct nearest *within;
    float radius;
    bool saw_beyond; /* It has met a node outside the radius. */
};

enum repair_stage {
    REPAIR_IDLE,
    REPAIR_MARK,
    REPAIR_AWAIT_INSERTS,
    REPAIR_FIX,
    REPAIR_AWAIT_WALKS,
    REPAIR_PART,
    REPAIR_FREE,
    REPAIR_REACH,
    REPAIR_TIE
};
struct repair {
    enum repair_stage stage;
    uint32_t at; /* The current node, or word of the bits. */
    bool moved;
    struct seen reached, followed;
};

/* The node that is on its way into the graph. */
struct insert {
    uint32_t id;        /* It is NO_NODE if there is none. */
    uint32_t at;        /* The number of its links that were answered. */
    uint32_t epoch;     /* The result of graph_enter(). */
    uint8_t level, top; /* The level being linked, and the highest one that is. */
    bool first;         /* It is on its first level. */
    bool again;         /* It was linked already, before it had floats. */
    enum { INSERT_WALK, INSERT_BACK } stage;
};

#define EF_MIN 64u
#define EF_GRAPH_MAX 4096u /* Above this, a scan is cheaper than a walk. */

/* The recall of some searches for stored vectors: sample.c. */
struct sample {
    struct vector_plan *plan; /* The current query's plan, or NULL. */
    uint32_t asked;           /* The number of queries so far. */
    uint32_t node;            /* The node whose vector is the query. */
    uint32_t at;              /* The next node to compare with it. */
    struct nearest nearest;
    uint32_t found, wanted;
    uint32_t doublings;       /* The queries try this many doublings of EF_MIN. */
    _Atomic uint32_t ef;      /* The default that the last sample found to be enough, or 0. */
    _Atomic uint64_t changes; /* The value of graph.changes when the last sample ended. */
    _Atomic double recall;
};

enum restore_stage { RESTORE_NONE, RESTORE_COUNTS, RESTORE_CLAIMS, RESTORE_LINKS, RESTORE_STRAYS };

/* What the members share. */
struct graph {
    uint64_t id; /* No other graph has it, in all likelihood not in another process either. */
    uint32_t seats;
    struct codec codec;
    _Atomic uint32_t entry; /* The node at which walks begin, or NO_NODE if there is no graph. */
    _Atomic bool has_floats, is_centred, is_closed;
    float *centre; /* NULL means the origin. It is set before is_centred. */
    struct directory directory;

    /* Guards changes of the entry, the heir, strays, chains of twins, chores, the centre, members and the restore's stage. */
    pthread_mutex_t lock;
    _Atomic uint32_t count;  /* The number of documents. */
    _Atomic uint32_t linked; /* The number of linked nodes. */
    _Atomic uint32_t dead;   /* The nodes that are removed, but still in the graph. */
    /* Nodes linked or removed since it was last seen that all can be reached. */
    _Atomic uint32_t unproven;
    _Atomic uint64_t changes; /* Counts the documents that were put and removed. */
    /* The running walks and insertions, by the parity of the epoch in which they began. */
    _Atomic uint32_t epoch, readers[2];
    _Atomic uint32_t
        awaits;    /* One more than the seat that waits for the last epoch's readers, or 0. */
    uint32_t heir; /* The node of the highest level that a repair leaves, or NO_NODE. */
    /* So far from all that walks may miss them: every search looks at them. */
    _Atomic uint32_t strays[STRAYS_MAX], strays_count;

    /* Repairs and samples are the graph's upkeep. Any member does a step of it, but one at a time. */
    _Atomic bool upkeep_is_held, upkeep_is_open;
    struct repair repair;
    struct sample sample;

    struct restore *restore;
    _Atomic enum restore_stage restore_stage;
    _Atomic uint32_t
        restore_turn; /* Counts its stages, so that a member knows which it has done. */

    struct graph *next; /* In the list of those that wait for members, if it has a name. */
    struct buf name;
    _Atomic uint32_t joined;
    _Atomic uint32_t users; /* Members that have not been freed. */
    struct vectors *_Atomic members[];
};

/* A member. Other threads touch only its last three fields. */
struct vectors {
    struct vector_opts opts;
    struct graph *graph;
    struct codec codec; /* A copy of the graph's. */
    struct store store;

    uint32_t count;        /* The number of its documents. */
    uint32_t floats_width; /* The dimension, rounded up to whole lanes. */
    uint32_t with_floats;  /* The number of its nodes that have floats. */
    float blur;            /* distance.c */
    bool is_centred;       /* Its codes are made with the graph's centre. */
    const float *centre;   /* NULL means the origin. */
    struct {               /* The vector that is being put, which its owner may not show yet. */
        uint32_t doc;
        struct bytes blob;
    } putting;
    bool is_held;  /* saved.h */
    bool is_freed; /* It has given up its share of the graph. */
    uint32_t restored, restore_turn, restore_kept;
    size_t restore_at;
    uint32_t *tail; /* The nodes that wait to be linked. */
    uint32_t tail_count, tail_cap;
    uint32_t *recent; /* The last RECENT_MAX nodes that left the tail, by `departures`. */
    /* So many of all members' vectors are looked at one by one: no graph below it, and no longer tail. */
    uint32_t few;
    uint64_t compared; /* The number of codes compared so far, by which time is measured. */
    uint64_t changes;  /* Counts the documents that were put and removed. */
    uint32_t searches; /* The number of open searches. */

    struct walk build;
    struct insert insert;
    /* For linking, from the first node on: room for the probes of 2 m + 2 nodes, for keys, and for two lists of links. */
    uint8_t *probes;
    struct probe *chosen;
    uint64_t *keys;
    uint32_t keys_cap;
    uint32_t *gone, *links;
    struct seen spare; /* The last walk's set, for reuse. */

    _Atomic uint64_t departures; /* How many nodes have gone from the tail into the graph. */
    _Atomic bool has_chores;
    struct buf chores; /* Numbers of its nodes that are spent, or want floats. */
};

/* A node that a walk has found. */
struct candidate {
    uint32_t doc, node;
    float least; /* The least of its likely distances. */
};

/* A query, and what a walk has found for it: plan.c. */
struct vector_plan {
    uint64_t graph_id;
    uint32_t seats, dim, k, ef;
    float radius;
    bool ranged;
    bool is_centred; /* The state of the vectors when the probe was made. */
    double *x, norm; /* The query's vector. */
    float *room;     /* The memory of its probe. */
    size_t room_bytes;

    enum { PLAN_SCANS, PLAN_WALKS, PLAN_SPREADS, PLAN_HAS_WALKED } stage;
    struct walk walk;
    struct vectors *guest; /* For a detached walk: what it needs of its member. */
    struct nearest within;
    uint32_t epoch, at;
    uint64_t passing; /* About how many documents may be found. */
    uint64_t spent;   /* The number of codes compared. */
    uint32_t found;   /* The number of candidates. */

    bool guesses;
    float guess; /* The k-th nearest is most likely no farther. The bar begins here. */

    _Atomic uint32_t lost; /* Candidates that their owners did not accept. */
    _Atomic float bar;     /* No member needs to measure what is surely farther than this. */
    pthread_mutex_t lock;
    struct nearest best; /* The distances that the members have found, under that lock. */
    struct {
        uint64_t departures; /* That member's count when the walk began. */
        struct buf candidates;
    } of[];
};

/* ---- team.c */

/* Between these two calls no node that the caller can reach by links is freed. */
uint32_t graph_enter(struct graph *g);
void graph_leave(struct graph *g, uint32_t epoch);
/* The caller of these three holds the graph's lock. */
void graph_wake(struct graph *g, uint32_t seat);
void graph_wake_all(struct graph *g);
void chore_add(struct vectors *v, uint32_t id); /* For the node's owner. */
uint32_t chore_take(struct vectors *v);         /* There must be one. */
/* This member's share of `few`. */
uint32_t member_few(const struct vectors *v);

/* ---- plan.c */

/* Makes the probe of the plan's query for the codes of `v`. `room` has plan->room_bytes. */
void plan_probe(const struct vectors *v, const struct vector_plan *plan, float *room,
                struct probe *out);
/* A member has found these, which lowers the bar for the others. */
void plan_share(struct vector_plan *plan, const struct vector_hit *hits, uint32_t count);

/* ---- distance.c */

/* From a query, these are estimates of the distances in vector_hit. From a node, they are those by
 * which the graph is linked. */
void graph_distances(struct vectors *v, const struct probe *p, const struct node *const *nodes,
                     uint32_t count, float *out);
/* Estimates the microseconds of work since v->compared was `before`. */
uint64_t graph_us(const struct vectors *v, uint64_t before);
/* These are standard deviations. This one is exceeded in one case of 2,000. */
#define SLACK_LIKELY 3.3f
#define SLACK_SURE 6.5f /* This one is exceeded in one case of 25 billion. */
/* By how much the distance of a query from a node may differ from what was estimated. */
float graph_slack(const struct vectors *v, const struct probe *p, const struct node *n,
                  float distance, float deviations);
/* Returns true if `excess` is more than SLACK_SURE at any distance, which is quicker to compute
 * than the slack. */
HOT_INLINE bool graph_is_beyond(const struct vectors *v, const struct probe *p,
                                const struct node *n, float excess)
{
    /* The slack is at most (r + 2 r²) |p| |n| for r deviations, twice that for L2; 2 r |p| |n| covers it while r < 0.4. */
    float most = SLACK_SURE * SLACK_SURE * (node_error(n) + p->error);
    float lengths = p->norm * n->norm * (v->opts.metric == VECTOR_L2 ? 2 : 1);
    float beyond = excess - 0.001f * (p->length + n->length) * (p->length + n->length);
    return beyond > 0 && most < 0.16f && beyond * beyond > 4 * most * lengths * lengths;
}
/* Returns true if two nodes are so near that their codes say little about their distance. */
bool graph_is_blurred(struct vectors *v, const struct probe *p, const struct node *n);
/* Returns true if, seen from the probe at `distance`, these two are as good as one. Only nodes with
 * floats can be. */
bool graph_are_alike(struct vectors *v, const struct probe *p, const struct node *a,
                     const struct node *b, float distance);
/* `x` is the query, which is changed; `room` has v->floats_width + v->codec.width floats. */
void graph_query(const struct vectors *v, double *x, double norm, float *room, struct probe *out);

/* ---- encode.c */

/* `x` is changed; `scratch` has v->codec.width floats. */
void node_encode(struct vectors *v, struct node *n, double *x, double norm, float *scratch);
/* Chooses the centre when there are enough vectors, or takes the one that another member chose. */
void centre_choose(struct vectors *v);
void floats_make(const struct vectors *v, const double *x, float *out);
/* Returns the vector in v->floats_width floats, with length 1 for cosines, or NULL if the node has
 * only its code. */
HOT_INLINE const float *floats_of(const struct vectors *v, const struct node *n)
{
    if (v->codec.bits == 0) return (const void *)n->code;
    return node_has_floats(n) ? store_rest(&v->store, n)->floats : NULL;
}
/* Reads the floats from the document of one of the member's nodes. Returns false if it has none, or
 * memory runs out. */
bool floats_fetch(struct vectors *v, const struct node *n);
/* Asks the owner of another member's node to do that. */
void floats_request(struct vectors *v, uint32_t id);
void floats_drop(struct vectors *v, struct node *n);
/* Frees what the node holds, and lets it be used again. */
void node_give(struct vectors *v, uint32_t id);

/* ---- saved.c */

bool restore_wanted(const struct vectors *v);
void restore_step(struct vectors *v); /* Does a few µs of the restore. */
void restore_free(struct graph *g);

/* ---- sample.c */

bool sample_wanted(const struct vectors *v);
/* Does a few µs of sampling, with the upkeep held. Returns true while a query is running, when no
 * repair may begin. */
bool sample_step(struct vectors *v);
void sample_stop(struct vectors *v);

/* ---- Walking the graph. */

void seen_clear(struct seen *s, const struct vectors *v);
void seen_grow(struct seen *s, uint32_t words);
void seen_free(struct seen *s);
/* Returns true if the node was in the set already. */
HOT_INLINE bool seen_add(struct seen *s, uint32_t node)
{
    if (unlikely(node / 64 >= s->words)) seen_grow(s, node / 64 + 16);
    uint64_t bit = 1ull << node % 64, was = s->bits[node / 64];
    s->bits[node / 64] = was | bit;
    return (was & bit) != 0;
}
HOT_INLINE bool seen_has(const struct seen *s, uint32_t node)
{
    return node / 64 < s->words && (s->bits[node / 64] >> node % 64 & 1) != 0;
}

/* The nearest node of the level above `level`, or of that itself, to begin a walk from. */
uint32_t graph_descend(struct vectors *v, const struct probe *p, uint32_t entry, uint32_t level);
/* Empties the beam and puts `from` into it. */
void walk_begin(struct walk *w, uint32_t want, uint32_t from);
/* Puts the nodes that no link may lead to into the beam. */
void walk_strays(struct walk *w);
/* Examines the neighbours of the nearest node that was not walked yet. Returns false if there is
 * none. */
bool walk_on(struct walk *w, uint32_t level);
HOT_INLINE bool filter_passes(const struct vector_filter *f, uint32_t doc)
{
    return f->only == NULL || (doc < f->docs_max && (f->only[doc / 64] >> doc % 64 & 1) != 0);
}
/* Returns true if the node's document may be found. */
HOT_INLINE bool walk_passes(const struct walk *w, uint32_t id)
{
    const struct store *s = &w->v->store;
    return w->filters == NULL || filter_passes(&w->filters[store_seat(s, id)], store_doc(s, id));
}
void walk_neighbours(struct walk *w, uint32_t node, uint32_t level);

/* ---- links */

static inline uint32_t links_most(const struct vectors *v, uint32_t level)
{
    return level == 0 ? 2u * v->opts.m : v->opts.m;
}
/* Another thread may be rewriting the list. Each link that is read was in it at some time since the count was read. */
HOT_INLINE node_link *links_of(const struct vectors *v, struct node *n, uint32_t level,
                               uint32_t *count_out)
{
    if (likely(level == 0)) {
        *count_out = n->links;
        return store_links(&v->store, n);
    }
    node_link *upper = n->upper + (size_t)(level - 1) * (v->opts.m + 1u);
    *count_out = upper[0];
    return upper + 1;
}
/* A thread that changes a node's links holds its lock, and no other node's. */
void node_lock(const struct node *n);
void node_unlock(const struct node *n);
uint32_t links_read(const struct vectors *v, struct node *n, uint32_t level, uint32_t *out);
/* Replaces the list, and keeps node.known right. */
void links_write(struct vectors *v, struct node *n, uint32_t level, const uint32_t *ids,
                 uint32_t count);
/* Returns false if the list has the link already, or is full. */
bool links_add(struct vectors *v, struct node *n, uint32_t level, uint32_t id);

/* A node as probe; `room` is one of v->probes. */
struct probe graph_probe(const struct vectors *v, uint32_t node, uint32_t room);
/* `keys` are nodes by their distance to one node, the nearest first. Appends to the `count` in `links` those that are
 * nearer to it than to any already there, until there are `most`. Returns how many there are. */
uint32_t graph_choose(struct vectors *v, const uint64_t *keys, uint32_t keys_count, uint32_t *links,
                      uint32_t count, uint32_t most);
/* `from` links to `to`; if it has all links it may have, the best are chosen anew. */
void graph_link_back(struct vectors *v, uint32_t from, uint32_t to, uint32_t level);
/* Makes sure that a node's nearest neighbour links to it. */
void graph_tie_in(struct vectors *v, uint32_t id);
void stray_add(struct vectors *v, uint32_t id);
void strays_sift(struct vectors *v); /* Drops the strays that other nodes link to by now. */
/* A linked node is removed. The caller holds the graph's lock. */
void node_bury(struct vectors *v, uint32_t id);

/* ---- insert.c */

/* Some µs of putting a node of the tail into the graph. There must be one. */
void insert_step(struct vectors *v);
/* Begins to choose the links of one of the member's linked nodes anew. */
void insert_again(struct vectors *v, uint32_t id);
void insert_stop(struct vectors *v);
void insert_prepare(struct vectors *v);
void insert_free(struct vectors *v);
/* Chooses links of the lowest level anew, and sees to it that one of the neighbours links back. */
void graph_relink(struct vectors *v, uint32_t id);
void graph_raise(struct vectors *v, struct node *n, uint8_t level);
/* Takes its links above the lowest level away, and its floats. */
void graph_strip(struct vectors *v, struct node *n);
void tail_remove(struct vectors *v, uint32_t id);
/* Counts a node that has left the tail. Every walk that begins after this call must be able to find it. */
void tail_depart(struct vectors *v, uint32_t id);
/* The caller holds the graph's lock. */
void heir_offer(struct vectors *v, uint32_t id);

/* ---- twins.c */

#define TWIN_PLACES 8u /* A twin is looked for among this many of a walk's nearest nodes. */
/* Takes the node out of the tail, and attaches it to one of the nearest that has the same vector.
 * Returns false if there is none. */
bool twin_join(struct vectors *v, uint32_t id, const struct beam *near);
/* The document of a twin or of a linked node is gone. */
void twin_remove(struct vectors *v, uint32_t id);

/* ---- repair.c: removed nodes leave the graph, and unreachable ones are linked to it again. */

/* Does a few µs of a repair or a sample. Returns false if this member can do nothing now. */
bool upkeep_step(struct vectors *v);
bool upkeep_wanted(const struct vectors *v);
bool upkeep_try_hold(struct graph *g);
void upkeep_release(struct graph *g);
void repair_free(struct repair *r);

#endif
