/* engines/search/vector/search.c: one search among the vectors of one member. Quantized codes
 * select the candidates, and exact distances decide among them.
 *
 * If the plan has traversed the graph, the search takes the plan's candidates, the unlinked nodes
 * of the tail, and the nodes linked since the traversal began. So it misses no new vector.
 * Otherwise it scans all codes.
 *
 * Each estimate has an error bound (distance.c). Every vector whose lowest possible distance could
 * put it among the nearest gets its exact distance, however many these are, so a scan is exact. */
#include <math.h>

#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define BATCH 64u
#define MEASURED_AT_ONCE VECTOR_PREFETCH_MAX
#define PENDING_MAX 1024u /* The most candidates of a scan that wait for their exact distances. */
#define SORTED_AT_ONCE 1024u
#define LISTED_AT_ONCE 16384u
/* Extra candidates beyond k, in case some of the nearest are removed while a scan pauses. */
#define SPARE 16u

enum stage { PLAN, BEGIN, SCAN, SCAN_ONLY, MEASURE, SORT, LIST, DONE };

struct vector_search {
    struct vectors *v;
    struct vector_query q;
    struct vector_plan *plan; /* The query's shared plan, or one that this search owns. */
    struct vector_filter filter;
    struct probe probe;
    float *room;             /* The probe's memory, or NULL if the plan's probe is used. */
    bool is_centred;         /* The value of v->is_centred when the probe was made. */
    enum stage stage, after; /* `after` is the stage that follows MEASURE. */
    bool ranged;
    uint32_t at;
    uint64_t changes; /* The value of v->changes at the start. */
    /* The documents that need an exact distance, by their lowest possible distance. */
    struct nearest near;
    struct nearest sure;     /* Nodes by their greatest possible distance. */
    float bar;               /* The distance cutoff: a node that is certainly farther is skipped. */
    struct nearest best;     /* The documents by exact distance. */
    struct vector_hit *hits; /* Sized for all entries of `best`. */
    uint32_t hits_count, listed, measured;
    uint64_t sorted; /* The steps that the sorting of `best` has taken. */
};

/* ---- start and end */

enum rc vector_search_new(struct vectors *v, const struct vector_query *q,
                          struct vector_search **out)
{
    struct vector_plan *plan = q->plan;
    if (plan != NULL && plan->graph_id != v->graph->id) {
        /* The plan is for another graph, in which this shard had a different set of nodes. Count
         * its candidates for this shard as lost. */
        plan->lost += (uint32_t)(plan->of[v->store.seat].candidates.len / sizeof(struct candidate));
        plan = NULL;
    }
    enum rc rc = plan == NULL ? vector_plan_new(v, q, &plan) : RC_OK;
    if (rc != RC_OK) return rc;
    struct vector_search *s = mem_alloc(MEM_EXEC, sizeof *s);
    *s = (struct vector_search){.v = v,
                                .q = *q,
                                .plan = plan,
                                .filter = {q->only, q->docs_max, q->only_count},
                                .stage = BEGIN,
                                .ranged = plan->ranged,
                                .changes = v->changes,
                                .near.want = NEAREST_ALL,
                                .sure.want = plan->k + SPARE,
                                .best.want = plan->ranged ? NEAREST_ALL : plan->k};
    if (q->only == NULL) s->filter.count = v->count;
    v->searches++;
    if (v->graph->seats == 1 && plan != q->plan && vectors_backlog(v) == 0) {
        vector_plan_walk(v, plan, &s->q, q->only != NULL ? &s->filter : NULL);
        s->stage = PLAN;
    }
    *out = s;
    return RC_OK;
}

void vector_search_free(struct vector_search *s)
{
    if (s == NULL) return;
    s->v->searches--;
    nearest_free(&s->near);
    nearest_free(&s->sure);
    if (s->hits != NULL) mem_free(MEM_EXEC, s->hits, sizeof *s->hits * s->best.count);
    nearest_free(&s->best);
    mem_free(MEM_EXEC, s->room, s->plan->room_bytes);
    if (s->plan != s->q.plan) {
        vector_plan_stop(s->v, s->plan);
        vector_plan_free(s->plan);
    }
    mem_free(MEM_EXEC, s, sizeof *s);
}

