/* node/operator/agent/symptoms.c: the fields of INFO that only the list of problems needs
 * (shard/resp/problems.h), and that list as a section of INFO. Each worker looks at its own shard
 * once a second. */
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/fence.h"
#include "node/operator/admin/info.h"
#include "node/operator/config/config.h"
#include "shard/exec/evict.h"
#include "shard/resp/problems.h"

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (node_loading()) return;
    /* A trial renews the refusal, so that it outlasts the clients that have given up. */
    if (w->shard.pressure != PRESSURE_NONE && shard_node_refuses_writes(&w->shard))
        (void)shard_make_room(&w->shard);
}

const struct worker_module symptoms_module = {.cron = cron};

/* ---- INFO */

void symptoms_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_i64(w, "refuses_for_memory", shard_node_refuses_writes(&node.workers[0]->shard));
    info_i64(w, "refuses_for_replicas", (node.role_limits & ROLE_FEW_REPLICAS) != 0);
    cluster_show_crowd(w->out);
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
