/* engines/search/vector/graph.h: the HNSW graph over quantized vectors: its structures, its
 * traversal ("walk"), and the insertion of nodes. Each shard that shares the graph is a "member"
 * with a "seat" number, and keeps its not yet linked nodes in a "tail". README.md has the rules by
 * which the threads share it. */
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

/* The set of nodes that one graph traversal has visited. */
struct seen {
    uint64_t *bits;
    uint32_t words;
    bool is_of_index; /* See scratch_tag(). */
};

struct walk {
    struct vectors *v;
    struct probe probe;
    struct beam beam;
    struct seen seen;
    /* One filter per member. NULL means that all documents pass. */
    const struct vector_filter *filters;
    /* The filter is selective, so rejected nodes are skipped and their neighbours examined
     * instead. */
    bool hop;
    /* If not NULL, this collects all nodes that are estimated to be within `radius`. */
    struct nearest *within;
    float radius;
    bool saw_beyond; /* The traversal has visited a node outside the radius. */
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
    uint32_t at; /* The current node, or the current word of the `reached` bitmap. */
    bool moved;
    struct seen reached, followed;
};

/* The state of inserting one node into the graph. */
struct insert {
    uint32_t id;    /* The node, or NO_NODE if no insertion is running. */
    uint32_t at;    /* How many of the node's neighbours on this level have been linked back. */
    uint32_t epoch; /* The result of graph_enter(). */
    uint32_t upkeep_steps; /* The steps of upkeep_catch_up() that have followed it. */
    uint8_t level, top;    /* The level being linked, and the highest level to link. */
    bool first;            /* No level has been linked yet. */
    bool again;            /* The node is being relinked, because it has got its floats. */
    enum { INSERT_WALK, INSERT_BACK } stage;
};

#define EF_MIN 64u
#define EF_GRAPH_MAX 4096u /* Above this ef, a scan is cheaper than a graph search. */

/* The state of measuring recall, with stored vectors as queries (sample.c). */
struct sample {
    struct vector_plan *plan; /* The current query's plan, or NULL. */
    uint32_t asked;           /* The number of queries so far. */
    uint32_t node;            /* The node whose vector is the query. */
    uint32_t at;              /* The next node to compare with the query. */
    struct nearest nearest;
    uint32_t found, wanted;
    uint32_t doublings;       /* The ef being tested is EF_MIN doubled this many times. */
    _Atomic uint32_t ef;      /* The default ef that the last sample found sufficient, or 0. */
    _Atomic uint64_t changes; /* The value of graph.changes when the last sample ended. */
    _Atomic double recall;
};

enum restore_stage { RESTORE_NONE, RESTORE_COUNTS, RESTORE_CLAIMS, RESTORE_LINKS, RESTORE_STRAYS };

/* The state that all members (shards) of a graph share. */
struct graph {
    uint64_t id; /* Unique in this process, and very likely across processes. */
    uint32_t seats;
    struct codec codec;
    _Atomic uint32_t entry; /* The node at which walks begin, or NO_NODE if there is no graph. */
    _Atomic bool has_floats, is_centred, is_closed;
    /* The vector subtracted before quantizing, or NULL for none. It is set before is_centred. */
    float *centre;
    struct directory directory;

    /* Guards changes of `entry`, `heir`, `strays`, `centre`, `members`, `restore_stage`, the chains
     * of equal vectors, and the members' chores. */
    pthread_mutex_t lock;
    _Atomic uint32_t count;  /* The number of documents. */
    _Atomic uint32_t linked; /* The number of linked nodes. */
    _Atomic uint32_t dead;   /* The number of removed nodes that are still in the graph. */
    /* The number of nodes linked or removed since the last check that all nodes are reachable. */
    _Atomic uint32_t unproven;
    _Atomic uint64_t changes; /* Counts the vectors added and removed. */
    /* `readers` counts the running traversals and insertions, by the parity of the epoch in which
     * they began. */
    _Atomic uint32_t epoch, readers[2];
    /* The seat + 1 of the member that waits for the previous epoch's readers to finish, or 0. */
    _Atomic uint32_t awaits;
    /* The next entry point: the highest-level node that survives the current repair, or NO_NODE. */
    uint32_t heir;
    /* Nodes with so few incoming links that a traversal may miss them. Every search checks them
     * directly. */
    _Atomic uint32_t strays[STRAYS_MAX], strays_count;

    /* "Upkeep" is repairing the graph and sampling its recall. Any member may do a step of it, but
     * only one at a time. */
    _Atomic bool upkeep_is_held, upkeep_is_open;
    struct repair repair;
    struct sample sample;

