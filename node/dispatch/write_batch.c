/* Under `pipeline-order strict`, sends a pipeline's writes to several shards as one transaction
 * (multishard.c). The connection's worker coordinates. Each shard runs its writes in order while
 * all their keys are locked, so no client sees a later write without the earlier ones. Sent
 * singly, the writes would need a round trip between shards at every change of shard.
 *
 * The batch is isolated but not atomic: each write is admitted, answered and logged by itself.
 *
 * Writes that may serve a blocked client (BLPOP) are left out, because that client must come
 * before the next command on the key. Batching is also suspended in two cases:
 *
 * - A script or a multi-shard EXEC needs shards without key locks, and would never find them so.
 * - Batches keep conflicting, because transactions on the same keys cost a message between
 *   shards each. */
#include "node/config/config.h"
#include "node/dispatch/admit.h"
#include "node/dispatch/multishard_priv.h"

#define WRITE_BATCH_CALLS_MAX 64u /* Kept small, so that the keys are unlocked again soon. */
#define WRITE_BATCH_BYTES_MAX (64u << 10)
#define REST_NS 100000000u
/* This conflict score is reached when more than four in five batches wait for locks. */
#define IN_WAY_MAX 16u

/* Batching is suspended until this time of the monotonic clock. */
static _Atomic uint64_t rests_until_ns;

void write_batch__rest(const struct worker *w)
{
    uint64_t until_ns = w->shard.reactor.mono_ns + REST_NS;
    atomic_store_explicit(&rests_until_ns, until_ns, memory_order_relaxed);
}

void write_batch__ended(const struct worker *w, bool waited)
{
    static _Thread_local uint32_t in_way;
    assert_slow(in_way < IN_WAY_MAX);
    if (!waited) {
        in_way -= in_way < 4 ? in_way : 4;
    } else if (++in_way == IN_WAY_MAX) {
        in_way -= 4;
        write_batch__rest(w);
    }
}

static bool rests(const struct worker *w)
{
    return atomic_load_explicit(&rests_until_ns, memory_order_relaxed) >= w->shard.reactor.mono_ns;
}

static bool is_fit(const struct request *rq)
{
    const uint32_t plain = ACL_STRING | ACL_HASH | ACL_SET | ACL_BITMAP | ACL_HYPERLOGLOG;
    const uint32_t feeds = ACL_LIST | ACL_SORTEDSET | ACL_STREAM | ACL_GEO;
    const struct cmd_spec *spec = rq->spec;
    if (!(spec->flags & CMD_WRITE) || (spec->flags & CMD_MOVABLE_KEYS) || (spec->acl & feeds))
        return false;
    if (!(spec->acl & plain) && !(spec->flags & CMD_SHRINKS)) return false;
    return spec->spread == SPREAD_KEY && spec->keys.first == 1 && spec->keys.last == 1 &&
           rq->wire_bytes <= WRITE_BATCH_BYTES_MAX;
}

bool write_batch__may(const struct worker *w, const struct request *rq)
{
    return is_fit(rq) && !rests(w);
}

static bool may_begin(const struct worker *w, const struct conn *c)
{
    if (!config.strict_order || c->unran > 0 || c->txns > 0 || c->returned_count > 0) return false;
    if (c->session.reply_mode != REPLY_ON || (c->flags & CONN_INSPECTED)) return false;
    /* A batch would wait for the disk. Single writes do not; see tell_ran() in answer.c. */
    return !w->shard.awaits_commit;
}

static uint32_t shard_of(const struct worker *w, const struct queued *q)
{
    return slot_shard(q->rq.key.slot, w->shard.count);
}

/* Counts q and the requests directly after it that can join its batch. Returns 0 if they change
 * shard at most once, when batching does not pay. */