/* ---- Scanning all codes. */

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
    graph_distances(s->v, &s->probe, nodes, count, distances);
    for (uint32_t i = 0; i < count; i++) {
        if (graph_is_beyond(s->v, &s->probe, nodes[i], distances[i] - s->bar)) continue;
        float slack = graph_slack(s->v, &s->probe, nodes[i], distances[i], SLACK_SURE);
        float least = distances[i] - slack;
        if (least > s->bar) continue;
        nearest_push(&s->near,
                     near_key(isnan(least) ? -INFINITY : least, store_doc(&s->v->store, ids[i])));
        if (s->ranged) continue;
        nearest_push(&s->sure, near_key(distances[i] + slack, ids[i]));
        lower_bar(s, &s->sure);
    }
}

/* Without a probe nothing is known of the nodes, so all need an exact distance. */
static void take_all(struct vector_search *s, const uint32_t *ids, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        nearest_push(&s->near, near_key(-INFINITY, store_doc(&s->v->store, ids[i])));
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

/* After one step of a scan: computes exact distances if the scan has ended or many candidates are
 * pending. */
static void scan_on(struct vector_search *s, bool ends)
{
    if (ends || s->near.count >= PENDING_MAX) begin_measure(s, ends ? SORT : s->stage);
}

static void scan(struct vector_search *s)
{
    const struct store *store = &s->v->store;
    uint32_t ids[BATCH], count = 0, end = store_own_count(store);
    while (count < BATCH && s->at < end) {
        ids[count] = store_own(store, s->at++);
        count += node_has_doc(store_node(store, ids[count]));
    }
    look_at(s, ids, count);
    scan_on(s, s->at == end);
}

/* Scans only the documents that pass the filter. s->at is a word index into its bitmap. */
static void scan_only(struct vector_search *s)
{
    uint32_t ids[BATCH], count = 0, words = (s->q.docs_max + 63) / 64;
    uint32_t at = s->at;
    for (; at < words; at++) {
        uint64_t bits = s->q.only[at];
        if (bits == 0) continue;
        if (count + (uint32_t)__builtin_popcountll(bits) > BATCH) break;
        for (; bits != 0; bits &= bits - 1) {
            uint32_t doc = at * 64 + (uint32_t)__builtin_ctzll(bits);
            uint32_t id = store_find(&s->v->store, doc);
            ids[count] = id;
            count += id != NO_NODE && doc < s->q.docs_max;
        }
    }
    s->at = at;
    (s->plan->has_probe ? look_at : take_all)(s, ids, count);
    scan_on(s, at == words);
}

static void forget_found(struct vector_search *s)
{
    s->at = s->near.count = s->sure.count = s->best.count = 0;
    s->bar = s->ranged ? s->q.radius : s->plan->bar;
}

static void begin_scan(struct vector_search *s)
{
    forget_found(s);
    s->stage = s->q.only != NULL ? SCAN_ONLY : SCAN;
}

/* ---- Taking the candidates of a graph traversal */

/* Checks the nodes that wait to be linked, and the last `departed` nodes that were linked. */
static void look_at_tail(struct vector_search *s, uint32_t departed)
{
    const struct vectors *v = s->v;
    uint32_t some[BATCH], count = 0;
    for (uint32_t i = 0; i < v->tail_count + departed; i++) {
        uint32_t id =
            i < departed ? v->recent[(v->departures - 1 - i) % RECENT_MAX] : v->tail[i - departed];
        const struct node *n = store_node(&v->store, id);
        some[count] = id;
        count += (i >= departed || (node_has_doc(n) && n->state != NODE_TAIL)) &&
                 filter_passes(&s->filter, store_doc(&v->store, id));
        if (count < BATCH) continue;
        look_at(s, some, count);
        count = 0;
    }
    look_at(s, some, count);
}

/* Leaves one entry of each document in s->near: that with the least distance. */
static void drop_repeats(struct nearest *near)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < near->count; i++)
        near->items[i] = near->items[i] << 32 | near->items[i] >> 32;
    nearest_sort(near);
    for (uint32_t i = 0; i < near->count; i++) {
        uint64_t key = near->items[i] << 32 | near->items[i] >> 32;
        if (kept == 0 || (uint32_t)key != (uint32_t)near->items[kept - 1])
            near->items[kept++] = key;
    }
    near->count = kept;
}

/* Takes this member's candidates from the plan. A candidate is counted as lost if its document was
 * deleted, has a new vector, or fails a filter that the traversal did not apply. */
