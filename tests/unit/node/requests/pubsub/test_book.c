/* Compares the pub/sub registry of names and their subscribers with a plain table. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>

#include <cmocka.h>

#include "node/requests/pubsub/book.h"
#include "shard/base/hash.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"

#define IDS 200u
#define NAMES 300u

static void check_set(struct idset *s, const uint64_t model[static IDS], uint32_t count)
{
    uint32_t seen = 0;
    const struct entry *e;
    for (uint32_t i = 0; (e = idset_next(s, &i)) != NULL; seen++)
        assert_int_equal(model[e->id - 1], e->with);
    assert_int_equal(seen, count);
    assert_int_equal(s->count, count);
    for (uint64_t id = 1; id <= IDS; id++)
        assert_int_equal(idset_find(s, id) != NULL, model[id - 1] != 0);
}

static void test_sets(void **state)
{
    (void)state;
    struct rng rng;
    struct idset s = {.count = 0};
    uint64_t model[IDS] = {0};
    uint32_t count = 0;
    rng_seed(&rng, 7);
    for (uint32_t step = 0; step < 20000; step++) {
        uint64_t id = 1 + rng_below(&rng, IDS);
        /* The set grows and shrinks in turns, so that it is sometimes empty. */
        bool grows = (step / 2000) % 2 == 0;
        if (rng_below(&rng, 10) < (grows ? 7 : 2)) {
            assert_int_equal(idset_add(&s, id, step + 1), model[id - 1] == 0);
            if (model[id - 1] == 0) count++, model[id - 1] = step + 1;
        } else {
            assert_int_equal(idset_drop(&s, id), model[id - 1] != 0);
            if (model[id - 1] != 0) count--, model[id - 1] = 0;
        }
        if (step % 50 == 0) check_set(&s, model, count);
    }
    idset_free(&s);
    assert_int_equal(mem_live_bytes(MEM_CONN), 0);
}

static struct bytes name_of(uint32_t i, char text[static 16])
{
    return bytes_view(text, (size_t)snprintf(text, 16, "name %u", i));
}

static uint32_t pages_met(const struct book *b)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < b->chains; i++)
        for (const struct page *p = b->chain[i]; p != NULL; p = p->next)
            n++;
    return n;
}

static void test_book(void **state)
{
    (void)state;
    struct rng rng;
    struct book b = {.pages = 0};
    bool model[NAMES] = {false};
    uint32_t count = 0;
    char text[16];
    rng_seed(&rng, 8);
    for (uint32_t step = 0; step < 20000; step++) {
        uint32_t i = (uint32_t)rng_below(&rng, NAMES);
        struct bytes name = name_of(i, text);
        struct page *p = book_find(&b, hash_bytes(name), name);
        assert_int_equal(p != NULL, model[i]);
        if (p == NULL && rng_below(&rng, 10) < ((step / 4000) % 2 == 0 ? 7 : 1)) {
            p = book_open(&b, hash_bytes(name), name);
            assert_non_null(p);
            assert_true(bytes_equal(page_name(p), name));
            assert_true(idset_add(&p->who, i + 1, 0));
            model[i] = true;
            count++;
        } else if (p != NULL) {
            book_close(&b, p);
            model[i] = false;
            count--;
        }
        assert_int_equal(b.pages, count);
        if (step % 100 == 0) assert_int_equal(pages_met(&b), count);
    }
    for (uint32_t i = 0; i < NAMES; i++) {
        struct bytes name = name_of(i, text);
        if (model[i]) book_close(&b, book_find(&b, hash_bytes(name), name));
    }
    assert_int_equal(mem_live_bytes(MEM_CONN), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_sets), cmocka_unit_test(test_book)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
