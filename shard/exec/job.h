/* shard/exec/job.h: single-key commands (SPREAD_JOB) whose work may outlast one run, such as graph
 * queries. The command creates a job, which its engine advances in slices on the shard's thread,
 * while the client waits as for BLPOP (block.h). The command runs again when the job wakes it and
 * whenever the key changes. It then defers again, or calls exec_take_reply() and replies. */
#ifndef MOON_EXEC_JOB_H
#define MOON_EXEC_JOB_H

#include "shard/exec/exec.h"

struct exec_job {
    /* Called for a deferred job when its wait ends, with or without a reply. */
    void (*release)(struct exec_job *job);
    /* Called in place of a CMD_SELDOM_JOB command in its later runs. Returns false if the command
     * must now do its work without the job. */
    bool (*resume)(struct exec *x);
    /* Set by a job that waits on the key in argv[2] when it is ready to finish. The command's next
     * run is then its last, and also holds the shard of the source key in argv[1]. */
    bool needs_source;
    struct shard *shard;
    struct db_key key;
    /* shard_keeps_keys() was true in the command's first run, as on a writable replica. */
    bool began_held;
    /* If this is set, the command's next run is replaced by ERR_BUDGET. */
    bool lacks_memory;
};

/* False inside EXEC or a script, where a command must finish in one run. */
static inline bool exec_may_defer(const struct exec *x)
{
    return x->wait != NULL;
}
/* Makes the client wait for `job`. Call it instead of replying. */
void exec_defer(struct exec *x, struct exec_job *job);
/* Like exec_defer(), for a command with several keys. Its later runs hold only the shard of the key
 * at argv[place], which must be the key that it accessed last. */
void exec_defer_on(struct exec *x, struct exec_job *job, uint32_t place);
/* Returns the command's job, or NULL in its first run. */
struct exec_job *exec_deferred(const struct exec *x);
/* A CMD_SELDOM_JOB command calls this first. If it returns true, the command's job has handled this
 * run, and the command must return. */
bool exec_job_resumes(struct exec *x);
/* The number of values on this node that are too large for a CMD_SELDOM_JOB command, such as DUMP,
 * to handle in one run. Engines update it. */
extern _Atomic uint64_t exec_job_large_values;
void exec_job_wake(struct exec_job *job);
/* False if another thread has borrowed or holds the job's shard. */
bool exec_job_on_own_thread(const struct exec_job *job);
/* True if memory use, including all work in progress, exceeds maxmemory. */
bool exec_job_above_maxmemory(const struct exec_job *job);
/* Checks that writes have not been stopped since the command's first run. Call it before
 * changing data in a later run. Returns false after replying an error. */
MUST_CHECK bool exec_job_may_write(struct exec *x);

#endif
