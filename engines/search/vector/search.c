/* engines/search/vector/search.c: one search. Codes say who may be near; distances from the vectors themselves say who is.
 *
 * Who is looked at, by how many may be found (measured with 50,000 vectors of 384 numbers, 4 bits):
 *   few                    all of them, one by one: exact, and no slower
 *   under a sixth of all   the graph, hopping over the others
 *   more                   the graph, walking through the others
 * A filter may have taken all that lies around the query: a walk that has cost as much as looking at all becomes that.
 *
 * Each estimate has a slack (distance.c). Every vector whose least possible distance could put it among the nearest is measured,
 * however many these are, so looking at all is exact. */
#include <math.h>

#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define EF_MIN 64u
#define EF_GRAPH_MAX 4096u /* above, a walk costs more than it spares */
#define BATCH 64u
#define PENDING_MAX 1024u /* candidates of a scan that wait to be measured */
#define SPARE 16u /* of the nearest by estimate, so many may be removed while a scan pauses */

enum stage { BEGIN, SCAN, SCAN_ONLY, WALK, SPREAD, MEASURE, DONE };

struct vector_search {
    struct vectors *v;
    struct vector_query q;
    double *x; /* the query's vector */
    double norm;
    float *room;             /* of its probe */
    bool is_centred;         /* as the vectors were when the probe was made */
    enum stage stage, after; /* after: what follows MEASURE */
    bool ranged, walked;
    uint32_t ef, at;
    uint64_t passing; /* about how many may be found */
    uint64_t spent;   /* codes compared */
    uint64_t changes; /* v->changes at the start */
    struct walk walk;
    struct nearest near; /* nodes to be measured, by their least possible distance */
    struct nearest sure; /* nodes by their greatest possible distance */
    float bar;           /* who is surely farther than this is not wanted */
    struct nearest best; /* documents by distance */
    struct vector_hit *hits;
    uint32_t hits_count, measured;
};

/* ---- start and end */

static size_t room_bytes(const struct vectors *v)
{
    return sizeof(float) * (v->floats_width + v->codec.width);
}

static enum rc read_query(struct vector_search *s)
{
    const struct vectors *v = s->v;
    s->x = mem_try_alloc(MEM_ENGINE, 2 * sizeof *s->x * v->opts.dim);
    if (s->x == NULL) return RC_NOMEM;
    enum rc rc = blob_read(v->opts.type, v->opts.dim, s->q.blob, s->x, &s->norm);
    if (rc != RC_OK) return rc;
    s->room = mem_try_alloc(MEM_ENGINE, room_bytes(v));
    return s->room == NULL ? RC_NOMEM : RC_OK;
}

enum rc vector_search_new(struct vectors *v, const struct vector_query *q,
                          struct vector_search **out)
{
    struct vector_search *s = mem_zalloc(MEM_ENGINE, sizeof *s);
    s->v = v;
    s->q = *q;
    if (q->k > STORE_NODES_MAX / 4) s->q.k = STORE_NODES_MAX / 4;
    v->searches++;
    enum rc rc = read_query(s);
    if (rc != RC_OK) {
        vector_search_free(s);
        return rc;
    }
    s->ranged = q->k == 0 || q->radius > 0;
    s->ef = q->ef != 0 ? q->ef : s->q.k > EF_MIN / 4 ? 4 * s->q.k : EF_MIN;
    if (!s->ranged && s->ef < s->q.k) s->ef = s->q.k;
    s->near.want = NEAREST_ALL;
    s->sure.want = s->q.k + SPARE;
    s->best.want = s->ranged ? NEAREST_ALL : s->q.k;
    s->changes = v->changes;
    s->walk.v = v;
    s->walk.only = q->only;
    s->walk.docs_max = q->docs_max;
    *out = s;
    return RC_OK;
}

