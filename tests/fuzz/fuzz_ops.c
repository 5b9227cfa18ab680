/* The first byte selects a sketch or a time series. The rest is read as effects on that type, and
 * as its form in a Redis dump. An accepted value must be consistent, and equal to its copy. */
#include "engines/sketch/sketch.h"
#include "engines/timeseries/series.h"
#include "shard/base/assert.h"
#include "shard/types/value.h"

#define BYTES_MAX                                                                                  \
    (16u << 20) /* A few bytes can ask for gigabytes of zeros, which take long to compare. */

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
const char *__asan_default_options(void);

/* An effect may rightly create a filter of many gigabytes. Here that fails, as on a small machine. */
const char *__asan_default_options(void)
{
    return "max_allocation_size_mb=64:allocator_may_return_null=1";
}

static void check_words(struct engine_commands *to, const struct bytes *words, uint32_t count)
{
    assert(count <= ENGINE_COMMAND_WORDS_MAX && bytes_equal(words[1], to->key));
}

static void check_and_free(struct record *r, bool accepted)
{
    struct engine_value *v = engine_value_of(r);
    if (accepted && v->type->bytes(v) < BYTES_MAX) {
        struct record *copy = value_try_copy(r, BYTES_LIT("copy"));
        assert(value_check(r) && value_digest(copy) == value_digest(r));
        record_free(copy);
    }
    record_free(r);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    uint32_t choice = data[0] % (SKETCH_TYPES + 1u);
    const struct engine_type *type = choice < SKETCH_TYPES ? &sketch_types[choice] : &series_type;
    struct bytes input = bytes_view(data + 1, size - 1);
    struct record *r = engine_record_try_new(type, BYTES_LIT("k"), -1);
    (void)!engine_value_apply(engine_value_of(r), input);
    (void)type->as_commands(input, &(struct engine_commands){check_words, BYTES_LIT("k"), true});
    struct buf json = {.tag = MEM_EXEC};
    (void)type->as_json(input, &json);
    buf_free(&json);
    check_and_free(r, true);

    struct rdb_in in;
    rdb_in_init(&in, input);
    r = engine_record_try_new(type, BYTES_LIT("k"), -1);
    check_and_free(r,
                   type->forms->load(&in, (struct rdb_loading){.value = engine_value_of(r),
                                                               .version = type->forms->written}));
    rdb_in_free(&in);
    return 0;
}
