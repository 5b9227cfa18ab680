/* node/cluster/across/attempt.c: the fibers on which requests and recoveries run, and the worker hooks that
 * drive them. A fiber is resumed only in go_on(), on its worker's own thread, so its code reads as
 * if it could wait for other nodes. */
#include "engines/paced/fiber.h"
#include "node/cluster/across/across_priv.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/arena_steps.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

#define TRIP_MS_MAX 20u /* A longer wait for an answer is not the fault of the script that asks. */
#define SPARE_RUNNERS_MAX 64u
/* A node's spare runners may take this part of the memory beyond its reserve, or else the least. */
#define SPARE_PARTS 8
#define SPARE_BYTES_LEAST (1 << 20)
/* The most fibers of a node. Each takes two of the process's memory mappings. */
#define RUNNERS_MAX 20000u
#define LEFT_FOR_EACH 8u
#define FIRST_ARENA_BYTES 4000u

struct runner {
    struct runner *next;
    struct fiber *fiber;
    struct attempt *attempt;
    struct script_shard *scripts;
    size_t stack_bytes;
    bool is_stale; /* It has been spare since the last cron(). */
    struct account_charge charge;
};
struct script_shard { /* A shard without keys, which owns the Lua state of one fiber. */
    struct shard shard;
    struct runner *runner;
};
struct across_worker {
    struct attempt *ready, **ready_tail;
    struct runner *spare;
    uint32_t spare_count;
    size_t spare_bytes;
};

struct across_stats across_stats;
static _Atomic uint32_t runners;
static _Atomic uint16_t attempts_of[1 << 16]; /* For each workspace, by the low bits of its hash. */

struct across_conn *across__conn(struct conn *c)
{
    struct across_conn *own = c->module[CONN_MODULE(across)];
    if (own != NULL) return own;
    return c->module[CONN_MODULE(across)] = mem_zalloc(MEM_CONN, sizeof *own);
}

uint64_t attempt__now_ms(const struct attempt *a)
{
    return clock_mono_ns(a->worker->shard.reactor.clock) / 1000000;
}

/* ---- Fibers */

static void runner_main(void *runner)
{
    for (struct runner *r = runner;; fiber_suspend(r->fiber)) {
        r->attempt->run(r->attempt);
        r->attempt->is_done = true;
    }
}

static size_t bytes_of_runner(const struct runner *r)
{
    if (r->scripts == NULL) return r->stack_bytes;
    return r->stack_bytes + sizeof *r->scripts + script_state_bytes(&r->scripts->shard);
}

static struct runner *take_spare(struct across_worker *aw, struct runner **link)
{
    struct runner *r = *link;
    *link = r->next;
    r->is_stale = false;
    aw->spare_count--;
    aw->spare_bytes -= bytes_of_runner(r);
    return r;
}

/* Once half of the possible fibers are taken, a workspace must leave LEFT_FOR_EACH free for each one
 * that it has. So those with the most are refused first. */
static struct runner *take_runner(struct across_worker *aw, uint64_t tenant)
{
    uint32_t left = tenant == 0 ? 0 : LEFT_FOR_EACH * attempts_of[(uint16_t)tenant];
    if (left > runners) left = runners;
    if (left > 0 && (runners + left >= RUNNERS_MAX || !fiber_has_room_for_small(left))) return NULL;
    if (aw->spare != NULL) return take_spare(aw, &aw->spare);
    struct runner *r = mem_zalloc(MEM_CONN, sizeof *r);
    if (++runners <= RUNNERS_MAX && (r->fiber = fiber_new_small(runner_main, r)) != NULL) return r;
    runners--;
    mem_free(MEM_CONN, r, sizeof *r);
    return NULL;
}

static void close_scripts(struct runner *r)
{
    if (r->scripts == NULL) return;
    script_close(&r->scripts->shard);
    mem_free_aligned(MEM_CONN, r->scripts, 64, sizeof *r->scripts);
    r->scripts = NULL;
}

static void free_runner(struct runner *r)
{
    close_scripts(r);
    fiber_free(r->fiber);
    runners--;
    mem_free(MEM_CONN, r, sizeof *r);
}

