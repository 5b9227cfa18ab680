/* The input is read in three ways: as a document, a newline and a path; as CBOR; and as effects. A
 * text must survive being printed and read again. Effects must leave a valid document, and a
 * snapshot that began before them must not see them. */
#include "engines/json/document.h"
#include "engines/json/path.h"
#include "engines/json/text.h"
#include "shard/types/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static bool touch(void *out, json_ref v, const struct json_trail *trail)
{
    (void)trail;
    ((struct buf *)out)->len = 0;
    return json_print(out, v, NULL, 0);
}

static void as_text(struct bytes text, struct bytes path_text, struct engine_value *document)
{
    struct buf out = {.tag = MEM_TEST};
    struct json_path path;
    struct arena arena;
    arena_init(&arena);
    json_ref v = json_parse(text, &arena).value;
    if (v != NULL) {
        json_add_edit(&out, &(struct json_edit){.verb = EDIT_SET, .value = v});
        enum rc rc = engine_value_apply(document, buf_bytes(&out));
        bool printed = rc == RC_OK && touch(&out, json_root(document), NULL);
        assert(printed && json_same(json_parse(buf_bytes(&out), &arena).value, v, true));
    }
    if (json_path_read(&path, path_text, &arena, &out) && v != NULL)
        (void)!json_path_select(&path, json_root(document), &arena, NULL, touch, &out);
    buf_free(&out);
    arena_free(&arena);
}

static void check_words(struct engine_commands *to, const struct bytes *words, uint32_t count)
{
    assert(count <= ENGINE_COMMAND_WORDS_MAX && bytes_equal(words[1], to->key));
}

static void as_effects(struct bytes effects, struct record *r)
{
    struct engine_value *v = engine_value_of(r);
    struct record *saved = engine_record_try_new(&json_type, BYTES_LIT("saved"), -1);
    struct engine_cursor cursor = {.frozen = true};
    struct buf pieces = {.tag = MEM_TEST};
    uint64_t before = value_digest(r);
    json_type.freeze(v, true);
    enum rc rc = engine_value_apply(v, effects);
    assert((rc == RC_OK || rc == RC_CORRUPT) && value_check(r));
    while (json_type.save(v, &cursor, &pieces))
        continue;
    json_type.freeze(v, false);
    rc = engine_value_apply(engine_value_of(saved), buf_bytes(&pieces));
    assert(rc == RC_OK && value_digest(saved) == before);
    struct record *copy = value_try_copy(r, BYTES_LIT("copy"));
    assert(value_digest(copy) == value_digest(r));
    (void)json_as_commands(effects, &(struct engine_commands){check_words, BYTES_LIT("k"), true});
    buf_free(&pieces);
    record_free(copy);
    record_free(saved);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    const uint8_t *newline = memchr(data, '\n', size);
    size_t len = newline != NULL ? (size_t)(newline - data) : size, skipped = len + (len < size);
    struct bytes rest = bytes_view(data + skipped, size - skipped);
    struct record *r = engine_record_try_new(&json_type, BYTES_LIT("k"), -1);
    struct buf text = {.tag = MEM_TEST};
    (void)!json_text_of_cbor(bytes_view(data, size), &text);
    buf_free(&text);
    as_text(bytes_view(data, len), rest, engine_value_of(r));
    as_effects(rest, r);
    record_free(r);
    return 0;
}
