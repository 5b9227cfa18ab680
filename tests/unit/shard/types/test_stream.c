#include "shard/types/stream.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "tests/unit/shard/types/texts.h"

#define MOST 3000u
#define PAIRS_MAX 4u

/* The model is an ordered array of entries. Each entry's fields are derived from its number. */
struct entry {
    struct stream_id id;
    uint32_t n;
};
struct run {
    struct record *r;
    struct entry entries[MOST];
    uint32_t count;
    uint64_t added;
    struct stream_id last, max_deleted;
    struct rng rng;
    uint32_t fail_one_in, next;
};

static struct stream *stream_in(const struct run *run)
{
    return stream_of(run->r);
}

static uint32_t pairs_of(uint32_t n)
{
    return n % 5 == 0 ? 1 + n % PAIRS_MAX : 2; /* Most entries have the same fields. */
}

static struct bytes text_at(uint32_t n, uint32_t i, uint8_t out[TEXT_MAX])
{
    bool is_field = i % 2 == 0;
    return text_of(is_field ? (n % 5 == 0 ? n % 40 : 0) + i : (n + i) % 500, out);
}

static void add(struct run *run)
{
    static uint8_t texts[2 * PAIRS_MAX][TEXT_MAX];
    struct bytes pairs[2 * PAIRS_MAX];
    uint32_t n = run->next++;
    if (run->count == MOST) return;
    for (uint32_t i = 0; i < 2 * pairs_of(n); i++)
        pairs[i] = text_at(n, i, texts[i]);
    struct stream_id id = run->last;
    if (rng_below(&run->rng, 3) == 0)
        id = (struct stream_id){.ms = id.ms + 1 + rng_below(&run->rng, 300)};
    else
        id.seq += 1 + rng_below(&run->rng, 200);
    bool armed = arm_fault(&run->rng, run->fail_one_in);
    bool ok = stream_try_add(stream_in(run), id, pairs, pairs_of(n));
    disarm_fault(armed, ok);
    if (!ok) return;
    run->entries[run->count++] = (struct entry){.id = id, .n = n};
    run->last = id;
    run->added++;
}

static void forget(struct run *run, uint32_t at, uint32_t count)
{
    run->count -= count;
    memmove(&run->entries[at], &run->entries[at + count],
            (run->count - at) * sizeof run->entries[0]);
}

static void remove_one(struct run *run)
{
    if (run->count == 0) return;
    uint32_t at = (uint32_t)rng_below(&run->rng, run->count);
    struct stream_id id = run->entries[at].id;
    assert_true(stream_has(stream_in(run), id));
    assert_true(stream_remove(stream_in(run), id));
    assert_false(stream_remove(stream_in(run), id));
    if (stream_id_compare(id, run->max_deleted) > 0) run->max_deleted = id;
    forget(run, at, 1);
}

static void trim(struct run *run)
{
    uint64_t want = rng_below(&run->rng, run->count + 2);
    struct stream_trim how = {.max_len = want, .blocks = rng_below(&run->rng, 2) == 0};
    uint64_t bound = run->count > want ? run->count - want : 0;
    if (run->count > 0 && rng_below(&run->rng, 2) == 0) {
        bound = rng_below(&run->rng, run->count);
        how.max_len = UINT64_MAX;
        how.min_id = run->entries[bound].id;
    }
    if (rng_below(&run->rng, 4) == 0) how.limit = 1 + rng_below(&run->rng, 300);
    struct record *rest;
    uint64_t gone = stream_trim(stream_in(run), &how, &rest);
    if (how.limit > 0 && bound > how.limit) bound = how.limit;
    assert_true(gone <= bound);
    if (!how.blocks) assert_int_equal(gone, bound);
    if (rest != NULL) record_free(rest);
    forget(run, 0, (uint32_t)gone);
}

static void compare_entry(struct stream_iter *it, const struct entry *e)
{
    uint8_t text[TEXT_MAX];
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    struct bytes field, value;
    assert_int_equal(stream_id_compare(it->id, e->id), 0);
    assert_int_equal(it->pairs, pairs_of(e->n));
    for (uint32_t i = 0; i < it->pairs; i++) {
        stream_iter_pair(it, tmp_f, tmp_v, &field, &value);
        assert_true(bytes_equal(field, text_at(e->n, 2 * i, text)));
        assert_true(bytes_equal(value, text_at(e->n, 2 * i + 1, text)));
    }
}

