/* Measures Cypher without the network: the CPU time of a statement on 100,000 nodes with 10
 * relationships each, and the longest slice of queries that hit their limits. */
#include <stdio.h>

#include "engines/graph/plan/query.h"
#include "engines/graph/store/graph.h"
#include "shard/base/assert.h"
#include "shard/base/clock.h"

#define NODES 100000u
#define SLICE_US 100

static struct gquery_cache *cache;
static struct graph *graph;
static uint64_t rows, slice_ns_max;

static bool count_row(void *arg, struct gctx *c, const struct gvalue *values, uint32_t count)
{
    (void)arg;
    (void)values;
    rows++;
    return gctx_work(c, count);
}

/* Runs a statement. If timeout_ms is set, it also measures the duration of each slice. */
static enum gquery_state run(const char *text, uint64_t timeout_ms)
{
    struct gquery *q =
        gquery_new(cache, bytes_of(text),
                   &(struct gquery_options){
                       .timeout_ms = timeout_ms, .memory_bytes_max = 256 << 20, .row = count_row});
    struct graph_txn *txn = NULL;
    enum gquery_state state;
    do {
        uint64_t before = timeout_ms > 0 ? clock_thread_cpu_ns() : 0;
        state = gquery_step(q, SLICE_US);
        uint64_t took = timeout_ms > 0 ? clock_thread_cpu_ns() - before : 0;
        if (took > slice_ns_max) slice_ns_max = took;
        if (state == GQUERY_PARSED)
            txn = gquery_context(q)->txn = graph_begin(graph, gquery_writes(q));
    } while (state < GQUERY_DONE);
    assert(txn != NULL);
    if (state == GQUERY_DONE && gquery_writes(q)) graph_commit(txn);
    gquery_free(q);
    graph_end(txn);
    return state;
}

/* Times the statement made of `head`, the number of a graph node, and `tail`. */
static void measure(const char *name, uint32_t times, const char *head, const char *tail)
{
    uint64_t before = clock_thread_cpu_ns();
    rows = 0;
    for (uint32_t i = 0; i < times; i++) {
        char text[256];
        snprintf(text, sizeof text, "%s%u%s", head, i * 7919 % NODES, tail);
        enum gquery_state state = run(text, 0);
        assert(state == GQUERY_DONE);
    }
    printf("%-28s %12.2f us %8.1f rows\n", name,
           (double)(clock_thread_cpu_ns() - before) / 1e3 / times, (double)rows / times);
}

int main(void)
{
    static const char *const runaways[] = {
        "MATCH (a), (b), (c) RETURN count(*)",
        "MATCH (:P {id: 1})-[*]->(b) RETURN count(b)",
        "MATCH (a), (b) RETURN a, b ORDER BY b.age",
        "MATCH (a), (b) RETURN count(DISTINCT [a, b])",
        "WITH range(1, 99999) AS l RETURN any(x IN l WHERE any(y IN l WHERE x + y < 0))",
    };
    const char *with = "CYPHER id=";
    mem_background(true); /* The server runs with this allocator setting too. */
    cache = gquery_cache_new();
    graph = graph_new();
    run("CREATE INDEX FOR (p:P) ON (p.id)", 0);
    measure("create the nodes", 1, with,
            " UNWIND range(0, 99999) AS i CREATE (:P {id: i, age: i % 80})");
    measure("create the relationships", 10, with,
            " MATCH (a:P), (b:P {id: (a.id * 7717 + $id + 1) % 100000}) CREATE (a)-[:K]->(b)");
    measure("no graph", 200000, with, " RETURN $id");
    measure("node by index", 200000, with, " MATCH (a:P {id: $id}) RETURN a.age");
    measure("1 hop", 100000, with, " MATCH (:P {id: $id})-[:K]->(b) RETURN b.id");
    measure("1 hop, not cached", 50000, "MATCH (:P {id: ", "})-[:K]->(b) RETURN b.id");
    measure("2 hops, counted", 50000, with,
            " MATCH (:P {id: $id})-[:K]->()-[:K]->(c) RETURN count(c)");
    measure("2 hops", 20000, with, " MATCH (:P {id: $id})-[:K]->()-[:K]->(c) RETURN c.id");
    measure("shortest path", 2000, with,
            " MATCH p = shortestPath((:P {id: $id})-[*]->(:P {id: 5})) RETURN p");
    measure("scan and group", 20, with, " MATCH (a:P) RETURN a.age, count(*)");
    for (size_t i = 0; i < COUNT_OF(runaways); i++) {
        slice_ns_max = 0;
        enum gquery_state state = run(runaways[i], 500);
        assert(state == GQUERY_FAILED);
        printf("longest slice %6.0f us: %s\n", (double)slice_ns_max / 1e3, runaways[i]);
    }
    return 0;
}
