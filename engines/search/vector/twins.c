/* engines/search/vector/twins.c: equal vectors. The first is a node of the graph, the others hang on it in a chain: else
 * a thousand equal nodes would fill every walk that comes near, and nobody would get past them. */
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"

/* Equal codes do not make equal vectors: the floats decide, if they can be read. */
static bool is_equal(struct vectors *v, struct node *a, struct node *b)
{
    if (a->scale != b->scale || a->norm != b->norm || memcmp(a->code, b->code, v->codec.bytes) != 0)
        return false;
    bool had_a = a->has_floats, had_b = b->has_floats;
    if (!floats_fetch(v, a) || !floats_fetch(v, b)) return true;
    if (memcmp(floats_of(v, a), floats_of(v, b), sizeof(float) * v->floats_width) != 0)
        return false;
    if (!had_a) floats_drop(v, a);
    if (!had_b) floats_drop(v, b);
    return true;
}

static uint32_t *before_of(const struct vectors *v, uint32_t id)
{
    return &store_rest(&v->store, store_node(&v->store, id))->before;
}

bool twin_join(struct vectors *v, uint32_t id, const struct beam *near)
{
    struct node *n = store_node(&v->store, id);
    for (uint32_t i = 0; i < near->count && i < TWIN_PLACES; i++) {
        uint32_t head = beam_node(near->items[i]);
        struct node *h = store_node(&v->store, head);
        if (h->state != NODE_LINKED || !is_equal(v, h, n)) continue;
        tail_remove(v, id);
        n->state = NODE_TWIN;
        *before_of(v, id) = head;
        n->next = h->next;
        if (h->next != NO_NODE) *before_of(v, h->next) = id;
        h->next = id;
        return true;
    }
    return false;
}

void twin_leave(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    assert(n->state == NODE_TWIN);
    store_node(&v->store, *before_of(v, id))->next = n->next;
    if (n->next != NO_NODE) *before_of(v, n->next) = *before_of(v, id);
    node_give(v, id);
}

bool twin_inherit(struct vectors *v, uint32_t head)
{
    struct node *h = store_node(&v->store, head);
    uint32_t heir = h->next;
    if (heir == NO_NODE) return false;
    store_move(&v->store, heir, head);
    twin_leave(v, heir);
    return true;
}
