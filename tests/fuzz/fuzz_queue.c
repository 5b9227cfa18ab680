/* The input is a queue's effects, as RESTORE takes them. The resulting queue must be consistent,
 * and copying it must work. */
#include "engines/queue/queue.h"
#include "shard/base/assert.h"
#include "shard/types/value.h"
#include "tests/fuzz/without_main.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct message *ready[16];
    struct buf json = {.tag = MEM_TEST};
    (void)queue_type.as_json(bytes_view(data, size), &json);
    buf_free(&json);
    struct record *r = engine_record_try_new(&queue_type, BYTES_LIT("k"), -1);
    enum rc rc = engine_value_apply(engine_value_of(r), bytes_view(data, size));
    assert(rc == RC_OK || rc == RC_CORRUPT);
    assert(value_check(r));
    assert(queue_ready(queue_of(engine_value_of(r)), 1000, ready, COUNT_OF(ready)) <= value_len(r));
    struct record *copy = value_try_copy(r, BYTES_LIT("copy"));
    assert(value_digest(copy) == value_digest(r));
    record_free(copy);
    record_free(r);
    return 0;
}
