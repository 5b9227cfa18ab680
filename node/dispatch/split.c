/* Splits a command over shards, on the connection's worker. For DEL, MGET, MSET and the like,
 * each shard gets its keys with their values. For KEYS, FLUSHALL and the like, every shard gets
 * the whole command. */
#include "node/config/config.h"
#include "node/dispatch/borrow.h"
#include "node/dispatch/multishard_priv.h"
#include "node/push.h"

void split__count(struct worker *w, const struct request *rq, struct deal *d)
{
    uint32_t first = (uint32_t)rq->spec->keys.first, step = (uint32_t)rq->spec->keys.step;
    assert_slow(step > 0 && rq->argc > first && (rq->argc - first) % step == 0);
    d->elements = (rq->argc - first) / step;
    d->shard_of = arena_alloc(&w->args, d->elements);
    d->slot_of = arena_alloc(&w->args, d->elements * sizeof *d->slot_of);
    d->hash_of = NULL;
    d->used = 0;
    d->shards = 0;
    memset(d->keys, 0, w->shard.count * sizeof *d->keys);
    memset(d->argc, 0, w->shard.count * sizeof *d->argc);
    for (uint32_t e = 0; e < d->elements; e++) {
        d->slot_of[e] = slot_of_key(rq->argv[first + e * step]);
        uint32_t s = slot_shard(d->slot_of[e], w->shard.count);
        d->shard_of[e] = (uint8_t)s;
        d->used += d->keys[s] == 0;
        d->only = s;
        d->shards |= shard_bit(s);
        d->keys[s]++;
    }
}

static void distribute_elements(struct worker *w, const struct request *rq, struct deal *d)
{
    assert_slow(d->used > 0 && d->used <= w->shard.count);
    uint32_t first = (uint32_t)rq->spec->keys.first, step = (uint32_t)rq->spec->keys.step;
    for (uint32_t s = 0; s < w->shard.count; s++) {
        if (d->keys[s] == 0) continue;
        d->argv[s] = arena_alloc(&w->args, (d->keys[s] * step + first) * sizeof **d->argv);
        d->hashes[s] = arena_alloc(&w->args, d->keys[s] * sizeof **d->hashes);
        d->slots[s] = arena_alloc(&w->args, d->keys[s] * sizeof **d->slots);
        memcpy(d->argv[s], rq->argv, first * sizeof **d->argv);
        d->argc[s] = first;
        d->keys[s] = 0;
    }
    for (uint32_t e = 0; e < d->elements; e++) {
        uint32_t s = d->shard_of[e];
        const struct bytes *from = rq->argv + first + e * step;
        d->slots[s][d->keys[s]] = d->slot_of[e];
        d->hashes[s][d->keys[s]++] = hash_bytes(*from);
        memcpy(d->argv[s] + d->argc[s], from, step * sizeof **d->argv);
        d->argc[s] += step;
    }
}

static bool meets_own(const struct worker *w, const struct conn *c, const struct deal *d)
{
    for (uint32_t s = 0; s < w->shard.count; s++)
        for (uint32_t k = 0; k < d->keys[s]; k++)
            if (multishard__has_key(w, c, d->hashes[s][k])) return true;
    return false;
}

static struct multishard_plan plan_of(const struct worker *w, const struct conn *c,
                                      const struct request *rq, const struct deal *d)
{
    struct merge *m = merge__new(rq->spec->spread, w->shard.count, d->elements, c->session.proto);
    if (m->shard_of != NULL) memcpy(m->shard_of, d->shard_of, d->elements);
    return (struct multishard_plan){.rq = rq,
                                    .argv = d->argv,
                                    .argc = d->argc,
                                    .hashes = d->hashes,
                                    .slots = d->slots,
                                    .keys = d->keys,
                                    .merge = m};
}

/* With more arguments, the shards' own threads finish sooner in parallel than one thread that
 * borrows them. */
#define IN_PLACE_ARGS_MAX 256u

static bool runs_in_place(struct worker *w, const struct request *rq, const struct deal *d)
{
    return rq->argc <= IN_PLACE_ARGS_MAX && borrow__take_all(w, d->shards);
}

/* A BCAST client gets the keys of one write in one invalidation. Parts that run on their shards'
 * own threads would each send theirs, so the write must run on held shards. */
static bool is_broadcast(const struct request *rq, const struct deal *d)
{
    return unlikely(atomic_load_explicit(&push_prefixes, memory_order_relaxed) != 0) &&
           (rq->spec->flags & CMD_WRITE) && d->used > 1;
}

bool split__keys(struct worker *w, struct conn *c, struct request *rq, uint32_t *shard_out)
{
    assert_slow(c->gathers_count <= c->txns);
    const struct cmd_spec *spec = rq->spec;
    uint32_t first = (uint32_t)spec->keys.first, step = (uint32_t)spec->keys.step;
    struct deal d UNINITIALIZED;
    *shard_out = w->index;
    /* The command itself refuses a wrong number of arguments, as in "MSET k". */
    if ((rq->argc - first) % step != 0 || w->shard.count == 1) return false;
    split__count(w, rq, &d);
    *shard_out = d.only;
    /* Behind optimistic reads in flight, the request must finish in order with them, even if its
     * keys are on one shard. */
    bool in_order = config.strict_order && c->gathers_count > 0, reads = gather__may(rq);
    if (d.used <= 1 && !in_order) return false;
    if (backpressure__must_wait_for_parts(w, c, d.keys)) return true;
    if (multishard__is_full(w, c)) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return true;
    }
    if (is_broadcast(rq, &d) || (c->pends_count == 0 && runs_in_place(w, rq, &d))) {
        cross__dispatch(w, c, rq, d.shards);
        return true;
    }
    if (reads && c->txns == c->gathers_count) {
        gather__start(w, c, rq, &d, true);
        return true;
    }
    distribute_elements(w, rq, &d);
    if (c->txns > 0 && meets_own(w, c, &d)) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
    } else if (reads) {
        gather__start(w, c, rq, &d, false);
    } else {
        struct multishard_plan plan = plan_of(w, c, rq, &d);
        multishard__start(w, c, &plan);
    }
    return true;
}

void split__again(struct worker *w, struct conn *c, const struct request *rq, uint32_t pend,
                  uint64_t counted)
{
    assert(c->redoing && c->redo_pend == pend);
    struct deal d UNINITIALIZED;
    split__count(w, rq, &d);
    distribute_elements(w, rq, &d);
    struct multishard_plan plan = plan_of(w, c, rq, &d);
    plan.pend = &pend;
    plan.counted = counted;
    multishard__start(w, c, &plan);
}

bool split__everywhere(struct worker *w, struct conn *c, struct request *rq)
{
    struct deal d = {.used = 0};
    if (w->shard.count == 1) return false;
    if (backpressure__must_wait_for_parts(w, c, NULL)) return true;
    if (c->txns > 0) { /* A command on all shards conflicts with every transaction in flight. */
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return true;
    }
    for (uint32_t s = 0; s < w->shard.count; s++) {
        d.argv[s] = (struct bytes *)(uintptr_t)rq->argv;
        d.argc[s] = rq->argc;
    }
    struct multishard_plan plan = {
        .rq = rq,
        .argv = d.argv,
        .argc = d.argc,
        .keys = d.keys,
        .merge = merge__new(rq->spec->spread, w->shard.count, 0, c->session.proto)};
    multishard__start(w, c, &plan);
    return true;
}
