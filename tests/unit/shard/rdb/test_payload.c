/* Serializes values to DUMP payloads and back: intact, truncated at any point, with a damaged byte,
 * and with allocation failures. */
#include "shard/rdb/rdb.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/stream.h"
#include "shard/types/value.h"
#include "shard/types/zset.h"
#include "tests/lib/draws.h"

static const char *const numbers[] = {"0",
                                      "-1",
                                      "127",
                                      "128",
                                      "-128",
                                      "-129",
                                      "32767",
                                      "32768",
                                      "-32769",
                                      "2147483647",
                                      "-2147483648",
                                      "2147483648",
                                      "-2147483649",
                                      "007",
                                      "+1",
                                      "9223372036854775807",
                                      "",
                                      "1.5"};

/* Returns a distinct element for each n: first integers of all widths, then strings with lengths
 * around the limits of the length encodings. */
static struct bytes element(uint32_t n, char out[static 20000])
{
    static const size_t lengths[] = {10, 62, 63, 64, 65, 300, 16383, 16384, 16385};
    if (n < COUNT_OF(numbers)) return bytes_of(numbers[n]);
    size_t len = n < 40 ? lengths[n % COUNT_OF(lengths)] : 10;
    memset(out, 'a' + (int)(n % 26), len);
    int digits = snprintf(out, 11, "%08u", n);
    out[digits] = 'x';
    return bytes_view(out, len);
}

/* Builds a stream whose entries mostly have the same fields. It has one deleted entry, and a group
 * of two consumers with pending entries. */
static struct record *build_stream(uint32_t count)
{
    static char text[20000];
    struct record *r = stream_try_new(BYTES_LIT("key"), 77);
    assert_non_null(r);
    struct stream *s = stream_of(r);
    struct stream_group *g = stream_group_try_new(s, BYTES_LIT("group"), STREAM_ID_MIN, 0);
    assert_non_null(g);
    struct stream_consumer *c[2] = {stream_consumer_try_new(s, g, BYTES_LIT("ann"), 1700000000000),
                                    stream_consumer_try_new(s, g, BYTES_LIT("bob"), 1700000000001)};
    for (uint32_t n = 0; n < count; n++) {
        struct bytes pairs[4] = {BYTES_LIT("field"), element(n, text), BYTES_LIT("number"),
                                 bytes_of(numbers[n % COUNT_OF(numbers)])};
        struct stream_id id = {.ms = 1 + n / 3, .seq = n};
        assert_true(stream_try_add(s, id, pairs, n % 7 == 0 ? 1 : 2));
        if (n % 5 != 1) continue;
        struct stream_nack *nack = stream_try_pend(s, g, c[n & 1], id, 1700000000000 + n);
        assert_non_null(nack);
        nack->deliveries = n;
        /* The payload format stores only one of these two times, so make them equal. */
        c[n & 1]->active_ms = c[n & 1]->seen_ms;
        g->last = id;
    }
    c[0]->active_ms = c[0]->seen_ms;
    c[1]->active_ms = c[1]->seen_ms;
    if (count > 3) assert_true(stream_remove(s, (struct stream_id){.ms = 1, .seq = 2}));
    return r;
}

/* Builds a value of `count` elements. In a hash that is not tiny, every third field has a TTL. */
static struct record *build(enum value_type t, uint32_t count)
{
    static char text[20000], other[20000];
    struct bytes key = BYTES_LIT("key");
    struct record *r = NULL;
    if (t == VALUE_STRING) return str_try_new(key, element(count, text), 77);
    if (t == VALUE_STREAM) return build_stream(count);
    if (t == VALUE_LIST) r = list_try_new(key, 77);
    if (t == VALUE_SET) r = set_try_new(key, element(0, text), 0, 77);
    if (t == VALUE_HASH) r = hash_try_new(key, 77);
    if (t == VALUE_ZSET) r = zset_try_new(key, 77);
    assert_non_null(r);
    for (uint32_t n = 0; n < count; n++) {
        struct bytes e = element(n, text);
        if (t == VALUE_LIST) assert_true(list_try_push(&r, LIST_TAIL, e));
        if (t == VALUE_SET) assert_int_equal(set_add(&r, e), 1);
        if (t == VALUE_HASH) assert_int_equal(hash_set(&r, e, element(n + 1, other)), HASH_ADDED);
        if (t == VALUE_ZSET) assert_int_equal(zset_put(&r, e, n / 3.0 - 5), 1);
        if (t == VALUE_HASH && count > 20 && n % 3 == 0)
            assert_true(hash_try_set_time(&r, e, 1900000000000 + n / 6));
    }
    return r;
}

