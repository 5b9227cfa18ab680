/* Placement of scripts, which run in parallel. Each holds the shards of its declared keys, and
 * takes another shard if it turns out to need a key there: it roams. A script runs on its
 * connection's worker, or on the thread of its one shard if that thread is busy.
 *
 * Two scripts that have written and need each other's shards would deadlock, since neither can
 * be undone. So a script needs the node's single right to roam before it writes or waits for a
 * shard. It is exempt if it holds all shards, or if its text shows that it keeps to its declared
 * keys. Until it has the right it can be restarted, which happens if it blocks another thread
 * while waiting for the right. */
#include "node/requests/dispatch/script.h"

#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/core/push.h"
#include "node/core/text.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/admit.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/recess.h"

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

static void take_right(struct worker *w)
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
    assert_slow(worker_is_held(node.workers[s->index]));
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

/* Ends the transaction of a script that has taken further shards, and issues any script's receipt. */
static void end_writes(struct worker *w, const struct shard *s, struct ticket ticket,
                       const struct reply *reply, size_t start)
{
    if (unlikely(w->script.widened)) cross__tx_end(w);
    receipt_issue(ticket, w->script.widened ? w->cross.mask : shard_bit(s->index), reply->out,
                  start);
}

/* Releases the shards of a script that began on one shard and has taken others. Its reply waits for
 * their WALs, as in cross__end(). */
static void end_widened(struct worker *w, struct conn *c, size_t from)
{
    assert(w->hold.on && w->cross.inside);
    w->script.widened = false;
    cross__end(w, c, c != NULL ? w->cross.mask : 0, from);
}

/* True if MONITOR is active. A restarted script would show its commands twice, so scripts then
 * take the right to roam in advance. */
static bool is_monitored(void)
{
    return atomic_load_explicit(&node.monitors, memory_order_relaxed) != 0;
}

/* ---- Scripts that need an offloaded value. Only a script that runs on its connection's worker can
 * be postponed until the value is loaded. So once a script elsewhere has had to block, all scripts
 * run on their connections' workers for a while. */

static script_claim *claim_values;
/* The connection whose script this thread is running, if that connection belongs to this worker. */
static _Thread_local struct conn *placing;
static _Atomic uint64_t cold_until_ms;
bool (*script_may_leave)(struct conn *c, const struct request *rq);

static bool script_waits_for_disk(struct shard *s, const struct request *rq)
{
    struct worker *w = worker_self();
    if (s->origin != NULL || is_monitored() || !claim_values(placing, s, rq)) return false;
    cold_until_ms = reactor_mono_ms(&w->shard.reactor) + COLD_LATELY_MS;
    w->script.again = placing != NULL;
    return w->script.again;
}

void script_fetch_values(script_claim *claim)
{
    claim_values = claim;
    script_host.waits_for_disk = script_waits_for_disk;
}

/* ---- Running a script, and restarting it after an abort */

static bool runs_again(struct worker *w)
{
    bool again = w->script.again;
    w->script.again = false;
    return again;
}

bool script__run_peer(struct worker *w, const struct request *rq, uint64_t tenant,
                      struct ticket ticket, struct reply *reply)
{
    assert(!w->script.again && !w->script.widened);
    struct conn *interrupted = placing;
    placing = NULL;
    if (unlikely(is_monitored())) take_right(w);
    bool has_run = false;
    while (!has_run && !recess_has_overtaken(tenant)) {
        shard_run(&w->shard, rq, reply);
        end_writes(w, &w->shard, ticket, reply, 0);
        if (unlikely(w->script.widened)) {
            end_widened(w, NULL, 0);
            borrow__give_back(w);
            w->shard.commit_lsn = shard_commit_lsn(&w->shard);
        }
        script__drop_right(w);
        has_run = !runs_again(w);
        if (unlikely(!has_run)) take_right(w);
    }
    script__drop_right(w);
    placing = interrupted;
    return has_run;
}

static void run_in_place(struct worker *w, struct conn *c, struct request *rq, struct worker *owner)
{
    assert_slow(worker_is_held(owner) && !w->script.again && !w->hold.on);
    struct shard *s = &owner->shard;
    if (key_locks_any(&s->locks) && locks__postpone(c, locks__met(w, rq))) return;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    struct slab *own = borrow__enter(w, owner);
    shard_run(s, rq, &reply);
    bool widened = w->script.widened, published = owner != w && push_waits(owner);
    end_writes(w, s, receipt_ticket(c, rq->spec->flags), &reply, start);
    if (likely(!w->script.again) && !widened) dispatch__reply_end(c, s, &reply, start);
    if (!widened && shard_has_ready(s)) shard_serve_waiters(s);
    borrow__leave(w, owner, own);
    if (widened) {
        end_widened(w, c, commit_wait_from(c, &reply, start));
        (void)slab_use(own); /* cross__end() selected the home shard's allocator. */
        w->shard.commit_lsn = 0;
        if (!w->script.again) dispatch__reply_end(c, &w->shard, &reply, start);
    }
    /* If the script published, its messages must precede the connection's next ones. */
    if (unlikely(published))
        borrow__give_back(w);
    else
        borrow__keep(w);
}