    struct restore *restore;
    _Atomic enum restore_stage restore_stage;
    /* Counts the restore's stages, so that a member can tell whether it has done the current
     * one. */
    _Atomic uint32_t restore_turn;

    struct graph *next; /* Links the list of named graphs that wait for members to join. */
    struct buf name;
    _Atomic uint32_t joined;
    _Atomic uint32_t users; /* The number of members that have not been freed. */
    struct vectors *_Atomic members[];
};

/* One member's (shard's) part of the graph. Other threads touch only its last three fields. */
struct vectors {
    struct vector_opts opts;
    struct graph *graph;
    struct codec codec; /* A copy of graph->codec. */
    struct store store;

    uint32_t count;        /* The number of this member's documents. */
    uint32_t floats_width; /* The dimension, rounded up to a multiple of 8 for SIMD. */
    uint32_t with_floats;  /* The number of this member's nodes that have floats. */
    /* The threshold below which codes cannot tell two vectors apart (distance.c). */
    float blur;
    bool is_centred;     /* This member's codes are relative to the graph's centre. */
    const float *centre; /* The vector subtracted before quantizing, or NULL for none. */
    /* The vector being added, which the blob_of callback may not return yet. */
    struct {
        uint32_t doc;
        struct bytes blob;
    } putting;
    bool is_held;          /* Linking is suspended, because saved links are expected (saved.h). */
    bool is_freed;         /* The member has released its reference to the graph. */
    int64_t left_bytes;    /* What it has left behind for the last member to free. */
    vector_refund *refund; /* If it is not NULL, `payer` is charged for left_bytes. */
    void *payer;
    uint32_t restored, restore_turn, restore_kept;
    size_t restore_at;
    uint32_t *tail; /* The nodes that wait to be linked. */
    uint32_t tail_count, tail_cap;
    /* A ring of the last RECENT_MAX nodes that left the tail, indexed by `departures`. */
    uint32_t *recent;
    /* Up to this many vectors, over all members, are scanned linearly. With fewer there is no
     * graph, and the tails together are kept to this size. */
    uint32_t few;
    uint64_t compared; /* The number of codes compared so far, by which time is measured. */
    uint64_t changes;  /* Counts the vectors added and removed. */
    uint32_t searches; /* The number of open searches. */

    struct walk build;
    struct insert insert;
    /* Scratch memory for linking, allocated with the first node: probes for 2 m + 2 nodes, sort
     * keys, and two lists of links. */
    uint8_t *probes;
    struct probe *chosen;
    uint64_t *keys;
    uint32_t keys_cap;
    uint32_t *gone, *links;
    struct seen spare; /* The last traversal's visited set, kept for reuse. */

    _Atomic uint64_t departures; /* How many nodes have gone from the tail into the graph. */
    _Atomic bool has_chores;
    /* Ids of this member's nodes that other members ask it to free, or to load the floats of. */
    struct buf chores;
};

/* A node that a graph traversal has found. */
struct candidate {
    uint32_t doc, node;
    float least; /* A likely lower bound of the node's distance. */
};

/* A query vector, and the candidates that one graph traversal has found for all members
 * (plan.c). */
struct vector_plan {
    uint64_t graph_id;
    uint32_t seats, dim, k, ef;
    float radius;
    bool ranged;
    bool has_probe;  /* False if so few vectors pass the filter that no codes are compared. */
    bool is_centred; /* The value of vectors.is_centred when the probe was made. */
    double *x, norm; /* The query's vector. */
    float *room;     /* The memory of the query's probe. */
    size_t room_bytes;

    enum { PLAN_SCANS, PLAN_WALKS, PLAN_SPREADS, PLAN_HAS_WALKED } stage;
    struct walk walk;
    /* For a traversal on another thread: a copy of the member's fields that it needs. */
    struct vectors *guest;
    struct nearest within;
    uint32_t epoch, at;
    uint64_t passing; /* The approximate number of documents that pass the filter. */
    uint64_t spent;   /* The number of codes compared. */
    uint32_t found;   /* The number of candidates. */

    bool guesses;
    float guess; /* A likely upper bound for the k-th nearest distance. It is the initial `bar`. */

    /* The number of candidates that their owners rejected as deleted, changed or filtered out. */
    _Atomic uint32_t lost;
    /* The distance cutoff: members skip candidates that are certainly farther. */
    _Atomic float bar;
    pthread_mutex_t lock;
    /* The k best exact distances that the members have found. Guarded by `lock`. */
    struct nearest best;
    struct {
        uint64_t departures; /* That member's `departures` when the traversal began. */
        struct buf candidates;
    } of[];
};