struct shard *attempt__script_shard(struct attempt *a)
{
    const struct shard *own = &a->worker->shard;
    struct script_shard *s = a->runner->scripts;
    if (s == NULL) {
        s = a->runner->scripts = mem_alloc_aligned(MEM_CONN, 64, sizeof *s);
        *s = (struct script_shard){.runner = a->runner,
                                   .shard = {.shared = own->shared,
                                             .index = own->index,
                                             .count = own->count,
                                             .databases = own->databases,
                                             .engines = own->engines,
                                             .cmd_stats = own->cmd_stats}};
        arena_init(&s->shard.scratch);
        rng_seed_random(&s->shard.rng);
    }
    s->shard.reactor.wall_us = own->reactor.wall_us;
    s->shard.reactor.mono_ns = own->reactor.mono_ns;
    return &s->shard;
}

struct attempt *attempt__of_script(const struct shard *s)
{
    return ((const struct script_shard *)(const void *)s)->runner->attempt;
}

/* ---- The memory of runners. A stack and a Lua state serve one workspace after another, so whoever uses
 * them pays for their whole size. Nobody pays for a spare one. */

void attempt__charge_runner(struct attempt *a)
{
    if (a->memory.tenant != 0)
        account_set_charge(&a->runner->charge, a->memory.tenant, bytes_of_runner(a->runner));
}

static bool has_too_many_spares(const struct across_worker *aw)
{
    int64_t part = (headroom_lately() - (int64_t)headroom_reserve()) / SPARE_PARTS;
    return aw->spare_count > SPARE_RUNNERS_MAX ||
           (int64_t)(aw->spare_bytes * node.shards) > max_i64(part, SPARE_BYTES_LEAST);
}

static void trim_spares(struct across_worker *aw)
{
    while (aw->spare != NULL && has_too_many_spares(aw))
        free_runner(take_spare(aw, &aw->spare));
}

static void give_back(struct across_worker *aw, struct runner *r)
{
    account_set_charge(&r->charge, 0, 0);
    if (r->scripts != NULL) arena_free(&r->scripts->shard.scratch);
    if (!fiber_may_idle()) {
        free_runner(r);
        return;
    }
    r->next = aw->spare;
    aw->spare = r;
    aw->spare_count++;
    aw->spare_bytes += bytes_of_runner(r);
    trim_spares(aw);
}

/* ---- Starting, suspending and resuming */

/* A request is small when it is admitted, and takes its memory later. So those of a workspace begin one after
 * the other. These count them on this thread, by the low bits of the tenant. */
static _Thread_local struct {
    uint32_t running, computing;
} begun[256];
static _Thread_local uint32_t all_begun;
#define BEGUN_WHEN_FULL 8u

static bool must_let_others_grow(const struct attempt *a)
{
    uint64_t tenant = a->memory.tenant;
    if (account_quota(tenant) == 0) return false;
    if (all_begun >= BEGUN_WHEN_FULL && headroom_left() < headroom_reserve()) return true;
    return begun[(uint8_t)tenant].running > 0 &&
           (begun[(uint8_t)tenant].computing > 0 || !account_has_spare(tenant));
}

void attempt__yield(struct attempt *a)
{
    begun[(uint8_t)a->memory.tenant].computing++;
    attempt__sleep(a, 0);
    begun[(uint8_t)a->memory.tenant].computing--;
}

void attempt__wake(struct attempt *a)
{
    struct across_worker *aw = module_state(a->worker, across);
    if (timer_armed(&a->timer)) timer_cancel(a->worker->shard.reactor.timers, &a->timer);
    if (a->is_ready) return;
    a->is_ready = true;
    a->next_ready = NULL;
    *(aw->ready == NULL ? &aw->ready : aw->ready_tail) = a;
    aw->ready_tail = &a->next_ready;
}

static void on_timer(struct timer *t)
{
    attempt__wake(container_of(t, struct attempt, timer));
}