/* True if the script may publish to a subscriber. Messages stay in order only if they leave
 * through one worker, so the script must then start on the connection's worker, as PUBLISH does. */
static bool may_be_heard(const struct conn *c, const struct request *rq)
{
    return unlikely(atomic_load_explicit(&push_channels, memory_order_relaxed) != 0 ||
                    ((c->flags & CONN_RETURNS_MESSAGES) && one_address.has_listeners())) &&
           (rq->spec->flags & MAY_WRITE);
}

bool (*script_shares_time)(void);

/* Scripts in a mailbox run whatever share of time their workspace has used. Those that wait for the shard are
 * admitted again. */
static bool may_be_mailed(struct conn *c, const struct request *rq)
{
    return likely(cold_until_ms <= reactor_mono_ms(&c->worker->shard.reactor)) &&
           !script_may_leave(c, rq) && !((rq->access & ACCESS_SCOPED) && script_shares_time());
}

static void place(struct worker *w, struct conn *c, struct request *rq, uint64_t shards)
{
    uint32_t shard = shards == 0 ? w->index : (uint32_t)__builtin_ctzll(shards);
    if ((shards & (shards - 1)) != 0 || (shard != w->index && may_be_heard(c, rq))) {
        cross__dispatch(w, c, rq, may_be_heard(c, rq) ? shards | shard_bit(w->index) : shards);
        return;
    }
    bool is_here = shard == w->index || (!push_waits(w) && dispatch__takes(w, c, rq, shard));
    if (unlikely(c->flags & CONN_CLOSING)) return;
    if (unlikely(c->unread.tenant != 0) && recess_has_overtaken(c->unread.tenant))
        conn_postpone(c, WAIT_TURN);
    else if (is_here)
        run_in_place(w, c, rq, node.workers[shard]);
    else if (!may_be_mailed(c, rq))
        cross__dispatch(w, c, rq, shards | shard_bit(w->index));
    else
        message__send_request(c, rq, shard);
}

void script__place(struct worker *w, struct conn *c, struct request *rq)
{
    uint64_t shards = dispatch__shards_of(w, rq);
    /* Wait for the connection's earlier requests, because even a script with declared keys may use
     * other keys. Only a relaxed `pipeline-order` ignores that. */
    if (unlikely(c->pends_count > 0) && node.shards > 1 && (shards == 0 || config.strict_order)) {
        conn_postpone(c, WAIT_ORDER);
        return;
    }
    for (bool first = !is_monitored();; first = false) {
        if (unlikely(!first) && !script__take_right_soon(w)) {
            conn_postpone(c, WAIT_TURN);
            return;
        }
        placing = c;
        if (likely(!(c->flags & CONN_CLOSING))) place(w, c, rq, shards);
        placing = NULL;
        script__drop_right(w);
        if (likely(!runs_again(w)) || conn_is_postponed(c)) return;
    }
}

/* Runs a connection command that needs no connection, for a script. Returns false for any other. */
bool script_run_here(struct shard *s, const struct request *rq, struct reply *reply)
{
    (void)s;
    if (rq->spec->script != IN_SCRIPT_RUNS) return false;
    if (ask_is_query(rq->spec)) {
        ask_run_in_script(rq, reply);
        return true;
    }
    struct call call = {.spec = rq->spec, .argv = rq->argv, .argc = rq->argc, .reply = reply};
    rq->spec->run_conn(&call);
    return true;
}

static void scan_cluster(struct shard *s, struct cross *held, const struct request *rq,
                         struct reply *reply)
{
    one_address.scan_in_place(s, held, rq, reply);
}

struct script_host script_host = {.find = commands_find,
                                  .find_sub = commands_find_sub,
                                  .refuse = admit_call,
                                  .run_spread = dispatch_run_held,
                                  .scan_cluster = scan_cluster,
                                  .widen = script_widen,
                                  .commits = script_commits,
                                  .set_busy = busy_set,
                                  .run_here = script_run_here,
                                  .listen = busy_listen,
                                  .stops = busy_stops,
                                  .version = REDIS_VERSION_SPOKEN};
