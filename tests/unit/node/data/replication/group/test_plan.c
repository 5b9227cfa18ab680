/* Tests sync plans against a model in which a slot's value is a hash of its changes. It also tests
 * the wire format of version 1 and the backlog. */
#include "node/data/replication/group/plan.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "node/data/replication/group/wire.h"
#include "shard/base/rng.h"

enum { FLOWS_MAX = 3, CHANGES = 6, BLOCKS = 12, WIDE = BLOCKS };

/* In this model each change takes one byte of its replication stream. It affects the first slot of
 * a block, or all slots of the stream if it is WIDE. */
struct stream {
    uint32_t id, flows, block[FLOWS_MAX][CHANGES];
};
struct member {
    struct flow_changes changes;
    uint64_t slot[SLOT_COUNT], value[BLOCKS];
};

static struct stream draw_stream(struct rng *rng, uint32_t id)
{
    struct stream s = {.id = id, .flows = 1 + (uint32_t)rng_below(rng, FLOWS_MAX)};
    for (uint32_t f = 0; f < s.flows; f++)
        for (uint32_t i = 0; i < CHANGES; i++)
            s.block[f][i] = rng_below(rng, 20) == 0
                                ? WIDE
                                : f + s.flows * (uint32_t)rng_below(rng, BLOCKS / s.flows);
    return s;
}

static void enter(struct member *m, const struct stream *s)
{
    memset(m->slot, 0, sizeof m->slot);
    m->changes = (struct flow_changes){
        .at = {s->id, s->flows, {FLOW_BEGIN, FLOW_BEGIN, FLOW_BEGIN}}, .slot = m->slot};
}

static void advance(struct member *m, const struct stream *s, uint32_t flow, uint64_t end)
{
    for (uint64_t *at = &m->changes.at.offset[flow]; *at < end;) {
        size_t block = s->block[flow][(*at)++ - FLOW_BEGIN];
        *(block == WIDE ? &m->changes.wide[flow] : &m->slot[block * SLOT_BLOCK]) = *at;
        for (uint32_t b = flow; b < BLOCKS; b += s->flows)
            if (block == WIDE || block == b) m->value[b] = m->value[b] * 1009 + s->id + *at;
    }
}

static void follow_some(struct member *m, const struct stream *s, struct rng *rng)
{
    enter(m, s);
    for (uint32_t f = 0; f < s->flows; f++)
        advance(m, s, f, FLOW_BEGIN + rng_below(rng, CHANGES + 1));
}

static enum flow_kind resync_once(struct rng *rng)
{
    static struct member primary, fork, replica;
    const struct stream old = draw_stream(rng, 100), now = draw_stream(rng, 200);
    uint64_t oldest[SHARDS_MAX] = {0};
    struct flow_have have;
    struct flow_plan plan;
    memcpy(replica.value, fork.value, sizeof fork.value);
    follow_some(&fork, &old, rng);
    memcpy(primary.value, fork.value, sizeof fork.value);
    follow_some(&primary, &now, rng);
    bool current = rng_below(rng, 2);
    if (current) memcpy(replica.value, fork.value, sizeof fork.value);
    follow_some(&replica, current ? &now : &old, rng);
    for (uint32_t f = 0; f < now.flows; f++)
        oldest[f] = rng_below(rng, 4) == 0 ? primary.changes.at.offset[f] : FLOW_BEGIN;

    flow_plan_have(&replica.changes,
                   &(struct flow_offer){.stream = now.id, .fork = fork.changes.at}, &have);
    flow_plan_make(&primary.changes, &fork.changes, oldest, &have, &plan);
    replica.changes.at = plan.start;
    for (uint32_t f = 0; f < now.flows; f++) {
        assert_in_range(plan.start.offset[f], oldest[f], plan.cut[f]);
        advance(&replica, &now, f, plan.cut[f]);
    }
    for (uint32_t b = 0; b < BLOCKS; b++)
        if (!flow_slots_has(&plan.slots, b * SLOT_BLOCK))
            assert_int_equal(replica.value[b], primary.value[b]);
    return (enum flow_kind)plan.kind;
}

