/* Loads arbitrary bytes as one node of a stream. If it is accepted, the stream must be consistent.
 * The first two bytes are the counts of live and of deleted entries. */
#include "shard/types/stream.h"
#include "shard/types/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < 2) return 0;
    struct stream_node n = {.first = {.ms = 5, .seq = 7},
                            .live = data[0],
                            .dead = data[1],
                            .elements = bytes_view(data + 2, size - 2)};
    struct record *r = stream_try_new(BYTES_LIT("key"), -1);
    enum rc rc = stream_try_add_node(stream_of(r), &n);
    assert(rc == RC_OK || rc == RC_CORRUPT);
    assert(value_check(r));
    (void)value_digest(r);
    record_free(r);
    return 0;
}
