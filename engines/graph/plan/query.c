/* engines/graph/plan/query.c: runs a query on its own fiber: slices, the timeout, and parameters. A
 * finished query's struct is kept for reuse, with its stack and some blocks of memory. */
#include "engines/graph/plan/query.h"

#include <inttypes.h>

#include "engines/graph/plan/cache.h"
#include "engines/graph/plan/rows.h"
#include "engines/paced/fiber.h"
#include "shard/base/clock.h"
#include "shard/base/mem.h"
#include "shard/base/memory/account.h"

#define WORK_BETWEEN_CLOCKS 512
#define IDLE_QUERIES_MAX 16
#define TENANTS 65536u
#define TEXT_BYTES_MAX ((size_t)1 << 30) /* Offsets in the text have 32 bits. */
/* After a plan with more operators, the stack's memory is returned to the system. */
#define SHALLOW_OPERATORS_MAX 500
#define SHALLOW_STACK_BYTES (128u << 10) /* The same holds for a stack that was measured. */
/* The stack that a query needs. Operators and expressions nest only as deep as the statement is long:
 * `,()` in a pattern takes the most, 170 bytes for each of its own. The base is for what has a fixed
 * limit, such as parameters, values and regular expressions. */
#define STACK_BASE_BYTES ((size_t)1 << 20)
#define STACK_PER_BYTE 512u
#define FIRST_STATEMENT_BYTES 1024u /* The first stack is enough for a statement of this length. */

struct gquery_cache {
    struct statement_cache statements;
    struct gquery *idle[IDLE_QUERIES_MAX];
    size_t idle_count;
};

struct gquery {
    struct gctx c;
    struct gquery_cache *cache;
    struct fiber *fiber;
    struct work_memory stack; /* What the fiber has touched, if it runs for a workspace. */
    struct account_charge stack_charge; /* The same, so that it adds to the query's blocks. */
    struct gquery_options options;
    struct bytes text;
    struct parameters parameters;
    struct cached_statement *statement;
    struct cached_plan *plan;
    struct run run;
    enum gquery_state state;
    bool was_cached;
    bool has_sibling;        /* Its workspace had another query under way when it began. */
    bool has_outgrown_stack; /* It has read its parameters, and goes on with a larger stack. */
    bool running;            /* The query has frames on its fiber's stack. */
    uint64_t started, slice_started; /* These are values of clock_ticks(). */
    uint32_t budget_us;
};

/* The queries that each workspace has under way, by its hash. */
static _Atomic uint32_t queries_of[TENANTS];

static uint64_t microseconds_between(uint64_t from, uint64_t to)
{
    return to > from ? clock_ticks_to_ns(to - from) / 1000 : 0;
}

/* The allocator does not see a stack, so a workspace pays for it before its query waits. */
static bool pay_for_stack(struct gquery *q)
{
    if (q->stack.tenant == 0) return true;
    size_t bytes = fiber_touched_bytes(q->fiber);
    if (bytes == q->stack.held) return true;
    if (!work_memory_change(&q->stack, bytes)) return gctx_fail(&q->c, "%s", ERR_BUDGET);
    account_set_charge(&q->stack_charge, q->stack.tenant, bytes);
    return true;
}

static void suspend(struct gquery *q, enum gquery_state state)
{
    q->state = state;
    if (q->run.profile != NULL) run_charge(&q->run);
    fiber_suspend(q->fiber);
    q->run.profiled_since = q->slice_started;
}

bool gquery_check_timeout(struct gquery *q, uint64_t now_ticks)
{
    uint64_t limit_ms = q->options.timeout_ms;
    if (limit_ms == 0 || microseconds_between(q->started, now_ticks) / 1000 < limit_ms) return true;
    return gctx_fail(&q->c,
                     "Query timed out after %" PRIu64
                     " ms: narrow the pattern, or allow more with TIMEOUT",
                     limit_ms);
}

/* Called when the query has used up its work allowance: checks the timeout and QUERY KILL, and
 * suspends at the end of a slice. A failed query is still suspended too, while it frees its
 * memory. */
static bool refuel(struct gctx *c)
{
    struct gquery *q = container_of(c, struct gquery, c);
    uint64_t now = clock_ticks();
    gquery_check_timeout(q, now);
    if (q->options.is_killed != NULL && q->options.is_killed(q->options.arg))
        gctx_fail(c, "The query was cancelled by QUERY KILL");
    if (q->budget_us > 0 && microseconds_between(q->slice_started, now) >= q->budget_us &&
        pay_for_stack(q))
        suspend(q, GQUERY_SUSPENDED);
    c->fuel = c->failed ? 0 : WORK_BETWEEN_CLOCKS;
    return !c->failed;
}

static void read_parameters(struct compiler *cc, void *out)
{
    cypher_read_parameters(cc, out);
}

static size_t stack_for(size_t statement_bytes)
{
    return STACK_BASE_BYTES + STACK_PER_BYTE * statement_bytes;
}

