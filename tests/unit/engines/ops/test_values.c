/* Tests sketches and time series as values of the keyspace: snapshots taken while they change,
 * allocation failures, damaged input, and exact memory accounting. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "engines/sketch/bloom.h"
#include "engines/sketch/cuckoo.h"
#include "engines/sketch/topk.h"
#include "engines/timeseries/series.h"
#include "shard/types/value.h"
#include "shard/types/value_walk.h"

enum { SERIES = SKETCH_TYPES, KINDS };
static struct rng rng;

static const struct engine_type *type_of(uint32_t kind)
{
    return kind == SERIES ? &series_type : &sketch_types[kind];
}

static struct record *new_empty(uint32_t kind)
{
    return engine_record_try_new(type_of(kind), BYTES_LIT("k"), -1);
}

static void add_creation(uint32_t kind, struct buf *out)
{
    const struct bloom_shape bloom = {.error = 1e-30, .capacity = 700, .expansion = 2};
    const struct cuckoo_shape cuckoo = {
        .capacity = 512, .bucket_size = 2, .max_moves = 20, .expansion = 4};
    const uint64_t counts[] = {3000, 3, 0}, compression = 10;
    const struct topk_shape topk = {.k = 9, .width = 700, .depth = 3, .decay = 0.9};
    const struct series_settings settings = {
        .retention = 9000, .chunk_size = 64, .policy = KEEP_LAST};
    const struct rule_state rule = {.buckets.duration = 100, .aggregator = AGG_TWA};
    const struct bytes shapes[] = {PAYLOAD(bloom), PAYLOAD(cuckoo),      PAYLOAD(counts),
                                   PAYLOAD(topk),  PAYLOAD(compression), PAYLOAD(settings)};
    op_add(out, kind == SERIES ? (uint8_t)SERIES_CREATE : SKETCH_CREATE, shapes[kind], NO_BYTES);
    if (kind == SERIES) op_add(out, SERIES_NEW_RULE, PAYLOAD(rule), BYTES_LIT("d"));
}

static void add_sample(const struct series *s, uint64_t noise, struct buf *out)
{
    int64_t last = series_last(s) != NULL ? series_last(s)->time : 0,
            back = (int64_t)(noise % 3000);
    const struct sample sample = {noise % 5 == 0 && last > back ? last - back : last + back % 40,
                                  (double)(noise % 9)};
    const int64_t range[] = {sample.time, sample.time + 99};
    op_add(out, SERIES_PUT, PAYLOAD(sample), NO_BYTES);
    if (noise % 97 == 0 && sample.time + 200 < last)
        op_add(out, SERIES_REMOVE, PAYLOAD(range), NO_BYTES);
}

/* Appends several operations to one effect, so that the effect can fail halfway. */
static void add_changes(uint32_t kind, const struct record *r, struct buf *out)
{
    for (uint32_t i = 0; i < 4; i++) {
        uint64_t noise = rng_next(&rng), by = 1 + noise % 7;
        double value = (double)(noise % 1000);
        struct bytes fixed = kind == TYPE_TDIGEST  ? PAYLOAD(value)
                             : kind >= TYPE_COUNTS ? PAYLOAD(by)
                                                   : NO_BYTES;
        if (kind == SERIES)
            add_sample(series_of(engine_value_of(r)), noise, out);
        else
            op_add(out, SKETCH_ADD, fixed, bytes_view(&noise, kind == TYPE_TDIGEST ? 0 : 3));
        if (kind == TYPE_CUCKOO && noise % 301 == 0) op_add(out, SKETCH_TIDY, NO_BYTES, NO_BYTES);
    }
}

static void churn(uint32_t kind, struct record *r, uint32_t effects)
{
    struct buf effect = {.tag = MEM_TEST};
    if (value_len(r) == 0) add_creation(kind, &effect);
    for (; effects > 0; effects--, effect.len = 0) {
        add_changes(kind, r, &effect);
        assert_int_equal(engine_value_apply(engine_value_of(r), buf_bytes(&effect)), RC_OK);
    }
    buf_free(&effect);
}

struct saving {
    struct value_walk walk;
    struct buf effects;
};

static void see(struct value_walk *w, void *const *nodes, uint32_t count)
{
    struct saving *s = container_of(w, struct saving, walk);
    for (uint32_t i = 0; i < count; i++)
        buf_add_bytes(&s->effects, value_walk_element(w, nodes[i]).name);
}