static void take_candidates(struct vector_search *s)
{
    const struct buf *all = &s->plan->of[s->v->store.seat].candidates;
    const struct candidate *c = (const void *)all->data;
    uint32_t lost = 0;
    for (size_t i = 0; i < all->len / sizeof *c && i < BATCH; i++)
        store_prefetch(&s->v->store, c[i].doc);
    for (size_t left = all->len / sizeof *c; left > 0; left--, c++)
        if (store_find(&s->v->store, c->doc) == c->node && filter_passes(&s->filter, c->doc))
            nearest_push(&s->near, near_key(c->least, c->doc));
        else
            lost++;
    if (lost > 0) s->plan->lost += lost;
}

static void make_probe(struct vector_search *s)
{
    if (s->room == NULL) s->room = mem_alloc(MEM_EXEC, s->plan->room_bytes);
    plan_probe(s->v, s->plan, s->room, &s->probe);
}

static void begin(struct vector_search *s)
{
    struct vectors *v = s->v;
    const struct vector_plan *plan = s->plan;
    centre_choose(v);
    s->is_centred = v->is_centred;
    s->probe = plan->walk.probe;
    if (plan->is_centred != v->is_centred) make_probe(s);
    forget_found(s);
    uint64_t departed = v->departures - plan->of[v->store.seat].departures;
    if (plan->stage == PLAN_HAS_WALKED) take_candidates(s);
    if (plan->stage != PLAN_HAS_WALKED || departed > RECENT_MAX || vectors_backlog(v) > 0 ||
        v->count == 0 || (plan != s->q.plan && vector_plan_failed(plan))) {
        begin_scan(s);
        return;
    }
    look_at_tail(s, (uint32_t)departed);
    if (departed > 0 && !s->ranged) drop_repeats(&s->near);
    begin_measure(s, SORT);
}

/* ---- exact distances */

/* A document whose vector is being prefetched. */
struct fetched {
    uint32_t doc, node;
    struct bytes blob;
};

/* Looks up and prefetches a document's vector. Returns false if the document was deleted. */
static bool fetch(struct vector_search *s, uint32_t doc, struct fetched *out)
{
    *out = (struct fetched){.doc = doc, .node = store_find(&s->v->store, doc)};
    if (out->node == NO_NODE) return false;
    if (s->q.blob_of != NULL) out->blob = s->q.blob_of(s->q.ctx, doc);
    for (size_t at = 0; at < out->blob.len; at += 64)
        __builtin_prefetch(out->blob.data + at);
    return true;
}

/* True if the document is among the results already. One that changed during the search can be
 * found twice. */
static bool is_among_best(const struct vector_search *s, uint32_t doc)
{
    if (s->ranged || s->changes == s->v->changes || s->q.k > PENDING_MAX) return false;
    for (uint32_t i = 0; i < s->best.count; i++)
        if ((uint32_t)s->best.items[i] == doc) return true;
    return false;
}

static void measure_one(struct vector_search *s, const struct fetched *c)
{
    struct vectors *v = s->v;
    const struct vector_opts *o = &v->opts;
    const struct node *n = store_node(&v->store, c->node);
    float distance;
    v->compared += 6;
    if (c->blob.len == (size_t)o->dim * blob_item_bytes(o->type)) {
        distance = blob_distance(v->codec.kernels, o->metric, o->type, o->dim, s->plan->x,
                                 s->plan->norm, c->blob.data);
    } else {
        if (!s->plan->has_probe && s->room == NULL) make_probe(s);
        graph_distances(v, &s->probe, &n, 1, &distance);
        if (o->metric != VECTOR_IP && distance < 0) distance = 0; /* An estimate may be negative. */
    }
    if (distance > s->bar && s->ranged) return;
    if (!is_among_best(s, c->doc)) nearest_push(&s->best, near_key(distance, c->doc));
    if (!s->ranged) lower_bar(s, &s->best);
}

float vectors_distance(const struct vectors *v, struct bytes query, struct bytes blob)
{
    const struct vector_opts *o = &v->opts;
    double norm, *x = mem_alloc(MEM_ENGINE, o->dim * sizeof *x);
    float distance = NAN;
    if (blob.len == query.len && blob_read(o->type, o->dim, query, x, &norm) == RC_OK)
        distance = blob_distance(v->codec.kernels, o->metric, o->type, o->dim, x, norm, blob.data);
    mem_free(MEM_ENGINE, x, o->dim * sizeof *x);
    return distance;
}