static struct bytes statement_of(const struct gquery *q)
{
    return bytes_view(q->text.data + q->parameters.end, q->text.len - q->parameters.end);
}

/* If the statement needs a larger stack, this returns only if there is none. */
static bool parse_parameters(struct gquery *q)
{
    if (!compiler_run(&(struct compiler){.c = &q->c, .pool = &q->c.scratch, .text = q->text},
                      read_parameters, &q->parameters))
        return false;
    if (likely(fiber_suffices(q->fiber, stack_for(statement_of(q).len)))) return true;
    q->has_outgrown_stack = true;
    fiber_suspend(q->fiber);
    return false;
}

static bool parse(struct gquery *q)
{
    if (!q->has_outgrown_stack && !parse_parameters(q)) return false;
    q->has_outgrown_stack = false;
    q->statement = cache_statement(&q->c, &q->cache->statements, statement_of(q), &q->was_cached);
    if (q->statement == NULL) return false;
    const char *extension = q->statement->statement.extension;
    return !q->c.strict || extension == NULL || gctx_fail(&q->c, "SyntaxError: %s", extension);
}

static bool bind_parameters(struct gquery *q, struct gvalue *values)
{
    const struct statement *s = &q->statement->statement;
    for (uint32_t i = 0; i < s->parameters.count; i++)
        values[i].type = GV_TYPE_COUNT;
    for (uint32_t i = 0; i < q->parameters.count; i++) {
        const struct symbol *name = symbol_find(&s->symbols, q->parameters.at[i].key);
        if (name != NULL && name->parameter > 0)
            values[name->parameter - 1] = q->parameters.at[i].value;
        if (!gctx_work(&q->c, 2)) return false;
    }
    for (uint32_t i = 0; i < s->parameters.count; i++) {
        struct bytes name = s->parameters.at[i]->text;
        if (values[i].type == GV_TYPE_COUNT)
            return gctx_fail(&q->c,
                             "ParameterMissing: Missing parameters: put `CYPHER %.*s=value` in "
                             "front of the query",
                             QUOTED(name));
    }
    return true;
}

static bool execute(struct gquery *q)
{
    struct gctx *c = &q->c;
    struct run *r = &q->run;
    q->plan = cache_plan(c, q->statement, &q->options);
    if (q->plan == NULL) return false;
    *r = (struct run){.c = c, .plan = &q->plan->plan, .options = &q->options};
    if (q->options.mode == GQUERY_EXPLAIN) return run_explain(r);
    const struct statement *s = r->plan->statement;
    r->row = gpool_zeroed(c, &c->scratch, s->slot_count * sizeof *r->row);
    r->states = gpool_zeroed(c, &c->scratch, r->plan->op_count * sizeof *r->states);
    r->parameters = gctx_alloc(c, s->parameters.count * sizeof *r->parameters);
    if (s->previous_count > 0)
        r->previous = gpool_zeroed(c, &c->scratch, s->previous_count * sizeof *r->previous);
    if (q->options.mode == GQUERY_PROFILE) {
        r->profile = gpool_zeroed(c, &c->scratch, r->plan->op_count * sizeof *r->profile);
        r->profiled_since = clock_ticks();
    }
    if (c->failed || !bind_parameters(q, r->parameters)) return false;
    bool ok = run_op(r, r->plan->main.first) && (r->profile == NULL || run_explain(r));
    for (uint32_t i = 0; i < s->previous_count; i++)
        gpool_free(c, &r->previous[i].pool);
    return ok && !c->failed;
}

static void run_to_end(struct gquery *q)
{
    if (!q->options.no_statement && !parse(q)) return;
    if (queries_of[q->stack.tenant % TENANTS] > 1 && !pay_for_stack(q)) return;
    suspend(q, GQUERY_PARSED);
    if (!q->c.failed && !q->options.no_statement) execute(q);
    if (!q->c.failed && q->options.finish != NULL) q->options.finish(q->options.arg, &q->c);
}

static void fiber_main(void *arg)
{
    for (struct gquery *q = arg;;) {
        q->running = true;
        run_to_end(q);
        q->run.profile = NULL;
        q->options.timeout_ms = 0; /* The work is done, so the query must not time out any more. */
        q->options.is_killed = NULL;
        pool_release(&q->c, &q->run.pool);
        pool_release(&q->c, &q->c.scratch);
        q->running = false;
        suspend(q, q->c.failed ? GQUERY_FAILED : GQUERY_DONE);
    }
}

/* Replaces the fiber, or else fails the query. A workspace that runs a query already leaves the last
 * stacks to its neighbours. */
static bool take_fiber(struct gquery *q, size_t statement_bytes)
{
    size_t bytes = stack_for(statement_bytes);
    struct fiber *fiber =
        q->has_sibling && !fiber_has_spare(bytes) ? NULL : fiber_new(fiber_main, q, bytes);
    if (fiber == NULL)
        return gctx_fail(&q->c,
                         "There is no memory for another query: try again when others have ended");
    fiber_free(q->fiber);
    q->fiber = fiber;
    return true;
}

