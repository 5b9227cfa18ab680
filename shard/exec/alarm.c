/* An alarm is a job with a timer on the shard's event loop. When the timer fires, on the shard's
 * thread, it marks the job's key as ready, so the command runs again. */
#include "shard/exec/alarm.h"

#include "shard/exec/shard.h"

struct alarm {
    struct exec_job job;
    struct timer timer;
    bool rang;
};

static void ring(struct timer *t)
{
    struct alarm *a = container_of(t, struct alarm, timer);
    a->rang = true;
    exec_job_wake(&a->job);
    /* Blocked clients are served during an event-loop iteration, so wake the loop. */
    io_wake(a->job.shard->io);
}

static void release(struct exec_job *job)
{
    struct alarm *a = container_of(job, struct alarm, job);
    if (timer_armed(&a->timer)) timer_cancel(job->shard->reactor.timers, &a->timer);
    mem_free(MEM_CONN, a, sizeof *a);
}

void exec_defer_with_alarm(struct exec *x, uint64_t ms)
{
    if (exec_deferred(x) != NULL) {
        exec_defer(x, exec_deferred(x));
        return;
    }
    struct alarm *a = mem_alloc(MEM_CONN, sizeof *a);
    *a = (struct alarm){.job.release = release, .timer.fire = ring};
    exec_defer(x, &a->job);
    if (ms > 0) reactor_arm(&x->shard->reactor, &a->timer, ms + 1);
}

bool exec_alarm_rang(const struct exec *x)
{
    struct exec_job *job = exec_deferred(x);
    return job != NULL && container_of(job, struct alarm, job)->rang;
}