static struct record *load(uint8_t type, struct bytes value, enum rc *rc_out)
{
    struct rdb_in in;
    struct record *r = NULL;
    rdb_in_init(&in, value);
    bool ok = rdb_load_value(&in, type, BYTES_LIT("key"), 77, &r);
    assert_true(ok == (in.rc == RC_OK));
    assert_true(ok || r == NULL);
    if (ok) assert_true(in.at == in.end);
    *rc_out = in.rc;
    rdb_in_free(&in);
    return r;
}

static void check(enum value_type t, uint32_t count)
{
    struct record *r = build(t, count);
    struct buf payload;
    struct bytes inside;
    uint8_t type;
    enum rc rc;
    buf_init(&payload, MEM_TEST);
    assert_true(rdb_try_dump(&payload, r));
    assert_true(rdb_payload_open(buf_bytes(&payload), &type, &inside));
    assert_true(inside.len <= rdb_value_bytes_max(r));
    struct record *back = load(type, inside, &rc);
    assert_int_equal(rc, RC_OK);
    assert_true(value_check(back));
    assert_true(value_digest(back) == value_digest(r));
    assert_string_equal(value_encoding_name(back), value_encoding_name(r));
    assert_int_equal(record_expire_ms(back), 77);
    record_free(back);
    record_free(r);

    int64_t before = mem_thread_data_bytes();
    for (size_t len = 0; len < inside.len; len += 1 + len / draws_usual_or_full(12, 64)) {
        assert_null(load(type, bytes_view(inside.data, len), &rc));
        assert_int_equal(rc, RC_CORRUPT);
    }
    bool fired = true;
    for (uint32_t nth = 1; fired; nth += 1 + nth / 8) {
        mem_fault_arm(nth);
        back = load(type, inside, &rc);
        fired = mem_fault_disarm();
        if (back != NULL) record_free(back);
        assert_true(back != NULL || (fired && rc == RC_NOMEM));
    }
    assert_int_equal(mem_thread_data_bytes(), before);
    for (size_t at = 0; at < payload.len; at += 1 + payload.len / 50) {
        payload.data[at] ^= 4;
        assert_false(rdb_payload_open(buf_bytes(&payload), &type, &inside));
        payload.data[at] ^= 4;
    }
    buf_free(&payload);
}

static void test_values_come_back(void **state)
{
    (void)state;
    for (uint32_t n = 0; n < 40; n++)
        check(VALUE_STRING, n);
    for (enum value_type t = VALUE_LIST; t <= VALUE_STREAM; t++)
        for (uint32_t count = 1; count < 1000; count = count * 4 + 1)
            check(t, count);
}

static void test_payloads_that_are_none(void **state)
{
    (void)state;
    struct bytes inside;
    uint8_t type;
    assert_false(rdb_payload_open(bytes_view("", 0), &type, &inside));
    assert_false(rdb_payload_open(BYTES_LIT("123456789"), &type, &inside));
    assert_false(rdb_payload_open(BYTES_LIT("\0\1\1\12\0\1\0\0\0\0\0\0\0"), &type, &inside));
    assert_true(rdb_payload_open(BYTES_LIT("\0\1\1\12\0\0\0\0\0\0\0\0\0"), &type, &inside));
}

/* A tiny payload that declares a huge length must be refused by comparing it with the input size,
 * without trying to allocate. */
static void test_lengths_are_not_believed(void **state)
{
    (void)state;
    static const struct bytes bad[] = {
        BYTES_LIT("\x00\x81\xff\xff\xff\xff\xff\xff\xff\xff"), /* This is the length of a string. */
        BYTES_LIT("\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff"), /* This is a count of elements. */
        BYTES_LIT("\x02\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01z"),
        /* This is the length of a compressed string. */
        BYTES_LIT("\x00\xc3\x02\x80\x7f\xff\xff\xff\x20\x00"),
        BYTES_LIT("\x0b\x0b\x02\x00\x00\x00\xff\xff\xff\xff\x01\x00\x01"),
    };
    for (size_t i = 0; i < COUNT_OF(bad); i++) {
        enum rc rc;
        assert_null(load(bad[i].data[0], bytes_view(bad[i].data + 1, bad[i].len - 1), &rc));
        assert_int_equal(rc, RC_CORRUPT);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_values_come_back),
        cmocka_unit_test(test_payloads_that_are_none),
        cmocka_unit_test(test_lengths_are_not_believed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
