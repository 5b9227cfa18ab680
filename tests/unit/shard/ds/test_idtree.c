#include "shard/ds/idtree.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "shard/base/bytes.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"

#define MOST 4000u

/* The model is a sorted array of IDs. The item stored with each ID is its address in `items`. */
struct run {
    struct idtree t;
    struct stream_id ids[MOST];
    uint32_t count;
    struct rng rng;
    uint64_t next;  /* the milliseconds of the next ID, if the IDs rise */
    uint64_t among; /* the number of distinct IDs to pick from, or 0 for ascending IDs */
    uint32_t fail_one_in;
};

static uint32_t place_of(const struct run *r, struct stream_id id)
{
    uint32_t at = 0;
    while (at < r->count && stream_id_compare(r->ids[at], id) < 0)
        at++;
    return at;
}

static void *item_of(struct stream_id id)
{
    return (void *)(uintptr_t)(id.ms * 8 + id.seq + 1);
}

static bool is_at(const struct run *r, uint32_t at, struct stream_id id)
{
    return at < r->count && stream_id_compare(r->ids[at], id) == 0;
}

static struct stream_id draw_id(struct run *r)
{
    uint64_t ms = r->among == 0 ? r->next++ : rng_below(&r->rng, r->among);
    return (struct stream_id){.ms = ms, .seq = rng_below(&r->rng, 4)};
}

static void add(struct run *r)
{
    struct stream_id id = draw_id(r);
    uint32_t at = place_of(r, id);
    if (r->count == MOST || is_at(r, at, id)) return;
    bool armed = r->fail_one_in > 0 && rng_below(&r->rng, r->fail_one_in) == 0;
    if (armed) mem_fault_arm(1 + (uint32_t)rng_below(&r->rng, 3));
    bool added = idtree_try_add(&r->t, id, item_of(id));
    if (armed) (void)mem_fault_disarm();
    if (!added) {
        assert_true(armed);
        return;
    }
    memmove(&r->ids[at + 1], &r->ids[at], (r->count - at) * sizeof id);
    r->ids[at] = id;
    r->count++;
}

static void forget(struct run *r, uint32_t at, uint32_t count)
{
    r->count -= count;
    memmove(&r->ids[at], &r->ids[at + count], (r->count - at) * sizeof r->ids[0]);
}

static void remove_one(struct run *r)
{
    if (r->count == 0) return;
    uint32_t at = (uint32_t)rng_below(&r->rng, r->count);
    struct stream_id id = r->ids[at], near = stream_id_next(id);
    assert_ptr_equal(idtree_remove(&r->t, id), item_of(id));
    assert_null(idtree_remove(&r->t, id));
    forget(r, at, 1);
    if (!is_at(r, at, near)) assert_null(idtree_find(&r->t, near));
}

static void take_leaf(struct run *r)
{
    if (r->count == 0) return;
    struct idtree_node *leaf = idtree_take_leaf(&r->t);
    for (uint32_t i = 0; i < leaf->count; i++)
        assert_ptr_equal(leaf->entries[i].item, item_of(r->ids[i]));
    forget(r, 0, leaf->count);
    idtree_free_leaf(leaf);
}

static void compare(struct run *r)
{
    assert_true(idtree_check(&r->t));
    assert_int_equal(r->t.count, r->count);
    struct stream_id id = {.ms = rng_below(&r->rng, r->among + r->next + 2),
                           .seq = rng_below(&r->rng, 5)};
    uint32_t at = place_of(r, id);
    assert_ptr_equal(idtree_find(&r->t, id), is_at(r, at, id) ? item_of(id) : NULL);
    struct idtree_cursor c = idtree_from(&r->t, id);
    for (uint32_t i = at; i < r->count; i++, idtree_step(&c, false))
        assert_ptr_equal(idtree_at(c)->item, item_of(r->ids[i]));
    assert_null(c.leaf);
    c = idtree_until(&r->t, id);
    for (uint32_t i = is_at(r, at, id) ? at + 1 : at; i-- > 0; idtree_step(&c, true))
        assert_ptr_equal(idtree_at(c)->item, item_of(r->ids[i]));
    assert_null(c.leaf);
}

/* Grows and shrinks the tree in alternating phases. If `takes` is set, whole leaves are also taken
 * from the front. */
static void go(uint64_t among, uint32_t fail_one_in, bool takes)
{
    struct run *r = mem_zalloc(MEM_TEST, sizeof *r);
    r->among = among;
    r->fail_one_in = fail_one_in;
    rng_seed(&r->rng, among + fail_one_in);
    for (uint32_t phase = 0; phase < 12; phase++)
        for (uint32_t i = 0; i < 1500; i++) {
            if (rng_below(&r->rng, 10) < (phase % 2 == 0 ? 8 : 2))
                add(r);
            else if (takes && rng_below(&r->rng, 8) == 0)
                take_leaf(r);
            else
                remove_one(r);
            if (i % 50 == 0) compare(r);
        }
    while (r->count > 0)
        remove_one(r);
    compare(r);
    assert_int_equal(r->t.bytes, 0);
    mem_free(MEM_TEST, r, sizeof *r);
}

static void test_rising(void **state)
{
    (void)state;
    go(0, 0, false);
    go(0, 5, true);
}

static void test_drawn(void **state)
{
    (void)state;
    go(3000, 0, false);
    go(1000, 7, true);
    go(10, 3, true);
}

/* Checks the density that idtree.h promises for a queue. */
static void test_a_queue_is_dense(void **state)
{
    (void)state;
    struct idtree t = {.root = NULL};
    for (uint64_t i = 0; i < 100000; i++)
        assert_true(idtree_try_add(&t, (struct stream_id){.ms = i}, &t));
    assert_true(t.bytes <= 27 * t.count);
    assert_true(idtree_check(&t));
    while (t.root != NULL)
        idtree_free_leaf(idtree_take_leaf(&t));
    assert_int_equal(t.bytes, 0);
}

static void test_ends_of_the_order(void **state)
{
    (void)state;
    struct stream_id one = {.ms = 1}, top = {.ms = 4, .seq = UINT64_MAX};
    assert_int_equal(stream_id_compare(stream_id_next(top), (struct stream_id){.ms = 5}), 0);
    assert_int_equal(stream_id_compare(stream_id_before((struct stream_id){.ms = 5}), top), 0);
    assert_true(stream_id_compare(STREAM_ID_MIN, one) < 0);
    assert_true(stream_id_compare(STREAM_ID_MAX, one) > 0);
    assert_true(stream_id_is_zero(STREAM_ID_MIN));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rising),
        cmocka_unit_test(test_drawn),
        cmocka_unit_test(test_a_queue_is_dense),
        cmocka_unit_test(test_ends_of_the_order),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