/* Turns the sorted `best` into hits, each once. Returns true if it must be called again. */
static bool list_some(struct vector_search *s)
{
    const uint64_t *best = s->best.items;
    if (s->hits == NULL) s->hits = mem_alloc(MEM_EXEC, sizeof *s->hits * s->best.count);
    for (uint32_t left = LISTED_AT_ONCE; s->listed < s->best.count; s->listed++) {
        if (left-- == 0) return true;
        uint64_t key = best[s->listed];
        if (s->listed == 0 || key != best[s->listed - 1])
            s->hits[s->hits_count++] =
                (struct vector_hit){.doc = (uint32_t)key, .distance = near_distance(key)};
    }
    if (s->plan == s->q.plan && !s->ranged) plan_share(s->plan, s->hits, s->hits_count);
    return false;
}

/* True if all documents of the next batch are in memory. It asks for all of them, so that their
 * disk reads overlap. */
static bool batch_is_at_hand(const struct vector_search *s)
{
    bool all = true;
    for (uint32_t i = s->measured; i < s->measured + MEASURED_AT_ONCE && i < s->near.count; i++) {
        if (!s->ranged && near_distance(s->near.items[i]) > s->bar) break;
        all &= s->q.is_at_hand(s->q.ctx, (uint32_t)s->near.items[i]);
    }
    return all;
}

/* Prefetches the next candidates that will most likely need an exact distance, and returns their
 * number. */
static uint32_t prefetch_batch(const struct vector_search *s)
{
    uint32_t docs[MEASURED_AT_ONCE], count = 0;
    /* There is no distance cutoff until k candidates are measured, so start with only k. */
    uint32_t most = isinf(s->bar) && s->plan->k < MEASURED_AT_ONCE ? s->plan->k : MEASURED_AT_ONCE;
    for (uint32_t i = s->measured; i < s->near.count && count < most; i++) {
        if (!s->ranged && near_distance(s->near.items[i]) > s->bar) break;
        docs[count++] = (uint32_t)s->near.items[i];
    }
    if (s->q.prefetch != NULL && count > 0) s->q.prefetch(s->q.ctx, docs, count);
    return count > 0 ? count : 1;
}

static void measure(struct vector_search *s)
{
    struct fetched last, next;
    bool has_last = false;
    for (uint32_t left = prefetch_batch(s); left > 0 && s->measured < s->near.count; left--) {
        uint64_t key = s->near.items[s->measured++];
        if (!s->ranged && near_distance(key) > s->bar) {
            s->measured = s->near.count;
        } else if (fetch(s, (uint32_t)key, &next)) {
            if (has_last) measure_one(s, &last);
            last = next;
            has_last = true;
        }
    }
    if (has_last) measure_one(s, &last);
    if (s->measured < s->near.count) return;
    s->near.count = 0;
    s->stage = s->after;
}

bool vector_search_step(struct vector_search *s, uint32_t budget_us)
{
    struct vectors *v = s->v;
    uint64_t before = v->compared;
    if (s->stage == PLAN && vector_plan_step(v, s->plan, budget_us)) return true;
    /* The centre was chosen during a pause and all codes were recomputed, so start again. */
    if (s->stage < SORT && s->is_centred != v->is_centred) s->stage = BEGIN;
    while (s->stage != DONE && (s->stage >= SORT || graph_us(v, before) <= budget_us)) {
        switch (s->stage) {
        case PLAN:
        case BEGIN:
            begin(s);
            break;
        case SCAN:
            scan(s);
            break;
        case SCAN_ONLY:
            scan_only(s);
            break;
        case MEASURE:
            if (s->q.is_at_hand != NULL && !batch_is_at_hand(s)) return true;
            measure(s);
            break;
        case SORT:
            if (nearest_sort_some(&s->best, &s->sorted, SORTED_AT_ONCE)) return true;
            s->stage = LIST;
            break;
        case LIST:
            if (list_some(s)) return true;
            s->stage = DONE;
            break;
        case DONE:
            break;
        }
    }
    return s->stage != DONE;
}

const struct vector_hit *vector_search_hits(const struct vector_search *s, uint32_t *count_out)
{
    *count_out = s->hits_count;
    return s->hits;
}