void vector_search_free(struct vector_search *s)
{
    if (s == NULL) return;
    struct vectors *v = s->v;
    v->searches--;
    if (s->walk.seen.words > v->spare.words) {
        seen_free(&v->spare);
        v->spare = s->walk.seen;
    } else {
        seen_free(&s->walk.seen);
    }
    beam_free(&s->walk.beam);
    nearest_free(&s->near);
    nearest_free(&s->sure);
    nearest_free(&s->best);
    mem_free(MEM_ENGINE, s->hits, sizeof *s->hits * s->hits_count);
    mem_free(MEM_ENGINE, s->x, 2 * sizeof *s->x * v->opts.dim);
    mem_free(MEM_ENGINE, s->room, room_bytes(v));
    mem_free(MEM_ENGINE, s, sizeof *s);
}

/* ---- all, one by one */

static void lower_bar(struct vector_search *s, const struct nearest *n)
{
    if (n->count == n->want && near_distance(n->items[0]) < s->bar)
        s->bar = near_distance(n->items[0]);
}

static void look_at(struct vector_search *s, const uint32_t *ids, uint32_t count)
{
    const struct node *nodes[BATCH];
    float distances[BATCH];
    if (count == 0) return;
    for (uint32_t i = 0; i < count; i++)
        nodes[i] = store_node(&s->v->store, ids[i]);
    graph_distances(s->v, &s->walk.probe, nodes, count, distances);
    for (uint32_t i = 0; i < count; i++) {
        if (graph_is_beyond(s->v, &s->walk.probe, nodes[i], distances[i] - s->bar)) continue;
        float slack = graph_slack(s->v, &s->walk.probe, nodes[i], distances[i], SLACK_SURE);
        float least = distances[i] - slack;
        if (least > s->bar) continue;
        nearest_push(&s->near, near_key(isnan(least) ? -INFINITY : least, ids[i]));
        if (s->ranged) continue;
        nearest_push(&s->sure, near_key(distances[i] + slack, ids[i]));
        lower_bar(s, &s->sure);
    }
}

static void begin_measure(struct vector_search *s, enum stage after)
{
    struct nearest *near = &s->near;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < near->count; i++)
        if (s->ranged || !(near_distance(near->items[i]) > s->bar))
            near->items[kept++] = near->items[i];
    near->count = kept;
    if (!s->ranged) nearest_sort(near);
    s->measured = 0;
    s->stage = MEASURE;
    s->after = after;
}

/* One step of a scan is through. */
static void scan_on(struct vector_search *s, bool ends)
{
    if (ends || s->near.count >= PENDING_MAX) begin_measure(s, ends ? DONE : s->stage);
}

static bool is_live(const struct vectors *v, uint32_t id)
{
    uint8_t state = store_node(&v->store, id)->state;
    return state == NODE_TAIL || state == NODE_LINKED || state == NODE_TWIN;
}

static void scan(struct vector_search *s)
{
    uint32_t ids[BATCH], count = 0, id = 0;
    while (count < BATCH && (id = store_next(&s->v->store, s->at)) != NO_NODE) {
        s->at = id + 1;
        ids[count] = id;
        count += is_live(s->v, id);
    }
    look_at(s, ids, count);
    scan_on(s, id == NO_NODE);
}

/* The documents of the filter: s->at is a word of its bits. */
static void scan_only(struct vector_search *s)
{
    uint32_t ids[BATCH], count = 0, words = (s->q.docs_max + 63) / 64;
    for (; s->at < words; s->at++) {
        uint64_t bits = s->q.only[s->at];
        if (count + (uint32_t)__builtin_popcountll(bits) > BATCH) break;
        for (; bits != 0; bits &= bits - 1) {
            uint32_t doc = s->at * 64 + (uint32_t)__builtin_ctzll(bits);
            uint32_t id = store_find(&s->v->store, doc);
            ids[count] = id;
            count += id != NO_NODE && doc < s->q.docs_max;
        }
    }
    look_at(s, ids, count);
    scan_on(s, s->at == words);
}

static void forget_found(struct vector_search *s)
{
    s->at = s->near.count = s->sure.count = s->best.count = 0;
    s->bar = s->ranged ? s->q.radius : INFINITY;
}

static void begin_scan(struct vector_search *s)
{
    forget_found(s);
    s->stage = s->q.only != NULL ? SCAN_ONLY : SCAN;
}

/* ---- the graph */