/* ---- team.c */

/* Between graph_enter() and graph_leave(), no node that the caller can reach by links is freed. */
uint32_t graph_enter(struct graph *g);
void graph_leave(struct graph *g, uint32_t epoch);
/* The caller of the next three functions must hold the graph's lock. */
void graph_wake(struct graph *g, uint32_t seat);
void graph_wake_all(struct graph *g);
/* Queues work on a node for the member that owns it. */
void chore_add(struct vectors *v, uint32_t id);
/* Returns the next queued node. The queue must not be empty. */
uint32_t chore_take(struct vectors *v);
/* Returns this member's share of vectors.few. */
uint32_t member_few(const struct vectors *v);

/* ---- plan.c */

/* Makes the probe of the plan's query for the codes of `v`. `room` must hold plan->room_bytes. */
void plan_probe(const struct vectors *v, const struct vector_plan *plan, float *room,
                struct probe *out);
/* Publishes one member's hits, which tightens the distance cutoff for the other members. */
void plan_share(struct vector_plan *plan, const struct vector_hit *hits, uint32_t count);

/* ---- distance.c */

/* If the probe is a query, this estimates the distances defined at vector_hit. If it is a node,
 * this gives the distances by which the graph is linked. */
void graph_distances(struct vectors *v, const struct probe *p, const struct node *const *nodes,
                     uint32_t count, float *out);
/* Estimates the microseconds of work since v->compared was `before`. */
uint64_t graph_us(const struct vectors *v, uint64_t before);
/* Error bounds, in standard deviations. SLACK_LIKELY is exceeded in one case of 2,000. */
#define SLACK_LIKELY 3.3f
#define SLACK_SURE 6.5f /* SLACK_SURE is exceeded in one case of 25 billion. */
/* Returns the error bound ("slack") of the estimated distance between a query and a node. */
float graph_slack(const struct vectors *v, const struct probe *p, const struct node *n,
                  float distance, float deviations);
/* Returns true if `excess` is larger than the SLACK_SURE error bound at any distance. This is
 * quicker than graph_slack(). */
HOT_INLINE bool graph_is_beyond(const struct vectors *v, const struct probe *p,
                                const struct node *n, float excess)
{
    /* For an error of r, the slack is at most (r + 2 r²) |p| |n|, and twice that for L2. While r <
     * 0.4, 2 r |p| |n| is an upper bound for it. */
    float most = SLACK_SURE * SLACK_SURE * (node_error(n) + p->error);
    float lengths = p->norm * n->norm * (v->opts.metric == VECTOR_L2 ? 2 : 1);
    float beyond = excess - 0.001f * (p->length + n->length) * (p->length + n->length);
    return beyond > 0 && most < 0.16f && beyond * beyond > 4 * most * lengths * lengths;
}
/* Returns true if two nodes are so close that their quantized codes say little about their
 * distance. */
bool graph_is_blurred(struct vectors *v, const struct probe *p, const struct node *n);
/* Returns true if `a` and `b` are much closer to each other than to the probe, which is `distance`
 * away. Always false unless both have floats. */
bool graph_are_alike(struct vectors *v, const struct probe *p, const struct node *a,
                     const struct node *b, float distance);
/* Makes a probe for the query `x`, which is modified. `room` must hold v->floats_width +
 * v->codec.width floats. */
void graph_query(const struct vectors *v, double *x, double norm, float *room, struct probe *out);

/* ---- encode.c */

/* Stores the vector `x` in the node, and modifies `x`. `scratch` must hold v->codec.width
 * floats. */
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
/* Asks the member that owns the node to load its floats. */
void floats_request(struct vectors *v, uint32_t id);
void floats_drop(struct vectors *v, struct node *n);
/* Frees the node's floats and upper links, and makes the node reusable. */
void node_give(struct vectors *v, uint32_t id);

/* ---- saved.c */

bool restore_wanted(const struct vectors *v);
void restore_step(struct vectors *v); /* Does a few µs of the restore. */
void restore_free(struct graph *g);

/* ---- sample.c */

bool sample_wanted(const struct vectors *v);
/* Does a few µs of recall sampling; the caller holds the upkeep. Returns true while a sample query
 * is running, during which no repair may begin. */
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

/* Descends greedily from `entry` through the levels above `level`. Returns the nearest node found,
 * at which the search of `level` starts. */
