/* Compares reading and printing a long JSON text in pieces with doing so at once, also after damage. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "engines/json/document.h"
#include "engines/json/text.h"
#include "shard/base/rng.h"
#include "shard/rdb/rdb.h"
#include "tests/lib/draws.h"

#define TEXT_BYTES (300u << 10) /* A shorter text is read as one piece. */

static struct rng rng;

/* Names repeat, and strings contain the characters at which a text is cut. */
static void draw_value(struct buf *out, size_t bytes, uint32_t depth)
{
    static const char *const leaves[] = {"1",  "-2.5e3",  "null",     "[ ]",
                                         "{}", "\"],{\"", "\"\\\\\"", "\"\\\"}\\u00e9\""};
    if (bytes < 16 || depth == 6) {
        buf_addf(out, "%s", leaves[rng_below(&rng, COUNT_OF(leaves))]);
        return;
    }
    bool is_object = rng_below(&rng, 2) == 0;
    size_t end = out->len + bytes;
    for (const char *before = is_object ? "{" : "["; out->len < end; before = ", ") {
        size_t item_bytes = (end - out->len) >> (1 + rng_below(&rng, 14));
        buf_addf(out, "%s", before);
        if (is_object) buf_addf(out, "\"\\\"[%u\" :", (unsigned)rng_below(&rng, 200));
        draw_value(out, item_bytes, depth + 1);
    }
    buf_add_byte(out, is_object ? '}' : ']');
}

static bool read_more(struct rdb_in *in, size_t need)
{
    in->end_offset += need - (size_t)(in->end - in->at);
    in->end = in->at + need;
    return true;
}

/* Loads a string of an RDB file, and prints its document. Prints nothing if it is refused. */
static struct buf reprint(struct bytes stored, bool in_pieces)
{
    struct engine_value *document = json_type.create();
    struct buf out = {.tag = MEM_EXEC};
    uint64_t at[JSON_DEPTH_MAX + 1] = {0};
    struct rdb_text text;
    struct rdb_in in;
    rdb_in_init(&in, bytes_view(stored.data, in_pieces ? 1 : stored.len));
    in.size = stored.len;
    in.more = in_pieces ? read_more : NULL;
    bool more = rdb_text_begin(&in, &text) && json_load(&in, text, document);
    assert_int_equal(in.rc, more ? RC_OK : RC_CORRUPT);
    if (more) assert_int_equal(text.left > 0, in_pieces);
    if (more && !in_pieces) assert_true(json_print(&out, json_root(document), NULL, 0));
    while (more && in_pieces)
        more = json_print_piece(&out, json_root(document), at, out.len + rng_below(&rng, 999));
    rdb_in_free(&in);
    while (!json_type.free_slice(document, UINT32_MAX))
        continue;
    return out;
}

static void test_pieces_give_what_the_whole_gives(void **state)
{
    (void)state;
    enum { INTACT, BAD_TEXT, BAD_FILE, FORMS };
    for (uint32_t seed = 0; seed < draws_usual_or_full(24, 300); seed++) {
        struct buf text = {.tag = MEM_EXEC}, stored = text;
        rng_seed(&rng, seed);
        draw_value(&text, TEXT_BYTES, 0);
        uint8_t damage = (uint8_t)"[]{},:\"\\ 1"[rng_below(&rng, 10)];
        if (seed % FORMS == BAD_TEXT) text.data[rng_below(&rng, text.len)] = damage;
        rdb_compression = seed % 2 == 0;
        rdb_add_text(&stored, buf_bytes(&text));
        if (seed % FORMS == BAD_FILE) stored.data[rng_below(&rng, stored.len)] = damage;
        struct buf whole = reprint(buf_bytes(&stored), false);
        struct buf pieces = reprint(buf_bytes(&stored), true);
        if (!bytes_equal(buf_bytes(&whole), buf_bytes(&pieces))) fail_msg("seed %u", seed);
        assert_true(whole.len > 0 || seed % FORMS != INTACT);
        struct buf *all[] = {&text, &stored, &whole, &pieces};
        for (size_t i = 0; i < COUNT_OF(all); i++)
            buf_free(all[i]);
    }
}

static void test_a_long_string_is_cut_between_characters(void **state)
{
    (void)state;
    static const char characters[] = "\\ud83d\\ude00\\\\u\\u0001\\\"€a";
    static const char *const around[][2] = {{"", ""}, {"[1,", ",2]"}, {"{\"a\":1,\"b\":", "}"}};
    for (uint32_t shift = 0; shift < sizeof characters; shift++) {
        struct buf text = {.tag = MEM_EXEC}, stored = text;
        const char *const *ends = around[shift % COUNT_OF(around)];
        buf_addf(&text, "%s\"%*s", ends[0], (int)shift, "");
        while (text.len < 3u << 19)
            buf_add_bytes(&text, bytes_of(characters));
        buf_addf(&text, "\"%s", ends[1]);
        rdb_compression = false;
        rdb_add_text(&stored, buf_bytes(&text));
        struct buf whole = reprint(buf_bytes(&stored), false);
        struct buf pieces = reprint(buf_bytes(&stored), true);
        assert_true(whole.len > 0 && bytes_equal(buf_bytes(&whole), buf_bytes(&pieces)));
        struct buf *all[] = {&text, &stored, &whole, &pieces};
        for (size_t i = 0; i < COUNT_OF(all); i++)
            buf_free(all[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pieces_give_what_the_whole_gives),
        cmocka_unit_test(test_a_long_string_is_cut_between_characters)};
    (void)slab_use(slab_new());
    return cmocka_run_group_tests(tests, NULL, NULL);
}
