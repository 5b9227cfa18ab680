/* engines/search/vector/plan.c: the part of a search that is done once for all members: parsing the
 * query vector, and traversing the graph. It runs on the thread of any one member, and reads only
 * codes and links.
 *
 * The strategy depends on how many vectors pass the filter (measured with 50,000 vectors of 384
 * dimensions, 4 bits):
 *   hardly more than k     compute their exact distances, without codes
 *   few                    scan them all: exact, and no slower
 *   under a sixth of all   search the graph, skipping rejected nodes for their neighbours
 *   more                   search the graph, passing through rejected nodes
 * A filter may exclude everything near the query, so a graph search that has cost as much as a scan
 * is abandoned. */
#include <math.h>

#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"
#include "shard/base/mem.h"

#define STEP_WALKED 8u
#define PREFETCHED 256u
/* Quantizing the query and comparing codes cost about as much as this many exact distances. */
#define PROBE_DISTANCES 12u
/* The guess for the k-th nearest distance is its estimate plus this share of its error bound. */
#define GUESS_SLACKS 0.5f

/* ---- the query */

static bool is_ranged(const struct vector_query *q)
{
    return q->k == 0 || q->radius > 0;
}

static uint32_t k_of(const struct vector_query *q)
{
    return q->k < STORE_NODES_MAX / 4 ? q->k : STORE_NODES_MAX / 4;
}

static uint32_t ef_of(const struct graph *g, const struct vector_query *q)
{
    uint32_t k = k_of(q), sampled = g->sample.ef, least = sampled > EF_MIN ? sampled : EF_MIN;
    uint32_t ef = q->ef != 0 ? q->ef : k > least / 4 ? 4 * k : least;
    return !is_ranged(q) && ef < k ? k : ef;
}

/* At least k exact distances are needed anyway, so codes can only save those of the others. */
static bool needs_codes(const struct vectors *v, const struct vector_query *q)
{
    return is_ranged(q) || q->only == NULL || q->only_count > k_of(q) + PROBE_DISTANCES ||
           !q->has_cheap_blobs || v->opts.type != VECTOR_FLOAT32;
}

static size_t plan_bytes(uint32_t seats)
{
    return sizeof(struct vector_plan) + seats * sizeof *((struct vector_plan *)NULL)->of;
}

/* `room` holds a copy of the vector, then the probe's floats and its quantized coordinates. */
void plan_probe(const struct vectors *v, const struct vector_plan *plan, float *room,
                struct probe *out)
{
    double *copy = memcpy(room, plan->x, sizeof *plan->x * plan->dim);
    graph_query(v, copy, plan->norm, (float *)(copy + plan->dim), out);
}

enum rc vector_plan_new(struct vectors *v, const struct vector_query *q, struct vector_plan **out)
{
    struct vector_plan *p = mem_zalloc(MEM_EXEC, plan_bytes(v->graph->seats));
    centre_choose(v);
    p->graph_id = v->graph->id;
    p->seats = v->graph->seats;
    p->dim = v->opts.dim;
    p->best.want = p->k = k_of(q);
    p->ef = ef_of(v->graph, q);
    p->radius = q->radius;
    p->ranged = is_ranged(q);
    p->is_centred = v->is_centred;
    p->within.want = NEAREST_ALL;
    atomic_init(&p->bar, p->guess = INFINITY);
    pthread_mutex_init(&p->lock, NULL);
    for (uint32_t seat = 0; seat < p->seats; seat++)
        p->of[seat].candidates.tag = MEM_EXEC;
    p->room_bytes = sizeof *p->x * p->dim + sizeof(float) * (v->floats_width + v->codec.width);
    p->x = mem_try_alloc(MEM_EXEC, sizeof *p->x * p->dim);
    p->room = mem_try_alloc(MEM_EXEC, p->room_bytes);
    enum rc rc = p->x == NULL || p->room == NULL
                     ? RC_NOMEM
                     : blob_read(v->opts.type, p->dim, q->blob, p->x, &p->norm);
    if (rc != RC_OK) {
        vector_plan_free(p);
        return rc;
    }
    p->has_probe = needs_codes(v, q);
    if (p->has_probe) plan_probe(v, p, p->room, &p->walk.probe);
    *out = p;
    return RC_OK;
}

void vector_plan_free(struct vector_plan *p)
{
    if (p == NULL) return;
    assert(p->stage == PLAN_SCANS || p->stage == PLAN_HAS_WALKED);
    for (uint32_t seat = 0; seat < p->seats; seat++)
        buf_free(&p->of[seat].candidates);
    beam_free(&p->walk.beam);
    nearest_free(&p->within);
    nearest_free(&p->best);
    pthread_mutex_destroy(&p->lock);
    mem_free(MEM_EXEC, p->x, sizeof *p->x * p->dim);
    mem_free(MEM_EXEC, p->room, p->room_bytes);
    mem_free(MEM_EXEC, p, plan_bytes(p->seats));
}

