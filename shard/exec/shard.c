/* Runs requests on a shard: admission by memory and WAL space, the command, its commit wait, and
 * statistics. It also creates and frees the shard. It runs on the thread that holds the shard. */
#include "shard/exec/shard.h"

#include <stdlib.h>

#include "shard/base/arena_steps.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/exec/engines.h"
#include "shard/exec/errors.h"
#include "shard/exec/evict.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/meter.h"
#include "shard/resp/value.h"

/* ---- Running a request */

static void init_exec(struct shard *s, struct exec *x, struct reply *reply)
{
    *x = (struct exec){
        .shard = s,
        .ks = s->ks,
        .reply = reply,
        .scratch = &s->scratch,
        .rng = &s->rng,
        .now_ms = reactor_now_ms(&s->reactor),
        .shard_index = s->index,
        .shards = s->count,
        .databases = s->databases,
        .string_bytes_max =
            atomic_load_explicit(&s->shared->string_bytes_max, memory_order_relaxed),
    };
}

void shard__exec_init(struct shard *s, struct exec *x, struct reply *reply)
{
    init_exec(s, x, reply);
}

static inline size_t log_bytes(const struct request *rq)
{
    return (size_t)rq->wire_bytes * 2 + (size_t)rq->argc * 16 + EXEC_RESERVE_SLACK;
}

size_t shard_log_bytes(const struct request *rq)
{
    return log_bytes(rq);
}

HOT_INLINE bool lacks_memory(struct shard *s, uint32_t flags)
{
    return unlikely(s->pressure != PRESSURE_NONE) && (flags & CMD_DENYOOM) && !shard_make_room(s);
}

HOT_INLINE enum rc admit_to_log(struct shard *s, size_t bytes)
{
    if (unlikely(atomic_load_explicit(&s->shared->refusing, memory_order_acquire) != 0 ||
                 s->wal_failed) &&
        !s->runs_to_end)
        return (enum rc)atomic_load_explicit(&s->shared->refuse_rc, memory_order_relaxed);
    return shard__reserve(s, s, bytes);
}

/* Reserves WAL space for a write. Returns false after replying an error. */
static bool admit_bytes(struct shard *s, size_t bytes, struct reply *reply)
{
    enum rc rc = admit_to_log(s, bytes);
    if (likely(rc == RC_OK)) return true;
    exec__reply_refused(reply, rc);
    return false;
}

/* Lets the engines refuse a command that may need memory. */
COLD static bool ask_engines(struct shard *s, uint32_t flags, const struct db_key *key,
                             size_t bytes)
{
    return !(flags & CMD_DENYOOM) || s->runs_to_end ||
           engine__admits(s, &(struct engine_write){.key = key, .bytes = bytes});
}

static inline bool engines_admit(struct shard *s, uint32_t flags, size_t bytes)
{
    return likely(s->engines_listen == 0) || ask_engines(s, flags, NULL, bytes);
}

COLD static bool engines_admit_request(struct shard *s, const struct request *rq,
                                       struct reply *reply)
{
    const struct cmd_spec *spec = rq->spec;
    bool one_key = spec->keys.first > 0 && spec->keys.first == spec->keys.last;
    if (ask_engines(s, spec->flags, one_key ? &rq->key : NULL, log_bytes(rq)))
        return !engines_refuse(s, rq, reply);
    reply_error(reply, shard_oom_error());
    return false;
}

HOT_INLINE bool admit_write(struct shard *s, const struct request *rq, struct reply *reply)
{
    if (unlikely(s->engines_listen != 0) && engine__any_judges(s) &&
        !engines_admit_request(s, rq, reply))
        return false;
    return admit_bytes(s, log_bytes(rq), reply);
}

bool shard_admit(struct shard *s, uint32_t flags, size_t bytes, struct reply *reply)
{
    if (lacks_memory(s, flags) || !engines_admit(s, flags, bytes)) {
        reply_error(reply, shard_oom_error());
        return false;
    }
    return !(flags & CMD_WRITE) || admit_bytes(s, bytes, reply);
}

