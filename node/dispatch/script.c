/* Scripts. One runs on the shard of the keys that it declares, beside whatever other shards do. When it wants a key of another
 * shard, declared or not, and whatever it has done before, all other shards are paused there and then (widen), and it
 * goes on with all of them, as one transaction of all logs:
 *
 *   its own shard    nobody has seen what it did there, as its thread is in it
 *   other shards     stand at the begin of a pass, so what they did comes before the script. Transactions under way that
 *                    have run nothing come behind it; those that have begun to run are waited for: none of them has a
 *                    part on the script's own shard, where nothing was under way when it began
 *
 * Two scripts that want each other's shards would wait for each other: so one script at a time runs in this way in a node
 * (as in Redis any). Who waits for it pauses for others, and one that pauses others gives way to it (barrier.h). */
#include "node/commands.h"
#include "node/dispatch/admit.h"
#include "node/dispatch/barrier.h"
#include "node/dispatch/borrow.h"
#include "node/dispatch/gate.h"
#include "node/dispatch/multishard_priv.h"
#include "node/text.h"

bool script__try_begin(void)
{
    return node.shards == 1 || !atomic_exchange_explicit(&node.script, true, memory_order_acquire);
}

void script__begin(struct worker *w)
{
    assert(worker_is_held(w) && !w->widened);
    uint32_t spins = 0;
    if (likely(script__try_begin())) return;
    borrow__give_back(w);
    do
        barrier_idle(w, &spins);
    while (!script__try_begin());
}

bool script__begin_soon(struct worker *w)
{
    assert(worker_is_held(w) && !w->widened);
    uint32_t spins = 0;
    if (likely(script__try_begin())) return true;
    borrow__give_back(w);
    while (spins < 1000) {
        barrier_idle(w, &spins);
        if (script__try_begin()) return true;
    }
    return false;
}

bool script__end(struct worker *w)
{
    assert(node.shards == 1 || atomic_load_explicit(&node.script, memory_order_relaxed));
    bool widened = w->widened;
    if (unlikely(widened)) {
        struct gate all; /* but its reply waits for one of them */
        assert(workers_are_paused() && w->cross.in_tx);
        w->widened = false;
        cross_tx_end(&w->cross);
        cross__end(w, w->cross.mask, &all);
        (void)slab_use(w->shard.slab); /* it may have been another's shard */
    }
    if (node.shards > 1) atomic_store_explicit(&node.script, false, memory_order_release);
    return widened;
}

static bool one_has_begun(void)
{
    assert(workers_are_paused());
    for (uint32_t i = 0; i < node.shards; i++)
        if (tx_has_begun(&node.workers[i]->shard.sched)) return true;
    return false;
}

static void script_widen(struct shard *s)
{
    assert(worker_is_held(node.workers[s->index]));
    struct worker *w = worker_self();
    uint64_t txid = node_txid(w);
    if (s->run.cross != NULL) { /* they are paused already */
        assert(workers_are_paused());
        cross_widen(&w->cross, txid);
        return;
    }
    assert(!w->widened);
    write_batch__rest(w);
    barrier_begin_inside(w);
    for (uint32_t turn = 0; one_has_begun(); turn++) {
        barrier_pause_inside(w, turn);
        barrier_begin_inside(w);
    }
    cross__begin_on(w, s);
    w->cross.in_tx = true;
    cross_widen(&w->cross, txid);
    shard_tx_mark(s); /* its reply waits for what it sees on all shards */
    w->widened = true;
}

/* Commands of the node's that look at no connection. */
bool script_run_here(struct shard *s, const struct request *rq, struct reply *reply)
{
    (void)s;
    if (rq->spec->script != IN_SCRIPT_RUNS) return false;
    struct call call = {.spec = rq->spec, .argv = rq->argv, .argc = rq->argc, .reply = reply};
    rq->spec->run_conn(&call);
    return true;
}

struct script_host script_host = {.find = commands_find,
                                  .find_sub = commands_find_sub,
                                  .refuse = admit_call,
                                  .run_spread = multi_run_spread,
                                  .widen = script_widen,
                                  .run_here = script_run_here,
                                  .listen = busy_listen,
                                  .stops = busy_stops,
                                  .version = REDIS_VERSION_SPOKEN};
