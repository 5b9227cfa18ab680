/* Placement of scripts, which run in parallel. Each holds the shards of its declared keys, and
 * takes another shard if it turns out to need a key there: it roams. A script runs on its
 * connection's worker, or on the thread of its one shard if that thread is busy.
 *
 * Two scripts that have written and need each other's shards would deadlock, since neither can
 * be undone. So a script needs the node's single right to roam before it writes or waits for a
 * shard. It is exempt if it holds all shards, or if its text shows that it keeps to its declared
 * keys. Until it has the right it can be restarted, which happens if it blocks another thread
 * while waiting for the right. */
#include "node/dispatch/script.h"

#include "node/commands.h"
#include "node/dispatch/admit.h"
#include "node/dispatch/borrow.h"
#include "node/dispatch/commit_wait.h"
#include "node/dispatch/multishard_priv.h"
#include "node/push.h"
#include "node/text.h"

#define SOON_SPINS 1000u
#define COLD_LATELY_MS 10000u

static struct {
    _Alignas(64) atomic_bool taken;
} right;

/* ---- The right to roam: to wait for more shards in the middle of a script */

static bool try_right(struct worker *w)
{
    if (w->script.has_right || node.shards == 1) return true;
    if (atomic_load_explicit(&right.taken, memory_order_relaxed) ||
        atomic_exchange_explicit(&right.taken, true, memory_order_acquire))
        return false;
    w->script.has_right = true;
    w->script.since_ticks = clock_ticks();
    return true;
}

void script__drop_right(struct worker *w)
{
    if (!w->script.has_right) return;
    w->script.has_right = false;
    atomic_store_explicit(&right.taken, false, memory_order_release);
    stat_bump(&w->script.right_ticks, clock_ticks() - w->script.since_ticks);
}

void script__take_right(struct worker *w)
{
    for (uint32_t spins = 0; !try_right(w);)
        hold_idle(w, &spins);
}

bool script__take_right_soon(struct worker *w)
{
    for (uint32_t spins = 0; !try_right(w); hold_idle(w, &spins))
        if (spins == SOON_SPINS) return false;
    return true;
}

/* Takes the right to roam in the middle of a script. Returns false if the script blocks another
 * thread or has waited too long. */
static bool take_right_inside(struct worker *w, bool may_repeat)
{
    assert(!w->script.again);
    for (uint32_t spins = 0; !try_right(w); reactor_pause(&spins)) {
        if (spins < REACTOR_PAUSES_AWAKE && !hold_is_contested(w)) continue;
        w->script.again = may_repeat;
        stat_bump(&w->script.restarts, may_repeat);
        return false;
    }
    return true;
}

/* ---- callbacks for a running script */

/* Called before a script's first effect. In a TXN sandbox the script needs no right to roam,
 * because it may use only its declared keys. */
static bool script_commits(struct shard *s)
{
    struct worker *w = worker_self();
    return s->origin != NULL || worker_holds(w) == shards_all() || take_right_inside(w, true);
}

static bool script_widen(struct shard *s, uint64_t shards, bool may_repeat)
{
    struct worker *w = worker_self();
    assert(s->origin == NULL && worker_is_held(node.workers[s->index]));
    if (!hold_try_more(w, shards)) {
        if (!take_right_inside(w, may_repeat)) return false;
        hold_more(w, shards);
    }
    if (s->run.cross == NULL) {
        cross__begin_inside(w, s);
        w->script.widened = true;
    }
    cross_add(&w->cross, shards);
    return true;
}

/* ---- Before and after a script that begins on one shard */

static void end_widened(struct worker *w, struct commit_wait *commit_wait_out)
{
    assert(w->hold.on && w->cross.inside && w->cross.in_tx);
    w->script.widened = false;
    cross__tx_end(w);
    cross__end(w, w->cross.mask, commit_wait_out);
    /* cross__end() selected the home shard's allocator, which may not be ours. */
    (void)slab_use(w->shard.slab);
}

bool script__end_here(struct worker *w)
{
    struct commit_wait covered_by_home;
    bool widened = w->script.widened;
    if (unlikely(widened)) {
        end_widened(w, &covered_by_home);
        borrow__give_back(w);
    }
    script__drop_right(w);
    return widened;
}

/* True if MONITOR is active. A restarted script would show its commands twice, so scripts then
 * take the right to roam in advance. */
static bool is_monitored(void)
{
    return atomic_load_explicit(&node.monitors, memory_order_relaxed) != 0;
}

/* ---- Scripts that meet an offloaded value. Only one that runs on its connection's worker can
 * wait for it. So once another has had to block, scripts stay on those workers for a while. */

static script_claim *claim_values;
static _Thread_local struct conn *placing; /* The connection whose own script is running. */
static _Atomic uint64_t cold_until_ms;

