/* The graph engine's side of FT.SEARCH … EXPAND GRAPH, FT.EXPAND and FT.NAVIGATE
 * (engines/search/query/navigate.c). It finds the documents within a few hops of given ones, by
 * edges of any type in either direction. A graph node represents the document that its property
 * `_key` names. */
#include <stdlib.h>

#include "engines/graph/job.h"
#include "engines/graph/procedures/follow.h"
#include "engines/search/query/hits.h"
#include "shard/base/scope.h"

struct linked {
    struct engine_state *engine;
    struct gquery *query; /* A query without a statement, used for its stack, slices and limits. */
    struct arena arena;
    struct bytes *keys; /* The sorted keys to start from. */
    uint32_t key_count;
    uint8_t db;
    struct bytes name; /* The graph's name. If its data is NULL, all graphs are used. */
    struct bytes scope;
    uint32_t hops;
    struct buf graphs; /* Pointers to graphs, each with a reference. */
    struct buf *out;
};

static bool document_of(struct gctx *c, uint32_t node, uint32_t key, struct bytes *out)
{
    struct gvalue v = gv_null();
    if (!gctx_work(c, 6) || !graph_property(c, gv_node(node), key, &v)) return false;
    *out = gv_bytes(v);
    return v.type == GV_STRING;
}

/* Adds the nodes whose `_key` is one of the start keys to `seen`. Returns true if there was one. */
static bool add_starts(struct gctx *c, const struct linked *l, uint32_t key, const uint32_t *nodes,
                       uint32_t count, struct gidset *seen)
{
    bool any = false;
    struct bytes name;
    for (uint32_t i = 0; i < count && !c->failed; i++)
        if (document_of(c, nodes[i], key, &name) &&
            bsearch(&name, l->keys, l->key_count, sizeof name, bytes_order) != NULL)
            any = gidset_add(c, seen, nodes[i]) != NULL;
    return any;
}

static bool seek_start(struct gctx *c, const struct linked *l, uint32_t key, struct gvalue name,
                       struct gidset *seen)
{
    struct graph_index index;
    bool any = false;
    for (uint32_t cursor = 0, count = 0;
         !c->failed && gctx_work(c, 4) && graph_next_index(c, &cursor, &index);) {
        const uint32_t *nodes = NULL;
        if (index.kind == GRAPH_INDEX_RANGE && !index.edges && index.keys[0] == key &&
            graph_index_seek(c, (struct graph_index_key){false, index.label, key}, name, name,
                             &nodes, &count))
            any |= add_starts(c, l, key, nodes, count, seen);
    }
    return any;
}

/* Finds the start nodes by indexes on `_key` if those cover every start key, or else by a scan. */
static void find_starts(struct gctx *c, const struct linked *l, uint32_t key, struct gidset *seen)
{
    uint32_t known = 0, nodes[64], got = COUNT_OF(nodes);
    while (known < l->key_count && seek_start(c, l, key, gv_string(l->keys[known]), seen))
        known++;
    for (uint64_t cursor = 0; known < l->key_count && got == COUNT_OF(nodes) && !c->failed;) {
        got = graph_scan_nodes(c->txn, GRAPH_ANY, &cursor, nodes, COUNT_OF(nodes));
        add_starts(c, l, key, nodes, got, seen);
    }
}

static void write_linked(struct gctx *c, const struct linked *l)
{
    uint32_t key = graph_name_find(c->txn, GRAPH_KEYS, BYTES_LIT("_key")), at = 0, written = 0;
    struct gidset types = {0}, seen = {0};
    if (key == GRAPH_NONE || gidset_add(c, &types, GRAPH_ANY) == NULL) return;
    find_starts(c, l, key, &seen);
    for (uint32_t hop = 1; hop <= l->hops && written < GRAPH_LINKED_MAX &&
                           gfollow_level(c, &types, GDIRECTION_BOTH, &seen, &at);
         hop++) {
        struct bytes name;
        for (uint32_t i = at; i < seen.count && written < GRAPH_LINKED_MAX && !c->failed; i++) {
            if (!document_of(c, seen.items[i].id, key, &name)) continue;
            write_u32(l->out, hop);
            write_bytes(l->out, name);
            written++;
        }
    }
}

