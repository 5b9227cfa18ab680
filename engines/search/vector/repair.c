/* engines/search/vector/repair.c: removed nodes are walked through until they are an eighth of the graph. Then in one pass all
 * links leave them, and they are free. Links to others stay as they are; only gaps are filled, from the neighbours of those
 * that go: choosing all anew found less.
 *
 * Choosing links for their directions can leave a node to which nobody links. So now and then all are visited from the entry,
 * and who was not reached is tied to those that were. */
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define REPAIR_DEAD_MIN 64u
#define STEP_NODES 16u

bool repair_wanted(const struct vectors *v)
{
    if (v->repair.stage != REPAIR_IDLE) return true;
    if (v->dead > 0 && v->linked == 0) return true;
    if (v->dead >= REPAIR_DEAD_MIN && v->dead > v->linked / 8) return true;
    return v->tail_count == 0 && v->unproven > v->linked / 64;
}

void repair_free(struct repair *r)
{
    seen_free(&r->reached);
    seen_free(&r->followed);
    *r = (struct repair){0};
}

static bool stays(const struct vectors *v, uint32_t id)
{
    return store_node(&v->store, id)->state != NODE_LEFT;
}

/* Neighbours of the nodes that go, by distance to `id`, into v->keys. */
static uint32_t heirs(struct vectors *v, uint32_t id, uint32_t level, const uint32_t *gone,
                      uint32_t gone_count)
{
    struct walk *w = &v->build;
    struct probe p = graph_probe(v, id, 0);
    struct nearest near = {.items = v->keys, .cap = v->keys_cap, .want = v->keys_cap - 1};
    uint32_t own_count, count;
    const uint32_t *own = links_of(v, store_node(&v->store, id), level, &own_count);
    seen_clear(&w->seen, v);
    (void)seen_add(&w->seen, id);
    for (uint32_t i = 0; i < own_count; i++)
        (void)seen_add(&w->seen, own[i]);
    for (uint32_t i = 0; i < gone_count; i++) {
        const uint32_t *links = links_of(v, store_node(&v->store, gone[i]), level, &count);
        for (uint32_t at = 0; at < count; at++) {
            const struct node *n = store_node(&v->store, links[at]);
            if (seen_add(&w->seen, links[at]) || n->state != NODE_LINKED) continue;
            float distance;
            graph_distances(v, &p, &n, 1, &distance);
            nearest_push(&near, near_key(distance, links[at]));
        }
    }
    nearest_sort(&near);
    return near.count;
}

static void mend(struct vectors *v, uint32_t id, uint32_t level)
{
    struct node *n = store_node(&v->store, id);
    uint32_t count, kept = 0, gone_count = 0;
    uint32_t *links = links_of(v, n, level, &count), *gone = v->gone;
    for (uint32_t i = 0; i < count; i++)
        if (!stays(v, links[i])) gone[gone_count++] = links[i];
    if (gone_count == 0) return;
    for (uint32_t i = 0; i < count; i++)
        if (stays(v, links[i])) links[kept++] = links[i];
    links_set_count(v, n, level, kept);
    if (n->state != NODE_LINKED) return;
    uint32_t keys_count = heirs(v, id, level, gone, gone_count);
    uint32_t chosen = graph_choose(v, v->keys, keys_count, links, kept, count);
    if (level == 0) graph_know(v, links + kept, chosen - kept, 1);
    links_set_count(v, n, level, chosen);
}

/* ---- removed nodes */

static void mend_node(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->state != NODE_LINKED && n->state != NODE_DEAD) return;
    for (uint32_t level = 0; level <= n->level; level++)
        mend(v, id, level);
    uint32_t best = v->repair.best;
    if (best == NO_NODE || n->level > store_node(&v->store, best)->level) v->repair.best = id;
}

/* Before any of them is used again: their links count no more. */
static void part_node(struct vectors *v, uint32_t id)
{
    if (store_node(&v->store, id)->state == NODE_LEFT) graph_unlink(v, id);
}

