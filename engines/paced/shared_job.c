/* engines/paced/shared_job.c: one list of shared jobs for the process. Between its commands, every
 * shard runs slices of its own jobs, and of those that may move once it has been woken to help. A
 * job stays with the shard that ran its first slice, whose cache has its data. */
#include "engines/paced/shared_job.h"

#include <pthread.h>

#include "shard/base/cpu.h"
#include "shard/base/memory/account.h"
#include "shard/exec/engines.h"
#include "shard/exec/job.h"
#include "shard/exec/shard.h"

/* A costly read that starts within this time after another ended is assumed to have been queued
 * behind it. */
#define BACK_TO_BACK_NS 20000u
/* A shared job runs this many slices in a row. After that, it takes turns with the other jobs. */
#define FIRST_SLICES 40u

struct engine_state {
    struct engine_state *next;
    struct engine_host *host;
    const struct shard *shard;
    /* True if this shard will check the job list again. `helps` and `next` are protected by the
     * lock. */
    bool helps;
    uint32_t running; /* The number of shared jobs whose home is this shard. */
    uint32_t shared;  /* How many of the running jobs may move to another shard. */
    uint64_t costly_end_ticks;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct engine_link jobs = {&jobs, &jobs};
static struct engine_state *states; /* The states of all shards, in shard order. */
static uint32_t cpus;

/* ---- The list. These functions need its lock. */

static struct shared_job *shared_job_at(struct engine_link *link)
{
    return container_of(link, struct shared_job, link);
}

static void append(struct shared_job *e)
{
    e->link = (struct engine_link){.next = &jobs, .prev = jobs.prev};
    e->link.prev->next = jobs.prev = &e->link;
}

static void unlink_shared_job(struct shared_job *e)
{
    e->link.next->prev = e->link.prev;
    e->link.prev->next = e->link.next;
}

static void end(struct shared_job *e)
{
    unlink_shared_job(e);
    e->home->running--;
    e->home->shared -= e->may_move;
    e->home = NULL;
    work_memory_release(&e->memory);
}

/* Wakes one shard that is not helping yet. Shards whose index is not below the number of CPUs are
 * never woken, because they share a CPU with a lower shard. */
static void call_helper(const struct engine_state *home)
{
    struct engine_state *s = states;
    while (s != NULL && (s == home || s->helps || s->shard->shared != home->shard->shared))
        s = s->next;
    if (s == NULL || s->shard->index >= cpus) return;
    s->helps = true;
    engine_wake_remote(s->host);
}

static bool may_run(const struct engine_state *s, const struct shared_job *e)
{
    if (e->is_done || e->runner != NULL) return !e->is_done && e->runner == s;
    return e->home == s || (e->may_move && e->home->shard->shared == s->shard->shared);
}

/* Returns a finished job whose home is this shard, or else a job that this shard can run a slice
 * of, or NULL. */
static struct shared_job *choose(const struct engine_state *s)
{
    struct shared_job *chosen = NULL;
    for (struct engine_link *l = jobs.next; l != &jobs; l = l->next) {
        struct shared_job *e = shared_job_at(l);
        if (e->is_done && e->home == s) return e;
        if (may_run(s, e) && (chosen == NULL || (e->runner == s && e->slices < FIRST_SLICES)))
            chosen = e;
    }
    return chosen;
}

/* ---- On the job's home shard. */

void shared_job_begin(struct shard *home, struct exec_job *command, struct shared_job *e,
                      bool may_move)
{
    struct engine_state *s = engine_state_on(home, &paced_engine);
    assert(!shared_job_is_running(e));
    *e = (struct shared_job){.step = e->step,
                             .done = e->done,
                             .home = s,
                             .command = command,
                             .counts_itself = e->counts_itself,
                             .memory.tenant = account_payer(),
                             .may_move = may_move};
    s->shared += may_move;
    pthread_mutex_lock(&lock);
    append(e);
    if (s->running++ > 0 && may_move) call_helper(s);
    pthread_mutex_unlock(&lock);
    engine_wake(s->host);
}

void shared_job_cancel(struct shared_job *e)
{
    for (uint32_t spins = 0; shared_job_is_running(e); reactor_pause(&spins)) {
        pthread_mutex_lock(&lock);
        e->is_done = true;
        if (!e->is_in_step) end(e);
        pthread_mutex_unlock(&lock);
    }
}

bool shared_jobs_are_wanted(const struct shard *shard)
{
    const struct engine_state *s = engine_state_on(shard, &paced_engine);
    return s != NULL && shard->count > 1 && cpus > 1 &&
           (s->shared > 0 ||
            clock_ticks_to_ns(clock_ticks() - s->costly_end_ticks) < BACK_TO_BACK_NS);
}

void shared_jobs_note_costly(const struct shard *shard)
{
    struct engine_state *s = engine_state_on(shard, &paced_engine);
    if (s != NULL) s->costly_end_ticks = clock_ticks();
}

/* ---- on any shard */

/* A slice that allocates nothing can still make the process grow, by filling its buffers. */
static bool may_go_on(struct shared_job *e, bool has_allocated)
{
    uint64_t tenant = e->memory.tenant;
    if ((has_allocated && account_must_stop(tenant, 0)) || account_crowds_out_others(tenant)) {
        memory_budget.refusals++;
        return false;
    }
    return !has_allocated || e->counts_itself || e->grown_bytes <= 0 ||
           work_memory_change(&e->memory, (size_t)e->grown_bytes);
}

/* Returns true if the job goes on. */
static bool step(struct shared_job *e, uint32_t budget_us)
{
    uint64_t before = account_enter(e->memory.tenant);
    int64_t began_bytes = mem_thread_bytes();
    bool more = e->step(e, budget_us);
    int64_t grown_bytes = mem_thread_bytes() - began_bytes;
    (void)account_enter(before);
    e->grown_bytes += grown_bytes;
    e->lacks_memory = more && !may_go_on(e, grown_bytes > 0);
    return more && !e->lacks_memory;
}

static void finish(struct shared_job *e)
{
    e->command->lacks_memory = e->lacks_memory;
    if (e->lacks_memory)
        exec_job_wake(e->command);
    else
        e->done(e);
}

/* The lock is held before and after, but not during the slice. */
static void run_slice(struct engine_state *s, struct shared_job *e, uint32_t budget_us)
{
    e->runner = s;
    e->is_in_step = true;
    e->slices++;
    unlink_shared_job(e);
    append(e);
    pthread_mutex_unlock(&lock);
    bool more = step(e, budget_us);
    pthread_mutex_lock(&lock);
    e->is_in_step = false;
    e->is_done |= !more;
    if (e->is_done && e->home != s) engine_wake_remote(e->home->host);
}

bool shared_jobs__work(struct engine_state *s, uint32_t budget_us)
{
    pthread_mutex_lock(&lock);
    struct shared_job *e = choose(s);
    s->helps = e != NULL;
    if (e != NULL && !e->is_done) run_slice(s, e, budget_us);
    bool ends = e != NULL && e->is_done && e->home == s;
    if (ends) end(e);
    pthread_mutex_unlock(&lock);
    if (ends) finish(e);
    return e != NULL;
}

void shared_jobs__init(void)
{
    cpu_set_t set;
    cpus = cpu_usable(&set);
}

struct engine_state *shared_jobs__open(struct engine_host *host)
{
    struct engine_state *s = mem_alloc(MEM_ENGINE, sizeof *s), **link = &states;
    pthread_mutex_lock(&lock);
    while (*link != NULL && (*link)->shard->index < engine_shard(host)->index)
        link = &(*link)->next;
    *s = (struct engine_state){.next = *link, .host = host, .shard = engine_shard(host)};
    *link = s;
    pthread_mutex_unlock(&lock);
    return s;
}

/* Hands any jobs that this shard was running for other shards back to their home shards. */
void shared_jobs__close(struct engine_state *s)
{
    struct engine_state **link = &states;
    assert(s->running == 0);
    pthread_mutex_lock(&lock);
    while (*link != s)
        link = &(*link)->next;
    *link = s->next;
    for (struct engine_link *l = jobs.next; l != &jobs; l = l->next) {
        struct shared_job *e = shared_job_at(l);
        if (e->runner != s) continue;
        e->runner = e->home;
        engine_wake_remote(e->home->host);
    }
    pthread_mutex_unlock(&lock);
    mem_free(MEM_ENGINE, s, sizeof *s);
}
