/* Runs random graph statements, some of them rolled back, while readers use older versions, a
 * replica applies the effects, and compaction moves blocks. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "engines/graph/store/graph.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/rng.h"
#include "shard/base/xxh3.h"

#define NAMES 3u
#define READERS 4u

static struct rng rng;

static uint32_t below(uint32_t bound)
{
    return (uint32_t)rng_below(&rng, bound);
}

/* Hashes the saved graph and the edges of the hub. */
static uint64_t digest_of(const struct graph_txn *t)
{
    struct buf all;
    struct graph_hop hop;
    buf_init(&all, MEM_TEST);
    for (uint64_t cursor = 0; graph_save(t, &cursor, &all);)
        continue;
    for (uint64_t cursor = 0; graph_scan_hops(t, 0, false, GRAPH_ANY, &cursor, &hop, 1) == 1;)
        buf_add(&all, &hop, sizeof hop);
    uint64_t digest = xxh3(buf_bytes(&all));
    buf_free(&all);
    return digest;
}

static uint64_t digest(struct graph *g)
{
    struct graph_txn *t = graph_begin(g, false);
    uint64_t found = digest_of(t);
    graph_end(t);
    return found;
}

static struct gvalue any_value(void)
{
    return below(2) ? gv_int(below(500)) : gv_string(bytes_view("a long common prefix", below(20)));
}

static bool change(struct gctx *c, bool shrinks)
{
    struct gvalue node = gv_node(below(graph_id_bound(c->txn, false) + 1)),
                  edge = gv_edge(below(graph_id_bound(c->txn, true) + 1));
    struct gvalue entity = below(2) && graph_exists(c->txn, edge) ? edge : node;
    struct graph_property property = {below(2), any_value()};
    uint32_t name = below(NAMES), id, what = below(10);
    if (shrinks || what == 0) return entity.id == 0 || graph_delete(c, entity);
    if (what < 4 || !graph_exists(c->txn, node))
        return graph_create_node(c, &name, 1, &property, 1, &id);
    if (what < 8)
        return graph_create_edge(c, (struct graph_edge){0, node.id, name}, &property, below(2),
                                 &id);
    if (what < 9) return graph_set_label(c, node.id, name, below(2));
    return graph_set_property(c, entity, name, below(4) ? any_value() : gv_null());
}

/* Under a sanitizer, every block moves. */
static void compact(struct graph *g)
{
    graph_retain(g); /* It keeps its own address. */
    for (uint64_t at[2] = {0}; graph_compact(&g, at);)
        continue;
    graph_release(g, 0);
}

static struct graph_txn *begin_in_workspace(struct graph *g, bool writes)
{
    struct graph_txn *t = graph_begin(g, writes);
    graph_charge_txn(t, 1);
    return t;
}

static void statement(struct graph *g, struct graph *replica, uint32_t changes, bool shrinks)
{
    struct gctx c = {.txn = begin_in_workspace(g, true)};
    struct graph_index_spec index = {
        .edges = below(2), .lenient = true, .label = BYTES_LIT("a"), .key = BYTES_LIT("a")};
    for (uint32_t i = 0, id; i < 3 * NAMES; i++)
        assert_true(graph_name_add(&c, i % 3, bytes_view(&"abc"[i / 3], 1), &id));
    assert_true((below(8) ? graph_create_index : graph_drop_index)(&c, &index));
    while (changes-- > 0) {
        assert_true(change(&c, shrinks));
        if (changes % 300 == 1) compact(g);
    }
    if (below(4) > 0) {
        graph_commit(c.txn);
        assert_int_equal(graph_apply(replica, graph_effect(c.txn)), RC_OK);
    }
    graph_end(c.txn);
    gctx_free(&c);
}

static void release(struct graph *g)
{
    while (!graph_release(g, 3))
        continue;
}

static void test_versions_stay_as_they_were(void **state)
{
    struct graph *g = graph_new(), *replica = graph_new();
    struct graph_txn *readers[READERS];
    uint64_t seen[READERS];
    (void)state;
    for (uint32_t i = 0; i < READERS; i++)
        seen[i] = digest_of(readers[i] = begin_in_workspace(g, false));
    for (uint32_t round = 0; round < 60; round++) {
        statement(g, replica, below(2) ? 600 : 2, round >= 35 && round < 55);
        graph_upkeep(g, below(100));
        uint32_t i = below(READERS);
        assert_int_equal(digest_of(readers[i]), seen[i]);
        graph_end(readers[i]);
        seen[i] = digest_of(readers[i] = begin_in_workspace(g, false));
        assert_int_equal(seen[i], digest(replica));
        assert_true(graph_check(g));
    }
    for (uint32_t i = 0; i < READERS; i++)
        graph_end(readers[i]);
    release(replica);
    graph_collect(g);
    assert_int_equal(mem_live_bytes(MEM_ENGINE), graph_summary(g).bytes);
    release(g);
    assert_int_equal(mem_live_bytes(MEM_ENGINE) + mem_live_bytes(MEM_EXEC), 0);
}

static void test_a_reader_holds_only_its_own_version(void **state)
{
    struct graph *g = graph_new(), *replica = graph_new();
    (void)state;
    while (graph_summary(g).nodes < 100)
        statement(g, replica, 50, false);
    struct graph_txn *reader = graph_begin(g, false);
    size_t held = graph_summary(g).bytes;
    for (uint32_t i = 0; i < 300; i++)
        statement(g, replica, 1, false);
    release(replica);
    assert_true(mem_live_bytes(MEM_ENGINE) <= held + graph_summary(g).bytes);
    graph_end(reader);
    release(g);
}

static void test_a_fork_leaves_its_origin_alone_and_outlives_it(void **state)
{
    struct graph *g = graph_new(), *replica = graph_new(), *fork = graph_new();
    (void)state;
    while (graph_summary(g).nodes < 300)
        statement(g, replica, 200, false);
    uint64_t before = digest(g);
    graph_fork(fork, g);
    for (uint32_t round = 0; round < 40; round++) {
        statement(fork, replica, below(2) ? 200 : 2, round >= 30);
        compact(g);
        assert_int_equal(digest(fork), digest(replica));
    }
    assert_int_equal(digest(g), before);
    release(replica);
    release(g);
    release(fork);
    assert_int_equal(mem_live_bytes(MEM_ENGINE) + mem_live_bytes(MEM_EXEC), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_versions_stay_as_they_were),
        cmocka_unit_test(test_a_reader_holds_only_its_own_version),
        cmocka_unit_test(test_a_fork_leaves_its_origin_alone_and_outlives_it),
    };
    rng_seed(&rng, 1);
    headroom_set_limit(UINT64_C(1) << 34);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