static void free_node(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->state != NODE_LEFT) return;
    node_give(v, id);
    v->dead--;
}

static void mark_node(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->state == NODE_DEAD) n->state = NODE_LEFT;
}

/* The entry goes, too: walks begin at the highest that stays. */
static void move_entry(struct vectors *v)
{
    uint32_t best = v->repair.best;
    if (stays(v, v->entry)) return;
    v->entry = best;
    v->top = best == NO_NODE ? 0 : store_node(&v->store, best)->level;
}

/* ---- who can be reached */

static void begin_reach(struct vectors *v)
{
    seen_clear(&v->repair.reached, v);
    seen_clear(&v->repair.followed, v);
    if (v->entry != NO_NODE) (void)seen_add(&v->repair.reached, v->entry);
    v->repair.moved = false;
    v->unproven = 0;
}

static void follow(struct vectors *v, uint32_t id)
{
    struct repair *r = &v->repair;
    uint32_t count;
    const uint32_t *links = links_of(v, store_node(&v->store, id), 0, &count);
    (void)seen_add(&r->followed, id);
    for (uint32_t i = 0; i < count; i++)
        if (links[i] / 64 < r->reached.words) (void)seen_add(&r->reached, links[i]);
    r->moved = true;
}

/* Follows some of those that were reached. False: all were. */
static bool reach(struct vectors *v)
{
    struct repair *r = &v->repair;
    for (uint32_t left = STEP_NODES; left > 0;) {
        if (r->at == r->reached.words) {
            if (!r->moved) return false;
            r->moved = false;
            r->at = 0;
        }
        uint64_t open = r->reached.bits[r->at] & ~r->followed.bits[r->at];
        if (open == 0) {
            r->at++;
            continue;
        }
        follow(v, r->at * 64 + (uint32_t)__builtin_ctzll(open));
        left--;
    }
    return true;
}

static void tie_node(struct vectors *v, uint32_t id)
{
    if (id / 64 >= v->repair.reached.words || seen_has(&v->repair.reached, id)) return;
    if (store_node(&v->store, id)->state == NODE_LINKED) graph_relink(v, id);
}

/* ---- stages */

/* Some nodes more of a pass over all. False: it is through. */
static bool pass(struct vectors *v, void (*each)(struct vectors *v, uint32_t id))
{
    uint64_t until = v->compared + STEP_NODES;
    for (uint32_t i = 0; i < STEP_NODES && v->compared <= until; i++) {
        uint32_t id = store_next(&v->store, v->repair.at);
        if (id == NO_NODE) return false;
        v->repair.at = id + 1;
        each(v, id);
    }
    return true;
}

static void enter(struct vectors *v, enum repair_stage stage)
{
    v->repair.stage = stage;
    v->repair.at = 0;
    if (stage == REPAIR_REACH) begin_reach(v);
    if (stage == REPAIR_IDLE) repair_free(&v->repair);
}

void repair_step(struct vectors *v)
{
    v->compared += STEP_NODES;
    switch (v->repair.stage) {
    case REPAIR_IDLE:
        v->repair.best = NO_NODE;
        enter(v, v->dead > 0 ? REPAIR_MARK : REPAIR_REACH);
        return;
    case REPAIR_MARK:
        if (!pass(v, mark_node)) enter(v, REPAIR_MEND);
        return;
    case REPAIR_MEND:
        if (pass(v, mend_node)) return;
        move_entry(v);
        enter(v, REPAIR_PART);
        return;
    case REPAIR_PART:
        if (!pass(v, part_node)) enter(v, REPAIR_FREE);
        return;
    case REPAIR_FREE:
        if (!pass(v, free_node)) enter(v, REPAIR_REACH);
        return;
    case REPAIR_REACH:
        if (!reach(v)) enter(v, REPAIR_TIE);
        return;
    case REPAIR_TIE:
        if (pass(v, tie_node)) return;
        strays_sift(v);
        enter(v, REPAIR_IDLE);
        return;
    }
}