uint32_t graph_descend(struct vectors *v, const struct probe *p, uint32_t entry, uint32_t level);
/* Empties the beam and puts `from` into it. */
void walk_begin(struct walk *w, uint32_t want, uint32_t from);
/* Adds the poorly linked nodes (graph.strays) to the beam. */
void walk_strays(struct walk *w);
/* Expands the nearest node in the beam that is not expanded yet. Returns false if there is none. */
bool walk_on(struct walk *w, uint32_t level);
HOT_INLINE bool filter_passes(const struct vector_filter *f, uint32_t doc)
{
    return f->only == NULL || (doc < f->docs_max && (f->only[doc / 64] >> doc % 64 & 1) != 0);
}
/* Returns true if the node's document passes the filter. */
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
/* Returns a node's links on one level, without a lock. Another thread may be rewriting the list,
 * but each link read was in it at some time since the count was read. */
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
/* Replaces a node's links on one level, and updates the targets' counts of incoming links. */
void links_write(struct vectors *v, struct node *n, uint32_t level, const uint32_t *ids,
                 uint32_t count);
/* Returns false if the list has the link already, or is full. */
bool links_add(struct vectors *v, struct node *n, uint32_t level, uint32_t id);

/* Makes a probe from a node. `room` is the index of the buffer in v->probes to use. */
struct probe graph_probe(const struct vectors *v, uint32_t node, uint32_t room);
/* HNSW's neighbour selection. `keys` are candidates, sorted by their distance to a base node. A
 * candidate is appended to `links`, which has `count` entries, if it is nearer to the base node
 * than to every node already there. Stops at `most` links, and returns the new count. */
uint32_t graph_choose(struct vectors *v, const uint64_t *keys, uint32_t keys_count, uint32_t *links,
                      uint32_t count, uint32_t most);
/* Adds a link from `from` to `to`. If the list is full, its links are selected again. */
void graph_link_back(struct vectors *v, uint32_t from, uint32_t to, uint32_t level);
/* Makes sure that a node's nearest neighbour links to it. */
void graph_tie_in(struct vectors *v, uint32_t id);
void stray_add(struct vectors *v, uint32_t id);
/* Drops the nodes from graph.strays that have gained incoming links. */
void strays_sift(struct vectors *v);
/* Marks a linked node as removed. The caller holds the graph's lock. */
void node_bury(struct vectors *v, uint32_t id);

/* ---- insert.c */

/* Does a few µs of inserting a node from the tail into the graph. The tail must not be empty. */
void insert_step(struct vectors *v);
/* Begins relinking one of the member's linked nodes. */
void insert_again(struct vectors *v, uint32_t id);
void insert_stop(struct vectors *v);
void insert_prepare(struct vectors *v);
void insert_free(struct vectors *v);
/* Selects a node's links on the lowest level again, and makes sure that a neighbour links back. */
void graph_relink(struct vectors *v, uint32_t id);
void graph_raise(struct vectors *v, struct node *n, uint8_t level);
/* Frees a node's links above the lowest level, and its floats. */
void graph_strip(struct vectors *v, struct node *n);
void tail_remove(struct vectors *v, uint32_t id);
/* Records that a node has left the tail. Every traversal that begins after this call must be able
 * to find it. */
void tail_depart(struct vectors *v, uint32_t id);
/* Offers the node as the next entry point. The caller holds the graph's lock. */
void heir_offer(struct vectors *v, uint32_t id);

/* ---- twins.c */

#define TWIN_PLACES 8u /* An equal vector is looked for among this many nearest nodes. */
/* If one of the nearest nodes has an equal vector, takes the node out of the tail and chains it to
 * that one. Otherwise returns false. */
bool twin_join(struct vectors *v, uint32_t id, const struct beam *near);
/* Handles the removal of a document whose node is linked, or chained to an equal vector. */
void twin_remove(struct vectors *v, uint32_t id);

/* ---- repair.c: removed nodes leave the graph, and unreachable ones are linked to it again. */

/* Does a few µs of a repair or a sample. Returns false if this member can do nothing now. */
bool upkeep_step(struct vectors *v);
/* Does a step that must precede the next insertion, so that removed nodes are freed as fast as new ones
 * are linked. Returns false if none is due. */
bool upkeep_catch_up(struct vectors *v);
bool upkeep_wanted(const struct vectors *v);
bool upkeep_try_hold(struct graph *g);
void upkeep_release(struct graph *g);
void repair_free(struct repair *r);

#endif
