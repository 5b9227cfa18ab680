/* node/data/persistence/late_log.c: the state machine that switches the WAL on or off at run time
 * (see late_log.h). Worker 0 drives it, and background threads open and close the directory. */
#include "node/data/persistence/late_log.h"

#include <unistd.h>

#include "node/core/worker_priv.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/dump.h"
#include "node/data/persistence/log_check.h"
#include "node/data/persistence/saving.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/commit_wait.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"
#include "shard/journal/checkpoint.h"

#define AGAIN_MS 30000

static struct {
    _Atomic uint32_t stage; /* An enum stage. */
    struct journal_set *set;
    int dir_fd[SHARDS_MAX];
    uint64_t not_before_ms;
    /* The WALs that are being closed. Each belongs to its worker. */
    struct journal *ending[SHARDS_MAX];
    bool saved; /* A dump has completed since `appendonly` was switched off. */
} late;
enum stage {
    LATE_NONE,
    LATE_OPENS,
    LATE_READY,
    LATE_BEGAN,
    LATE_COUNTS,
    LATE_SAVES, /* Switching off: a dump is being saved. */
    LATE_ENDS,  /* The shards have stopped logging and are closing their WALs. */
    LATE_CLOSES /* A background thread is closing the directory. */
};

static enum rc open_dirs(void)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        late.dir_fd[i] = journal_dir_open(late.set);
        if (late.dir_fd[i] >= 0) continue;
        enum rc rc = rc_from_errno(late.dir_fd[i]);
        while (i-- > 0)
            (void)close(late.dir_fd[i]);
        return rc;
    }
    return RC_OK;
}

static void *open_set(void *io)
{
    struct journal_opts opts = node_journal_opts(false);
    struct buf why;
    buf_init(&why, MEM_NODE);
    enum rc rc = journal_set_open(&opts, io, &late.set, &why);
    if (rc == RC_OK) {
        rc = journal_set_start_beside(late.set, &why);
        if (rc == RC_OK) rc = open_dirs();
        if (rc != RC_OK) journal_set_close(late.set);
    }
    if (rc != RC_OK) {
        log_warning("journal", "appendonly yes: the WAL cannot be opened: %s{error}%s%.*s{reason}",
                    rc_text(rc), why.len > 0 ? ": " : "", (int)why.len,
                    why.len > 0 ? (const char *)why.data : "");
        late.not_before_ms = clock_now_ms() + AGAIN_MS;
    }
    buf_free(&why);
    atomic_store(&late.stage, rc == RC_OK ? LATE_READY : LATE_NONE);
    return NULL;
}

void late_log_open(void)
{
    if (atomic_load(&late.stage) != LATE_NONE || clock_now_ms() < late.not_before_ms) return;
    atomic_store(&late.stage, LATE_OPENS);
    if (thread_start("late-log", open_set, node.workers[0]->shard.io, NULL) != 0)
        atomic_store(&late.stage, LATE_NONE);
}

bool late_log_ready(void)
{
    uint32_t stage = atomic_load(&late.stage);
    return config.appendonly && (stage == LATE_READY || stage == LATE_BEGAN);
}

bool late_log_is_partial(void)
{
    return atomic_load(&late.stage) == LATE_BEGAN;
}

void late_log_begin(void)
{
    assert(late.stage == LATE_READY && node.journal_set == NULL);
    node.journal_set = late.set;
    if (node.shards > 1) node.track = journal_track_new(node.shards);
    for (uint32_t i = 0; i < node.shards; i++)
        worker__begin_log(node.workers[i], late.dir_fd[i]);
    atomic_store(&late.stage, LATE_BEGAN);
    log_notice("journal", "appendonly yes: the WAL has started, and protects the data once its "
                          "first checkpoint is done");
}

void late_log_counts(void)
{
    if (atomic_load(&late.stage) == LATE_BEGAN) atomic_store(&late.stage, LATE_COUNTS);
}

/* ---- Switching the WAL off. */

static enum rc take_logs(struct worker *leader);
static void cannot_end(enum rc rc)
{
    /* Replies still wait for the WAL, so it cannot be closed yet. The next cron run tries again. */
    (void)rc;
    saving_over();
}
static const struct saving ending = {.begin = take_logs, .failed = cannot_end};