static void compare(struct run *run)
{
    struct stream *s = stream_in(run);
    struct stream_iter it;
    assert_true(value_check(run->r));
    assert_int_equal(s->count, run->count);
    assert_int_equal(s->added, run->added);
    assert_int_equal(stream_id_compare(s->last, run->last), 0);
    assert_int_equal(stream_id_compare(s->max_deleted, run->max_deleted), 0);
    if (run->count == 0) return;
    uint32_t from = (uint32_t)rng_below(&run->rng, run->count);
    uint32_t to = from + (uint32_t)rng_below(&run->rng, run->count - from);
    stream_iter_start(s, run->entries[from].id, run->entries[to].id, false, &it);
    for (uint32_t i = from; i <= to; i++) {
        assert_true(stream_iter_next(&it));
        compare_entry(&it, &run->entries[i]);
    }
    assert_false(stream_iter_next(&it));
    stream_iter_start(s, run->entries[from].id, run->entries[to].id, true, &it);
    for (uint32_t i = to + 1; i-- > from;) {
        assert_true(stream_iter_next(&it));
        compare_entry(&it, &run->entries[i]);
    }
    assert_false(stream_iter_next(&it));
}

static struct run *start(uint64_t seed, uint32_t fail_one_in)
{
    struct run *run = mem_zalloc(MEM_TEST, sizeof *run);
    run->fail_one_in = fail_one_in;
    rng_seed(&run->rng, seed);
    run->r = stream_try_new(BYTES_LIT("key"), -1);
    assert_non_null(run->r);
    return run;
}

static void finish(struct run *run)
{
    record_free(run->r);
    mem_free(MEM_TEST, run, sizeof *run);
    assert_all_freed();
}

static void go(uint64_t seed, uint32_t node_entries, uint32_t fail_one_in)
{
    struct run *run = start(seed, fail_one_in);
    type_limits.stream_node_entries = node_entries;
    type_limits.stream_node_bytes = 4096;
    for (uint32_t i = 0; i < 12000; i++) {
        uint64_t dice = rng_below(&run->rng, 1000);
        if (dice < 700)
            add(run);
        else if (dice < 998)
            remove_one(run);
        else
            trim(run);
        if (i % 200 == 0) compare(run);
    }
    finish(run);
}

static void test_against_an_array(void **state)
{
    (void)state;
    go(1, 100, 0);
    go(2, 3, 0);
    go(3, 0, 0);
}

static void test_failing_allocations_change_nothing(void **state)
{
    (void)state;
    go(4, 5, 3);
}

/* ---- groups */

static void fill(struct run *run, uint32_t count)
{
    while (run->count < count)
        add(run);
}

static struct stream_consumer *consumer(struct stream *s, struct stream_group *g, const char *name)
{
    struct stream_consumer *k = stream_consumer_find(g, bytes_of(name));
    return k != NULL ? k : stream_consumer_try_new(s, g, bytes_of(name), 5);
}

/* Delivers, reassigns and acknowledges entries at random. An array records which consumer owns each
 * pending entry. */
static void test_pending_against_an_array(void **state)
{
    (void)state;
    static const char *const names[] = {"a", "b", ""};
    /* 0 if the entry has no consumer, otherwise 1 plus the consumer's number */
    uint32_t *owner = mem_zalloc(MEM_TEST, MOST * sizeof *owner);
    struct run *run = start(7, 0);
    type_limits.stream_node_entries = 100;
    fill(run, 1000);
    struct stream *s = stream_in(run);
    struct stream_group *g = stream_group_try_new(s, BYTES_LIT("g"), STREAM_ID_MIN, 0);
    for (uint32_t i = 0; i < 20000; i++) {
        uint32_t at = (uint32_t)rng_below(&run->rng, run->count), who = i % COUNT_OF(names);
        struct stream_id id = run->entries[at].id;
        if (rng_below(&run->rng, 3) == 0) {
            assert_int_equal(stream_ack(s, g, id), owner[at] != 0);
            owner[at] = 0;
        } else {
            struct stream_consumer *k = consumer(s, g, names[who]);
            int64_t when = (int64_t)rng_below(&run->rng, 50);
            bool armed = arm_fault(&run->rng, 10);
            struct stream_nack *n = stream_try_pend(s, g, k, id, when);
            disarm_fault(armed, n != NULL);
            if (n != NULL) owner[at] = 1 + who;
        }
        if (i % 500 == 0) assert_true(value_check(run->r));
    }
    uint64_t pending = 0;
    for (uint32_t at = 0; at < run->count; at++) {
        const struct stream_nack *n = idtree_find(&g->pending, run->entries[at].id);
        assert_int_equal(n != NULL, owner[at] != 0);
        pending += n != NULL;
        if (n != NULL) assert_true(n->consumer == consumer(s, g, names[owner[at] - 1]));
    }
    assert_int_equal(g->pending.count, pending);
    struct record *copy = value_try_copy(run->r, BYTES_LIT("other"));
    assert_true(value_check(copy));
    assert_int_equal(value_digest(copy), value_digest(run->r));
    record_free(copy);
    stream_consumer_remove(s, g, consumer(s, g, "b"));
    assert_true(value_check(run->r));
    struct record *rest;
    stream_group_remove(s, g, &rest);
    assert_non_null(rest);
    assert_true(value_check(run->r));
    record_free(rest);
    mem_free(MEM_TEST, owner, MOST * sizeof *owner);
    finish(run);
}