static void hold_graph(struct linked *l, const struct record *r)
{
    if (r == NULL || record_type(r) != graph_type.id || !scope_holds(l->scope, record_key(r)) ||
        record_expired(r, engine_now_ms(l->engine->host)))
        return;
    void *g = graph_of(engine_value_of(r));
    graph_retain(g);
    buf_add(&l->graphs, &g, sizeof g);
}

static void hold_scanned(void *ctx, struct record *r)
{
    hold_graph(ctx, r);
}

static bool walk_graphs(void *arg, struct gctx *c)
{
    struct linked *l = arg;
    uint64_t cursor = 0;
    if (l->name.data != NULL) {
        struct db_key key = db_key(l->db, scope_add(l->scope, l->name, &l->arena));
        hold_graph(l, engine_find(l->engine->host, &key));
    } else {
        do
            cursor = engine_scan(l->engine->host, l->db, cursor, hold_scanned, l);
        while (cursor != 0 && gctx_work(c, 25));
    }
    uint32_t count = (uint32_t)(l->graphs.len / sizeof(void *));
    buf_add_byte(l->out, '+');
    write_u32(l->out, count);
    for (uint32_t i = 0; i < count; i++) {
        struct graph *g = ((struct graph **)(void *)l->graphs.data)[i];
        struct gpool mark = c->scratch;
        c->txn = graph_begin(g, false);
        if (!c->failed) write_linked(c, l);
        graph_end(c->txn);
        c->txn = NULL;
        gpool_rewind(c, &c->scratch, mark);
        gjob_drop_graph(l->engine, g);
    }
    return !c->failed;
}

void graph_ask_linked(struct call *c, const struct graph_links *links, engine_join *join, void *arg)
{
    struct buf question;
    buf_init(&question, MEM_EXEC);
    write_u32(&question, links->db);
    write_bytes(&question, links->graph);
    write_bytes(&question, links->scope);
    write_u32(&question, links->hops);
    write_u32(&question, links->key_count);
    for (uint32_t i = 0; i < links->key_count; i++)
        write_bytes(&question, links->keys[i]);
    engine_ask(c, &graph_engine, buf_bytes(&question), join, arg);
    buf_free(&question);
}

static struct linked *linked_new(struct engine_state *e, struct bytes question)
{
    struct linked *l = mem_zalloc(MEM_EXEC, sizeof *l);
    l->engine = e;
    arena_init(&l->arena);
    buf_init(&l->graphs, MEM_EXEC);
    struct reader r = {question.data, question.data + question.len};
    l->db = (uint8_t)read_u32(&r);
    l->name = read_bytes(&r);
    l->scope = read_bytes(&r);
    l->hops = read_u32(&r);
    l->key_count = read_u32(&r);
    l->keys = arena_alloc(&l->arena, l->key_count * sizeof *l->keys + 1);
    for (uint32_t i = 0; i < l->key_count; i++)
        l->keys[i] = read_bytes(&r);
    qsort(l->keys, l->key_count, sizeof *l->keys, bytes_order);
    struct gquery_options options = {.no_statement = true,
                                     .finish = walk_graphs,
                                     .arg = l,
                                     .memory = work_memory_for(l->scope),
                                     .timeout_ms = (uint64_t)graph_settings.timeout_ms,
                                     .memory_bytes_max = (size_t)graph_settings.query_bytes};
    l->query = gquery_new(e->cache, BYTES_LIT(""), &options);
    return l;
}

bool graph__answer_linked(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    if (a->job == NULL) a->job = linked_new(e, a->question);
    struct linked *l = a->job;
    l->out = a->out;
    enum gquery_state state = gquery_step(l->query, budget_us);
    if (state == GQUERY_PARSED) state = gquery_step(l->query, budget_us);
    if (state == GQUERY_SUSPENDED && !a->cancelled) return true;
    if (state != GQUERY_DONE) {
        a->out->len = 0;
        buf_addf(a->out, "-%s",
                 state == GQUERY_FAILED ? gquery_context(l->query)->error : "ERR cancelled");
    }
    gquery_free(l->query);
    buf_free(&l->graphs);
    arena_free(&l->arena);
    mem_free(MEM_EXEC, l, sizeof *l);
    return false;
}