/* ---- Choosing between a graph search and a scan */

static bool is_worth_walking(const struct vectors *v, const struct vector_query *q,
                             uint64_t passing, bool *hops_out)
{
    const struct graph *g = v->graph;
    uint32_t ef = ef_of(g, q);
    if (q->exact || g->is_closed || g->entry == NO_NODE || ef > EF_GRAPH_MAX || passing <= v->few)
        return false;
    double share = fmin(1, (double)passing / fmax(1, g->count));
    /* If fewer documents pass the filter, a graph search would miss one neighbour in ten. */
    if (share < 0.05) return false;
    /* The costs of skipping over rejected nodes and of passing through them, in sequential code
     * comparisons. */
    double over = 200.0 * ef, through = 31.0 * ef / share;
    *hops_out = over < through && !is_ranged(q);
    return (double)passing > (*hops_out ? over : through);
}

bool vector_plan_would_walk(const struct vectors *v, const struct vector_query *q)
{
    bool hops;
    uint64_t own = q->only != NULL && q->only_count < v->count ? q->only_count : v->count;
    return own > 0 && is_worth_walking(v, q, own * v->graph->count / v->count, &hops);
}

void vector_plan_guess(struct vector_plan *p)
{
    p->guesses = true;
}

void vector_plan_walk(struct vectors *v, struct vector_plan *p, const struct vector_query *q,
                      const struct vector_filter *filters)
{
    struct graph *g = v->graph;
    uint64_t all = g->count, passing = filters == NULL ? all : 0;
    for (uint32_t seat = 0; filters != NULL && seat < g->seats; seat++)
        passing += filters[seat].count;
    p->passing = passing < all ? passing : all;
    if (!is_worth_walking(v, q, p->passing, &p->walk.hop) || !p->is_centred || !p->has_probe)
        return;
    for (uint32_t seat = 0; seat < g->seats; seat++) {
        const struct vectors *member = g->members[seat];
        p->of[seat].departures = member != NULL ? member->departures : 0;
    }
    p->epoch = graph_enter(g);
    p->stage = PLAN_WALKS;
    uint32_t entry = g->entry;
    if (entry == NO_NODE) {
        vector_plan_stop(v, p);
        return;
    }
    p->walk.v = v;
    p->walk.filters = filters;
    p->walk.within = p->ranged ? &p->within : NULL;
    p->walk.radius = p->radius;
    p->walk.seen = v->spare;
    v->spare = (struct seen){0};
    seen_clear(&p->walk.seen, v);
    walk_begin(&p->walk, p->ef, graph_descend(v, &p->walk.probe, entry, 0));
    walk_strays(&p->walk);
}

void vector_plan_stop(struct vectors *v, struct vector_plan *p)
{
    if (p->stage != PLAN_WALKS && p->stage != PLAN_SPREADS) return;
    graph_leave(v->graph, p->epoch);
    p->stage = PLAN_SCANS;
    if (p->walk.seen.words > v->spare.words) {
        seen_free(&v->spare);
        v->spare = p->walk.seen;
    } else {
        seen_free(&p->walk.seen);
    }
}

/* ---- candidates */

static void add_candidate(struct vector_plan *p, uint32_t id, float least)
{
    const struct store *s = &p->walk.v->store;
    const struct candidate c = {store_doc(s, id), id, isnan(least) ? -INFINITY : least};
    buf_add(&p->of[store_seat(s, id)].candidates, &c, sizeof c);
    p->found++;
}

/* Adds the node as a candidate if it passes the filter, and then as many of its equal vectors as
 * are needed. */
static void add_node(struct vector_plan *p, uint32_t id, float least)
{
    struct vectors *v = p->walk.v;
    const struct node *n = store_node(&v->store, id);
    if (n->state == NODE_LINKED && !node_is_hollow(n) && walk_passes(&p->walk, id))
        add_candidate(p, id, least);
    if (n->next == NO_NODE) return;
    pthread_mutex_lock(&v->graph->lock);
    for (uint32_t most = p->ranged ? UINT32_MAX : p->k;
         most > 0 && (id = store_node(&v->store, id)->next) != NO_NODE; v->compared++) {
        if (!walk_passes(&p->walk, id)) continue;
        add_candidate(p, id, least);
        most--;
    }
    pthread_mutex_unlock(&v->graph->lock);
}

/* True if the traversal found too few candidates, so that a scan is needed. The filter's documents
 * may be unreachable or not linked yet. A radius search that ran out of links before it filled its
 * beam or left the radius was in a region that removals have cut off. */
