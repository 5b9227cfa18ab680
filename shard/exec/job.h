/* shard/exec/job.h: a command of one key (SPREAD_JOB) whose work may outlast its run. It leaves a job, which its engine
 * works on in slices, and the client waits as for BLPOP (block.h). The command runs again when the job says so and whenever
 * the key changes; it then defers again, or calls exec_claim() and answers. */
#ifndef MOON_EXEC_JOB_H
#define MOON_EXEC_JOB_H

#include "shard/exec/exec.h"

struct exec_job {
    /* Once it was deferred: the wait is over, with an answer or without. */
    void (*release)(struct exec_job *job);
    struct shard *shard;
    struct db_key key;
    bool began_held; /* shard_keeps_keys() in its first run, as on a writable replica */
};

/* Not in EXEC or a script. */
static inline bool exec_may_defer(const struct exec *x)
{
    return x->wait != NULL;
}
/* Instead of a reply. */
void exec_defer(struct exec *x, struct exec_job *job);
struct exec_job *exec_deferred(const struct exec *x); /* NULL in the first run */
void exec_job_wake(struct exec_job *job);
/* False: another thread works on the shard in its place. */
bool exec_job_on_own_thread(const struct exec_job *job);
bool exec_job_above_maxmemory(const struct exec_job *job); /* with all work in progress */
/* Before a change in a later run: writes may have been stopped since the first. False: the error was replied. */
MUST_CHECK bool exec_job_may_write(struct exec *x);

#endif
