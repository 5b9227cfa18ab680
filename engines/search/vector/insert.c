/* engines/search/vector/insert.c: inserts nodes into the graph. Each member links the nodes of its
 * own tail, one at a time, in steps of a few µs. Until the last step the node stays in the tail,
 * where searches find it. It gets its own links on all levels before any node links to it, so a
 * traversal that reaches it can continue. */
#include <math.h>

#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"

#define STEP_WALKED 4u
/* Exact rescoring can order up to this many neighbours whose codes are indistinguishable. A node
 * with more needs its floats. */
#define CROWD 8u

/* ---- links of one level */

/* Selects the links of node `id` on one level, from the nodes that the search of that level
 * found. */
static void choose_links(struct vectors *v, uint32_t id, uint32_t level)
{
    const struct beam *b = &v->build.beam;
    uint32_t keys_count = 0;
    for (uint32_t i = 0; i < b->count; i++) {
        uint32_t other = beam_node(b->items[i]);
        if (other == id || store_node(&v->store, other)->state != NODE_LINKED) continue;
        v->keys[keys_count++] = (b->items[i] >> 32 << 32) | other;
        if (keys_count == v->keys_cap) break;
    }
    struct node *n = store_node(&v->store, id);
    uint32_t count = graph_choose(v, v->keys, keys_count, v->links, 0, v->opts.m);
    node_lock(n);
    /* A relinked node keeps as many old links as fit. They may be the only way out of its cluster
     * of near-duplicates. */
    uint32_t old = v->insert.id == id && v->insert.again ? links_read(v, n, level, v->gone) : 0;
    links_write(v, n, level, v->links, count);
    for (uint32_t i = 0; i < old; i++)
        (void)links_add(v, n, level, v->gone[i]);
    node_unlock(n);
}

static void begin_level(struct vectors *v, uint32_t id, uint32_t from)
{
    seen_clear(&v->build.seen, v);
    (void)seen_add(&v->build.seen, id);
    walk_begin(&v->build, v->opts.ef_construction, from);
}

void graph_relink(struct vectors *v, uint32_t id)
{
    uint32_t entry = v->graph->entry;
    if (id == entry || entry == NO_NODE) return;
    v->build.probe = graph_probe(v, id, 2u * v->opts.m + 1);
    /* Searching from the entry point is slower, but guarantees that every node found is
     * reachable. */
    begin_level(v, id, entry);
    while (walk_on(&v->build, 0)) {
    }
    choose_links(v, id, 0);
    graph_tie_in(v, id);
}

/* ---- levels */

/* Picks a node's level pseudo-randomly, seeded by its vector. Equal vectors so get the same level,
 * and find each other on it. */
static uint8_t level_of(const struct vectors *v, const struct node *n)
{
    struct rng r;
    const float sizes[] = {n->scale, n->norm};
    rng_seed(&r, v->opts.seed ^ crc64(crc64(0, sizes, sizeof sizes), n->code, v->codec.bytes));
    double chance = (double)(rng_next(&r) >> 11) * 0x1p-53;
    double level = -log(1 - chance) / log(v->opts.m);
    return level < LEVEL_MAX ? (uint8_t)level : LEVEL_MAX;
}

static size_t upper_bytes(const struct vectors *v, uint32_t level)
{
    return sizeof(uint32_t) * level * (v->opts.m + 1u);
}

void graph_raise(struct vectors *v, struct node *n, uint8_t level)
{
    if (level == 0) return;
    n->upper = mem_zalloc(MEM_ENGINE, upper_bytes(v, level));
    n->marks |= level & MARK_LEVEL;
    v->store.bytes += upper_bytes(v, level);
}

void graph_strip(struct vectors *v, struct node *n)
{
    floats_drop(v, n);
    if (n->upper == NULL) return;
    mem_free(MEM_ENGINE, (void *)(uintptr_t)n->upper, upper_bytes(v, node_level(n)));
    v->store.bytes -= upper_bytes(v, node_level(n));
    n->upper = NULL;
    n->marks &= (uint8_t)~MARK_LEVEL;
}

/* ---- Inserting one node. */

void heir_offer(struct vectors *v, uint32_t id)
{
    struct graph *g = v->graph;
    const struct store *s = &v->store;
    if (g->heir == NO_NODE || node_level(store_node(s, id)) > node_level(store_node(s, g->heir)))
        g->heir = id;
}

/* Moves a fully linked node from the tail into the graph. The caller holds the graph's lock. */
static void admit(struct vectors *v, uint32_t id)
{
    struct graph *g = v->graph;
    struct node *n = store_node(&v->store, id);
    n->state = NODE_LINKED;
    heir_offer(v, id);
    if (g->linked++ == 0 || g->entry == NO_NODE ||
        node_level(n) > node_level(store_node(&v->store, g->entry)))
        g->entry = id;
    tail_remove(v, id);
    tail_depart(v, id);
}

/* Makes the node the graph's first node and entry point, unless another member has just added
 * one. */
static void found_graph(struct vectors *v, uint32_t id)
{
    struct graph *g = v->graph;
    struct node *n = store_node(&v->store, id);
    pthread_mutex_lock(&g->lock);
    if (g->entry == NO_NODE && g->restore_stage == RESTORE_NONE) {
        graph_raise(v, n, level_of(v, n));
        admit(v, id);
        /* Once a graph exists, members with short tails must link their nodes too. */
        graph_wake_all(g);
    }
    pthread_mutex_unlock(&g->lock);
}

