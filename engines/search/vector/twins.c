/* engines/search/vector/twins.c: equal vectors ("twins"). Only the first is linked into the graph,
 * and the others are chained to it. Otherwise a thousand equal nodes would fill the beam of every
 * search that comes near them, and the search would get stuck. A chain may have nodes of several
 * members, so it is read and changed under the graph's lock. */
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"

/* Different vectors can have equal codes, so the hashes of the floats must match too. */
static bool is_equal(const struct vectors *v, const struct node *a, const struct node *b)
{
    return a->scale == b->scale && a->norm == b->norm &&
           store_rest(&v->store, a)->likeness == store_rest(&v->store, b)->likeness &&
           memcmp(a->code, b->code, v->codec.bytes) == 0;
}

static uint32_t *before_of(const struct vectors *v, uint32_t id)
{
    return &store_rest(&v->store, store_node(&v->store, id))->before;
}

static bool hang_on(struct vectors *v, uint32_t id, uint32_t head)
{
    struct node *n = store_node(&v->store, id), *h = store_node(&v->store, head);
    pthread_mutex_lock(&v->graph->lock);
    bool is_linked = h->state == NODE_LINKED;
    if (is_linked) {
        tail_remove(v, id);
        n->state = NODE_TWIN;
        *before_of(v, id) = head;
        n->next = h->next;
        if (h->next != NO_NODE) *before_of(v, h->next) = id;
        h->next = id;
        tail_depart(v, id);
    }
    pthread_mutex_unlock(&v->graph->lock);
    return is_linked;
}

bool twin_join(struct vectors *v, uint32_t id, const struct beam *near)
{
    const struct node *n = store_node(&v->store, id);
    for (uint32_t i = 0; i < near->count && i < TWIN_PLACES; i++) {
        uint32_t head = beam_node(near->items[i]);
        if (is_equal(v, store_node(&v->store, head), n) && hang_on(v, id, head)) return true;
    }
    return false;
}

void twin_remove(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    bool is_twin = n->state == NODE_TWIN;
    uint32_t head = id;
    pthread_mutex_lock(&v->graph->lock);
    if (is_twin) {
        /* If the chain is empty afterwards, this predecessor is the chain's head. */
        head = *before_of(v, id);
        store_node(&v->store, head)->next = n->next;
        if (n->next != NO_NODE) *before_of(v, n->next) = head;
    } else {
        n->marks |= MARK_HOLLOW;
    }
    const struct node *h = store_node(&v->store, head);
    if (node_is_hollow(h) && h->next == NO_NODE) node_bury(v, head);
    pthread_mutex_unlock(&v->graph->lock);
    if (is_twin) node_give(v, id);
}
