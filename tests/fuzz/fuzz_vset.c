/* The input is read twice: as a filter, a newline and attributes; and as effects on a vector set.
 * The resulting set must be consistent, and copying it must work. */
#include "engines/vset/effects.h"
#include "engines/vset/similar.h"
#include "shard/base/assert.h"
#include "shard/types/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void as_filter(const uint8_t *data, size_t size)
{
    const uint8_t *newline = memchr(data, '\n', size);
    size_t len = newline != NULL ? (size_t)(newline - data) : size;
    struct arena arena;
    struct bytes rest;
    arena_init(&arena);
    struct vset_filter *f = vset_filter_compile(bytes_view(data, len), &arena, &rest);
    if (f != NULL) (void)vset_filter_passes(f, bytes_view(data + len, size - len));
    arena_free(&arena);
}

static void as_effects(struct bytes effects)
{
    struct buf json = {.tag = MEM_TEST};
    (void)vset_type.as_json(effects, &json);
    buf_free(&json);
    struct record *r = engine_record_try_new(&vset_type, BYTES_LIT("k"), -1);
    enum rc rc = engine_value_apply(engine_value_of(r), effects);
    assert(rc == RC_OK || rc == RC_CORRUPT);
    struct record *copy = value_try_copy(r, BYTES_LIT("copy"));
    assert(value_check(r));
    assert(value_digest(copy) == value_digest(r));
    if (value_len(r) > 0) {
        struct vset *s = vset_of(engine_value_of(r));
        const struct vset_query query = {.vector = vset_by_rank(s, 0)->vector, .count = 1};
        struct vset_search search;
        vset_search_begin(&search, s, &query);
        (void)vset_search_step(&search, UINT32_MAX);
        assert(search.best.count == 1);
        vset_search_end(&search);
    }
    record_free(copy);
    record_free(r);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0 || size > VSET_FILTER_BYTES_MAX) return 0;
    as_filter(data, size);
    as_effects(bytes_view(data, size));
    return 0;
}
