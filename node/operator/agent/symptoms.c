/* node/operator/agent/symptoms.c: the fields of INFO that only the list of problems needs
 * (shard/resp/problems.h), and that list as a section of INFO. Each worker looks at its own shard
 * once a second. */
#include "node/cluster/member/cluster.h"
#include "node/core/conn_memory.h"
#include "node/operator/admin/info.h"
#include "node/operator/config/config.h"
#include "shard/base/memory/budget.h"
#include "shard/exec/evict.h"
#include "shard/resp/problems.h"

/* ---- A tag rule that puts half of the node's memory into one slot. Only one slot can be so large. */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct {
    uint32_t shard;
    struct buf rule; /* Quoted for a shell, or empty. */
} crowded = {.rule.tag = MEM_NODE};

struct look {
    uint16_t slot;
    bool has_key;
};

/* Runs under `lock`. */
static void name_rule(void *ctx, struct record *r)
{
    static struct tag_rules alone;
    static const struct tag_rules none;
    struct look *look = ctx;
    if (look->has_key) return;
    look->has_key = true;
    for (struct bytes rest = tag_rules_text(slot_rules()); rest.len > 0 && crowded.rule.len == 0;) {
        struct bytes rule = tag_rules_next(&rest), key = record_key(r);
        if (!tag_rules_parse(rule, &alone) || slot_by_rules(&alone, key) != look->slot ||
            slot_by_rules(&none, key) == look->slot)
            continue;
        buf_add_byte(&crowded.rule, '\'');
        for (size_t i = 0; i < rule.len; i++)
            buf_addf(&crowded.rule, rule.data[i] == '\'' ? "'\\'%c" : "%c", rule.data[i]);
        buf_add_byte(&crowded.rule, '\'');
    }
}

static uint32_t crowded_slot(const struct keyspace *ks)
{
    uint64_t limit = node.shared.maxmemory != 0         ? node.shared.maxmemory
                     : memory_budget.process_bytes != 0 ? memory_budget.process_bytes
                                                        : machine_memory_bytes();
    if (slot_rules()->len == 0 || db_data_bytes(ks) < limit / 2) return SLOT_COUNT;
    for (uint32_t slot = 0; (slot = db_next_slot(ks, 0, slot)) < SLOT_COUNT; slot++) {
        struct db_slot_stats stats;
        db_slot_stats(ks, (uint16_t)slot, &stats);
        if (stats.bytes >= limit / 2) return slot;
    }
    return SLOT_COUNT;
}

static void find_crowded_rule(struct worker *w)
{
    uint32_t slot = crowded_slot(w->shard.ks);
    (void)pthread_mutex_lock(&lock);
    if (slot < SLOT_COUNT || crowded.shard == w->index) crowded.rule.len = 0;
    if (slot < SLOT_COUNT) {
        struct look look = {.slot = (uint16_t)slot};
        uint64_t cursor = db_scan_from_slot(look.slot);
        crowded.shard = w->index;
        do
            cursor = db_scan(w->shard.ks, 0, cursor, name_rule, &look);
        while (!look.has_key && cursor != 0);
    }
    (void)pthread_mutex_unlock(&lock);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (node_loading()) return;
    /* A trial renews the refusal, so that it outlasts the clients that have given up. */
    if (w->shard.pressure != PRESSURE_NONE && shard_node_refuses_writes(&w->shard))
        (void)shard_make_room(&w->shard);
    if (config.cluster_enabled) find_crowded_rule(w);
}

const struct worker_module symptoms_module = {.cron = cron};

/* ---- INFO */

void symptoms_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_i64(w, "refuses_for_memory", shard_node_refuses_writes(&node.workers[0]->shard));
    info_i64(w, "refuses_for_replicas", (node.role_limits & ROLE_FEW_REPLICAS) != 0);
    (void)pthread_mutex_lock(&lock);
    if (crowded.rule.len > 0)
        info_fmt(w, "tag_rule_crowded", "%.*s", (int)crowded.rule.len,
                 (const char *)crowded.rule.data);
    (void)pthread_mutex_unlock(&lock);
}

void problems_info(struct info_writer *w, struct buf *info)
{
    if (config.cluster_enabled && !node_loading() && worker_self()->map != NULL) {
        struct cluster_view view = cluster_view_open(worker_self(), false);
        cluster_show_info(&view, &(struct reply){.out = info, .proto = 2});
        cluster_view_close(&view);
    }
    struct buf list = {.tag = MEM_REPLY};
    struct problem p;
    problems_of_node(buf_bytes(info), &list);
    struct bytes rest = buf_bytes(&list);
    for (uint32_t i = 0; problems_next(&rest, &p); i++)
        buf_addf(w->out, "problem%u:code=%.*s,severity=%s,text=%.*s\r\n", i, (int)p.code.len,
                 (const char *)p.code.data, severity_names[p.severity], (int)p.text.len,
                 (const char *)p.text.data);
    buf_free(&list);
}
