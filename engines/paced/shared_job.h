/* engines/paced/shared_job.h: background work of one command, which another shard's thread may do. That lets the reads of one key use
 * several cores. The shard that owns the key is the shared job's home. All these functions run on the thread that holds the home.
 *
 * The slices run for the command's workspace (account.h), and what they allocate is measured and added to the work budget. If either
 * has no room, the command fails without a call of `done`. */
#ifndef MOON_PACED_SHARED_JOB_H
#define MOON_PACED_SHARED_JOB_H

#include "shard/base/memory/budget.h"
#include "shard/engine.h"

struct exec_job;
struct shard;

struct shared_job { /* It starts zeroed, except for the first three fields. */
    /* Runs one slice. Returns true to be called again. */
    bool (*step)(struct shared_job *e, uint32_t budget_us);
    /* Called on the home shard, after the last slice. */
    void (*done)(struct shared_job *e);
    /* `step` asks for its memory, so that is not added to the work budget here. */
    bool counts_itself;
    struct engine_link link;
    struct engine_state *home, *runner; /* `home` is NULL unless the job is running. */
    struct exec_job *command;
    struct work_memory memory;
    int64_t grown_bytes; /* What the slices have allocated, less what they have freed. */
    uint32_t slices;
    bool may_move, is_in_step, is_done, lacks_memory;
};

/* With `may_move`, any thread may call `step`, which then must not touch the shard, nor anything that changes meanwhile. */
void shared_job_begin(struct shard *home, struct exec_job *command, struct shared_job *e,
                      bool may_move);
static inline bool shared_job_is_running(const struct shared_job *e)
{
    return e->home != NULL;
}
/* Cancels the job: neither `step` nor `done` is called afterwards. If another thread is running a
 * slice of the job, waits until that slice ends. */
void shared_job_cancel(struct shared_job *e);

/* Returns true if costly reads are queueing on this shard and other cores could take some of them.
 * To feed this estimate, a costly read that does not use a shared job calls
 * shared_jobs_note_costly() when it ends. */
bool shared_jobs_are_wanted(const struct shard *s);
void shared_jobs_note_costly(const struct shard *s);

/* ---- hooks of the engine in paced.c */

extern const struct engine paced_engine;

void shared_jobs__init(void);
struct engine_state *shared_jobs__open(struct engine_host *host);
void shared_jobs__close(struct engine_state *e);
bool shared_jobs__work(struct engine_state *e, uint32_t budget_us);

#endif
