/* Jobs (job.h), on the thread that holds the shard. A deferred job is a blocking command that
 * waits for any change of its key, so waking it only marks that key as ready. */
#include "shard/exec/job.h"

#include "shard/exec/block.h"

_Atomic uint64_t exec_job_large_values;

struct exec_job *exec_deferred(const struct exec *x)
{
    return x->wait != NULL && x->wait->waiter != NULL ? x->wait->waiter->job : NULL;
}

bool exec_job_resumes(struct exec *x)
{
    struct exec_job *job = exec_deferred(x);
    return job != NULL && job->resume(x);
}

void exec_defer(struct exec *x, struct exec_job *job)
{
    exec_defer_on(x, job, (uint32_t)x->spec->keys.first);
}

void exec_defer_on(struct exec *x, struct exec_job *job, uint32_t place)
{
    bool waits = exec_wait_any(x, VALUE_NONE, place, 1);
    assert(waits);
    if (exec_deferred(x) != NULL) return;
    x->wait->job = job;
    job->shard = x->shard;
    job->began_held = shard_keeps_keys(x->shard->shared);
}

void exec_job_wake(struct exec_job *job)
{
    waiters_ready(&job->shard->waiters, &job->key);
}

bool exec_job_on_own_thread(const struct exec_job *job)
{
    return reactor_core() == job->shard->index;
}

bool exec_job_above_maxmemory(const struct exec_job *job)
{
    uint64_t max = job->shard->shared->maxmemory;
    return max != 0 && mem_limited_bytes() > max;
}

bool exec_job_may_write(struct exec *x)
{
    const struct exec_job *job = exec_deferred(x);
    if (job == NULL) return true;
    if (job->began_held || !shard_keeps_keys(x->shard->shared))
        return shard_admit(x->shard, CMD_WRITE, 0, x->reply);
    reply_error(x->reply, "TRYAGAIN Writes were paused while the command ran; nothing was changed");
    return false;
}