static void test_a_walk_shows_the_value_as_it_was(void **state)
{
    (void)state;
    for (uint32_t kind = 0; kind < KINDS; kind++) {
        int64_t data = mem_thread_data_bytes();
        struct record *r = new_empty(kind);
        for (uint32_t round = 0; round < 8; round++) {
            churn(kind, r, 200);
            struct saving s = {.walk.see = see, .effects.tag = MEM_TEST};
            struct record *copy = new_empty(kind);
            uint64_t digest = value_digest(r);
            size_t promised = type_of(kind)->saved_bytes(engine_value_of(r));
            value_walk_begin(&s.walk, r);
            do
                churn(kind, r, 1 + round % 2 * 60);
            while (value_walk_step(&s.walk, 1));
            assert_int_equal(engine_value_apply(engine_value_of(copy), buf_bytes(&s.effects)),
                             RC_OK);
            assert_int_equal(value_digest(copy), digest);
            assert_int_not_equal(value_digest(r), digest);
            assert_true(value_check(r) && value_check(copy) && s.effects.len <= promised);
            record_free(copy);
            buf_free(&s.effects);
        }
        assert_int_equal(mem_thread_data_bytes() - data, value_bytes(r));
        record_free(r);
        assert_int_equal(mem_thread_data_bytes(), data);
    }
}

static void test_an_effect_that_lacked_memory_is_applied_again(void **state)
{
    (void)state;
    for (uint32_t kind = 0; kind < KINDS; kind++) {
        struct record *primary = new_empty(kind), *replica = new_empty(kind);
        struct buf effect = {.tag = MEM_TEST};
        uint32_t refused = 0;
        add_creation(kind, &effect);
        for (uint32_t i = 0; i < 1200; i++, effect.len = 0) {
            add_changes(kind, primary, &effect);
            assert_int_equal(engine_value_apply(engine_value_of(primary), buf_bytes(&effect)),
                             RC_OK);
            enum rc rc = RC_NOMEM;
            for (uint32_t nth = 1; rc == RC_NOMEM; nth++) {
                mem_fault_arm(nth);
                rc = engine_value_apply(engine_value_of(replica), buf_bytes(&effect));
                refused += mem_fault_disarm();
            }
            assert_int_equal(rc, RC_OK);
        }
        assert_true(refused > 0);
        assert_int_equal(value_digest(replica), value_digest(primary));
        buf_free(&effect);
        record_free(primary);
        record_free(replica);
    }
}

static bool load_form(struct record *r, struct bytes form)
{
    struct engine_value *v = engine_value_of(r);
    struct rdb_in in;
    int64_t before = mem_thread_data_bytes();
    rdb_in_init(&in, form);
    bool ok = v->type->forms->load(
        &in, (struct rdb_loading){.value = v, .version = v->type->forms->written});
    rdb_in_free(&in);
    engine_value_recount(v, before);
    return ok;
}

static void test_a_damaged_dump_is_refused_or_sound(void **state)
{
    (void)state;
    for (uint32_t kind = 0; kind < KINDS; kind++) {
        struct record *r = new_empty(kind);
        struct buf form = {.tag = MEM_TEST};
        uint32_t refused = 0;
        churn(kind, r, 60);
        type_of(kind)->forms->save(&form, engine_value_of(r), BYTES_LIT("k"));
        for (uint32_t i = 0; i < 1000; i++) {
            struct record *loaded = new_empty(kind);
            uint8_t *byte = form.data + rng_below(&rng, i % 2 && form.len > 120 ? 120 : form.len),
                    was = *byte;
            if (i > 0) *byte ^= (uint8_t)(1u << i / 2 % 8);
            bool ok = load_form(loaded, buf_bytes(&form));
            if (i == 0) assert_true(ok && value_digest(loaded) == value_digest(r));
            assert_true(!ok || value_check(loaded));
            refused += !ok;
            *byte = was;
            record_free(loaded);
        }
        assert_true(refused > 0);
        buf_free(&form);
        record_free(r);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_walk_shows_the_value_as_it_was),
        cmocka_unit_test(test_an_effect_that_lacked_memory_is_applied_again),
        cmocka_unit_test(test_a_damaged_dump_is_refused_or_sound),
    };
    for (uint32_t kind = 0; kind < KINDS; kind++)
        engine_type_register(type_of(kind));
    rng_seed(&rng, 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
