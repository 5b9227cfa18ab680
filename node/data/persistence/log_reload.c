/* node/data/persistence/log_reload.c: DEBUG LOADAOF, which rebuilds all keys from the WAL as a
 * restart after a kill would. Worker 0 opens the live WAL read-only and replays it while the
 * other workers are paused. The WAL is validated before any key is dropped. */
#include "engines/temporal/temporal.h"
#include "node/core/commands.h"
#include "node/core/worker.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/log_check.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"
#include "shard/base/mem.h"
#include "shard/exec/rename.h"
#include "shard/exec/replay.h"
#include "shard/script/script.h"

#define DISK_WAIT_MS_MAX 60000

static struct {             /* Only worker 0 uses this. */
    struct everywhere *ask; /* The running request, or NULL. */
    struct buf *why;
    int64_t until_ms;
} run;

static enum rc replay(struct shard *s, struct journal_set *set)
{
    struct shard_replay *p;
    bool more = true;
    enum rc rc = shard_replay_begin(s, set, &p);
    if (rc != RC_OK) return rc;
    while (rc == RC_OK && more)
        rc = shard_replay_step(p, UINT32_MAX, &more, run.why);
    shard_replay_end(p);
    return rc;
}

static enum rc reload_shard(struct shard *s, struct journal_set *set)
{
    struct slab *own = slab_use(s->slab);
    const struct journal_record flush = {
        .opcode = OP_FLUSHALL, .slot = JOURNAL_SLOT_ALL, .logs = 1};
    temporal_reset(s);
    /* Run FLUSHALL as a record, so that engines drop their state too. */
    enum rc rc = shard_run_record(s, flush) ? replay(s, set) : RC_CORRUPT;
    temporal_start(s);
    (void)slab_use(own);
    return rc;
}

static enum rc reload_all(struct worker *w)
{
    struct journal_opts opts = node_journal_opts(false);
    struct journal_set *set;
    opts.beside = true;
    enum rc rc = journal_set_open(&opts, w->shard.io, &set, run.why);
    if (rc != RC_OK) return rc;
    script_forget_libraries();
    for (uint32_t i = 0; i < node.shards && rc == RC_OK; i++)
        rc = reload_shard(&node.workers[i]->shard, set);
    journal_set_close(set);
    return rc;
}

/* Writes every shard's WAL, and returns true if the files now hold all records. They may not: a
 * record can be waiting for its segment to be created, or for a write under `always`. */
static bool write_all(void)
{
    bool all = true;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct shard *s = &node.workers[i]->shard;
        shard_end_iteration(s);
        all &= journal_safe_lsn(s->journal) == journal_lsn(s->journal);
    }
    return all;
}

static void pause_and_reload(struct worker *w)
{
    enum rc rc = RC_CLOSED;
    if (barrier_begin(w)) {
        bool ready = write_all();
        rc = ready ? reload_all(w) : RC_AGAIN;
        barrier_end();
        if (!ready && reactor_now_ms(&w->shard.reactor) < run.until_ms) {
            worker_later(w, pause_and_reload);
            return;
        }
    }
    if (rc == RC_AGAIN) buf_addf(run.why, "the disk has not caught up in a minute");
    if (rc != RC_OK) {
        if (run.why->len == 0) buf_addf(run.why, "%s", rc_text(rc));
        log_warning("recovery", "DEBUG LOADAOF: %.*s{reason}", (int)run.why->len,
                    (const char *)run.why->data);
    }
    struct everywhere *ask = run.ask;
    run.ask = NULL;
    worker_answer(w, ask);
}

static void begin(struct worker *w, struct everywhere *ask, void *why)
{
    if (run.ask != NULL) {
        buf_addf(why, "another DEBUG LOADAOF is in progress");
        worker_answer(w, ask);
        return;
    }
    run.ask = ask;
    run.why = why;
    run.until_ms = reactor_now_ms(&w->shard.reactor) + DISK_WAIT_MS_MAX;
    worker_later(w, pause_and_reload);
}

static void join(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct buf *why = arg;
    (void)parts;
    (void)count;
    if (why->len == 0)
        reply_ok(c->reply);
    else
        reply_errorf(c->reply, "ERR Error trying to load the log: %.*s", (int)why->len,
                     (const char *)why->data);
    buf_free(why);
    mem_free(MEM_EXEC, why, sizeof *why);
}

static void log_reload(struct call *c)
{
    if (!config.appendonly || node.journal_set == NULL) {
        reply_error(c->reply, "ERR there is no WAL: appendonly is no");
        return;
    }
    struct checkpoint_facts checkpoints;
    checkpoint_facts(&checkpoints);
    /* Replaying a RENAME whose keys are now on two shards needs several threads, and this reload
     * has only one. */
    if (rename_was_handed_over() && checkpoints.count == 0) {
        reply_error(c->reply, "ERR the WAL has renames that were logged with a different number of "
                              "shards: run BGREWRITEAOF first");
        return;
    }
    struct buf *why = mem_alloc(MEM_EXEC, sizeof *why);
    buf_init(why, MEM_EXEC);
    worker_ask(c, 0, begin, join, why);
}

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "LOADAOF", .run_conn = log_reload, .arity = 2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .preset = PRESET_ADMIN, .since = "1.0.0", .complexity = "O(N), N the length of the WAL", .summary = "Reloads all keys from the WAL.", .syntax = ""},
};
static const struct cmd_spec rows[] = {{.name = "DEBUG", .subs = subs, .subs_count = COUNT_OF(subs)}};
// clang-format on

const struct cmd_table log_reload_cmds = {.rows = rows, .count = COUNT_OF(rows)};