void shard_count_call(struct shard_cmd_stats *s, uint64_t ticks, uint64_t ns)
{
    stat_bump(&s->calls, 1);
    stat_bump(&s->ticks, ticks);
    if (unlikely(s->latency == NULL)) {
        struct stat_histogram *h = mem_zalloc(MEM_NODE, sizeof *h);
        /* The release store makes other threads see the histogram zeroed. */
        __atomic_store_n(&s->latency, h, __ATOMIC_RELEASE);
    }
    stat_add(s->latency, ns);
}

/* Records a call's statistics. With `part`, another shard counts the call, and only the time is
 * added here. */
HOT_INLINE void account(struct shard *sh, const struct request *rq, uint64_t spent,
                        const struct reply *reply, bool part)
{
    struct shard_cmd_stats *s = &sh->cmd_stats[rq->spec->id];
    uint64_t ns = clock_ticks_to_ns(spent);
    if (part)
        stat_bump(&s->ticks, spent);
    else
        shard_count_call(s, spent, ns);
    uint64_t reply_bytes = reply->out->len - reply->start;
    if (unlikely(shard_is_notable(sh->shared, rq, ns, reply_bytes)) && sh->on_notable != NULL)
        sh->on_notable(sh, rq, ns, reply_bytes);
}

#ifdef MOON_TEST
/* True if the command wrote at most one reply; a blocked command writes none. Also true for a reply
 * that is nested too deeply to parse. */
static bool is_one_at_most(const struct reply *r)
{
    size_t len = r->out->len - r->start;
    int64_t first = len == 0 ? 0 : resp_value_skip(r->out->data + r->start, len);
    return first <= 0 || (size_t)first == len;
}
#endif

static COLD void note_failure(struct shard *s, const struct cmd_spec *spec, struct reply *reply,
                              bool part)
{
    if (reply->too_large) reply_refuse_large(reply);
    if (!part) stat_bump(&s->cmd_stats[spec->id].failed, 1);
}

HOT_INLINE void run_request(struct shard *s, const struct request *rq, struct reply *reply,
                            bool part)
{
    const struct cmd_spec *spec = rq->spec;
    struct arena_mark mark = arena_mark(&s->scratch);
    struct exec *x = &s->run;
    x->reply = reply;
    reply->start = reply->out->len;
    x->spec = spec;
    x->argv = rq->argv;
    x->argc = rq->argc;
    x->key = rq->key;
    x->access = rq->access;
    /* Reload the setting: the previous command may have changed it within this iteration. */
    x->string_bytes_max = atomic_load_explicit(&s->shared->string_bytes_max, memory_order_relaxed);
    reply->may_refuse = spec->flags & CMD_READONLY;
    if (unlikely(rq->access & ACCESS_SCOPED))
        exec_run_under_veto(x, spec->run);
    else
        spec->run(x);
    exec_meter_end();
    reply->may_refuse = false;
    if (unlikely(reply->errored)) note_failure(s, spec, reply, part);
    assert_slow(is_one_at_most(reply));
    if (unlikely(x->events != NULL)) exec__publish_events(x);
    arena_rewind(&s->scratch, mark);
    if (unlikely(s->waits)) shard__note_commit_wait(s, spec);
    uint64_t now = clock_ticks();
    account(s, rq, now - s->ticks, reply, part);
    s->ticks = now;
}

HOT_INLINE void run_any(struct shard *s, const struct request *rq, struct reply *reply, bool part)
{
    const struct cmd_spec *spec = rq->spec;
    s->commit_lsn = 0;
    if (!part) stat_bump(&s->stats.commands, 1);
    reply->errored = false;
    if (lacks_memory(s, spec->flags)) {
        reply_error(reply, shard_oom_error());
        if (!part) stat_bump(&s->cmd_stats[spec->id].rejected, 1);
        return;
    }
    if ((spec->flags & CMD_WRITE) && unlikely(!admit_write(s, rq, reply))) {
        if (!part) stat_bump(&s->cmd_stats[spec->id].rejected, 1);
        return;
    }
    run_request(s, rq, reply, part);
}

void shard_run(struct shard *s, const struct request *rq, struct reply *reply)
{
    run_any(s, rq, reply, false);
}

void shard_run_part(struct shard *s, const struct request *rq, struct reply *reply)
{
    run_any(s, rq, reply, true);
}

