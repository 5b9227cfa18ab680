/* A window is compared with the whole stream, whose byte at each offset is known. */
#include "shard/ds/byte_window.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "shard/base/rng.h"

#define STREAM_BYTES (16u << 20)

static void test_reads_what_was_added(void **state)
{
    static uint8_t stream[STREAM_BYTES];
    struct byte_window w = {.begin = 0};
    struct buf out = {.tag = MEM_TEST};
    struct rng rng;
    (void)state;
    rng_seed(&rng, 1);
    for (uint32_t i = 0; i < STREAM_BYTES; i++)
        stream[i] = (uint8_t)(i % 251);
    byte_window_reset(&w, 77);
    while (w.end < STREAM_BYTES - 400000) {
        size_t len = 1 + rng_below(&rng, rng_below(&rng, 10) == 0 ? 300000 : 3000);
        byte_window_add(&w, bytes_view(stream + w.end, len));
        uint64_t from = w.begin + rng_below(&rng, w.end - w.begin), at = from;
        size_t max = 1 + rng_below(&rng, 200000);
        out.len = 0;
        byte_window_read(&w, &at, max, &out);
        assert_int_equal(out.len, max < w.end - from ? max : w.end - from);
        assert_int_equal(at, from + out.len);
        assert_int_equal(memcmp(out.data, stream + from, out.len), 0);
        if (rng_below(&rng, 100) > 0) continue;
        byte_window_drop_before(&w, at);
        assert_int_equal(w.begin, at);
    }
    byte_window_reset(&w, 0);
    buf_free(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_reads_what_was_added)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
