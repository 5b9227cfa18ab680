/* Applies the input as graph effects, as RESTORE does. They must be applied completely or not at
 * all, and copying the resulting graph must work. */
#include "engines/graph/graph.h"
#include "shard/base/assert.h"
#include "shard/types/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf json = {.tag = MEM_TEST};
    (void)graph_type.as_json(bytes_view(data, size), &json);
    buf_free(&json);
    struct record *r = engine_record_try_new(&graph_type, BYTES_LIT("k"), -1);
    uint64_t empty = value_digest(r);
    if (engine_value_apply(engine_value_of(r), bytes_view(data, size)) != RC_OK)
        assert(value_digest(r) == empty);
    struct record *copy = value_try_copy(r, BYTES_LIT("copy"));
    assert(value_check(r));
    assert(value_digest(copy) == value_digest(r));
    record_free(copy);
    record_free(r);
    return 0;
}