static uint32_t count_calls(const struct worker *w, const struct conn *c, const struct queued *q)
{
    const struct queued *end = w->batch + w->batch_count;
    assert_slow(q >= w->batch && q < end && q->conn == c);
    size_t bytes = q->rq.wire_bytes;
    uint32_t calls = 1, turns = 0;
    for (const struct queued *n = q + 1; n < end && n->conn == c && calls < WRITE_BATCH_CALLS_MAX;
         n++) {
        if (!admit__is_free(w, c, &n->rq) || !is_fit(&n->rq)) break;
        bytes += n->rq.wire_bytes;
        if (bytes > WRITE_BATCH_BYTES_MAX) break;
        turns += shard_of(w, n) != shard_of(w, n - 1);
        calls++;
    }
    return turns > 1 ? calls : 0;
}

static void count_by_shard(const struct worker *w, const struct queued *q, uint32_t calls,
                           struct deal *d)
{
    memset(d->keys, 0, w->shard.count * sizeof *d->keys);
    memset(d->argc, 0, w->shard.count * sizeof *d->argc);
    for (uint32_t i = 0; i < calls; i++) {
        uint32_t s = shard_of(w, &q[i]);
        d->keys[s]++;
        d->argc[s] += q[i].rq.argc;
    }
}

/* Distributes the calls to their shards, keeping their order. */
static void distribute_calls(struct worker *w, const struct queued *q, uint32_t calls,
                             struct deal *d, struct multishard_call *call, struct merge *m)
{
    assert_slow(calls > 1 && calls <= WRITE_BATCH_CALLS_MAX && calls == m->elements);
    struct multishard_call *next[SHARDS_MAX] UNINITIALIZED;
    for (uint32_t s = 0; s < w->shard.count; s++) {
        if (d->keys[s] == 0) continue;
        next[s] = call;
        call += d->keys[s];
        d->argv[s] = arena_alloc(&w->args, d->argc[s] * sizeof **d->argv);
        d->hashes[s] = arena_alloc(&w->args, d->keys[s] * sizeof **d->hashes);
        d->slots[s] = arena_alloc(&w->args, d->keys[s] * sizeof **d->slots);
        d->keys[s] = d->argc[s] = 0;
    }
    for (uint32_t i = 0; i < calls; i++) {
        const struct request *rq = &q[i].rq;
        uint32_t s = shard_of(w, &q[i]);
        m->shard_of[i] = (uint8_t)s;
        *next[s]++ = (struct multishard_call){
            .spec = rq->spec, .argc = rq->argc, .wire_bytes = rq->wire_bytes};
        d->hashes[s][d->keys[s]] = rq->key.hash;
        d->slots[s][d->keys[s]++] = rq->key.slot;
        memcpy(d->argv[s] + d->argc[s], rq->argv, rq->argc * sizeof **d->argv);
        d->argc[s] += rq->argc;
    }
}

bool write_batch__start(struct worker *w, struct conn *c, struct request *rq)
{
    struct queued *q = container_of(rq, struct queued, rq);
    struct deal d UNINITIALIZED;
    if (!write_batch__may(w, rq) || !may_begin(w, c)) return false;
    uint32_t calls = count_calls(w, c, q);
    if (calls == 0) return false;
    count_by_shard(w, q, calls, &d);
    if (backpressure__must_wait_for_parts(w, c, d.keys)) return true;
    struct multishard_call *call = arena_alloc(&w->args, calls * sizeof *call);
    struct merge *m = merge__new(SPREAD_GATHER, w->shard.count, calls, c->session.proto);
    distribute_calls(w, q, calls, &d, call, m);
    struct multishard_plan plan = {.rq = rq,
                                   .argv = d.argv,
                                   .argc = d.argc,
                                   .hashes = d.hashes,
                                   .slots = d.slots,
                                   .keys = d.keys,
                                   .merge = m,
                                   .call = call,
                                   .calls = calls};
    multishard__start(w, c, &plan);
    dispatch__take_along(c, q, calls);
    return true;
}