/* ---- nodes */

static void test_nodes_come_back(void **state)
{
    (void)state;
    struct run *run = start(9, 0);
    type_limits.stream_node_entries = 20;
    fill(run, 500);
    for (uint32_t i = 0; i < 200; i++)
        remove_one(run);
    const struct stream *s = stream_in(run);
    struct record *r = stream_try_new(BYTES_LIT("key"), -1);
    struct idtree_cursor at = idtree_from(&s->blocks, STREAM_ID_MIN);
    struct stream_node n;
    for (; at.leaf != NULL; idtree_step(&at, false)) {
        stream_node_at(at, &n);
        assert_int_equal(stream_try_add_node(stream_of(r), &n), RC_OK);
    }
    /* The node's IDs do not follow those of the others. */
    assert_int_equal(stream_try_add_node(stream_of(r), &n), RC_CORRUPT);
    stream_of(r)->added = s->added;
    stream_of(r)->last = s->last;
    stream_of(r)->max_deleted = s->max_deleted;
    assert_true(value_check(r));
    assert_int_equal(value_digest(r), value_digest(run->r));
    record_free(r);
    finish(run);
}

/* Existing WALs contain nodes with these bytes (shard/journal/FORMAT.md), so never edit
 * them. */
static void test_bytes_of_a_log(void **state)
{
    (void)state;
    static const uint8_t bytes[] =
        /* the node's field name, "a" */
        "\x01\x01\x81\x61\x02\x00\x01"
        /* entry 5-7, deleted */
        "\x03\x01\x00\x01\x00\x01\x81\x78\x02\x04\x01"
        /* entry 5-8, with a = 7 */
        "\x02\x01\x00\x01\x01\x01\x07\x01\x04\x01"
        /* entry 10-7, with b = c */
        "\x00\x01\x05\x01\x00\x01\x01\x01\x81\x62\x02\x81\x63\x02\x06\x01";
    struct stream_node n = {.first = {.ms = 5, .seq = 7},
                            .live = 2,
                            .dead = 1,
                            .elements = bytes_view(bytes, sizeof bytes - 1)};
    struct record *r = stream_try_new(BYTES_LIT("key"), -1);
    assert_int_equal(stream_try_add_node(stream_of(r), &n), RC_OK);
    assert_true(value_check(r));
    assert_int_equal(stream_of(r)->first.seq, 8);
    assert_int_equal(stream_of(r)->last.ms, 10);
    struct stream_iter it;
    struct bytes field, value;
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    stream_iter_start(stream_of(r), STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    assert_true(stream_iter_next(&it));
    stream_iter_pair(&it, tmp_f, tmp_v, &field, &value);
    assert_true(bytes_is(field, "a") && bytes_is(value, "7"));
    assert_true(stream_iter_next(&it));
    stream_iter_pair(&it, tmp_f, tmp_v, &field, &value);
    assert_true(bytes_is(field, "b") && bytes_is(value, "c"));
    record_free(r);
    assert_all_freed();
}

/* A node in which one element or one number is wrong must be refused. */
static void test_broken_nodes_are_refused(void **state)
{
    (void)state;
    struct run *run = start(10, 0);
    fill(run, 10);
    struct stream_node n, bad;
    stream_node_at(idtree_from(&stream_in(run)->blocks, STREAM_ID_MIN), &n);
    struct record *r = stream_try_new(BYTES_LIT("key"), -1);
    bad = n;
    bad.live--;
    assert_int_equal(stream_try_add_node(stream_of(r), &bad), RC_CORRUPT);
    bad = n;
    bad.dead++;
    assert_int_equal(stream_try_add_node(stream_of(r), &bad), RC_CORRUPT);
    for (size_t len = 0; len < n.elements.len; len += 1 + len / 50) {
        bad = n;
        bad.elements.len = len;
        assert_int_equal(stream_try_add_node(stream_of(r), &bad), RC_CORRUPT);
    }
    assert_int_equal(stream_of(r)->count, 0);
    assert_int_equal(stream_try_add_node(stream_of(r), &n), RC_OK);
    record_free(r);
    finish(run);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_against_an_array),
        cmocka_unit_test(test_failing_allocations_change_nothing),
        cmocka_unit_test(test_pending_against_an_array),
        cmocka_unit_test(test_nodes_come_back),
        cmocka_unit_test(test_bytes_of_a_log),
        cmocka_unit_test(test_broken_nodes_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