static bool script_waits_for_disk(struct shard *s, const struct request *rq)
{
    struct worker *w = worker_self();
    if (s->origin != NULL || is_monitored() || !claim_values(placing, s, rq)) return false;
    cold_until_ms = reactor_mono_ms(&w->shard.reactor) + COLD_LATELY_MS;
    w->script.again = placing != NULL;
    return w->script.again;
}

void script_claim_values(script_claim *claim)
{
    claim_values = claim;
    script_host.waits_for_disk = script_waits_for_disk;
}

/* ---- Running a script, again if it was aborted */

static bool runs_again(struct worker *w)
{
    bool again = w->script.again;
    w->script.again = false;
    return again;
}

void script__run_peer(struct worker *w, const struct request *rq, struct reply *reply)
{
    assert(!w->script.again && !w->script.widened);
    struct conn *interrupted = placing;
    placing = NULL;
    if (unlikely(is_monitored())) script__take_right(w);
    for (;;) {
        shard_run(&w->shard, rq, reply);
        if (script__end_here(w)) w->shard.commit_lsn = shard_commit_lsn(&w->shard);
        if (likely(!runs_again(w))) break;
        script__take_right(w);
    }
    placing = interrupted;
}

static void run_in_place(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    assert(sched_is_empty(&w->shard.sched) && !w->script.again);
    struct worker *owner = node.workers[shard];
    struct commit_wait commit_wait;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    commit_wait.shards = 0;
    if (owner == w)
        shard_run(&w->shard, rq, &reply);
    else
        borrow__run(w, shard, rq, &reply);
    bool published = owner != w && push_waits(owner);
    if (unlikely(w->script.widened))
        end_widened(w, &commit_wait);
    else if (owner != w)
        commit_wait_add(&commit_wait, &owner->shard);
    else if (unlikely(w->shard.commit_lsn > c->commit_lsn))
        c->commit_lsn = w->shard.commit_lsn;
    if (unlikely(reply.errored))
        shard_count_error(&w->shard, reply.out->data + start, reply.out->len - start);
    if (likely(!w->script.again)) commit_wait_reply(c, &commit_wait, &reply, start);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
    /* Give the shard back now if the script published, so that its messages precede the
     * connection's next ones. */
    if (unlikely(published) || (w->borrowed != 0 && !borrow__keep(w))) borrow__give_back(w);
}

/* True if the script may publish to a subscriber. Messages stay in order only if they leave
 * through one worker, so the script must then start on the connection's worker, as PUBLISH does. */
static bool may_be_heard(const struct request *rq)
{
    return unlikely(atomic_load_explicit(&push_channels, memory_order_relaxed) != 0) &&
           (rq->spec->flags & MAY_WRITE);
}

/* A thread inside a script cannot run its shard's share of multi-shard transactions, and a
 * script that needs more shards may wait for those. So a script runs directly on this thread
 * only if the thread's own shard has no key locks. */
static void place(struct worker *w, struct conn *c, struct request *rq, uint64_t shards)
{
    uint32_t shard = shards == 0 ? w->index : (uint32_t)__builtin_ctzll(shards);
    bool quiet = sched_is_empty(&w->shard.sched);
    if ((shards & (shards - 1)) != 0 || (shard == w->index && unlikely(!quiet)))
        cross__dispatch(w, c, rq, shards | shard_bit(shard));
    else if (shard != w->index && may_be_heard(rq))
        cross__dispatch(w, c, rq, shards | shard_bit(w->index));
    else if (shard == w->index || (quiet && !push_waits(w) && dispatch__borrows(w, rq, shard)))
        run_in_place(w, c, rq, shard);
    else if (unlikely(cold_until_ms > reactor_mono_ms(&w->shard.reactor)))
        cross__dispatch(w, c, rq, shards | shard_bit(w->index));
    else
        dispatch__run_there(w, c, rq, shard);
}

void script__place(struct worker *w, struct conn *c, struct request *rq)
{
    uint64_t shards = node.shards == 1 ? 1 : dispatch__shards_of(w, rq);
    /* A script without declared keys may use any key. */
    if (unlikely(c->pends_count > 0) && shards == 0) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return;
    }
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    for (bool first = !is_monitored();; first = false) {
        if (unlikely(!first) && !script__take_right_soon(w)) {
            /* Serve other clients, and retry in the next loop iteration. */
            c->skip_batch = w->batch_id;
            return;
        }
        placing = c;
        if (likely(!(c->flags & CONN_CLOSING))) place(w, c, rq, shards);
        placing = NULL;
        script__drop_right(w);
        if (likely(!runs_again(w)) || (c->flags & CONN_WAIT_DISK)) return;
    }
}

/* Runs a connection command that needs no connection, for a script. Returns false for any other. */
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
                                  .commits = script_commits,
                                  .set_busy = busy_set,
                                  .run_here = script_run_here,
                                  .listen = busy_listen,
                                  .stops = busy_stops,
                                  .version = REDIS_VERSION_SPOKEN};