/* ---- Admitting and running the commands of a transaction */

enum rc shard_may_run(struct shard *s, uint32_t flags, size_t log_bytes_wanted)
{
    if (lacks_memory(s, flags)) return RC_NOMEM;
    if (!engines_admit(s, flags, log_bytes_wanted)) return RC_NOMEM;
    return flags & CMD_WRITE ? admit_to_log(s, log_bytes_wanted) : RC_OK;
}

void shard_reply_refused(struct reply *reply, enum rc rc)
{
    if (rc == RC_NOMEM)
        reply_error(reply, shard_oom_error());
    else
        exec__reply_refused(reply, rc);
}

void shard_run_admitted(struct shard *s, const struct request *rq, struct reply *reply)
{
    bool outer = s->runs_to_end;
    s->commit_lsn = 0;
    stat_bump(&s->stats.commands, 1);
    reply->errored = false;
    if (rq->spec->flags & CMD_WRITE) {
        s->runs_to_end = true;
        (void)shard__reserve(s, s, log_bytes(rq));
    }
    run_request(s, rq, reply, false);
    s->runs_to_end = outer;
}

bool shard_has_key(struct shard *s, const struct db_key *key)
{
    return exec__peek_outside(&s->run, key) != NULL;
}

/* ---- Waiting for key locks */

uint64_t shard_await_unlock(struct shard *s, uint32_t waiter)
{
    s->locks.waiters |= UINT64_C(1) << waiter;
    return atomic_load(&s->shared->unlocks);
}

void shard_unlock_key(struct shard *s, uint64_t hash, enum key_lock_kind kind)
{
    key_locks_remove(&s->locks, hash, kind);
    if (s->locks.waiters == 0) return;
    atomic_fetch_add(&s->shared->unlocks, 1);
    for (; s->locks.waiters != 0; s->locks.waiters &= s->locks.waiters - 1) {
        struct shard *waiter = s->shared->shards[__builtin_ctzll(s->locks.waiters)];
        if (waiter != NULL) reactor_wake(&waiter->reactor);
    }
}

/* ---- The WAL's state, and the start of a loop iteration */

void shard_show_log(struct shard *sh)
{
    struct shard_log_stats *to = &sh->log_stats;
    struct journal_stats s;
    journal_stats_read(sh->journal, &s);
    stat_set(&to->is_on, 1);
    stat_set(&to->lsn, s.lsn);
    stat_set(&to->durable_lsn, s.durable_lsn);
    stat_set(&to->generation, s.generation);
    stat_set(&to->frames, s.frames);
    stat_set(&to->records, s.records);
    stat_set(&to->bytes, s.bytes);
    stat_set(&to->syncs, s.syncs);
    stat_set(&to->segments, s.segments);
    stat_set(&to->last_sync_us, s.last_sync_us);
    stat_set(&to->delayed_syncs, s.delayed_syncs);
    stat_set(&to->refusing, s.refusing);
}

uint64_t shard_newest_lsn(const struct shard *s)
{
    return s->journal == NULL ? 0 : journal_lsn(s->journal);
}

void shard_begin_iteration(struct shard *s)
{
    s->ticks = clock_ticks();
    s->pressure = PRESSURE_NONE;
    if (unlikely((atomic_load_explicit(&s->shared->maxmemory, memory_order_relaxed) |
                  atomic_load_explicit(&headroom_has_ceiling, memory_order_relaxed)) != 0))
        shard__weigh(s);
    s->wal_failed = s->tail.track != NULL && unlikely(journal_track_broken(s->tail.shared) != 0);
    init_exec(s, &s->run, NULL);
}

/* ---- Error counts by error prefix, for INFO errorstats */

__attribute__((noinline)) void shard_count_error(struct shard *s, const uint8_t *wire, size_t len)
{
    stat_bump(&s->stats.error_replies, 1);
    size_t n = 0;
    while (1 + n < len && n < sizeof s->errors[0].prefix - 1 && wire[1 + n] != ' ' &&
           wire[1 + n] != '\r')
        n++;
    for (uint32_t i = 0; i < CORE_ERRORS_MAX; i++) {
        struct shard_error_count *e = &s->errors[i];
        if (i == s->errors_used) {
            if (i >= CORE_ERRORS_MAX - ERRORS_WATCHED && !error_is_watched(bytes_view(wire + 1, n)))
                return;
            memcpy(e->prefix, wire + 1, n);
            e->prefix[n] = 0;
            atomic_store_explicit(&s->errors_used, i + 1, memory_order_release);
        }
        if (strlen(e->prefix) == n && memcmp(e->prefix, wire + 1, n) == 0) {
            stat_bump(&e->count, 1);
            return;
        }
    }
}

