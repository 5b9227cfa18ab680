/* Meters the steps and memory of the command running on this thread. The meter is thread-local,
 * because a command may switch shards and its struct exec may be copied. */
#include "shard/exec/meter.h"

#include <setjmp.h>
#include <stdlib.h>

#include "shard/base/glob.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/veto.h"
#include "shard/base/planted.h"
#include "shard/db/cold.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/loads.h"
#include "shard/exec/long_names.h"
#include "shard/exec/running.h"
#include "shard/exec/shard.h"
#include "shard/types/engine_value.h"
#include "shard/types/value.h"

#define ELEMENT_STEPS 24u
/* A value's WAL records may take this many times its memory, and 16 bytes for each step beyond. */
#define FREE_LOG_FACTOR 32u
#define LOG_BYTES_PER_STEP 16u

_Thread_local struct exec_meter exec__meter;
static _Thread_local struct running_query listed;

uint64_t exec_tenant_of(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                        struct arena *scratch)
{
    if (spec->keys.first > 0 && (uint32_t)spec->keys.first < argc)
        return work_memory_for(argv[spec->keys.first]).tenant;
    if (spec_key_specs(spec) == 0) return 0;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *at = arena_alloc(scratch, argc * sizeof *at);
    bool has_key = spec_key_positions(spec, argv, argc, at) > 0;
    uint64_t tenant = has_key ? work_memory_for(argv[at[0]]).tenant : 0;
    arena_rewind(scratch, mark);
    return tenant;
}

struct exec_meter *exec_meter(const struct exec *x)
{
    struct exec_meter *m = &exec__meter;
    if (m->is_open) return m;
    bool is_logged = x->replay != 0 || (x->access & ACCESS_FOREIGN) != 0;
    bool has_key = x->spec->keys.first > 0 && (uint32_t)x->spec->keys.first < x->argc;
    *m = (struct exec_meter){.steps_left = is_logged ? INT64_MAX / 2 : EXEC_STEPS,
                             .is_open = !is_logged,
                             .is_unlimited = is_logged};
    if (has_key || (x->access & ACCESS_SCOPED))
        m->memory.tenant = exec_tenant_of(x->spec, x->argv, x->argc, x->scratch);
    if (!has_key && m->memory.tenant == 0) m->memory.tenant = account_payer();
    if (!is_logged) budget_reply_tenant = m->memory.tenant;
    return m;
}

bool exec_spend(struct exec *x, uint64_t steps)
{
    struct exec_meter *m = exec_meter(x);
    if (m->is_unlimited) return true;
    m->steps_left =
        m->steps_left < 0 || steps > (uint64_t)m->steps_left ? -1 : m->steps_left - (int64_t)steps;
    return m->steps_left >= 0;
}

bool exec_take_memory(struct exec *x, size_t bytes)
{
    struct exec_meter *m = exec_meter(x);
    if (m->is_unlimited) return true;
    if (bytes > PTRDIFF_MAX || !work_memory_resize(&m->memory, m->taken + bytes)) return false;
    m->taken += bytes;
    return true;
}

bool exec_matches(const struct exec *x, struct reply *reply, struct bytes pattern,
                  struct bytes text)
{
    struct exec_meter *m = exec_meter(x);
    bool matches = glob_match_within(pattern, text, &m->steps_left);
    if (unlikely(m->steps_left < 0)) {
        m->incomplete = reply;
        m->error = ERR_STEPS;
    }
    return matches;
}

static void replace_reply(struct reply *r, size_t start, const char *error)
{
    if (r->muted) return;
    r->out->len = start;
    reply_error(r, error);
}

void reply_later_within(struct reply *r, struct reply_later later, int64_t count,
                        int64_t steps_left)
{
    if (steps_left >= 0)
        reply_later_done(r, later, count);
    else
        replace_reply(r, later.at, ERR_STEPS);
}

static void list_command(const struct exec *x, struct exec_meter *m)
{
    listed = (struct running_query){.killed = false};
    query_facts_init(&listed.facts, x->spec, x->argv, x->argc, (uint32_t)x->spec->keys.first);
    running_begin(&listed);
    m->is_listed = true;
    if (!(x->access & ACCESS_SCOPED)) return;
    uint64_t ms = running_tenant_limit_ms(x->shard, scope_bytes(&listed.facts.scope));
    if (ms > 0) m->end_ns = listed.facts.start_ns + ms * UINT64_C(1000000);
}

