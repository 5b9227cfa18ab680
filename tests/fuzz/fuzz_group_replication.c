/* tests/fuzz/fuzz_group_replication.c: fuzzes the messages between a primary and a replica. The
 * input is read as messages, and once more as a type and a body that get a valid checksum. An
 * accepted message must be safe to plan a sync with and to apply. */
#include "node/data/replication/group/plan.h"
#include "shard/base/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void scan_groups(struct bytes records)
{
    const struct flow_layout layout = flow_layout_of(0, 2, 6);
    struct flow_group g;
    while (records.len > 0 && flow_group_scan(records, &layout, &g)) {
        assert(g.bytes > 0 && g.bytes <= records.len);
        assert((g.shards & ~layout.readers) == 0 && (g.flows == 1 || g.flows == 3));
        records = bytes_view(records.data + g.bytes, records.len - g.bytes);
    }
}

static void read_messages(struct bytes in)
{
    static const uint64_t slots[SLOT_COUNT] = {40, 90}, oldest[SHARDS_MAX] = {20, 1};
    static const struct flow_changes now = {.at = {7, 2, {100, 200}}, .slot = slots};
    static const struct flow_changes fork = {.at = {5, 1, {300}}, .slot = slots};
    struct flow_message m;
    struct flow_have have;
    struct flow_plan plan;
    const char *why;
    while (flow_message_take(&in, &m, &why) == RC_OK) {
        if (m.type == FLOW_RECORDS || m.type == FLOW_SNAPSHOT) scan_groups(m.body);
        if (m.type == FLOW_OFFER) flow_plan_have(&fork, &m.offer, &have);
        if (m.type != FLOW_HAVE) continue;
        flow_plan_make(&now, &fork, oldest, &m.have, &plan);
        for (uint32_t i = 0; i < now.at.flows; i++)
            assert(plan.start.offset[i] >= oldest[i] && plan.start.offset[i] <= now.at.offset[i]);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf sealed = {.tag = MEM_TEST};
    if (size < FLOW_HEAD_BYTES || size > FLOW_BODY_MAX) return 0;
    read_messages(bytes_view(data, size));
    flow_message_put(&sealed, (enum flow_type)data[0], data[1] != 0,
                     bytes_view(data + FLOW_HEAD_BYTES, size - FLOW_HEAD_BYTES));
    read_messages(buf_bytes(&sealed));
    buf_free(&sealed);
    return 0;
}