static bool is_flat(struct vector_search *s)
{
    const struct vectors *v = s->v;
    uint64_t all = v->count, passing = s->q.only != NULL ? s->q.only_count : all;
    s->passing = passing < all ? passing : all;
    if (s->q.exact || vectors_backlog(v) > 0 || v->entry == NO_NODE || s->ef > EF_GRAPH_MAX ||
        s->passing <= v->few)
        return true;
    double share = (double)s->passing / (double)all;
    if (share < 0.05) return true; /* hops would miss one in ten */
    /* What either way costs, in codes compared in order. */
    double over = 200.0 * s->ef, through = 31.0 * s->ef / share;
    s->walk.hop = over < through && !s->ranged;
    return (double)s->passing <= (s->walk.hop ? over : through);
}

/* Those that wait to be linked. */
static void look_at_tail(struct vector_search *s)
{
    const struct vectors *v = s->v;
    uint32_t some[BATCH], count = 0;
    for (uint32_t i = 0; i < v->tail_count; i++) {
        some[count] = v->tail[i];
        count += s->q.only == NULL || walk_passes(&s->walk, v->tail[i]);
        if (count < BATCH) continue;
        look_at(s, some, count);
        count = 0;
    }
    look_at(s, some, count);
}

static void begin(struct vector_search *s)
{
    struct vectors *v = s->v;
    double *copy = memcpy(s->x + v->opts.dim, s->x, sizeof *s->x * v->opts.dim);
    graph_query(v, copy, s->norm, s->room, &s->walk.probe);
    s->is_centred = v->is_centred;
    forget_found(s);
    if (is_flat(s)) {
        begin_scan(s);
        return;
    }
    look_at_tail(s);
    s->walk.seen = v->spare;
    v->spare = (struct seen){0};
    seen_clear(&s->walk.seen, v);
    if (s->ranged) {
        s->walk.within = &s->near;
        s->walk.radius = s->q.radius;
    }
    s->at = s->near.count;
    walk_begin(&s->walk, s->ef, graph_descend(v, &s->walk.probe, 0));
    walk_strays(&s->walk);
    s->stage = WALK;
}

/* What the walk found joins what was in the tail. Too few: the filter's documents lie where no way led. */
static void end_walk(struct vector_search *s)
{
    const struct beam *b = &s->walk.beam;
    for (uint32_t i = 0; i < b->count; i++) {
        uint32_t id = beam_node(b->items[i]);
        float distance = near_distance(b->items[i]);
        const struct node *n = store_node(&s->v->store, id);
        distance -= graph_slack(s->v, &s->walk.probe, n, distance, SLACK_LIKELY);
        if ((b->items[i] & BEAM_HIDDEN) == 0) nearest_push(&s->near, near_key(distance, id));
        walk_twins(&s->walk, id, distance, s->q.k, &s->near);
    }
    if (s->near.count < s->q.k && s->near.count < s->passing)
        begin_scan(s);
    else
        begin_measure(s, DONE);
}

static void walk(struct vector_search *s)
{
    bool more = true;
    seen_grow(&s->walk.seen, s->v);
    for (uint32_t i = 0; i < 8 && more; i++)
        more = walk_on(&s->walk, 0);
    if (!more && s->ranged)
        s->stage = SPREAD;
    else if (!more)
        end_walk(s);
}

/* All that are within the radius lie together: from those found on, the neighbours of each. */
static void spread(struct vector_search *s)
{
    seen_grow(&s->walk.seen, s->v);
    for (uint32_t i = 0; i < 8; i++) {
        if (s->at >= s->near.count) {
            begin_measure(s, DONE);
            return;
        }
        walk_neighbours(&s->walk, (uint32_t)s->near.items[s->at++], 0);
    }
}

/* ---- exact distances */

/* A document whose vector is on its way from memory. */
struct candidate {
    uint32_t doc, node;
    struct bytes blob;
};

