/* A recess is counted in rounds, not in time, so it is long enough on any machine. A round ends when
 * every worker has finished a loop iteration. Rounds run only while some workspace is in a recess. */
#include "node/requests/dispatch/recess.h"

#include "node/core/worker.h"

/* Enough to accept a connection, read its request, ask all shards and send the reply. */
#define ROUNDS 8u

static _Atomic uint64_t rounds, wanted_rounds;
static _Atomic uint64_t turned; /* The workers that have finished an iteration in this round. */
/* For each workspace, by the low bits of its hash: the value of `rounds` that ends its recess. */
static _Atomic uint64_t ends[1 << 16];
static _Thread_local uint64_t known_end;

static void wake_workers(void)
{
    EACH_SHARD (i, shards_all())
        reactor_wake(&node.workers[i]->shard.reactor);
}

static void raise_to(_Atomic uint64_t *value, uint64_t least)
{
    for (uint64_t was = *value; was < least;)
        if (atomic_compare_exchange_weak(value, &was, least)) return;
}

void recess_begin(uint64_t tenant)
{
    module_use(MODULE_recess);
    known_end = rounds + ROUNDS;
    raise_to(&ends[(uint16_t)tenant], known_end);
    raise_to(&wanted_rounds, known_end);
    wake_workers();
}

void recess_count_time(uint64_t tenant, uint64_t ns)
{
    static _Thread_local struct use {
        uint64_t tenant, turn, ns;
    } uses[64];
    struct use *u = &uses[tenant % COUNT_OF(uses)];
    uint64_t turn = worker_self()->shard.reactor.turns;
    if (u->tenant != tenant || u->turn != turn) *u = (struct use){tenant, turn, 0};
    u->ns += ns;
    if (u->ns >= RECESS_AFTER_NS) recess_begin(tenant);
}

/* A worker that has stopped would never end its round. */
bool recess_is_on(uint64_t tenant)
{
    return tenant != 0 && unlikely(ends[(uint16_t)tenant] > rounds) && !node.stopping;
}

uint64_t recess_awaited_workers(void)
{
    return rounds < wanted_rounds ? shards_all() & ~turned : 0;
}

void recess_note_admission(uint64_t tenant)
{
    known_end = ends[(uint16_t)tenant];
}

bool recess_has_overtaken(uint64_t tenant)
{
    return recess_is_on(tenant) && ends[(uint16_t)tenant] != known_end;
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool is_awaited(const struct worker *w)
{
    return recess_awaited_workers() >> w->index & 1;
}

static void count_iteration(struct worker *w)
{
    uint64_t own = shard_bit(w->index);
    if (!is_awaited(w) || (atomic_fetch_or(&turned, own) | own) != shards_all()) return;
    rounds++;
    turned = 0;
    wake_workers();
}

const struct worker_module recess_module = {
    .on_demand = true, .replies_sent = count_iteration, .pending = is_awaited};
