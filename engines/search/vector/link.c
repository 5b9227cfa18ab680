/* engines/search/vector/link.c: chooses and maintains the links between nodes.
 *
 * Neighbour selection compares quantized codes on both sides of each test. Mixing in an exact
 * vector would add a rounding difference, which alone would decide among near-equal vectors. An
 * equal distance does not count as nearer. Otherwise thousands of equal vectors would link only to
 * each other, and no search would get out of them. */
#include "engines/search/vector/graph.h"

#define LOCKS 1021u

/* ---- lists of links */

/* Striped node locks, shared by all graphs. */
static struct {
    _Alignas(64) pthread_mutex_t mutex;
} locks[LOCKS];

static __attribute__((constructor)) void init_locks(void)
{
    for (uint32_t i = 0; i < LOCKS; i++)
        pthread_mutex_init(&locks[i].mutex, NULL);
}

void node_lock(const struct node *n)
{
    pthread_mutex_lock(&locks[(uintptr_t)n / 64 % LOCKS].mutex);
}

void node_unlock(const struct node *n)
{
    pthread_mutex_unlock(&locks[(uintptr_t)n / 64 % LOCKS].mutex);
}

static void set_count(const struct vectors *v, struct node *n, uint32_t level, uint32_t count)
{
    if (level == 0)
        n->links = (uint16_t)count;
    else
        n->upper[(size_t)(level - 1) * (v->opts.m + 1u)] = count;
}

/* Adjusts a node's count of incoming links. A count that reaches UINT16_MAX stays there, so it
 * never looks as if the last link were lost. */
static void know(struct vectors *v, uint32_t id, int32_t more)
{
    struct node *n = store_node(&v->store, id);
    uint16_t known = n->known;
    while (known < UINT16_MAX &&
           !atomic_compare_exchange_weak(&n->known, &known, (uint16_t)(known + more)))
        continue;
}

static bool has(const uint32_t *ids, uint32_t count, uint32_t id)
{
    for (uint32_t i = 0; i < count; i++)
        if (ids[i] == id) return true;
    return false;
}

static bool links_have(const node_link *links, uint32_t count, uint32_t id)
{
    for (uint32_t i = 0; i < count; i++)
        if (links[i] == id) return true;
    return false;
}

uint32_t links_read(const struct vectors *v, struct node *n, uint32_t level, uint32_t *out)
{
    uint32_t count;
    const node_link *links = links_of(v, n, level, &count);
    for (uint32_t i = 0; i < count; i++)
        out[i] = links[i];
    return count;
}

void links_write(struct vectors *v, struct node *n, uint32_t level, const uint32_t *ids,
                 uint32_t count)
{
    uint32_t old;
    node_link *links = links_of(v, n, level, &old);
    for (uint32_t i = 0; level == 0 && i < count; i++)
        if (!links_have(links, old, ids[i])) know(v, ids[i], 1);
    for (uint32_t i = 0; level == 0 && i < old; i++)
        if (!has(ids, count, links[i])) know(v, links[i], -1);
    for (uint32_t i = 0; i < count; i++)
        atomic_store_explicit(&links[i], ids[i], memory_order_release);
    set_count(v, n, level, count);
}

bool links_add(struct vectors *v, struct node *n, uint32_t level, uint32_t id)
{
    uint32_t count;
    node_link *links = links_of(v, n, level, &count);
    if (count == links_most(v, level) || links_have(links, count, id)) return false;
    atomic_store_explicit(&links[count], id, memory_order_release);
    set_count(v, n, level, count + 1);
    if (level == 0) know(v, id, 1);
    return true;
}

/* ---- Choosing neighbours. */

static bool is_nearer_to_one(struct vectors *v, const struct node *n, float distance,
                             const struct probe *chosen, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        float between;
        graph_distances(v, &chosen[i], &n, 1, &between);
        if (between <= distance) return true;
    }
    return false;
}

uint32_t graph_choose(struct vectors *v, const uint64_t *keys, uint32_t keys_count, uint32_t *links,
                      uint32_t count, uint32_t most)
{
    struct probe *chosen = v->chosen;
    for (uint32_t i = 0; i < count; i++)
        chosen[i] = graph_probe(v, links[i], i + 1);
    for (uint32_t i = 0; i < keys_count && count < most; i++) {
        uint32_t id = (uint32_t)keys[i];
        const struct node *n = store_node(&v->store, id);
        if (is_nearer_to_one(v, n, near_distance(keys[i]), chosen, count)) continue;
        chosen[count] = graph_probe(v, id, count + 1);
        links[count++] = id;
    }
    return count;
}

/* ---- Linking nodes. */

static void sort(uint64_t *keys, uint32_t count)
{
    for (uint32_t i = 1; i < count; i++) {
        uint64_t key = keys[i];
        uint32_t at = i;
        for (; at > 0 && keys[at - 1] > key; at--)
            keys[at] = keys[at - 1];
        keys[at] = key;
    }
}

