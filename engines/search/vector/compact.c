/* Moves the blocks that every index has, however small, off pages that are mostly empty. */
#include "shard/base/compact.h"
#include "engines/search/vector/graph.h"

static void move_scratch(struct vectors *v)
{
    uint32_t most = 2u * v->opts.m + 2;
    v->tail = mem_move(v->tail, sizeof *v->tail * v->tail_cap);
    v->recent = mem_move(v->recent, sizeof *v->recent * RECENT_MAX);
    v->links = mem_move(v->links, sizeof *v->links * most);
    v->chosen = mem_move(v->chosen, sizeof *v->chosen * most);
    v->gone = mem_move(v->gone, sizeof *v->gone * most);
    v->keys = mem_move(v->keys, sizeof *v->keys * v->keys_cap);
}

struct vectors *vectors_move(struct vectors *v, void *ctx)
{
    struct graph *g = v->graph;
    assert(g->seats == 1 && v->searches == 0);
    v->opts.ctx = ctx;
    if (v->insert.id != NO_NODE || g->upkeep_is_open || g->restore != NULL) return v;
    move_scratch(v);
    store_move(&v->store);
    v = mem_move(v, sizeof *v);
    g = v->graph = mem_move(g, sizeof *g + sizeof *g->members);
    g->members[0] = v->build.v = v;
    v->store.directory = &g->directory;
    return v;
}
