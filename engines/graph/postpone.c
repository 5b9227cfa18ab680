/* Under a BYTES quota, the full-text and vector indexes of restored graphs wait until no more arrive,
 * as they do at a start. Otherwise they would be built in the room of the keys that follow, which no
 * quota refuses. A search or a write ends a graph's wait. The others are found by a scan. */
#include "engines/graph/job.h"
#include "engines/graph/store/derived.h"
#include "engines/workspace/workspace.h"
#include "shard/base/clock.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"
#include "shard/types/cold.h"

#define QUIET_MS 1000u
#define SCANS_PER_SLICE 64u

static _Atomic uint64_t last_arrival_ms;

/* Indexes without room do not wait, because their upkeep frees them. */
void gpostpone_if_restored(struct graph *g, const struct exec *x, struct bytes key)
{
    if (x->spec == NULL || !(x->spec->traits & TRAIT_RESTORES) || (x->access & ACCESS_SCOPED))
        return;
    const struct workspace *ws = workspace_find(x->shard, scope_of(key));
    if (ws == NULL || ws->totals->quota == 0 || !workspace_totals_may_exceed(ws->totals, 0) ||
        !graph_set_derived_due(g, false))
        return;
    struct engine_state *e = engine_state_of(x, &graph_engine);
    last_arrival_ms = clock_now_ms();
    e->postponed.waits = true;
    engine_wake(e->host);
}

static void look_again(struct timer *t)
{
    engine_wake(container_of(t, struct engine_state, postponed.timer)->host);
}

static void scan_when_quiet(struct engine_state *e)
{
    if (clock_now_ms() < last_arrival_ms + QUIET_MS) {
        e->postponed.timer.fire = look_again;
        reactor_arm(&engine_shard(e->host)->reactor, &e->postponed.timer, QUIET_MS);
        return;
    }
    e->postponed.waits = false;
    e->postponed.dbs_left = DATABASES_MAX;
}

void gpostpone_close(struct engine_state *e)
{
    if (timer_armed(&e->postponed.timer))
        timer_cancel(engine_shard(e->host)->reactor.timers, &e->postponed.timer);
}

static void build_key(void *engine, struct record *r)
{
    if (record_type(r) != graph_type.id || record_is_cold(r)) return;
    struct graph *g = graph_of(engine_value_of(r));
    if (!graph_set_derived_due(g, true)) return;
    graph_retain(g);
    gjob_drop_graph(engine, g); /* This schedules the upkeep that builds them. */
}

bool gpostpone_work(struct engine_state *e)
{
    for (uint32_t i = 0; i < SCANS_PER_SLICE && e->postponed.dbs_left > 0 && e->chores == NULL;
         i++) {
        uint8_t db = (uint8_t)(e->postponed.dbs_left - 1);
        e->postponed.cursor = engine_scan(e->host, db, e->postponed.cursor, build_key, e);
        e->postponed.dbs_left -= e->postponed.cursor == 0;
    }
    if (e->postponed.waits && e->postponed.dbs_left == 0) scan_when_quiet(e);
    return e->postponed.dbs_left > 0;
}
