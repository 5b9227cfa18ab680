/* The input is a statement. It is explained, and run on a small graph in the shortest slices until it ends or is cancelled. */
#include "engines/graph/plan/query.h"
#include "engines/graph/store/graph.h"
#include "shard/base/assert.h"

#define SLICES_MAX 40

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Hashing reads all of a value, so the sanitizer sees one that was freed too early. */
static bool read_row(void *arg, struct gctx *c, const struct gvalue *values, uint32_t count)
{
    (void)arg;
    for (uint32_t i = 0; i < count; i++)
        (void)gv_hash(c, values[i]);
    return true;
}

static bool run(struct gquery_cache *cache, struct graph *g, struct bytes text,
                enum gquery_mode mode)
{
    struct gquery *q = gquery_new(
        cache, text,
        &(struct gquery_options){.mode = mode, .memory_bytes_max = 1 << 20, .row = read_row});
    struct graph_txn *txn = NULL;
    enum gquery_state state = GQUERY_SUSPENDED;
    for (int slice = 0; slice < SLICES_MAX && state < GQUERY_DONE; slice++) {
        state = gquery_step(q, 1);
        if (state == GQUERY_PARSED) txn = gquery_context(q)->txn = graph_begin(g, gquery_writes(q));
    }
    assert(state != GQUERY_FAILED || gquery_context(q)->error[0] != '\0');
    if (state == GQUERY_DONE && gquery_writes(q)) graph_commit(txn);
    gquery_free(q);
    if (txn != NULL) graph_end(txn);
    return state == GQUERY_DONE;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char *const setup[] = {
        "CREATE INDEX FOR (n:A) ON (n.num)",
        "CREATE INDEX FOR ()-[r:T]-() ON (r.num)",
        ("CREATE (a:A {num: 1, name: 'a'})-[:T {num: 1}]->(b:A:B {num: 2.5, list: [1, "
         "'two']})-[:T]->(c {name: 'c'})-[:R]->(a), (b)-[:R]->(b)"),
    };
    struct gquery_cache *cache = gquery_cache_new();
    struct graph *g = graph_new();
    if (run(cache, g, bytes_view(data, size), GQUERY_EXPLAIN)) {
        for (size_t i = 0; i < COUNT_OF(setup); i++) {
            bool done = run(cache, g, bytes_of(setup[i]), GQUERY_RUN);
            assert(done);
        }
        run(cache, g, bytes_view(data, size), GQUERY_RUN);
        assert(graph_check(g));
    }
    while (!graph_release(g, UINT32_MAX)) {
    }
    gquery_cache_free(cache);
    return 0;
}
