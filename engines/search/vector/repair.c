/* engines/search/vector/repair.c: repairs the graph. Searches pass through removed nodes until
 * those are an eighth of the graph. One sweep then removes all links to them, and frees them. Other
 * links stay as they are. Only the gaps are filled, from the neighbours of the removed nodes,
 * because selecting all links again gave lower recall.
 *
 * HNSW's neighbour selection can leave a node without an incoming link. So from time to time all
 * nodes are visited from the entry point, and those that were not reached are linked to those that
 * were.
 *
 * One member at a time does a step, for all members' nodes, while the others search and link. So a
 * repair waits twice for operations that began earlier: after marking, since they may still link to
 * a marked node, and before freeing, since they may still visit one. */
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define REPAIR_DEAD_MIN 64u
#define STEP_NODES 16u
/* A repair takes about a step for each node, so the graph grows by a few percent meanwhile. */
#define STEPS_PER_INSERT 64u

static bool has_many_dead(const struct graph *g)
{
    uint32_t dead = g->dead, linked = g->linked;
    return (dead > 0 && linked == 0) || (dead >= REPAIR_DEAD_MIN && dead > linked / 8);
}

static bool repair_wanted(const struct vectors *v)
{
    const struct graph *g = v->graph;
    return has_many_dead(g) || (v->tail_count == 0 && g->unproven > g->linked / 64);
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

/* Collects replacements for the links of `id` to the removed nodes in `gone`: those nodes'
 * neighbours, sorted by distance to `id`, in v->keys. Returns their number. */
static uint32_t heirs(struct vectors *v, uint32_t id, uint32_t level, const uint32_t *gone,
                      uint32_t gone_count)
{
    struct walk *w = &v->build;
    struct probe p = graph_probe(v, id, 0);
    struct nearest near = {.items = v->keys, .cap = v->keys_cap, .want = v->keys_cap - 1};
    uint32_t own_count, count;
    const node_link *own = links_of(v, store_node(&v->store, id), level, &own_count);
    seen_clear(&w->seen, v);
    (void)seen_add(&w->seen, id);
    for (uint32_t i = 0; i < own_count; i++)
        (void)seen_add(&w->seen, own[i]);
    for (uint32_t i = 0; i < gone_count; i++) {
        const node_link *links = links_of(v, store_node(&v->store, gone[i]), level, &count);
        for (uint32_t at = 0; at < count; at++) {
            uint32_t other = links[at];
            const struct node *n = store_node(&v->store, other);
            if (seen_add(&w->seen, other) || n->state != NODE_LINKED) continue;
            float distance;
            graph_distances(v, &p, &n, 1, &distance);
            nearest_push(&near, near_key(distance, other));
        }
    }
    nearest_sort(&near);
    return near.count;
}

static void mend(struct vectors *v, uint32_t id, uint32_t level)
{
    struct node *n = store_node(&v->store, id);
    uint32_t *links = v->links, count = links_read(v, n, level, links), kept = 0, gone_count = 0;
    for (uint32_t i = 0; i < count; i++)
        if (stays(v, links[i]))
            links[kept++] = links[i];
        else
            v->gone[gone_count++] = links[i];
    if (gone_count == 0) return;
    if (n->state == NODE_LINKED)
        kept =
            graph_choose(v, v->keys, heirs(v, id, level, v->gone, gone_count), links, kept, count);
    links_write(v, n, level, links, kept);
}

/* ---- removed nodes */

static void repair_node(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    uint8_t state = n->state;
    if (state != NODE_LINKED && state != NODE_DEAD) return;
    node_lock(n);
    for (uint32_t level = 0; level <= node_level(n); level++)
        mend(v, id, level);
    node_unlock(n);
    if (state != NODE_LINKED) return;
    pthread_mutex_lock(&v->graph->lock);
    heir_offer(v, id);
    pthread_mutex_unlock(&v->graph->lock);
}

/* Clears a removed node's links, which lowers its targets' counts of incoming links. This must be
 * done for all removed nodes before any is reused. */
static void part_node(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->state == NODE_LEFT) links_write(v, n, 0, NULL, 0);
}

static void free_node(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->state != NODE_LEFT) return;
    v->graph->dead--;
    pthread_mutex_lock(&v->graph->lock);
    n->state = NODE_SPENT;
    chore_add(v, id);
    pthread_mutex_unlock(&v->graph->lock);
}

static void mark_node(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->state == NODE_DEAD) n->state = NODE_LEFT;
}

static void forget_heir(struct graph *g)
{
    pthread_mutex_lock(&g->lock);
    g->heir = NO_NODE;
    pthread_mutex_unlock(&g->lock);
}

/* If the entry point is among the removed nodes, the highest remaining node replaces it. */
static void move_entry(struct vectors *v)
{
    struct graph *g = v->graph;
    pthread_mutex_lock(&g->lock);
    if (g->entry != NO_NODE && !stays(v, g->entry)) g->entry = g->heir;
    pthread_mutex_unlock(&g->lock);
}

/* ---- Reachability. */