struct attempt *attempt__new(struct conn *c, void (*run)(struct attempt *a))
{
    uint64_t payer = account_enter(0); /* A runner outlives the request. */
    struct runner *runner = take_runner(module_state(c->worker, across), c->unread.tenant);
    (void)account_enter(payer);
    if (runner == NULL) return NULL;
    struct attempt *a = runner->attempt = mem_alloc(MEM_CONN, sizeof *a);
    const struct buf empty = {.tag = MEM_CONN};
    *a = (struct attempt){
        .worker = c->worker, .conn = c, .runner = runner, .run = run, .timer.fire = on_timer};
    a->calls = a->wanted = a->batons = a->reply = a->messages = a->error = empty;
    a->began_ticks = clock_ticks();
    arena_begin_small(&a->arena, FIRST_ARENA_BYTES);
    a->memory.tenant = c->unread.tenant;
    if (a->memory.tenant != 0) attempts_of[(uint16_t)a->memory.tenant]++;
    attempt__charge_runner(a);
    (void)proxy__client(c);
    module_use(MODULE_across);
    attempt__wake(across__conn(c)->attempt = a);
    return a;
}

static void end(struct attempt *a)
{
    struct across_worker *aw = module_state(a->worker, across);
    if (a->conn != NULL) across__conn(a->conn)->attempt = NULL;
    if (a->memory.tenant != 0) attempts_of[(uint16_t)a->memory.tenant]--;
    begun[(uint8_t)a->memory.tenant].running -= a->has_begun;
    all_begun -= a->has_begun;
    give_back(aw, a->runner);
    struct buf *bufs[] = {&a->calls, &a->wanted, &a->reply, &a->messages, &a->error};
    for (size_t i = 0; i < COUNT_OF(bufs); i++)
        buf_free(bufs[i]);
    arena_free(&a->arena);
    work_memory_release(&a->memory);
    mem_free(MEM_CONN, a, sizeof *a);
}

/* Each byte is copied about three times on its way. The items that wait to be sent repeat the request
 * and the results, and far more if a command that is taken apart has long arguments. */
bool attempt__fits(struct attempt *a)
{
    size_t known = a->request_bytes + a->result_bytes + a->messages.len, unsent = 0;
    EACH_MEMBER (m, a)
        unsent += m->items.len;
    return work_memory_resize(&a->memory, 3 * (unsent > known ? unsent : known));
}

void attempt__sleep(struct attempt *a, uint32_t ms)
{
    if (a->conn == NULL) return;
    reactor_arm(&a->worker->shard.reactor, &a->timer, ms);
    fiber_suspend(a->runner->fiber);
}

void attempt__suspend(struct attempt *a)
{
    fiber_suspend(a->runner->fiber);
}

static void take_replies(struct proxy_job *j)
{
    struct attempt *a = j->owner;
    if (a == NULL) return;
    EACH_FRAGMENT (f, j) {
        struct buf taken = f->reply;
        f->reply = *f->taker;
        *f->taker = taken;
    }
    a->was_unblocked = (j->flags & JOB_WAKES) && (j->flags & JOB_UNBLOCKED);
    a->job = NULL;
    attempt__wake(a);
}

void attempt__await(struct attempt *a, struct proxy_job *j)
{
    uint64_t excused_from_ms = attempt__now_ms(a) + TRIP_MS_MAX;
    a->job = j;
    across_stats.trips += j->count > 0;
    for (uint32_t i = 0; i < j->count; i++)
        j->fragments[i].taker->len = 0;
    j->flags |= JOB_ONCE;
    j->owner = a;
    j->deliver = take_replies;
    job__submit(j);
    fiber_suspend(a->runner->fiber);
    uint64_t now_ms = attempt__now_ms(a);
    if (now_ms > excused_from_ms) a->script_since_ms += now_ms - excused_from_ms;
}