void shard_reset_stats(struct shard *sh)
{
    struct shard_stats kept = {.dirty = sh->stats.dirty, .lazy_pending = sh->stats.lazy_pending};
    const uint64_t *from = (const uint64_t *)&kept;
    uint64_t *to = (uint64_t *)&sh->stats;
    for (size_t i = 0; i < sizeof kept / sizeof *to; i++)
        stat_set(&to[i], from[i]);
    for (uint32_t i = 0; i < CORE_ERRORS_MAX; i++)
        /* Reset only the counts and keep the error prefixes, which another thread may be
         * reading. */
        stat_set(&sh->errors[i].count, 0);
    for (uint32_t i = 0; i < sh->cmd_count; i++) {
        struct shard_cmd_stats *s = &sh->cmd_stats[i];
        stat_set(&s->calls, 0);
        stat_set(&s->ticks, 0);
        stat_set(&s->rejected, 0);
        stat_set(&s->failed, 0);
        if (s->latency != NULL) stat_clear(s->latency);
    }
}

/* ---- Creating and freeing a shard */

void shard_init(struct shard *s, const struct shard_opts *opts, struct io *io,
                const struct clock *clock, struct reactor_handler handler)
{
    *s = (struct shard){
        .io = io,
        .shared = opts->shared,
        .index = opts->index,
        .count = opts->count,
        .databases = opts->databases,
        .by_opcode = opts->by_opcode,
        .opcodes = opts->opcodes,
        .cmd_count = opts->cmd_count,
    };
    s->slab = slab_new();
    (void)slab_use(s->slab);
    reactor_init(&s->reactor, opts->index, io, clock, handler);
    /* The `databases` setting limits only clients. The WAL may hold keys in higher-numbered
     * databases. */
    s->ks = keyspace_new(DATABASES_MAX);
    s->may_expire = db_may_expire(s->ks);
    arena_init_shared(&s->scratch);
    waiters_init(&s->waiters);
    buf_init(&s->served, MEM_REPLY);
    rng_seed_random(&s->rng);
    s->cmd_stats = mem_zalloc(MEM_NODE, opts->cmd_count * sizeof *s->cmd_stats);
    shard__upkeep_init(s);
    shard__evict_init(s);
    engine__open_all(s, opts->engines);
}

void shard_set_journal(struct shard *s, struct journal *j, bool awaits_commit)
{
    s->journal = j;
    shard_set_awaits_commit(s, awaits_commit);
    if (j != NULL) {
        shard_show_log(s);
        return;
    }
    stat_set(&s->log_stats.is_on, 0);
    stat_set(&s->log_stats.refusing, 0);
    stat_set(&s->log_stats.bytes, 0);
}

void shard_fini(struct shard *s)
{
    shard__upkeep_fini(s);
    shard__evict_fini(s);
    engine__close_all(s);
    shard__serve_fini(s);
    key_locks_free(&s->locks);
    watches_free(&s->watches);
    journal_tail_close(&s->tail);
    waiters_free(&s->waiters);
    buf_free(&s->served);
    keyspace_free(s->ks);
    for (uint32_t i = 0; i < s->cmd_count; i++)
        mem_free(MEM_NODE, s->cmd_stats[i].latency, sizeof *s->cmd_stats[i].latency);
    mem_free(MEM_NODE, s->cmd_stats, s->cmd_count * sizeof *s->cmd_stats);
    mem_free(MEM_EXEC, s->slot_lsn, s->slot_lsn == NULL ? 0 : SLOT_COUNT * sizeof *s->slot_lsn);
    arena_free(&s->scratch);
    reactor_fini(&s->reactor);
    (void)slab_use(NULL);
    slab_delete(s->slab);
}
