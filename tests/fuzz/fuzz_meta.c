/* tests/fuzz/fuzz_meta.c: fuzzes the messages of cluster membership. The first byte selects the
 * type. A message that parses must survive being written and parsed again. */
#include "cluster/control/meta.h"
#include "shard/base/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct wire_type *const types[] = {
        &meta_status_wire,  &meta_deltas_wire, &meta_piece_wire,
        &meta_offer_wire,   &meta_pull_wire,   &meta_name_wire,
        &meta_propose_wire, &meta_result_wire, &meta_relayed_wire};
    if (size == 0) return 0;
    const struct wire_type *type = types[data[0] % COUNT_OF(types)];
    _Alignas(16) uint8_t message[256];
    struct wire_pool pool;
    struct buf again;
    const char *why;
    assert(wire_type_check(type) == NULL);
    wire_pool_init(&pool);
    buf_init(&again, MEM_TEST);
    if (wire_decode(type, bytes_view(data + 1, size - 1), &pool, message, &why) == RC_OK) {
        enum rc rc = wire_encode(type, message, &again);
        if (rc == RC_OK) rc = wire_decode(type, buf_bytes(&again), &pool, message, &why);
        assert(rc == RC_OK);
    }
    buf_free(&again);
    wire_pool_free(&pool);
    return 0;
}
