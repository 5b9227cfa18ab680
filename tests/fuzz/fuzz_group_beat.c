/* tests/fuzz/fuzz_group_beat.c: beats of other members. Whatever is read can be written, and reads the same again. */
#include "cluster/failover/failover.h"
#include "shard/base/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct group_beat beat;
    struct buf first, second;
    if (!group_beat_decode(bytes_view(data, size), &beat)) return 0;
    assert(beat.lease_ms <= GROUP_LEASE_MS_MAX);
    buf_init(&first, MEM_CLUSTER);
    buf_init(&second, MEM_CLUSTER);
    group_beat_encode(&beat, &first);
    bool read = group_beat_decode(buf_bytes(&first), &beat);
    group_beat_encode(&beat, &second);
    assert(read && bytes_equal(buf_bytes(&first), buf_bytes(&second)));
    buf_free(&first);
    buf_free(&second);
    return 0;
}