/* The document that has the node now, which may be another than when it was seen. False: it is gone. */
static bool take_candidate(struct vector_search *s, uint32_t id, struct candidate *out)
{
    struct vectors *v = s->v;
    uint32_t doc = store_doc(&v->store, id), now = store_find(&v->store, doc);
    if (now == NO_NODE || (s->q.only != NULL && !walk_passes(&s->walk, now))) return false;
    *out = (struct candidate){.doc = doc, .node = now};
    if (s->q.blob_of != NULL) out->blob = s->q.blob_of(s->q.ctx, doc);
    for (size_t at = 0; at < out->blob.len; at += 64)
        __builtin_prefetch(out->blob.data + at);
    return true;
}

/* A document that was changed meanwhile may be found twice. */
static bool is_among_best(const struct vector_search *s, uint32_t doc)
{
    if (s->ranged || s->changes == s->v->changes || s->q.k > PENDING_MAX) return false;
    for (uint32_t i = 0; i < s->best.count; i++)
        if ((uint32_t)s->best.items[i] == doc) return true;
    return false;
}

static void measure_one(struct vector_search *s, const struct candidate *c)
{
    struct vectors *v = s->v;
    const struct vector_opts *o = &v->opts;
    const struct node *n = store_node(&v->store, c->node);
    float distance;
    v->compared += 6;
    if (c->blob.len == (size_t)o->dim * blob_item_bytes(o->type)) {
        distance = blob_distance(v->codec.kernels, o->metric, o->type, o->dim, s->x, s->norm,
                                 c->blob.data);
    } else {
        graph_distances(v, &s->walk.probe, &n, 1, &distance);
        if (o->metric != VECTOR_IP && distance < 0) distance = 0; /* an estimate may be */
    }
    if (distance > s->bar && s->ranged) return;
    if (!is_among_best(s, c->doc)) nearest_push(&s->best, near_key(distance, c->doc));
    if (!s->ranged) lower_bar(s, &s->best);
}

static void finish(struct vector_search *s)
{
    nearest_sort(&s->best);
    uint32_t count = 0;
    for (uint32_t i = 0; i < s->best.count; i++)
        if (i == 0 || s->best.items[i] != s->best.items[count - 1])
            s->best.items[count++] = s->best.items[i];
    s->hits = mem_alloc(MEM_ENGINE, sizeof *s->hits * count);
    s->hits_count = count;
    for (uint32_t i = 0; i < count; i++)
        s->hits[i] = (struct vector_hit){.doc = (uint32_t)s->best.items[i],
                                         .distance = near_distance(s->best.items[i])};
    s->stage = DONE;
}

static void measure(struct vector_search *s)
{
    struct candidate last, next;
    bool has_last = false;
    for (uint32_t i = 0; i < 32 && s->measured < s->near.count; i++) {
        uint64_t key = s->near.items[s->measured++];
        if (!s->ranged && near_distance(key) > s->bar) {
            s->measured = s->near.count;
        } else if (take_candidate(s, (uint32_t)key, &next)) {
            if (has_last) measure_one(s, &last);
            last = next;
            has_last = true;
        }
    }
    if (has_last) measure_one(s, &last);
    if (s->measured < s->near.count) return;
    s->near.count = 0;
    s->stage = s->after;
    if (s->stage == DONE) finish(s);
}

bool vector_search_step(struct vector_search *s, uint32_t budget_us)
{
    struct vectors *v = s->v;
    uint64_t before = v->compared;
    if (s->stage != DONE && s->is_centred != v->is_centred)
        s->stage = BEGIN; /* all codes are new */
    while (s->stage != DONE && graph_us(v, before) <= budget_us) {
        uint64_t last = v->compared;
        switch (s->stage) {
        case BEGIN:
            begin(s);
            break;
        case SCAN:
            scan(s);
            break;
        case SCAN_ONLY:
            scan_only(s);
            break;
        case WALK:
            walk(s);
            break;
        case SPREAD:
            spread(s);
            break;
        case MEASURE:
            measure(s);
            break;
        case DONE:
            break;
        }
        s->spent += v->compared - last;
        if ((s->stage == WALK || s->stage == SPREAD) && 2 * s->spent > s->passing + v->few)
            begin_scan(s);
    }
    return s->stage != DONE;
}

const struct vector_hit *vector_search_hits(const struct vector_search *s, uint32_t *count_out)
{
    *count_out = s->hits_count;
    return s->hits;
}
