/* node/data/site/compare.c: compares a second site with its source, all the time. Each shard of the source
 * adds facts about its keys to the PSYNC stream, behind all of its writes. `moonctl import` applies
 * the stream up to there, and has the standby's primaries check them with SITE CHECK. */
#include "node/data/site/compare.h"

#include "engines/rules/rules.h"
#include "node/data/replication/group/facts.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/site/landmarks.h"
#include "node/data/site/site.h"
#include "node/operator/admin/pause.h"
#include "shard/base/log.h"
#include "shard/base/xxh3.h"
#include "shard/rdb/landmark.h"

#define REST_FACTOR 200u   /* All shards together take half a per cent of a core, */
#define BYTE_REST_NS 2000u /* and add at most 500 kB a second to the stream. */
#define SILENT_MS 2000     /* An import that acknowledges nothing for this long gets no facts. */
#define NONSTOP_MS 50u

static uint64_t rules_digest(void)
{
    return xxh3(tag_rules_text(slot_rules()));
}

/* ---- The source. */

static struct describer {
    struct timer timer;
    struct worker *worker;
    struct facts_round round;
    bool by_key;
} describers[SHARDS_MAX];

static enum replica_facts wanted_facts(void)
{
    enum replica_facts wanted = REPLICA_NO_FACTS;
    backlog_lock();
    for (const struct replica *r = backlog.replicas; r != NULL && !backlog.relays; r = r->next)
        if (r->facts > wanted && r->state == REPLICA_ONLINE &&
            replication_now_ms() - r->heard_ms < SILENT_MS)
            wanted = r->facts;
    backlog_unlock();
    return wanted;
}

/* A cutover pauses the writes and waits for the end of the stream, so nothing is added then. */
static void describe(struct timer *t)
{
    struct describer *d = container_of(t, struct describer, timer);
    struct shard *s = &d->worker->shard;
    if (dispatch_feed == NULL || node.stopping || role_is_replica() || pause_on()) return;
    enum replica_facts wanted = wanted_facts();
    /* The second site has the keys that are between two slots here. */
    if (rules_are_torn()) d->round.began_ns = 0;
    if (wanted == REPLICA_NO_FACTS || rules_are_torn()) return;
    if (d->by_key != (wanted == REPLICA_KEY_FACTS)) d->round.began_ns = 0;
    d->by_key = wanted == REPLICA_KEY_FACTS;
    const struct facts_style style = {REST_FACTOR * node.shards, BYTE_REST_NS * node.shards,
                                      d->by_key};
    const struct landmark_facts head = {node.shards, s->index, rules_digest(), d->by_key};
    struct buf facts = {.tag = MEM_CLUSTER};
    uint64_t rest_ms = facts_describe(s, &d->round, style, &facts);
    if (facts.len > 0) {
        dispatch_flush_feed();
        backlog_lock();
        landmarks_add(LANDMARK_FACTS, bytes_view(&head, sizeof head), buf_bytes(&facts));
        backlog_unlock();
    }
    buf_free(&facts);
    if (replication_opts.compares_nonstop) rest_ms = NONSTOP_MS;
    if (rest_ms > 0) reactor_arm(&s->reactor, t, rest_ms);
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
    struct describer *d = &describers[w->index];
    if (w->index == 0 && (site_flags() & SITE_STANDBY) != 0) log_differences();
    if (dispatch_feed == NULL || timer_armed(&d->timer)) return;
    d->worker = w;
    d->timer.fire = describe;
    describe(&d->timer);
}

/* ---- The standby. */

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
    struct landmark_facts head = {.flows = 0};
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
                                      .has_other_rules = head.rules != rules_digest(),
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
