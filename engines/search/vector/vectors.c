/* engines/search/vector/vectors.c: adds and removes vectors. */
#include "engines/search/vector/vector.h"

#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/mem.h"

static size_t build_bytes(const struct vectors *v)
{
    return v->probes == NULL ? 0 : (size_t)(2u * v->opts.m + 2) * v->codec.width;
}

static void tail_add(struct vectors *v, uint32_t id)
{
    if (v->tail_count == v->tail_cap) {
        uint32_t cap = v->tail_cap == 0 ? 16 : v->tail_cap * 2;
        v->tail =
            mem_resize(MEM_ENGINE, v->tail, sizeof *v->tail * v->tail_cap, sizeof *v->tail * cap);
        v->tail_cap = cap;
    }
    store_rest(&v->store, store_node(&v->store, id))->place = v->tail_count;
    v->tail[v->tail_count++] = id;
}

void tail_remove(struct vectors *v, uint32_t id)
{
    if (v->opts.flat) return;
    uint32_t place = store_rest(&v->store, store_node(&v->store, id))->place;
    assert(v->tail[place] == id);
    v->tail[place] = v->tail[--v->tail_count];
    store_rest(&v->store, store_node(&v->store, v->tail[place]))->place = place;
}

void tail_depart(struct vectors *v, uint32_t id)
{
    v->recent[v->departures % RECENT_MAX] = id;
    v->departures++;
}

/* Removes a node that its document no longer uses. */
static void drop(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    v->count--;
    v->changes++;
    v->graph->count--;
    v->graph->changes++;
    if (n->state != NODE_TAIL) {
        twin_remove(v, id);
        return;
    }
    tail_remove(v, id);
    /* The node is being inserted, so other nodes may link to it already. */
    if (id == v->insert.id) {
        v->graph->dead++;
        n->state = NODE_DEAD;
        return;
    }
    node_give(v, id);
}

void vectors_remove(struct vectors *v, uint32_t doc)
{
    uint32_t id = store_forget(&v->store, doc);
    if (id != NO_NODE) drop(v, id);
}

static bool may_link(const struct vectors *v)
{
    return v->is_centred && !v->is_held && v->graph->restore_stage == RESTORE_NONE &&
           !v->graph->is_closed;
}

/* Returns true if the tail has nodes to link. With too few vectors no graph is built, since a
 * search scans them all anyway. */
static bool wants_link(const struct vectors *v)
{
    return v->tail_count > 0 && may_link(v) &&
           (v->graph->entry != NO_NODE || v->count > member_few(v));
}

/* Does one task queued by another member: freeing a node, or loading its floats. The task may be
 * stale, and name a node that has been freed or reused since. */
static void do_chore(struct vectors *v)
{
    uint32_t id = chore_take(v);
    struct node *n = store_node(&v->store, id);
    v->compared += 2;
    if (n->state == NODE_SPENT) {
        node_give(v, id);
        return;
    }
    if (n->state != NODE_LINKED || (n->marks & MARK_WANTS_FLOATS) == 0) return;
    bool has_floats = floats_fetch(v, n);
    n->marks &= (uint8_t)~MARK_WANTS_FLOATS;
    if (has_floats && may_link(v)) insert_again(v, id);
}

/* Returns false if there was nothing to do. */
static bool work_once(struct vectors *v)
{
    bool did = true;
    if (v->insert.id == NO_NODE && v->has_chores)
        do_chore(v);
    else if (v->insert.id == NO_NODE && upkeep_catch_up(v))
        return true;
    else if (v->insert.id != NO_NODE || wants_link(v))
        insert_step(v);
    else
        did = false;
    return (v->insert.id == NO_NODE && upkeep_step(v)) || did;
}

static enum rc put_numbers(struct vectors *v, uint32_t doc, double *x, double norm, float *scratch)
{
    uint32_t was, id = store_take(&v->store, doc, &was);
    if (id == NO_NODE) return RC_NOMEM;
    struct node *n = store_node(&v->store, id);
    node_encode(v, n, x, norm, scratch);
    store_rest(&v->store, n)->print = (uint32_t)crc64(0, v->putting.blob.data, v->putting.blob.len);
    n->state = NODE_TAIL;
    if (was != NO_NODE) drop(v, was);
    v->count++;
    v->changes++;
    v->graph->count++;
    v->graph->changes++;
    centre_choose(v);
    if (!v->opts.flat) tail_add(v, id);
    return RC_OK;
}

static enum rc put(struct vectors *v, uint32_t doc, struct bytes blob, bool waits)
{
    uint32_t dim = v->opts.dim, few = member_few(v);
    uint32_t waiting = v->tail_count > few ? v->tail_count : few;
    size_t bytes = sizeof(double) * dim + sizeof(float) * v->codec.width;
    double *x = mem_try_alloc(MEM_ENGINE, bytes), norm;
    if (x == NULL) return RC_NOMEM;
    enum rc rc = blob_read(v->opts.type, dim, blob, x, &norm);
    v->putting.doc = doc;
    v->putting.blob = blob;
    if (rc == RC_OK) rc = put_numbers(v, doc, x, norm, (float *)(x + dim));
    /* A writer that outpaces linking does the linking itself, so that the list of unlinked nodes
     * does not grow. */
    while (waits && v->tail_count > waiting && may_link(v))
        (void)work_once(v);
    v->putting.blob = (struct bytes){0};
    mem_free(MEM_ENGINE, x, bytes);
    return rc;
}

enum rc vectors_put(struct vectors *v, uint32_t doc, struct bytes blob)
{
    return put(v, doc, blob, true);
}

enum rc vectors_put_later(struct vectors *v, uint32_t doc, struct bytes blob)
{
    return put(v, doc, blob, false);
}

uint64_t vectors_backlog(const struct vectors *v)
{
    if (v->graph->restore_stage != RESTORE_NONE) return v->count;
    return v->tail_count > 2 * member_few(v) ? v->tail_count : 0;
}

/* Frees the store's memory once all vectors are removed, unless a repair or a recall sample may be
 * reading a page. */
static bool give_memory_back(struct vectors *v)
{
    if (v->store.taken > 0 || v->store.bytes == 0 || v->searches > 0) return true;
    if (!upkeep_try_hold(v->graph)) return false;
    if (!v->has_chores) store_clear(&v->store);
    /* Invalidate the ring of recent nodes, whose pages are freed. */
    v->departures += RECENT_MAX + 1;
    upkeep_release(v->graph);
    return !v->has_chores;
}

bool vectors_work(struct vectors *v, uint32_t budget_us)
{
    uint64_t before = v->compared;
    if (v->graph->is_closed) return false;
    centre_choose(v);
    for (; restore_wanted(v); restore_step(v))
        if (graph_us(v, before) >= budget_us) return true;
    while (work_once(v))
        if (graph_us(v, before) >= budget_us) return true;
    return !give_memory_back(v) || upkeep_wanted(v);
}

uint64_t vectors_count(const struct vectors *v)
{
    return v->count;
}

uint64_t vectors_bytes(const struct vectors *v)
{
    uint64_t shared = sizeof *v->graph + sizeof *v->codec.signs * v->codec.rounds * v->codec.width +
                      sizeof(float) * v->floats_width * (v->centre != NULL);
    return sizeof *v + v->store.bytes + v->store.by_doc.bytes + build_bytes(v) +
           sizeof *v->tail * v->tail_cap +
           mem_good_size(sizeof(float) * v->floats_width) * v->with_floats +
           shared / v->graph->seats;
}