void attempt__ask(struct attempt *a, uint16_t slot, const struct bytes *argv, uint32_t argc,
                  struct buf *out)
{
    struct proxy_job *j = job__new(a->conn, 0, NULL);
    struct fragment *f = job__add(j, (struct whereabouts){.slot = slot});
    if (slot == NO_SLOT) f->node = j->map->nodes[a->worker->map_me].info.id;
    fragment__add_command(f, argv, argc);
    f->taker = out;
    attempt__await(a, j);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static void resume(struct attempt *a)
{
    struct worker *w = a->worker;
    struct runner *r = a->runner;
    worker_runs_for_nobody(w);
    w->running = a->conn;
    a->resumed_ms = reactor_mono_ms(&w->shard.reactor);
    uint64_t before = account_enter(a->memory.tenant);
    fiber_resume(r->fiber);
    (void)account_enter(before);
    w->running = NULL;
    /* Measuring takes a system call, so it is repeated only for those who pay. */
    if (r->stack_bytes == 0 || r->charge.account != NULL)
        r->stack_bytes = fiber_touched_bytes(r->fiber);
    attempt__charge_runner(a);
}

/* A blocking request must not hold up the one that would wake it, so it does not count. */
static bool may_resume(struct attempt *a)
{
    if (a->has_begun || a->is_blocking) return true;
    if (a->conn != NULL && must_let_others_grow(a)) {
        close_scripts(a->runner); /* It must not keep the Lua state of an earlier request. */
        attempt__charge_runner(a);
        reactor_arm(&a->worker->shard.reactor, &a->timer, 1);
        return false;
    }
    all_begun++;
    begun[(uint8_t)a->memory.tenant].running++;
    return a->has_begun = true;
}

static void go_on(struct worker *w)
{
    struct across_worker *aw = module_state(w, across);
    for (struct attempt *a; (a = aw->ready) != NULL;) {
        aw->ready = a->next_ready;
        a->is_ready = false;
        if (!may_resume(a)) continue;
        resume(a);
        if (a->is_done) end(a);
    }
}

static void end_iteration(struct worker *w)
{
    order__tidy(w);
    trim_spares(module_state(w, across));
}

static void cron(struct worker *w, int64_t now_ms)
{
    struct across_worker *aw = module_state(w, across);
    struct runner **link = &aw->spare; /* The stale ones are last. */
    (void)now_ms;
    for (; *link != NULL && !(*link)->is_stale; link = &(*link)->next)
        (*link)->is_stale = true;
    while (*link != NULL)
        free_runner(take_spare(aw, link));
}

static bool pending(const struct worker *w)
{
    return ((const struct across_worker *)module_state(w, across))->ready != NULL;
}

/* The other nodes see their channels close, and recover what the attempt has left there. */
void attempt__forget(struct conn *c)
{
    struct across_conn *own = c->module[CONN_MODULE(across)];
    if (own == NULL) return;
    struct attempt *a = own->attempt;
    for (const struct served *s = own->served; s < own->served + COUNT_OF(own->served); s++)
        if (s->shards != 0) recover__leave(c->worker, &s->head);
    order__leave(own);
    if (a != NULL) {
        bool is_suspended = a->job != NULL || timer_armed(&a->timer);
        if (a->job != NULL) a->job->owner = NULL;
        timer_cancel(a->worker->shard.reactor.timers, &a->timer);
        a->conn = NULL;
        a->job = NULL;
        if (is_suspended) attempt__wake(a);
    }
    mem_free(MEM_CONN, own, sizeof *own);
    c->module[CONN_MODULE(across)] = NULL;
}

static bool conn_may_move(struct conn *c)
{
    return across__conn(c)->attempt == NULL && across__conn(c)->waiter == NULL;
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    const struct across_conn *own = c->module[CONN_MODULE(across)];
    t->runs_elsewhere |= own != NULL && own->attempt != NULL;
    t->blocks_elsewhere |= own != NULL && own->attempt != NULL && own->attempt->is_blocking;
}

static void close_part(struct worker *w)
{
    struct across_worker *aw = module_state(w, across);
    recover__close(w);
    order__tidy(w);
    batch__close();
    undo__close();
    go_on(w);
    while (aw->spare != NULL)
        free_runner(take_spare(aw, &aw->spare));
}

static void follow_role(bool is_primary)
{
    if (is_primary != store.is_primary) store__reset(is_primary);
}

static bool init(void)
{
    store__init();
    order__init();
    outcome__init();
    serve__init();
    command__init();
    wake__init();
    scripts__init();
    undo__init();
    flow_on_role = follow_role;
    return true;
}

const struct worker_module across_module = {.state_bytes = sizeof(struct across_worker),
                                            .cluster_only = true,
                                            .on_demand = true,
                                            .init = init,
                                            .go_on = go_on,
                                            .iteration_end = end_iteration,
                                            .cron = cron,
                                            .pending = pending,
                                            .conn_closed = attempt__forget,
                                            .conn_may_move = conn_may_move,
                                            .conn_describe = describe,
                                            .close = close_part};
