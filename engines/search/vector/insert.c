/* engines/search/vector/insert.c: nodes of the tail come into the graph, one at a time, in steps of some µs. Until the last step
 * the node stays in the tail, where searches find it. */
#include <math.h>

#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"

#define STEP_WALKED 4u
#define CROWD 8u /* so many blurred neighbours are put in order by rescoring; more need floats */

/* ---- links of one level */

/* The links of `id` at a level, from what a walk there found. */
static void choose_links(struct vectors *v, uint32_t id, uint32_t level)
{
    const struct beam *b = &v->build.beam;
    uint32_t keys_count = 0, count;
    for (uint32_t i = 0; i < b->count; i++) {
        uint32_t other = beam_node(b->items[i]);
        if (store_node(&v->store, other)->state != NODE_LINKED) continue;
        v->keys[keys_count++] = (b->items[i] >> 32 << 32) | other;
        if (keys_count == v->keys_cap) break;
    }
    struct node *n = store_node(&v->store, id);
    uint32_t *links = links_of(v, n, level, &count);
    count = graph_choose(v, v->keys, keys_count, links, 0, v->opts.m);
    if (level == 0) graph_know(v, links, count, 1);
    links_set_count(v, n, level, count);
}

static void begin_level(struct vectors *v, uint32_t id, uint32_t from)
{
    seen_clear(&v->build.seen, v);
    (void)seen_add(&v->build.seen, id);
    walk_begin(&v->build, v->opts.ef_construction, from);
}

/* Its neighbours may all prefer others. Then it goes between the nearest of them and one that that links to: whoever was reached
 * that way still is. */
static void tie_in(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->links == 0) return;
    uint32_t *links = store_links(&v->store, n);
    struct node *near = store_node(&v->store, links[0]);
    uint32_t *near_links = store_links(&v->store, near);
    n->known++;
    if (near->links < links_most(v, 0)) {
        near_links[near->links++] = id;
        return;
    }
    assert(n->links < links_most(v, 0)); /* half of them are chosen at first */
    links[n->links++] = near_links[near->links - 1];
    near_links[near->links - 1] = id;
}

void graph_relink(struct vectors *v, uint32_t id)
{
    if (id == v->entry) return;
    v->build.probe = graph_probe(v, id, 2u * v->opts.m + 1);
    graph_unlink(v, id);
    /* From the entry itself, though the way is longer: all that is found can be reached. */
    begin_level(v, id, v->entry);
    while (walk_on(&v->build, 0)) {
    }
    choose_links(v, id, 0);
    tie_in(v, id);
}

/* ---- levels */

/* By chance, but the same for the same vector: twins meet on the highest level of the first. */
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
    n->level = level & LEVEL_MAX;
    if (level == 0) return;
    n->upper = mem_zalloc(MEM_ENGINE, upper_bytes(v, level));
    v->store.bytes += upper_bytes(v, level);
}

void graph_strip(struct vectors *v, struct node *n)
{
    floats_drop(v, n);
    if (n->upper == NULL) return;
    mem_free(MEM_ENGINE, n->upper, upper_bytes(v, n->level));
    v->store.bytes -= upper_bytes(v, n->level);
    n->upper = NULL;
    n->level = 0;
}

/* ---- one node */

static void begin(struct vectors *v, uint32_t id)
{
    struct insert *i = &v->insert;
    struct node *n = store_node(&v->store, id);
    uint8_t level = level_of(v, n);
    *i = (struct insert){.id = id, .level = level, .first = true, .stage = INSERT_WALK};
    if (level > v->top) i->level = (uint8_t)v->top;
    v->build.probe = graph_probe(v, id, 2u * v->opts.m + 1);
    begin_level(v, id, graph_descend(v, &v->build.probe, level));
    graph_raise(v, n, level);
}

static void end(struct vectors *v)
{
    uint32_t id = v->insert.id;
    struct node *n = store_node(&v->store, id);
    v->insert = (struct insert){.id = NO_NODE};
    v->unproven++;
    if (n->state == NODE_DEAD) return; /* removed meanwhile */
    tail_remove(v, id);
    n->state = NODE_LINKED;
    v->linked++;
    if (n->known <= 1) stray_add(v, id);
    if (n->known == 0) tie_in(v, id);
    if (v->entry != NO_NODE && n->level <= v->top) return;
    v->entry = id;
    v->top = n->level;
}

static bool is_crowded(struct vectors *v, const struct node *n)
{
    const struct beam *b = &v->build.beam;
    return !n->has_floats && b->count > CROWD &&
           graph_is_blurred(v, &v->build.probe, store_node(&v->store, beam_node(b->items[CROWD])));
}

/* The walk of a level is through. */
static void choose(struct vectors *v)
{
    struct insert *i = &v->insert;
    struct node *n = store_node(&v->store, i->id);
    if (i->first && n->state == NODE_TAIL && twin_join(v, i->id, &v->build.beam)) {
        graph_strip(v, n);
        i->id = NO_NODE;
        return;
    }
    if (is_crowded(v, n) && floats_fetch(v, n)) {
        begin_level(v, i->id, beam_node(v->build.beam.items[0]));
        return;
    }
    i->first = false;
    choose_links(v, i->id, i->level);
    i->stage = INSERT_BACK;
    i->at = 0;
}

/* One neighbour links back; after the last, the level below. */
static void back(struct vectors *v)
{
    struct insert *i = &v->insert;
    uint32_t count;
    const uint32_t *links = links_of(v, store_node(&v->store, i->id), i->level, &count);
    if (i->at < count) {
        graph_link_back(v, links[i->at++], i->id, i->level);
        return;
    }
    if (i->level == 0) {
        end(v);
        return;
    }
    i->level--;
    i->stage = INSERT_WALK;
    begin_level(v, i->id, beam_node(v->build.beam.items[0]));
}

void insert_step(struct vectors *v)
{
    if (v->probes == NULL) insert_prepare(v);
    if (v->insert.id == NO_NODE) {
        uint32_t id = v->tail[v->tail_count - 1];
        if (v->entry != NO_NODE) {
            begin(v, id);
            return;
        }
        v->insert.id = id;
        graph_raise(v, store_node(&v->store, id), level_of(v, store_node(&v->store, id)));
        end(v);
        return;
    }
    v->build.probe.node =
        store_node(&v->store, v->insert.id); /* the first chunk moves as it grows */
    seen_grow(&v->build.seen, v);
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

/* ---- what it takes beside the nodes, from the first one on */

void insert_prepare(struct vectors *v)
{
    uint32_t most = 2u * v->opts.m + 2;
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
    beam_free(&v->build.beam);
    seen_free(&v->build.seen);
}
