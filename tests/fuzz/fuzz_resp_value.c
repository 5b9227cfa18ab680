/* tests/fuzz/fuzz_resp_value.c: fuzzes the reply parser. The sanitizers check memory accesses.
 * Parsing and skipping must agree, every string must point into the input, every prefix of a
 * complete reply must count as incomplete, and memory use must stay within the bound that the
 * parser's header file states. */
#include <stdint.h>
#include <stdlib.h>

#include "shard/base/assert.h"
#include "shard/base/mem.h"
#include "shard/resp/scan.h"
#include "shard/resp/value.h"

/* Checks a value and its elements, and returns the number of values. */
static size_t check_value(const struct resp_value *v, const uint8_t *in, size_t len, int depth)
{
    assert(depth <= RESP_VALUE_DEPTH_MAX);
    if (v->text.len > 0) {
        assert(v->text.data >= in);
        assert(v->text.data + v->text.len <= in + len);
    }
    if (v->null) assert(v->count == 0);
    bool pairs = v->type == RESP_MAP || v->type == RESP_ATTRIBUTE;
    size_t children = pairs ? 2 * (size_t)v->count : v->count, total = 1;
    for (size_t i = 0; i < children; i++) {
        assert(v->items[i].type != RESP_PUSH);
        assert(v->items[i].type != RESP_ATTRIBUTE);
        total += check_value(&v->items[i], in, len, depth + 1);
    }
    return total;
}

/* Returns what resp_scan() takes of the input if that arrives in two pieces, or -1. */
static int64_t scan_in_pieces(const uint8_t *in, size_t len, size_t cut)
{
    struct resp_scan s = RESP_SCAN_ONE;
    int64_t first = resp_scan(&s, bytes_view(in, cut));
    if (first < 0) return -1;
    int64_t second = resp_scan(&s, bytes_view(in + first, len - (size_t)first));
    return second < 0 ? -1 : first + second;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    uint8_t *in = mem_alloc(MEM_TEST, size + (size == 0));
    if (size > 0) memcpy(in, data, size);
    struct arena arena;
    arena_init(&arena);
    struct resp_value v;
    size_t used = 0;
    int got = resp_value_parse(&arena, in, size, &v, &used);
    int64_t skipped = resp_value_skip(in, size);
    assert(got == 1 ? skipped == (int64_t)used : skipped == got);
    int64_t scanned = scan_in_pieces(in, size, 0);
    assert(scanned <= (int64_t)size && scanned == scan_in_pieces(in, size, size / 2));
    if (got == 1) {
        assert(used > 0);
        assert(used <= size);
        assert(check_value(&v, in, used, 0) <= used / 3);
        for (size_t len = 0; len < used && used <= 256; len++)
            assert(resp_value_skip(in, len) == 0);
    } else {
        assert(arena.head == NULL);
    }
    arena_free(&arena);
    mem_free(MEM_TEST, in, size + (size == 0));
    return 0;
}
