/* tests/fuzz/fuzz_group_beat.c: fuzzes the heartbeats of other group members. A heartbeat that
 * parses must survive being written and parsed again. */
#include "cluster/failover/failover.h"
#include "shard/base/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct group_heartbeat heartbeat;
    struct buf first, second;
    if (!group_heartbeat_decode(bytes_view(data, size), &heartbeat)) return 0;
    assert(heartbeat.lease_ms <= GROUP_LEASE_MS_MAX);
    buf_init(&first, MEM_CLUSTER);
    buf_init(&second, MEM_CLUSTER);
    group_heartbeat_encode(&heartbeat, &first);
    bool read = group_heartbeat_decode(buf_bytes(&first), &heartbeat);
    group_heartbeat_encode(&heartbeat, &second);
    assert(read && bytes_equal(buf_bytes(&first), buf_bytes(&second)));
    buf_free(&first);
    buf_free(&second);
    return 0;
}
