/* node/data/replication/group/compare.c: compares a replica's keys with its primary's, all the time.
 *
 * Each shard of the primary describes its keys (facts.h) in COMPARE messages.
 * It does so only when it has sent all of its flow, so a message describes the data at its own
 * position in the flow. The replica queues it among the records, and checks it when it gets there.
 * The messages have no offsets, and are in neither the backlog nor the WAL.
 *
 * A replica that differs sets its files aside, and asks for a repair of those slots. */
#include "cluster/topology/slotmap.h"
#include "node/data/persistence/aside.h"
#include "node/data/replication/group/primary.h"
#include "node/data/replication/group/replica.h"
#include "shard/base/log.h"

#define REST_FACTOR 100u      /* The comparisons with all replicas together take 1 % of a core. */
#define GATHER_MS 2000u       /* Further differences get this long to join a repair. */
#define REPAIR_REST_MS 10000u /* The pause after a repair. It doubles with each, up to two days. */
#define REPAIR_DOUBLINGS 14u

void flow__compare_send(struct flow_worker *fw, struct flow_lane *lane)
{
    struct shard *shard = &fw->worker->shard;
    const struct facts_style style = {.rest_factor =
                                          REST_FACTOR * node.shards * flow_primary.feeds_count};
    struct buf facts = {.tag = MEM_JOURNAL};
    assert(lane->sent == flow_primary.sources[shard->index].backlog.end && !lane->snapshot_due);
    if (fw->worker->map == NULL) return;
    uint64_t rest_ms = facts_describe(shard, &lane->round, style, &facts);
    if (facts.len > 0) flow_message_put(&lane->link->out, FLOW_COMPARE, false, buf_bytes(&facts));
    buf_free(&facts);
    if (rest_ms > 0 && !timer_armed(&fw->compare))
        reactor_arm(&shard->reactor, &fw->compare, rest_ms);
}

void flow__compare_check(struct flow_worker *fw, uint32_t flow, struct bytes facts)
{
    facts_check(
        &(struct facts_check){.shard = &fw->worker->shard, .flow = flow, .flows = flows.count},
        facts);
}

/* ---- Repairing the slots that differ, on worker 0. */

static struct {
    bool is_wanted;
    uint32_t count, logged_slots;
    uint64_t not_before_ms;
    struct aside_job aside;
} repair;

static void log_new_differences(void)
{
    struct buf slots = {.tag = MEM_CLUSTER};
    uint32_t count = facts_name_differing(&slots);
    if (count > repair.logged_slots)
        log_warning("flow",
                    "this replica differs from its primary in %u{count} slots, which are copied "
                    "again: %.*s{slots}",
                    count, (int)slots.len, (const char *)slots.data);
    repair.logged_slots = count;
    buf_free(&slots);
}

void flow__compare_review(uint64_t now_ms)
{
    uint64_t found_ms = facts_found_ms();
    if (likely(found_ms == 0) || now_ms < found_ms + GATHER_MS || now_ms < repair.not_before_ms ||
        repair.is_wanted)
        return;
    repair.logged_slots = 0;
    log_new_differences();
    repair.is_wanted = true;
    if (repair.aside.stage == ASIDE_DONE) repair.aside.stage = ASIDE_IDLE;
    repair.not_before_ms = now_ms + ((uint64_t)REPAIR_REST_MS << repair.count);
    repair.count += repair.count < REPAIR_DOUBLINGS;
    flow__replica_fail("some slots differ");
}

bool flow__compare_amend(struct flow_have *have)
{
    struct lineage lineage;
    if (!repair.is_wanted) return true;
    flow__lineage(&lineage);
    if (node.workers[0]->shard.journal != NULL &&
        !aside_advance(&repair.aside, ASIDE_DIFFERS, &lineage)) {
        /* If the files cannot be set aside, the replica goes on as it is until the next try. */
        repair.is_wanted = repair.aside.stage != ASIDE_IDLE;
        return !repair.is_wanted;
    }
    facts_add_differing(have->differ.bits);
    log_new_differences(); /* More may have been found while the files were set aside. */
    return true;
}

void flow__compare_forget(const struct flow_slots *slots)
{
    assert(workers_are_paused());
    facts_forget(slots != NULL ? (const uint8_t *)slots->bits : NULL);
    repair.is_wanted = false;
}