void insert_stop(struct vectors *v)
{
    if (v->insert.id != NO_NODE) graph_leave(v->graph, v->insert.epoch);
    v->insert.id = NO_NODE;
}

static void begin(struct vectors *v, uint32_t id, bool again)
{
    struct insert *i = &v->insert;
    struct node *n = store_node(&v->store, id);
    *i = (struct insert){.id = id, .epoch = graph_enter(v->graph), .first = !again, .again = again};
    uint32_t entry = v->graph->entry;
    if (entry == NO_NODE || (again && n->state != NODE_LINKED)) {
        insert_stop(v);
        if (!again) found_graph(v, id);
        return;
    }
    uint8_t level = again ? 0 : level_of(v, n);
    uint8_t top = (uint8_t)node_level(store_node(&v->store, entry));
    i->level = i->top = level < top ? level : top;
    v->build.probe = graph_probe(v, id, 2u * v->opts.m + 1);
    begin_level(v, id, graph_descend(v, &v->build.probe, entry, level));
    graph_raise(v, n, level);
}

void insert_again(struct vectors *v, uint32_t id)
{
    insert_prepare(v);
    begin(v, id, true);
}

static void end(struct vectors *v)
{
    uint32_t id = v->insert.id;
    struct node *n = store_node(&v->store, id);
    v->graph->unproven++;
    if (n->state == NODE_TAIL) { /* The node may have been removed meanwhile. */
        if (n->known == 0) graph_tie_in(v, id);
        pthread_mutex_lock(&v->graph->lock);
        admit(v, id);
        pthread_mutex_unlock(&v->graph->lock);
    }
    if (n->known <= 1) stray_add(v, id);
    insert_stop(v);
}

static bool is_crowded(struct vectors *v, const struct node *n)
{
    const struct beam *b = &v->build.beam;
    return !node_has_floats(n) && b->count > CROWD &&
           graph_is_blurred(v, &v->build.probe, store_node(&v->store, beam_node(b->items[CROWD])));
}

/* Selects the node's links on a level, once the search of that level has ended. */
static void choose(struct vectors *v)
{
    struct insert *i = &v->insert;
    struct node *n = store_node(&v->store, i->id);
    if (i->first && n->state == NODE_TAIL && twin_join(v, i->id, &v->build.beam)) {
        graph_strip(v, n);
        insert_stop(v);
        return;
    }
    if (is_crowded(v, n) && floats_fetch(v, n)) {
        begin_level(v, i->id, beam_node(v->build.beam.items[0]));
        return;
    }
    i->first = false;
    choose_links(v, i->id, i->level);
    if (i->level == 0) {
        i->stage = INSERT_BACK;
        return;
    }
    i->level--;
    begin_level(v, i->id, beam_node(v->build.beam.items[0]));
}

/* Adds the reverse link from one neighbour. After a level's last neighbour, it moves to the level
 * above. */
static void back(struct vectors *v)
{
    struct insert *i = &v->insert;
    uint32_t count;
    const node_link *links = links_of(v, store_node(&v->store, i->id), i->level, &count);
    if (i->at < count) {
        graph_link_back(v, links[i->at++], i->id, i->level);
        return;
    }
    i->at = 0;
    if (i->level++ == i->top) end(v);
}

void insert_step(struct vectors *v)
{
    insert_prepare(v);
    if (v->insert.id == NO_NODE) {
        begin(v, v->tail[v->tail_count - 1], false);
        return;
    }
    if (v->insert.stage == INSERT_BACK) {
        back(v);
        return;
    }
    for (uint32_t walked = 0; walked < STEP_WALKED; walked++)
        if (!walk_on(&v->build, v->insert.level)) {
            choose(v);
            return;
        }
}

/* ---- The working memory, which is allocated with the first node. */

void insert_prepare(struct vectors *v)
{
    uint32_t most = 2u * v->opts.m + 2;
    if (v->probes != NULL) return;
    v->recent = mem_alloc(MEM_ENGINE, sizeof *v->recent * RECENT_MAX);
    v->links = mem_alloc(MEM_ENGINE, sizeof *v->links * most);
    v->probes = mem_alloc_aligned(MEM_ENGINE, 64, (size_t)most * v->codec.width);
    v->chosen = mem_alloc(MEM_ENGINE, sizeof *v->chosen * most);
    v->gone = mem_alloc(MEM_ENGINE, sizeof *v->gone * most);
    v->keys_cap = (v->opts.ef_construction > most ? v->opts.ef_construction : most) + 1;
    v->keys = mem_alloc(MEM_ENGINE, sizeof *v->keys * v->keys_cap);
}

void insert_free(struct vectors *v)
{
    uint32_t most = 2u * v->opts.m + 2;
    mem_free_aligned(MEM_ENGINE, v->probes, 64, (size_t)most * v->codec.width);
    mem_free(MEM_ENGINE, v->chosen, sizeof *v->chosen * most);
    mem_free(MEM_ENGINE, v->gone, sizeof *v->gone * most);
    mem_free(MEM_ENGINE, v->keys, sizeof *v->keys * v->keys_cap);
    mem_free(MEM_ENGINE, v->links, sizeof *v->links * most);
    mem_free(MEM_ENGINE, v->recent, sizeof *v->recent * RECENT_MAX);
    beam_free(&v->build.beam);
    seen_free(&v->build.seen);
}
