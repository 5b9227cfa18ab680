/* engines/search/vector/trace.c: traverses the HNSW graph as a search does, and records the path.
 * It runs on the shard's thread. On upper layers it uses a beam of one node, which equals the
 * greedy descent of graph_descend(). On layer 0 the beam's width is ef. */
#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"
#include "engines/search/vector/inspect.h"
#include "shard/base/mem.h"

struct tracer {
    struct walk walk;
    struct vector_trace *out;
    uint32_t nodes[TRACE_STEPS_MAX]; /* The node of each step. */
    uint32_t layer, first;           /* The layer being walked, and its first step. */
};

/* Returns the node's step on the current layer, and adds one if there is none. Returns NULL if the
 * trace is full. */
static struct vector_step *step_of(struct tracer *t, uint32_t id, int32_t from)
{
    struct vectors *v = t->walk.v;
    for (uint32_t i = t->first; i < t->out->count; i++)
        if (t->nodes[i] == id) return &t->out->steps[i];
    if (t->out->count == TRACE_STEPS_MAX) return NULL;
    const struct node *n = store_node(&v->store, id);
    struct vector_step *s = &t->out->steps[t->out->count];
    t->nodes[t->out->count++] = id;
    *s = (struct vector_step){.doc = store_doc(&v->store, id),
                              .seat = store_seat(&v->store, id),
                              .from = from,
                              .layer = t->layer,
                              .removed = n->state != NODE_LINKED || node_is_hollow(n)};
    graph_distances(v, &t->walk.probe, &n, 1, &s->distance);
    return s;
}

/* Returns the earliest followed step of this layer that links to the node, which is the one that brought it into the beam. */
static int32_t finder_of(const struct tracer *t, uint32_t id)
{
    struct vectors *v = t->walk.v;
    for (uint32_t i = t->first; i < t->out->count; i++) {
        uint32_t count;
        const node_link *links = links_of(v, store_node(&v->store, t->nodes[i]), t->layer, &count);
        for (uint32_t k = 0; k < count && t->out->steps[i].followed; k++)
            if (links[k] == id) return (int32_t)i;
    }
    return -1;
}

/* Searches one layer from the node `start`, which is step `from` of the layer above. Returns the
 * nearest step that it expanded. */
static int32_t walk_layer(struct tracer *t, uint32_t start, int32_t from, uint32_t width)
{
    struct vectors *v = t->walk.v;
    struct vector_step *steps = t->out->steps, *best = NULL, *s;
    t->first = t->out->count;
    seen_clear(&t->walk.seen, v);
    walk_begin(&t->walk, width, start);
    if (t->layer == 0) walk_strays(&t->walk);
    (void)step_of(t, start, from);
    for (uint32_t id; (id = beam_next(&t->walk.beam)) != NO_NODE &&
                      (s = step_of(t, id, finder_of(t, id))) != NULL;) {
        uint32_t count;
        const node_link *links = links_of(v, store_node(&v->store, id), t->layer, &count);
        s->followed = true;
        if (best == NULL || s->distance < best->distance) best = s;
        /* Layer 0 compares thousands of nodes, so only the upper layers list the neighbours that
         * were compared but not expanded. */
        for (uint32_t k = 0; k < count && t->layer > 0 && t->out->count < TRACE_STEPS_MAX / 2; k++)
            (void)step_of(t, links[k], (int32_t)(s - steps));
        walk_neighbours(&t->walk, id, t->layer);
    }
    return best != NULL ? (int32_t)(best - steps) : -1;
}

static void walk_layers(struct tracer *t, uint32_t entry, uint32_t ef)
{
    struct vectors *v = t->walk.v;
    int32_t best = -1;
    for (uint32_t layers = node_level(store_node(&v->store, entry)) + 1; layers > 0; layers--) {
        t->layer = layers - 1;
        best = walk_layer(t, best < 0 ? entry : t->nodes[best], best, t->layer == 0 ? ef : 1);
    }
    beam_free(&t->walk.beam);
    seen_free(&t->walk.seen);
}

enum rc vectors_trace(struct vectors *v, struct bytes blob, uint32_t ef, struct vector_trace *out)
{
    size_t x_bytes = sizeof(double) * v->opts.dim,
           room_bytes = sizeof(float) * (v->floats_width + v->codec.width);
    double norm, *x = mem_alloc(MEM_EXEC, x_bytes);
    float *room = mem_alloc(MEM_EXEC, room_bytes);
    enum rc rc = blob_read(v->opts.type, v->opts.dim, blob, x, &norm);
    struct graph *g = v->graph;
    uint32_t epoch = graph_enter(g), entry = g->entry;
    centre_choose(v);
    *out = (struct vector_trace){.vectors = g->count, .linked = g->linked, .m = v->opts.m};
    if (rc == RC_OK && entry != NO_NODE && g->count > v->few && !g->is_closed &&
        vectors_backlog(v) == 0) {
        struct tracer t = {.walk.v = v, .out = out};
        graph_query(v, x, norm, room, &t.walk.probe);
        walk_layers(&t, entry, ef);
    }
    graph_leave(g, epoch);
    mem_free(MEM_EXEC, room, room_bytes);
    mem_free(MEM_EXEC, x, x_bytes);
    return rc;
}
