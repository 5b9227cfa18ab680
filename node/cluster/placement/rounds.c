/* node/cluster/placement/rounds.c: the rounds, and the steps of the fence (node/cluster/member/fence.h), which
 * every node takes whether it has keys or not. Worker 0 begins them. */
#include "node/cluster/placement/placement_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch.h"

void (*placement_wake)(void);

static struct {
    round_step *step;
    _Atomic uint32_t number, workers_left;
    struct {
        _Alignas(64) uint32_t number;
    } done[SHARDS_MAX];
} rounds;

/* ---- Rounds */

void rounds__begin(round_step *step)
{
    rounds.step = step;
    rounds.workers_left = node.shards;
    /* Keep connections from moving to a worker that has already done this round. */
    atomic_fetch_add(&node.asking, 1);
    module_use(MODULE_placement);
    rounds.number++;
    for (uint32_t i = 0; i < node.shards; i++)
        reactor_wake(&node.workers[i]->shard.reactor);
}

bool rounds__run(void)
{
    return rounds.workers_left > 0;
}

static bool is_due(const struct worker *w)
{
    return rounds.done[w->index].number != atomic_load(&rounds.number);
}

static void take_part(struct worker *w)
{
    crowding__follow_growth(w);
    if (likely(!is_due(w)) || (!node.stopping && !rounds.step(w))) return;
    rounds.done[w->index].number = rounds.number;
    if (--rounds.workers_left > 0) return;
    atomic_fetch_sub(&node.asking, 1);
    placement_wake();
}

/* ---- The rounds of the fence */

/* The round itself lets each shard run the requests that were sent to it before. */
static bool drain(struct worker *w)
{
    return w->returned == 0;
}

/* A blocked client sends its request again, which then waits at the fence. */
static void release_conn(struct conn *c, void *unused)
{
    struct buf wire = {.tag = MEM_REPLY};
    const struct request *rq = block_request(c);
    (void)unused;
    if (rq != NULL && block_waits(c) && fence_holds(c->worker, rq) &&
        !cluster_proxy.takes_blocked(c)) {
        route_reply(ROUTE_MOVED, c->worker->map, rq->key.slot, cluster_client_of(c),
                    &(struct reply){.out = &wire, .proto = c->session.proto});
        (void)block_let_go(c, buf_bytes(&wire));
    }
    if (c->flags & CONN_TXN) cluster_proxy.fence_txn(c);
    buf_free(&wire);
}

static bool release(struct worker *w)
{
    worker_each_conn(w, release_conn, NULL);
    return true;
}

/* A watch would stay on the shard of the key's former slot, and miss changes. */
static void forget_slots(struct conn *c, void *unused)
{
    (void)unused;
    if (multi_watched(c) > 0) multi_spoil_watch(c);
    multi_readdress(c);
}

static bool forget(struct worker *w)
{
    worker_each_conn(w, forget_slots, NULL);
    return true;
}

/* ---- The steps of the fence */

static enum { FENCE_RESTS, FENCE_AWAITS_PARTS, FENCE_CLOSES, FENCE_DRAINS } step;
static uint64_t raised_ms;
/* The rules by which the connections have computed the slots that they hold. */
#define SETTLED (&cluster_fence.rules[0])

static void raise_fence(const struct tag_rules *active, const struct tag_rules *wanted)
{
    struct cluster_fence *f = &cluster_fence;
    raised_ms = clock_mono_ns(&clock_real) / 1000000;
    if (!f->is_up) f->since_ms = raised_ms;
    f->is_up = true;
    f->rules[1] = *active;
    f->rules[2] = *wanted;
    step = FENCE_AWAITS_PARTS;
}

static void lower_fence(void)
{
    cluster_fence.lowered_ms = clock_mono_ns(&clock_real) / 1000000;
    rules_state.is_fenced = false;
    cluster_fence.is_closed = false;
    cluster_fence.is_up = false;
    step = FENCE_RESTS;
}

static bool is_needed(const struct tag_rules *active, const struct tag_rules *wanted)
{
    return rules_state.stage != RULES_SETTLED || !tag_rules_equal(active, slot_rules()) ||
           !tag_rules_equal(wanted, slot_rules()) || !tag_rules_equal(SETTLED, slot_rules());
}

static bool is_aimed(const struct tag_rules *active, const struct tag_rules *wanted)
{
    return cluster_fence.is_up && tag_rules_equal(active, &cluster_fence.rules[1]) &&
           tag_rules_equal(wanted, &cluster_fence.rules[2]);
}

static bool must_forget(void)
{
    return rules_state.stage == RULES_SETTLED && !tag_rules_equal(SETTLED, slot_rules());
}

static void take_step(const struct tag_rules *active, const struct tag_rules *wanted)
{
    static struct tag_rules forgotten; /* The current rules when the last such round began. */
    static bool has_forgotten;
    if (has_forgotten) *SETTLED = forgotten;
    has_forgotten = false;
    if (!is_needed(active, wanted)) {
        lower_fence();
    } else if (!is_aimed(active, wanted)) {
        raise_fence(active, wanted);
    } else if (step == FENCE_AWAITS_PARTS) {
        /* A transaction across nodes that began earlier may yet write a fenced key. */
        if (across.has_part_of(raised_ms)) return;
        step = FENCE_CLOSES;
        rounds__begin(drain);
    } else if (step == FENCE_CLOSES) {
        cluster_fence.is_closed = true;
        step = FENCE_DRAINS;
        rounds__begin(release);
    } else if (step == FENCE_DRAINS) {
        step = FENCE_RESTS;
        rounds__begin(drain);
    } else if (must_forget()) {
        forgotten = *slot_rules();
        has_forgotten = true;
        rounds__begin(forget);
    }
}

bool rounds__follow_fence(struct worker *w, const struct tag_rules *active,
                          const struct tag_rules *wanted)
{
    bool rests = is_needed(active, wanted)
                     ? is_aimed(active, wanted) && step == FENCE_RESTS && !must_forget()
                     : !fence_is_up();
    if (rests || !barrier_begin(w)) return rests;
    take_step(active, wanted);
    barrier_end();
    return false;
}

/* ---- The hooks */

/* No client is served yet. Outside a cluster nobody else would finish a change. */
static void after_load(struct worker *w)
{
    if (!config.cluster_enabled && rules_are_torn() && barrier_begin(w)) {
        placement_finish(BYTES_LIT(""));
        barrier_end();
    }
    *SETTLED = *slot_rules();
    rules_state.is_fenced = rules_state.stage != RULES_SETTLED;
}

static bool init(void)
{
    cluster_rules_loaded = after_load;
    cluster_show_crowd = crowding__show;
    return true;
}

static void close_files(struct worker *w)
{
    if (w->index == 0) parcels__close();
}

static bool has_pending_work(const struct worker *w)
{
    return w->index == 0 && parcels__are_in_flight();
}

const struct worker_module placement_module = {.on_demand = true,
                                               .has_pending_work = has_pending_work,
                                               .init = init,
                                               .go_on = take_part,
                                               .cron = crowding__measure,
                                               .pending = is_due,
                                               .close_files = close_files};