static void resume(struct gquery *q)
{
    fiber_resume(q->fiber);
    if (likely(!q->has_outgrown_stack)) return;
    if (!take_fiber(q, statement_of(q).len)) q->has_outgrown_stack = false;
    fiber_resume(q->fiber);
}

struct gquery *gquery_new(struct gquery_cache *cache, struct bytes text,
                          const struct gquery_options *options)
{
    struct gquery *q =
        cache->idle_count > 0 ? cache->idle[--cache->idle_count] : mem_zalloc(MEM_EXEC, sizeof *q);
    struct fiber *fiber = q->fiber;
    uint64_t tenant = options->memory.tenant;
    struct gpool_block *spare = q->c.spare;
    *q = (struct gquery){
        .c = {.spare = spare,
              .bytes_max = options->memory_bytes_max,
              .memory = options->memory,
              .fuel = WORK_BETWEEN_CLOCKS,
              .refuel = refuel,
              .now_us = options->now_us,
              .strict = options->strict,
              .random = options->seed},
        .cache = cache,
        .fiber = fiber,
        .stack = {.tenant = tenant},
        .has_sibling = tenant != 0 && queries_of[tenant % TENANTS]++ > 0,
    };
    q->options = *options;
    q->started = clock_ticks();
    if (fiber == NULL) (void)take_fiber(q, FIRST_STATEMENT_BYTES);
    if (text.len > TEXT_BYTES_MAX)
        gctx_fail(&q->c, "The query is longer than 1 GiB: send it in parts");
    uint8_t *copy = q->c.failed ? NULL : gctx_alloc(&q->c, text.len);
    if (copy == NULL)
        q->state = GQUERY_FAILED;
    else if (text.len > 0)
        memcpy(copy, text.data, text.len);
    q->text = bytes_view(copy, text.len);
    return q;
}

enum gquery_state gquery_step(struct gquery *q, uint32_t budget_us)
{
    if (q->state == GQUERY_DONE || q->state == GQUERY_FAILED) return q->state;
    q->budget_us = budget_us;
    q->c.holds_thread = budget_us == 0;
    q->slice_started = clock_ticks();
    /* The work budget does not see a small query, but a workspace can run thousands of them. */
    uint64_t tenant = q->options.memory.tenant, before = account_enter(tenant);
    if (q->running && (account_must_stop(tenant, 0) || account_crowds_out_others(tenant)))
        gctx_fail(&q->c, "%s", ERR_BUDGET);
    resume(q);
    (void)account_enter(before);
    return q->state;
}

static void destroy(struct gquery *q)
{
    gctx_free(&q->c);
    fiber_free(q->fiber);
    mem_free(MEM_EXEC, q, sizeof *q);
}

void gquery_free(struct gquery *q)
{
    while (q->running) {
        gctx_fail(&q->c, "The query was cancelled");
        gquery_step(q, 0);
    }
    if (q->options.memory.tenant != 0) queries_of[q->options.memory.tenant % TENANTS]--;
    bool deep = q->stack.held > SHALLOW_STACK_BYTES ||
                (q->plan != NULL && q->plan->plan.op_count > SHALLOW_OPERATORS_MAX);
    work_memory_release(&q->stack);
    account_set_charge(&q->stack_charge, 0, 0);
    gctx_release(&q->c);
    cache_release_plan(q->plan);
    cache_release_statement(q->statement);
    if (deep || q->cache->idle_count == IDLE_QUERIES_MAX || !fiber_may_idle())
        destroy(q);
    else
        q->cache->idle[q->cache->idle_count++] = q;
}

struct gquery_cache *gquery_cache_new(void)
{
    return mem_zalloc(MEM_EXEC, sizeof(struct gquery_cache));
}

void gquery_cache_free(struct gquery_cache *cache)
{
    while (cache->idle_count > 0)
        destroy(cache->idle[--cache->idle_count]);
    cache_clear(&cache->statements);
    mem_free(MEM_EXEC, cache, sizeof *cache);
}

struct gctx *gquery_context(struct gquery *q)
{
    return &q->c;
}

bool gquery_writes(const struct gquery *q)
{
    return q->statement != NULL && q->statement->statement.query->writes;
}

bool gquery_needs_only_version(const struct gquery *q)
{
    return q->plan != NULL && !gquery_writes(q) && !q->statement->statement.calls_procedure;
}

bool gquery_was_cached(const struct gquery *q)
{
    return q->was_cached;
}

uint32_t gquery_column_count(const struct gquery *q)
{
    const struct clause *result =
        q->statement != NULL ? q->statement->statement.query->result : NULL;
    return result != NULL ? result->items.count : 0;
}

struct bytes gquery_column(const struct gquery *q, uint32_t index)
{
    return q->statement->statement.query->result->items.at[index].symbol->text;
}
