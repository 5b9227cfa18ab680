/* Reads the input as effects on an array, and as an array in Redis's serialized form. The resulting
 * array must be consistent, and equal to every copy of it. */
#include "engines/array/effects.h"
#include "shard/types/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct record *new_array(void)
{
    return engine_record_try_new(&array_type, BYTES_LIT("k"), -1);
}

static bool load(struct record *r, struct bytes form)
{
    struct rdb_in in;
    rdb_in_init(&in, form);
    int64_t before = mem_thread_data_bytes();
    bool loaded = array_form.load(&in, (struct rdb_loading){.value = engine_value_of(r)});
    engine_value_recount(engine_value_of(r), before);
    rdb_in_free(&in);
    return loaded;
}

static void check_words(struct engine_commands *to, const struct bytes *words, uint32_t count)
{
    assert(count <= ENGINE_COMMAND_WORDS_MAX && bytes_equal(words[1], to->key));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes input = bytes_view(data, size);
    struct record *r = new_array(), *loaded = new_array();
    struct buf form = {.tag = MEM_TEST};
    (void)load(r, input);
    enum rc rc = engine_value_apply(engine_value_of(r), input);
    assert((rc == RC_OK || rc == RC_CORRUPT) && value_check(r));
    (void)array_as_commands(input, &(struct engine_commands){check_words, BYTES_LIT("k"), true});
    struct record *copy = value_try_copy(r, BYTES_LIT("k"));
    array_form.save(&form, engine_value_of(r), BYTES_LIT("k"));
    bool same = load(loaded, buf_bytes(&form)) && value_digest(loaded) == value_digest(r);
    assert(same && value_digest(copy) == value_digest(r));
    buf_free(&form);
    record_free(copy);
    record_free(loaded);
    record_free(r);
    return 0;
}