static void test_slots_that_are_not_copied_end_equal(void **state)
{
    uint32_t kinds[FLOW_KINDS] = {0};
    struct rng rng;
    (void)state;
    rng_seed(&rng, 1);
    for (uint32_t i = 0; i < 400; i++)
        kinds[resync_once(&rng)]++;
    for (uint32_t kind = 0; kind < FLOW_KINDS; kind++)
        assert_true(kinds[kind] > 20);
}

static void test_messages_of_version_1(void **state)
{
    static uint8_t data[8192];
    static struct flow_message m[FLOW_PONG + 1];
    const char *why;
    FILE *file = fopen("tests/fixtures/flow-v1/messages", "rb");
    (void)state;
    assert_non_null(file);
    struct bytes in = bytes_view(data, fread(data, 1, sizeof data, file));
    (void)fclose(file);
    for (uint32_t type = FLOW_MSYNC; type <= FLOW_PONG; type++) {
        assert_int_equal(flow_message_take(&in, &m[type], &why), RC_OK);
        assert_int_equal(m[type].type, type);
    }
    assert_true(m[FLOW_MSYNC].msync.history == 2 && m[FLOW_MSYNC].msync.replica_incarnation == 4);
    assert_true(m[FLOW_OFFER].offer.stream == 7 && m[FLOW_OFFER].offer.fork.offset[0] == 300);
    assert_true(flow_slots_has(&m[FLOW_HAVE].have.differ, 1));
    assert_true(m[FLOW_PLAN].plan.kind == FLOW_REPAIR && m[FLOW_PLAN].plan.cut[1] == 200);
    assert_true(m[FLOW_ACK].ack.durable == 50 && m[FLOW_PONG].pong.offset == 100);
    const struct flow_layout ours = flow_layout_of(0, 2, 6), other = flow_layout_of(1, 2, 6);
    struct flow_group g;
    assert_true(flow_group_scan(m[FLOW_RECORDS].body, &ours, &g));
    assert_true(g.bytes == m[FLOW_RECORDS].body.len && g.shards == 5);
    assert_false(flow_group_scan(m[FLOW_RECORDS].body, &other, &g));
}

static void test_a_plan_whose_offsets_could_wrap_is_refused(void **state)
{
    static struct flow_plan plan = {.start = {.stream = 1, .flows = 1}};
    static struct flow_message m;
    struct buf wire = {.tag = MEM_TEST};
    const char *why;
    (void)state;
    for (plan.cut[0] = INT64_MAX; plan.cut[0] <= (uint64_t)INT64_MAX + 1; plan.cut[0]++)
        flow_message_put(&wire, FLOW_PLAN, false, bytes_view(&plan, sizeof plan));
    struct bytes in = buf_bytes(&wire);
    assert_int_equal(flow_message_take(&in, &m, &why), RC_OK);
    assert_int_equal(flow_message_take(&in, &m, &why), RC_CORRUPT);
    buf_free(&wire);
}

static void test_a_backlog_keeps_groups_in_one_piece(void **state)
{
    static const uint8_t value[100000];
    struct byte_window b = {.begin = 0};
    bool more;
    (void)state;
    for (uint32_t i = 0; i < 6; i++)
        flow_backlog_add(&b, &(struct journal_head){.opcode = 1}, i % 3 != 0,
                         &(struct bytes){value, sizeof value}, 1);
    assert_true(byte_window_view(&b, 0, 1000, &more).len == 1000 && more);
    assert_true(byte_window_view(&b, 0, SIZE_MAX, &more).len == b.end / 2 && !more);
    byte_window_trim(&b, b.end - 1);
    assert_int_equal(b.begin, b.end / 2);
    byte_window_reset(&b, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slots_that_are_not_copied_end_equal),
        cmocka_unit_test(test_messages_of_version_1),
        cmocka_unit_test(test_a_plan_whose_offsets_could_wrap_is_refused),
        cmocka_unit_test(test_a_backlog_keeps_groups_in_one_piece),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
