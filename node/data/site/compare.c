/* node/data/site/compare.c: a standby's side of the comparison with its source. `moonctl import` brings
 * facts about the source's keys (notes.c), and the primaries check them with SITE CHECK. */
#include "node/data/site/compare.h"

#include "cluster/topology/slotmap.h"
#include "node/data/replication/group/facts.h"
#include "node/data/replication/role.h"
#include "node/data/site/site.h"
#include "shard/base/log.h"
#include "shard/base/xxh3.h"
#include "shard/rdb/standby_event.h"

uint64_t site_rules_digest(void)
{
    return xxh3(tag_rules_text(slot_rules()));
}

/* Names a standby's slots in its log, whenever those that differ have changed. */
static void log_differences(void)
{
    static uint32_t logged;
    struct buf slots = {.tag = MEM_CLUSTER};
    uint32_t count = role_is_replica() ? 0 : facts_name_differing(&slots);
    if (count > logged)
        log_warning("site",
                    "this standby differs from its source in %u{count} slots, which are copied "
                    "again: %.*s{slots}",
                    count, (int)slots.len, (const char *)slots.data);
    logged = count;
    buf_free(&slots);
}

void site_compare_cron(struct worker *w)
{
    if (w->index == 0 && (site_flags() & SITE_STANDBY) != 0) log_differences();
}

/* The keys of a slot that moves key by key are on two nodes. */
static bool is_here(uint16_t slot)
{
    const struct worker *w = worker_self();
    const struct slotmap *map = w->map;
    if (map == NULL) return true;
    for (uint32_t i = 0; i < map->marks_count; i++)
        if (map->marks[i].slot == slot) return false;
    const struct slotmap_group *owner = slotmap_owner(map, slot);
    return owner != NULL && owner->primary == w->map_me;
}

/* Replies with the source's slots that differ. SLOT_COUNT among them asks for facts by key. */
void site_run_check(struct exec *x)
{
    struct facts_head head = {.flows = 0};
    struct buf differing = {.tag = MEM_REPLY};
    struct bytes facts = x->argv[3];
    if (facts.len >= sizeof head) memcpy(&head, facts.data, sizeof head);
    bool is_valid =
        x->argv[2].len == SLOT_COUNT / 8 && head.flow < head.flows && head.flows <= SHARDS_MAX;
    if (!is_valid || (site_flags() & SITE_STANDBY) == 0) {
        reply_error(x->reply, is_valid ? "ERR This site is no standby" : ERR_SYNTAX);
        return;
    }
    const struct facts_check check = {.shard = x->shard,
                                      .flow = (uint32_t)head.flow,
                                      .flows = (uint32_t)head.flows,
                                      .slots = x->argv[2].data,
                                      .is_here = is_here,
                                      .has_other_rules = head.rules != site_rules_digest(),
                                      .differing_out = &differing};
    if (check.has_other_rules && !head.by_key)
        buf_add(&differing, &(uint16_t){SLOT_COUNT}, sizeof(uint16_t));
    else if (!role_is_replica())
        facts_check(&check, bytes_view(facts.data + sizeof head, facts.len - sizeof head));
    const uint16_t *slots = (const void *)differing.data;
    reply_array(x->reply, (int64_t)(differing.len / sizeof *slots));
    for (size_t i = 0; i < differing.len / sizeof *slots; i++)
        reply_i64(x->reply, slots[i]);
    buf_free(&differing);
}