bool exec_must_stop(const struct exec *x)
{
    struct exec_meter *m = exec_meter(x);
    if (m->is_unlimited) return false;
    if (!m->is_listed) list_command(x, m);
    if (!(x->access & ACCESS_SCOPED)) running_hold(&listed, x->shard);
    bool is_late = m->end_ns != 0 && clock_mono_ns(&clock_real) >= m->end_ns;
    if (!listed.killed && !is_late) return false;
    m->steps_left = -1;
    m->incomplete = x->reply;
    m->error = is_late ? "ERR the command takes too many steps for the time that a workspace may "
                         "hold a shard (busy-reply-threshold): ask for less at once"
                       : "ERR the command was ended by QUERY KILL";
    return true;
}

bool exec_afford_repeats(struct exec *x, const struct bytes *names, uint32_t count, exec_cost *cost,
                         const void *ctx)
{
    if (count <= FREE_REPEATS || planted(REPEATS_FREE)) return true;
    size_t bytes = count * sizeof *names;
    struct bytes *sorted = memcpy(arena_alloc(x->scratch, bytes), names, bytes);
    qsort(sorted, count, sizeof *sorted, bytes_order);
    for (uint32_t i = 0, end = 0; i < count; i = end) {
        while (end < count && bytes_equal(sorted[i], sorted[end]))
            end++;
        if (end - i <= FREE_REPEATS || exec_spend(x, (end - i) * cost(x, sorted[i], ctx))) continue;
        reply_error(x->reply, ERR_STEPS);
        return false;
    }
    return true;
}

uint64_t exec_cost_of_key(struct exec *x, struct bytes name, const void *unused)
{
    struct db_key key = exec_key(x, name);
    const struct record *r = exec_peek(x, &key);
    (void)unused;
    if (r == NULL) return 0;
    if (record_is_engine(r)) return 2 * value_bytes(r);
    return COPY_STEPS(value_bytes(r)) +
           (record_type(r) == VALUE_STRING ? 0 : ELEMENT_STEPS * value_len(r));
}

bool exec_afford_keys(struct exec *x, uint32_t first, uint32_t count)
{
    return exec_afford_repeats(x, x->argv + first, count, exec_cost_of_key, NULL);
}

bool exec_afford_key_of(struct exec *x, const struct record *r, struct bytes key)
{
    if (record_type(r) != VALUE_STREAM && !(r->flags & RECORD_TIMED)) return true;
    if (!exec_afford_tenants_value(x, key, r)) return false;
    size_t bytes = exec_value_log_bytes_as(r, key);
    size_t free_bytes = FREE_LOG_FACTOR * value_bytes(r) + FREE_REPEATS * key.len;
    if (bytes <= free_bytes || exec_spend(x, (bytes - free_bytes) / LOG_BYTES_PER_STEP))
        return true;
    reply_error(x->reply, ERR_LONG_NAMES);
    return false;
}

/* ---- The allocator's veto */

#define COLLECTIONS (ACL_LIST | ACL_SET | ACL_SORTEDSET | ACL_HASH | ACL_GEO)

struct scratch_limit {
    struct arena_meter meter;
    jmp_buf exit;
};

static void judge_scratch(struct arena_meter *meter, size_t more)
{
    if (veto_refuses_scratch(more))
        _longjmp(container_of(meter, struct scratch_limit, meter)->exit, 1);
}

static void run_or_abandon(struct exec *x, cmd_run *run)
{
    struct scratch_limit limit UNINITIALIZED;
    struct arena *scratch = x->scratch;
    struct arena_meter *outer = scratch->meter;
    limit.meter = (struct arena_meter){.grows = judge_scratch};
    scratch->meter = &limit.meter;
    if (_setjmp(limit.exit) == 0)
        run(x);
    else
        exec_reply_nomem(x);
    scratch->meter = outer;
}

/* A read that was refused memory fails, even if it has overlooked that. One that waits has no reply. */
static void fail_read(struct exec *x)
{
    const struct reply *r = x->reply;
    if (!r->muted && r->out != NULL && r->out->len > r->start) exec_reply_nomem(x);
}

