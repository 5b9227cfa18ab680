/* Reads arbitrary bytes as an entry of a key's history. Rebuilding an accepted entry from its
 * arguments must give the same bytes. */
#include "engines/temporal/entry.h"
#include "shard/base/assert.h"
#include "shard/base/buf.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct entry *e = entry_decode(bytes_view(data, size));
    struct buf args = {.tag = MEM_TEST};
    struct bytes arg;
    if (e == NULL) return 0;
    for (uint32_t at = 0; entry_next_arg(e, &at, &arg);)
        buf_add(&args, &arg, sizeof arg);
    struct entry *again = entry_new(e->time_ms, e->opcode, e->flags, (const void *)args.data,
                                    (uint32_t)(args.len / sizeof arg));
    assert(bytes_equal(entry_encoded(again), bytes_view(data, size)));
    buf_free(&args);
    entry_free(again);
    entry_free(e);
    return 0;
}
