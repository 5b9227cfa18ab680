/* engines/search/vector/walk.c: beam search through the HNSW graph. */
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define BATCH 64u /* This many nodes are compared in one call. */
#define CROWD_WIDENS 8u

struct probe graph_probe(const struct vectors *v, uint32_t node, uint32_t room)
{
    const struct node *n = store_node(&v->store, node);
    struct probe p = {.scale = n->scale, .norm = n->norm, .length = n->length, .node = n};
    if (v->codec.bits == 0) return p;
    int8_t *steps = (int8_t *)v->probes + (size_t)room * v->codec.width;
    p.bias = v->codec.kernels->unpack(&v->codec, n->code, steps) * v->codec.offset;
    p.data = steps;
    return p;
}

/* ---- The set of visited nodes. */

void seen_grow(struct seen *s, uint32_t words)
{
    if (words <= s->words) return;
    s->bits = mem_resize(scratch_tag(s->is_of_index), s->bits, sizeof *s->bits * s->words,
                         sizeof *s->bits * words);
    memset(s->bits + s->words, 0, sizeof *s->bits * (words - s->words));
    s->words = words;
}

void seen_clear(struct seen *s, const struct vectors *v)
{
    if (s->words > 0) memset(s->bits, 0, sizeof *s->bits * s->words);
    seen_grow(s, (store_end(&v->store) + 63) / 64);
}

void seen_free(struct seen *s)
{
    mem_free(scratch_tag(s->is_of_index), s->bits, sizeof *s->bits * s->words);
    *s = (struct seen){.is_of_index = s->is_of_index};
}

/* ---- Walking the graph. */

uint32_t graph_descend(struct vectors *v, const struct probe *p, uint32_t entry, uint32_t level)
{
    const struct node *nodes[BATCH] = {store_node(&v->store, entry)};
    float distances[BATCH];
    uint32_t at = entry, ids[BATCH];
    graph_distances(v, p, nodes, 1, distances);
    uint64_t best = near_key(distances[0], at);
    for (uint32_t l = node_level(nodes[0]); l > level; l--)
        for (bool moved = true; moved;) {
            uint32_t count;
            const node_link *links = links_of(v, store_node(&v->store, at), l, &count);
            moved = false;
            for (uint32_t from = 0; from < count; from += BATCH) {
                uint32_t some = count - from < BATCH ? count - from : BATCH;
                for (uint32_t i = 0; i < some; i++)
                    nodes[i] = store_node(&v->store, ids[i] = links[from + i]);
                graph_distances(v, p, nodes, some, distances);
                for (uint32_t i = 0; i < some; i++) {
                    uint64_t key = near_key(distances[i], ids[i]);
                    if (key >= best) continue;
                    best = key;
                    moved = true;
                }
            }
            at = (uint32_t)best;
        }
    return at;
}

/* True if the node is a near-duplicate of one in the beam. A cluster of near-duplicates would fill
 * the beam of a traversal that only passes by, and end it there: a search would miss its results,
 * and a new node would be linked far from its true neighbours. So such a cluster counts only once
 * toward the beam's width, until the beam has grown CROWD_WIDENS-fold. Near-duplicates have almost
 * the same distance, so only adjacent beam entries are checked. */
static bool is_one_of_many(struct walk *w, const struct node *n, float distance)
{
    const struct beam *b = &w->beam;
    if (b->count / CROWD_WIDENS >= b->want) return false;
    uint32_t at = beam_place(b, near_key(distance, 0));
    for (uint32_t i = at > 0 ? at - 1 : 0; i < b->count && i <= at; i++) {
        const struct node *other = store_node(&w->v->store, beam_node(b->items[i]));
        if (graph_are_alike(w->v, &w->probe, n, other, distance)) return true;
    }
    return false;
}

static void look_at(struct walk *w, const uint32_t *ids, uint32_t count)
{
    struct vectors *v = w->v;
    const struct node *nodes[BATCH];
    float distances[BATCH];
    for (uint32_t i = 0; i < count; i++)
        nodes[i] = store_node(&v->store, ids[i]);
    graph_distances(v, &w->probe, nodes, count, distances);
    for (uint32_t i = 0; i < count; i++) {
        if (beam_may_take(&w->beam, distances[i]))
            beam_push(&w->beam, distances[i], ids[i],
                      nodes[i]->state != NODE_LINKED || !walk_passes(w, ids[i]) ||
                          (unlikely(node_has_floats(nodes[i])) &&
                           is_one_of_many(w, nodes[i], distances[i])));
        if (w->within == NULL) continue;
        float slack = graph_slack(v, &w->probe, nodes[i], distances[i], SLACK_LIKELY);
        if (distances[i] - slack > w->radius)
            w->saw_beyond = true;
        else
            nearest_push(w->within, near_key(distances[i], ids[i]));
    }
}

void walk_begin(struct walk *w, uint32_t want, uint32_t from)
{
    beam_begin(&w->beam, want);
    (void)seen_add(&w->seen, from);
    look_at(w, &from, 1);
}

/* Nodes that are compared together. */
struct batch {
    uint32_t ids[BATCH], count;
};

HOT_INLINE void batch_add(struct walk *w, struct batch *b, uint32_t id, bool wanted)
{
    b->ids[b->count] = id;
    b->count += wanted;
    if (likely(b->count < BATCH)) return;
    look_at(w, b->ids, BATCH);
    b->count = 0;
}

/* Skips a node that fails the filter, and adds those of its neighbours that pass instead. The node
 * itself is kept if an equal vector is chained to it, which may pass. */
static void hop_over(struct walk *w, uint32_t node, struct batch *b)
{
    uint32_t count;
    struct node *n = store_node(&w->v->store, node);
    const node_link *links = links_of(w->v, n, 0, &count);
    batch_add(w, b, node, n->next != NO_NODE);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t id = links[i];
        if (walk_passes(w, id)) batch_add(w, b, id, !seen_add(&w->seen, id));
    }
}

void walk_neighbours(struct walk *w, uint32_t node, uint32_t level)
{
    struct batch b;
    uint32_t count;
    const node_link *links = links_of(w->v, store_node(&w->v->store, node), level, &count);
    b.count = 0;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t id = links[i];
        bool is_new = !seen_add(&w->seen, id);
        if (unlikely(w->hop) && is_new && !walk_passes(w, id))
            hop_over(w, id, &b);
        else
            batch_add(w, &b, id, is_new);
    }
    if (b.count > 0) look_at(w, b.ids, b.count);
}

void walk_strays(struct walk *w)
{
    const struct graph *g = w->v->graph;
    struct batch b;
    b.count = 0;
    for (uint32_t i = 0; i < g->strays_count; i++) {
        uint32_t id = g->strays[i];
        batch_add(w, &b, id, !seen_add(&w->seen, id));
    }
    if (b.count > 0) look_at(w, b.ids, b.count);
}

/* Prefetches the links of the beam's next node, which will most likely be expanded next. */
static void prefetch_next_links(const struct walk *w)
{
    const struct beam *b = &w->beam;
    for (uint32_t i = b->next; i < b->count && i < b->next + 4; i++) {
        if (b->items[i] & BEAM_WALKED) continue;
        const node_link *links =
            store_links(&w->v->store, store_node(&w->v->store, beam_node(b->items[i])));
        __builtin_prefetch(links + 8);
        __builtin_prefetch(links + 24);
        return;
    }
}

bool walk_on(struct walk *w, uint32_t level)
{
    uint32_t node = beam_next(&w->beam);
    if (node == NO_NODE) return false;
    prefetch_next_links(w);
    walk_neighbours(w, node, level);
    return true;
}