/* A script's commands come one by one. A command without keys may change things without opening one. */
static bool may_be_vetoed(const struct cmd_spec *spec)
{
    return (spec_key_specs(spec) > 0 || spec->find_keys != NULL) && spec->spread != SPREAD_SCRIPT &&
           !((spec->acl & ACL_STRING) && (spec->flags & CMD_WRITE));
}

static void run_vetoed(struct exec *x, cmd_run *run)
{
    const struct exec_meter *m = exec_meter(x);
    const struct cmd_spec *spec = x->spec;
    if (m->is_unlimited || !may_be_vetoed(spec)) {
        run(x);
        return;
    }
    const struct reply *outer = budget_reply_of_write;
    if (spec->flags & CMD_WRITE) budget_reply_of_write = x->reply;
    veto_begin(m->memory.tenant);
    if (spec->acl & COLLECTIONS)
        run_or_abandon(x, run);
    else
        run(x);
    if (unlikely(veto_error() != NULL) && (spec->flags & CMD_READONLY)) fail_read(x);
    veto_end();
    if (unlikely(x->reply->too_large) && !x->reply->may_refuse) reply_refuse_large(x->reply);
    budget_reply_of_write = outer;
}

/* ---- Values that a command loads from disk itself, as in a script that has written */

bool exec_afford_load(struct exec *x, struct bytes name)
{
    if (likely(db_tier(x->ks) == NULL) || exec_meter(x)->is_unlimited) return true;
    struct db_key key = exec_key(x, name);
    if (x->cross == NULL && !exec_owns_slot(x, key.slot)) return true;
    const struct shard *s = x->cross != NULL ? exec__core_of(x, key.slot) : x->shard;
    const struct record *r = db_peek(s->ks, &key);
    if (r == NULL || !record_is_cold(r) ||
        !(spec_reads_values(x->spec, x->argv, x->argc) || engines_need_value(s, &key)))
        return true;
    /* To a read, an expired key is absent. */
    if (!(x->spec->flags & CMD_WRITE) && !(x->access & ACCESS_EXPIRED) &&
        record_expired(r, x->now_ms))
        return true;
    if (!allowance_takes_loads(exec_meter(x)->memory.tenant)) return false;
    (void)db_find(s->ks, &key);
    return true;
}

static bool affords_loads(struct exec *x)
{
    uint32_t *at = arena_alloc(x->scratch, x->argc * sizeof *at);
    uint32_t count = spec_key_positions(x->spec, x->argv, x->argc, at);
    for (uint32_t i = 0; count > 1 && i < count; i++)
        if (!exec_afford_load(x, x->argv[at[i]])) return false;
    return true;
}

static void load_and_run(struct exec *x, cmd_run *run)
{
    if (likely(db_tier(x->ks) == NULL) || x->spec->spread == SPREAD_SCRIPT) {
        run_vetoed(x, run);
        return;
    }
    allowance_begin_effects();
    if (affords_loads(x))
        run_vetoed(x, run);
    else
        reply_error(x->reply, ERR_BUDGET);
    allowance_end_effects();
}

/* The thread may be working for nobody, or for a writer that has woken this command. */
__attribute__((noinline)) static void run_for_tenant(struct exec *x, cmd_run *run)
{
    uint64_t tenant = exec_meter(x)->memory.tenant,
             before = account_enter(tenant != 0 ? tenant : account_payer());
    load_and_run(x, run);
    (void)account_enter(before);
}

/* These store only their arguments or read only their values, and are never woken by another client. */
static bool needs_no_veto(const struct cmd_spec *spec)
{
    return (spec->acl & ACL_STRING) && (spec->flags & (CMD_WRITE | CMD_FAST));
}

__attribute__((noinline)) void exec_run_under_veto(struct exec *x, cmd_run *run)
{
    if (needs_no_veto(x->spec) && account_payer() != 0 && likely(db_tier(x->ks) == NULL))
        run(x);
    else
        run_for_tenant(x, run);
}

__attribute__((noinline)) void exec__meter_close(void)
{
    struct reply *r = exec__meter.incomplete;
    if (r != NULL) replace_reply(r, r->start, exec__meter.error);
    if (exec__meter.is_listed) running_end(&listed);
    budget_reply_tenant = 0;
    work_memory_release(&exec__meter.memory);
    exec__meter.is_open = false;
}