/* Keeps only those of graph.strays that are still linked and have at most one incoming link. The
 * caller holds the graph's lock. */
static void sift(struct vectors *v)
{
    struct graph *g = v->graph;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < g->strays_count; i++) {
        const struct node *n = store_node(&v->store, g->strays[i]);
        if (n->state == NODE_LINKED && n->known <= 1) g->strays[kept++] = g->strays[i];
    }
    g->strays_count = kept;
}

void strays_sift(struct vectors *v)
{
    pthread_mutex_lock(&v->graph->lock);
    sift(v);
    pthread_mutex_unlock(&v->graph->lock);
}

void stray_add(struct vectors *v, uint32_t id)
{
    struct graph *g = v->graph;
    pthread_mutex_lock(&g->lock);
    if (store_node(&v->store, id)->state == NODE_LINKED &&
        !links_have(g->strays, g->strays_count, id)) {
        if (g->strays_count == STRAYS_MAX) sift(v);
        if (g->strays_count < STRAYS_MAX) {
            g->strays[g->strays_count] = id;
            g->strays_count++;
        }
    }
    pthread_mutex_unlock(&g->lock);
}

void node_bury(struct vectors *v, uint32_t id)
{
    struct graph *g = v->graph;
    g->linked--;
    g->dead++;
    g->unproven++;
    store_node(&v->store, id)->state = NODE_DEAD;
    if (links_have(g->strays, g->strays_count, id)) sift(v);
}

/* Returns the number of incoming links that `id` would have if it stayed in the list being rebuilt.
 * All candidates except `to` are in that list now. */
static uint32_t known_with(const struct vectors *v, uint32_t id, uint32_t to)
{
    return store_node(&v->store, id)->known + (uint32_t)(id == to);
}

/* Keeps the links to nodes in `keys` that would otherwise lose their last incoming link. If the
 * list is full, they replace the farthest links. `to` is exempt: it is new, and other nodes will
 * link to it. */
static uint32_t keep_unknown(struct vectors *v, const uint64_t *keys, uint32_t keys_count,
                             uint32_t to, uint32_t *links, uint32_t count)
{
    uint32_t last = count;
    for (uint32_t i = 0; i < keys_count; i++) {
        uint32_t id = (uint32_t)keys[i], known = known_with(v, id, to);
        if (id == to || known > 2) continue;
        bool stays = has(links, count, id);
        if (known == 1 || !stays) stray_add(v, id);
        if (known == 2 || stays) continue;
        if (count < links_most(v, 0)) {
            links[count++] = id;
            continue;
        }
        while (last > 0 && known_with(v, links[last - 1], to) == 1)
            last--;
        if (last == 0) break;
        links[--last] = id;
    }
    return count;
}

static void choose_anew(struct vectors *v, uint32_t from, uint32_t to, uint32_t level)
{
    struct node *n = store_node(&v->store, from);
    uint32_t *links = v->links, count = links_read(v, n, level, links);
    if (has(links, count, to)) return;
    struct probe p = graph_probe(v, from, 0);
    uint64_t *keys = v->keys;
    for (uint32_t i = 0; i <= count; i++) {
        uint32_t id = i < count ? links[i] : to;
        const struct node *other = store_node(&v->store, id);
        float distance;
        graph_distances(v, &p, &other, 1, &distance);
        keys[i] = near_key(distance, id);
    }
    sort(keys, count + 1);
    uint32_t chosen = graph_choose(v, keys, count + 1, links, 0, links_most(v, level));
    if (level == 0) chosen = keep_unknown(v, keys, count + 1, to, links, chosen);
    links_write(v, n, level, links, chosen);
}

void graph_link_back(struct vectors *v, uint32_t from, uint32_t to, uint32_t level)
{
    struct node *n = store_node(&v->store, from);
    node_lock(n);
    if (!links_add(v, n, level, to)) choose_anew(v, from, to, level);
    node_unlock(n);
}

/* If the neighbour's list is full, the node takes over one of its links and links to that link's
 * old target, so that everything stays reachable. */
void graph_tie_in(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->links == 0) return;
    struct node *near = store_node(&v->store, store_links(&v->store, n)[0]);
    uint32_t displaced = NO_NODE;
    node_lock(near);
    uint32_t count = links_read(v, near, 0, v->links);
    if (!has(v->links, count, id) && !links_add(v, near, 0, id)) {
        displaced = v->links[count - 1];
        v->links[count - 1] = id;
        links_write(v, near, 0, v->links, count);
    }
    node_unlock(near);
    if (displaced == NO_NODE || store_node(&v->store, displaced)->state == NODE_LEFT) return;
    node_lock(n);
    (void)links_add(v, n, 0, displaced);
    node_unlock(n);
}