static bool has_found_too_few(const struct vector_plan *p)
{
    const struct beam *b = &p->walk.beam;
    return p->ranged ? b->found < b->want || !p->walk.saw_beyond : p->found < p->k;
}

static void end_walk(struct vectors *v, struct vector_plan *p)
{
    const struct beam *b = &p->walk.beam;
    float guess = -INFINITY;
    for (uint32_t i = 0; i < b->count && i < PREFETCHED; i++) {
        __builtin_prefetch(store_node(&v->store, beam_node(b->items[i])));
        __builtin_prefetch(store_doc_at(&v->store, beam_node(b->items[i])));
    }
    for (uint32_t i = 0; i < b->count && !p->ranged; i++) {
        uint32_t id = beam_node(b->items[i]);
        const struct node *n = store_node(&v->store, id);
        float distance = near_distance(b->items[i]);
        /* The node may have got its floats since it was estimated. Its error bound is then too
         * small for that estimate, so recompute the distance. */
        if (node_has_floats(n)) graph_distances(v, &p->walk.probe, &n, 1, &distance);
        float slack = graph_slack(v, &p->walk.probe, n, distance, SLACK_LIKELY);
        if (p->found < p->k) guess = fmaxf(guess, distance + GUESS_SLACKS * slack);
        add_node(p, id, distance - slack);
    }
    vector_plan_stop(v, p);
    if (has_found_too_few(p)) return;
    p->stage = PLAN_HAS_WALKED;
    /* With fewer candidates, a guess would save little. */
    p->guesses = p->guesses && !p->ranged && p->found >= 2 * p->k;
    if (p->guesses) p->bar = p->guess = guess;
}

/* Expands one node. For a radius search, the beam search is followed by a flood fill over the nodes
 * found within the radius, since those are close together. */
static bool walk_once(struct vector_plan *p)
{
    if (p->stage == PLAN_WALKS && walk_on(&p->walk, 0)) return true;
    if (p->at == p->within.count) return false;
    p->stage = PLAN_SPREADS;
    uint64_t key = p->within.items[p->at++];
    add_node(p, (uint32_t)key, near_distance(key));
    walk_neighbours(&p->walk, (uint32_t)key, 0);
    return true;
}

bool vector_plan_step(struct vectors *v, struct vector_plan *p, uint32_t budget_us)
{
    uint64_t before = v->compared;
    p->walk.v = v;
    while (p->stage == PLAN_WALKS || p->stage == PLAN_SPREADS) {
        uint64_t last = v->compared;
        bool more = true;
        if (graph_us(v, before) > budget_us) return true;
        for (uint32_t i = 0; i < STEP_WALKED && more; i++)
            more = walk_once(p);
        p->spent += v->compared - last;
        if (!more)
            end_walk(v, p);
        else if (2 * p->spent > p->passing + v->few)
            vector_plan_stop(v, p);
    }
    return false;
}

/* ---- walks on another thread */

bool vector_plan_detach(const struct vectors *v, struct vector_plan *p)
{
    if (p->stage != PLAN_WALKS) return false;
    p->guest = mem_alloc(MEM_EXEC, sizeof *p->guest);
    *p->guest = (struct vectors){.opts = v->opts,
                                 .graph = v->graph,
                                 .codec = v->codec,
                                 .store = v->store,
                                 .floats_width = v->floats_width,
                                 .few = v->few};
    return true;
}

bool vector_plan_step_detached(struct vector_plan *p, uint32_t budget_us)
{
    return vector_plan_step(p->guest, p, budget_us);
}

void vector_plan_stop_detached(struct vector_plan *p)
{
    if (p->guest == NULL) return;
    vector_plan_stop(p->guest, p);
    seen_free(&p->guest->spare);
    mem_free(MEM_EXEC, p->guest, sizeof *p->guest);
    p->guest = NULL;
}

/* ---- Results that the members of a graph share */

bool vector_plan_failed(const struct vector_plan *p)
{
    if (p->stage != PLAN_HAS_WALKED || p->ranged) return false;
    bool has_k = p->best.count == p->k && near_distance(p->best.items[0]) <= p->guess;
    return p->lost > (p->found - p->k) / 2 || (p->guesses && !has_k);
}

void plan_share(struct vector_plan *p, const struct vector_hit *hits, uint32_t count)
{
    /* A graph search never has a k this large, and merging that many hits would block the shard. */
    if (count == 0 || hits[0].distance > p->bar || p->k > EF_GRAPH_MAX) return;
    pthread_mutex_lock(&p->lock);
    for (uint32_t i = 0; i < count; i++)
        nearest_push(&p->best, near_key(hits[i].distance, 0));
    if (p->best.count == p->k && near_distance(p->best.items[0]) < p->bar)
        p->bar = near_distance(p->best.items[0]);
    pthread_mutex_unlock(&p->lock);
}
