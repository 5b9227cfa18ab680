/* Suspends the full-text and vector indexes of graphs whose memory a later quota has claimed. Graphs
 * move between shards and are in no list, so this scans the keys, in slices. */
#include "engines/graph/job.h"
#include "engines/graph/store/derived.h"
#include "engines/workspace/workspace.h"
#include "shard/exec/engines.h"
#include "shard/types/cold.h"

#define SCANS_PER_SLICE 64u

static bool is_owed_by_graphs(const struct shard *s)
{
    const struct workspace *ws;
    for (uint32_t i = 0; (ws = workspace_at(s, i)) != NULL; i++)
        if (ws->totals->graph_indexes > 0 && workspace_owes_indexes(s, ws)) return true;
    return false;
}

void gshed_begin(const struct shard *s, int64_t owed_bytes)
{
    struct engine_state *e = engine_state_on(s, &graph_engine);
    if (e == NULL) return;
    e->shed.owed_bytes = owed_bytes > 0 && is_owed_by_graphs(s) ? owed_bytes : 0;
    if (e->shed.owed_bytes > 0) engine_wake(e->host);
}

static void shed_key(void *engine, struct record *r)
{
    struct engine_state *e = engine;
    const struct shard *s = engine_shard(e->host);
    if (e->shed.owed_bytes <= 0 || record_type(r) != graph_type.id || record_is_cold(r) ||
        !workspace_owes_indexes(s, workspace_find(s, scope_of(record_key(r)))))
        return;
    struct graph *g = graph_of(engine_value_of(r));
    e->shed.owed_bytes -= (int64_t)graph_suspend_derived(g);
    graph_retain(g);
    gjob_drop_graph(e, g); /* This schedules the upkeep that frees them. */
}

bool gshed_work(struct engine_state *e)
{
    for (uint32_t i = 0; i < SCANS_PER_SLICE && e->shed.owed_bytes > 0; i++) {
        e->shed.cursor = engine_scan(e->host, (uint8_t)e->shed.db, e->shed.cursor, shed_key, e);
        if (e->shed.cursor != 0 || ++e->shed.db < DATABASES_MAX) continue;
        e->shed.db = 0;
        e->shed.owed_bytes = 0;
    }
    return e->shed.owed_bytes > 0;
}
