/* Random values of every type are encoded in chunks of every small size. They must decode to equal
 * values with the same encoding. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/offload/codec.h"
#include "shard/types/str.h"
#include "shard/types/value.h"

static struct rng rng;

/* Generates a string of digits, so that short ones are stored as integers. */
static struct bytes draw_text(char *room, size_t max)
{
    size_t len = rng_below(&rng, max);
    for (size_t i = 0; i < len; i++)
        room[i] = (char)('0' + rng_below(&rng, 10));
    return bytes_view(room, len);
}

static struct record *draw_value(enum value_type type, uint64_t elements, size_t text_max)
{
    char a[300], b[300];
    struct bytes key = BYTES_LIT("key");
    struct record *r = type == VALUE_STRING ? str_try_new(key, draw_text(a, text_max), 5)
                       : type == VALUE_LIST ? list_try_new(key, 5)
                       : type == VALUE_SET  ? set_try_new(key, BYTES_LIT("1"), 0, 5)
                       : type == VALUE_ZSET ? zset_try_new(key, 5)
                                            : hash_try_new(key, 5);
    for (uint64_t i = 0; i < elements; i++) {
        struct bytes name = draw_text(a, text_max);
        if (type == VALUE_LIST) assert_true(list_try_push(&r, LIST_TAIL, name));
        if (type == VALUE_SET) assert_true(set_add(&r, name) >= 0);
        if (type == VALUE_ZSET) assert_true(zset_put(&r, name, (double)i / 3) >= 0);
        if (type == VALUE_HASH) assert_true(hash_set(&r, name, draw_text(b, text_max)) >= 0);
    }
    return r;
}

static struct record *round_trip(const struct record *r, size_t chunk_max)
{
    struct encoder e;
    struct decoder d = {.record = NULL};
    struct buf chunk = {.tag = MEM_TEST};
    encoder_begin(&e, r);
    for (bool more = true; more; chunk.len = 0) {
        more = encoder_next(&e, &chunk, chunk_max);
        assert_in_range(chunk.len, 1, chunk_max);
        decoder_feed(&d, r, buf_bytes(&chunk));
    }
    buf_free(&chunk);
    return decoder_end(&d);
}

static void test_values_come_back(void **state)
{
    (void)state;
    rng_seed(&rng, 1);
    for (uint32_t i = 0; i < 210; i++) {
        struct record *r = draw_value((enum value_type)(i % 5),
                                      1 + rng_below(&rng, i % 3 ? 8 : 900), i % 2 ? 6 : 300);
        struct record *back = round_trip(r, i % 7 ? 8 + i : 1 << 20);
        assert_true(value_check(back));
        assert_int_equal(value_digest(back), value_digest(r));
        assert_string_equal(value_encoding_name(back), value_encoding_name(r));
        assert_int_equal(record_expire_ms(back), 5);
        record_free(back);
        record_free(r);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_values_come_back)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