/* Returns true if any reply is waiting for this worker's WAL. */
static bool is_waited_for(const struct worker *w)
{
    const struct shard *s = &w->shard;
    return s->awaits_commit || s->tail.unfinished || commit_wait_holds(w) ||
           journal_makes_wait(s->journal);
}

static enum rc take_logs(struct worker *leader)
{
    (void)leader;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct worker *w = node.workers[i];
        shard_end_iteration(&w->shard);
        /* Switch away from `appendfsync always`, under which some reply would always be waiting for
         * the WAL. */
        worker__set_policy(w, JOURNAL_EVERYSEC);
        if (is_waited_for(w)) return RC_AGAIN;
    }
    for (uint32_t i = 0; i < node.shards; i++) {
        struct worker *w = node.workers[i];
        struct journal *j = w->shard.journal;
        shard_set_journal(&w->shard, NULL, false);
        journal_tail_close(&w->shard.tail);
        late.ending[i] = journal_switch_off(j) == RC_AGAIN ? j : NULL;
    }
    late.set = node.journal_set;
    node.journal_set = NULL;
    checkpoint_found(0, 0);
    atomic_store(&late.stage, LATE_ENDS);
    saving_over();
    log_notice("journal", "appendonly no: the WAL is switched off");
    return RC_OK;
}

static void on_saved(struct worker *w, void *ctx, bool ok)
{
    (void)w;
    (void)ctx;
    late.saved = ok;
    late.not_before_ms = ok ? 0 : clock_now_ms() + AGAIN_MS;
    atomic_store(&late.stage, LATE_COUNTS);
    if (!ok)
        log_warning("journal",
                    "appendonly no: the dump failed, so the WAL stays on until all keys are saved");
}

/* Closes the WAL directory, on a background thread. If a dump was saved, the WAL is deleted so
 * that the next startup loads the dump and not an outdated WAL. */
static void *close_set(void *io)
{
    struct buf why;
    assert(late.stage == LATE_CLOSES && node.journal_set == NULL);
    buf_init(&why, MEM_NODE);
    FOR_MODULES(p, release_log)
    p->release_log();
    enum rc rc = RC_OK;
    if (late.saved) {
        (void)unlink("log/IMPORT");
        rc = journal_set_drop(late.set, io, &why);
    }
    if (rc != RC_OK)
        log_warning("journal",
                    "appendonly no: the old WAL could not be removed: %s{error}: %.*s{reason}",
                    rc_text(rc), (int)why.len, why.len > 0 ? (const char *)why.data : "");
    journal_set_close(late.set);
    buf_free(&why);
    late.saved = false;
    atomic_store(&late.stage, LATE_NONE);
    return NULL;
}

static bool all_ended(void)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (__atomic_load_n(&late.ending[i], __ATOMIC_ACQUIRE) != NULL) return false;
    return true;
}

void late_log_end(struct worker *w)
{
    uint32_t stage = atomic_load(&late.stage);
    if (config.appendonly && stage < LATE_ENDS) {
        late.saved = false; /* `appendonly` is on again, so an earlier dump no longer counts. */
        return;
    }
    if (stage == LATE_ENDS && all_ended()) {
        atomic_store(&late.stage, LATE_CLOSES);
        if (thread_start("late-log", close_set, w->shard.io, NULL) != 0)
            atomic_store(&late.stage, LATE_ENDS);
    }
    if (stage > LATE_COUNTS || clock_now_ms() < late.not_before_ms || node.journal_set == NULL)
        return;
    if (!late.saved && dump_is_due_at_stop()) {
        atomic_store(&late.stage, LATE_SAVES);
        dump_schedule(w);
        dump_wait(w, on_saved, NULL);
        return;
    }
    /* If another snapshot is running, the next cron run tries again. */
    if (!saving_begin(w, &ending)) return;
}

void late_log_step(struct worker *w)
{
    struct journal *j = late.ending[w->index];
    if (j != NULL && journal_switch_off(j) == RC_OK)
        __atomic_store_n(&late.ending[w->index], NULL, __ATOMIC_RELEASE);
}

bool late_log_busy(const struct worker *w)
{
    uint32_t stage = atomic_load(&late.stage);
    if (stage == LATE_ENDS) late_log_step((struct worker *)(uintptr_t)w);
    return late.ending[w->index] != NULL ||
           (w->index == 0 && (stage == LATE_OPENS || stage == LATE_CLOSES));
}