static void begin_reach(struct vectors *v)
{
    v->graph->repair.reached.is_of_index = v->graph->repair.followed.is_of_index = true;
    seen_clear(&v->graph->repair.reached, v);
    seen_clear(&v->graph->repair.followed, v);
    seen_grow(&v->graph->repair.followed, v->graph->repair.reached.words);
    uint32_t entry = v->graph->entry;
    if (entry / 64 < v->graph->repair.reached.words)
        (void)seen_add(&v->graph->repair.reached, entry);
    v->graph->repair.moved = false;
    v->graph->unproven = 0;
}

static void follow(struct vectors *v, uint32_t id)
{
    struct repair *r = &v->graph->repair;
    uint32_t count;
    const node_link *links = links_of(v, store_node(&v->store, id), 0, &count);
    (void)seen_add(&r->followed, id);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t other = links[i];
        if (other / 64 < r->reached.words) (void)seen_add(&r->reached, other);
    }
    r->moved = true;
}

/* Follows the links of some reached nodes. Returns false when all have been followed. */
static bool reach(struct vectors *v)
{
    struct repair *r = &v->graph->repair;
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
    if (id / 64 >= v->graph->repair.reached.words || seen_has(&v->graph->repair.reached, id))
        return;
    if (store_node(&v->store, id)->state == NODE_LINKED) graph_relink(v, id);
}

/* ---- The stages of a repair. */

/* Continues a sweep over all nodes. Returns false when it has ended. */
static bool pass(struct vectors *v, void (*each)(struct vectors *v, uint32_t id))
{
    uint64_t until = v->compared + STEP_NODES;
    for (uint32_t i = 0; i < STEP_NODES && v->compared <= until; i++) {
        uint32_t id = store_next(&v->store, v->graph->repair.at);
        if (id == NO_NODE) return false;
        v->graph->repair.at = id + 1;
        each(v, id);
    }
    return true;
}

static void enter(struct vectors *v, enum repair_stage stage)
{
    struct graph *g = v->graph;
    v->graph->repair.stage = stage;
    v->graph->repair.at = 0;
    bool awaits = stage == REPAIR_AWAIT_INSERTS || stage == REPAIR_AWAIT_WALKS;
    if (awaits) g->epoch++;
    g->awaits = awaits ? v->store.seat + 1 : 0;
    if (stage == REPAIR_FIX) forget_heir(g);
    if (stage == REPAIR_REACH) begin_reach(v);
    if (stage == REPAIR_IDLE) repair_free(&v->graph->repair);
}

static bool must_wait(const struct graph *g)
{
    return g->awaits != 0 && g->readers[(g->epoch + 1) % 2] > 0;
}

/* Returns true while the stage has more to do. */
static bool run_stage(struct vectors *v)
{
    switch (v->graph->repair.stage) {
    case REPAIR_IDLE:
        return false;
    case REPAIR_MARK:
        return pass(v, mark_node);
    case REPAIR_AWAIT_INSERTS:
    case REPAIR_AWAIT_WALKS:
        return must_wait(v->graph);
    case REPAIR_FIX:
        if (pass(v, repair_node)) return true;
        move_entry(v);
        return false;
    case REPAIR_PART:
        return pass(v, part_node);
    case REPAIR_FREE:
        return pass(v, free_node);
    case REPAIR_REACH:
        return reach(v);
    case REPAIR_TIE:
        if (pass(v, tie_node)) return true;
        strays_sift(v);
        return false;
    }
    return false;
}

/* Returns true while the repair goes on. */
static bool repair_step(struct vectors *v)
{
    enum repair_stage stage = v->graph->repair.stage;
    v->compared += STEP_NODES;
    insert_prepare(v);
    if (run_stage(v)) return true;
    if (stage == REPAIR_IDLE && v->graph->dead == 0) stage = REPAIR_FREE;
    enter(v, stage == REPAIR_TIE ? REPAIR_IDLE : stage + 1);
    return stage != REPAIR_TIE;
}

/* ---- Deciding which shard does the upkeep. */

bool upkeep_try_hold(struct graph *g)
{
    return !atomic_exchange(&g->upkeep_is_held, true);
}

void upkeep_release(struct graph *g)
{
    g->upkeep_is_held = false;
}

/* True if a repair or a recall sample has work to do. The member that holds the upkeep calls this
 * again after releasing it, so other members need not wait. */
static bool has_upkeep(const struct vectors *v)
{
    const struct graph *g = v->graph;
    return (g->upkeep_is_open ? !must_wait(g) : repair_wanted(v) || sample_wanted(v)) &&
           g->restore_stage == RESTORE_NONE && !g->is_closed;
}

bool upkeep_wanted(const struct vectors *v)
{
    return has_upkeep(v) && !v->graph->upkeep_is_held;
}

bool upkeep_step(struct vectors *v)
{
    struct graph *g = v->graph;
    if (!upkeep_wanted(v) || !upkeep_try_hold(g)) return false;
    if (has_upkeep(v)) {
        bool repairs = g->upkeep_is_open ? g->sample.plan == NULL : repair_wanted(v);
        g->upkeep_is_open = repairs ? repair_step(v) : sample_step(v);
    }
    upkeep_release(g);
    return true;
}

bool upkeep_catch_up(struct vectors *v)
{
    return has_many_dead(v->graph) && v->insert.upkeep_steps++ < STEPS_PER_INSERT && upkeep_step(v);
}
