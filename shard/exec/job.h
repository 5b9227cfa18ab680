/* shard/exec/job.h: single-key commands (SPREAD_JOB) whose work may outlast one run, such as
 * graph queries. The command leaves a job, which its engine advances in slices on the shard's
 * thread, while the client waits as for BLPOP (block.h). The command runs again when the job
 * wakes it and whenever the key changes. It then defers again, or calls exec_claim() and
 * replies. */
#ifndef MOON_EXEC_JOB_H
#define MOON_EXEC_JOB_H

#include "shard/exec/exec.h"

struct exec_job {
    /* Called for a deferred job when its wait ends, with or without a reply. */
    void (*release)(struct exec_job *job);
    /* A command with CMD_SELDOM_JOB continues here in its later runs. Returns false if the command
     * must now do its work without the job. */
    bool (*resume)(struct exec *x);
    /* Set by a job that waits on argv[2]: its next run is its last, and has the shard of argv[1] too. */
    bool needs_source;
    struct shard *shard;
    struct db_key key;
    /* shard_keeps_keys() was true in the command's first run, as on a writable replica. */
    bool began_held;
};

/* False inside EXEC or a script, where a command must finish in one run. */
static inline bool exec_may_defer(const struct exec *x)
{
    return x->wait != NULL;
}
/* Makes the client wait for `job`. Call it instead of replying. */
void exec_defer(struct exec *x, struct exec_job *job);
/* The same for a command with several keys. Its later runs have only the shard of the key at argv[place], which must be the key
 * that it has used last. */
void exec_defer_on(struct exec *x, struct exec_job *job, uint32_t place);
/* Returns the command's job, or NULL in its first run. */
struct exec_job *exec_deferred(const struct exec *x);
/* A command with CMD_SELDOM_JOB calls this first. It returns true if the command has a job, which
 * has then done this run. */
bool exec_job_resumes(struct exec *x);
/* Counts the node's values that are too large for such a command to handle in one run. Engines keep it. */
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
