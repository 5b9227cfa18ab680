/* node/data/persistence/checkpoint.c: runs a checkpoint in three steps.
 *
 * 1. Worker 0 pauses all shards (saving.h), notes each log's position and starts each shard's
 *    scan.
 * 2. Every shard writes its keys while it keeps serving (shard/snapshot/checkpoint.h). The last
 *    one to finish starts a thread.
 * 3. That thread, which may block on the disk, commits the checkpoint and deletes older files.
 *
 * A checkpoint that fails or is interrupted by shutdown leaves the WAL unchanged. */
#include "node/data/persistence/checkpoint.h"

#include <unistd.h>

#include "engines/engines.h"
#include "engines/search/loading.h"
#include "node/data/persistence/late_log.h"
#include "node/data/persistence/lives.h"
#include "node/data/persistence/saving.h"
#include "node/data/persistence/scrub.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"
#include "shard/exec/arrival.h"
#include "shard/journal/scrub.h"
#include "shard/script/script.h"
#include "shard/snapshot/checkpoint.h"

/* Delay after a failed checkpoint. It doubles with each further failure. */
#define PAUSE_MS_MIN 30000
#define PAUSE_DOUBLINGS 7u /* This caps the delay at 32 minutes. */
#define PRUNE_MS 60000
#define WATCH_MS 20u

_Atomic uint64_t checkpoint_imported_bytes;
struct checkpoint_opts checkpoint_opts;

static enum rc cut_logs(struct worker *w);
static void cannot_begin(enum rc rc);
static const struct saving checkpoint = {.begin = cut_logs, .failed = cannot_begin};

static struct {
    _Atomic uint32_t left; /* Shards that have not finished. */
    _Atomic uint32_t rc;   /* The first failure. */
    struct journal_checkpoint *cp;
    uint64_t cut_bytes; /* The value of log_bytes() at the start of the checkpoint. */
    /* Other threads read the fields below. */
    _Atomic int64_t last_ms;
    _Atomic uint64_t count, failures;
    /* The bytes logged since the last checkpoint are log_bytes() + before_bytes - since_bytes. */
    _Atomic uint64_t base_bytes, before_bytes, since_bytes;
    atomic_bool scheduled;
    int64_t not_before_ms;
    atomic_bool prunes;
    int64_t prune_ms;        /* When retained files are next pruned. */
    _Atomic uint32_t kept_s; /* The log-retention value that was last applied to the files. */
    uint64_t second_bytes;   /* log_bytes() a second ago. */
    bool grows_fast;
    struct timer watch;
} run = {.last_ms = -1};

/* Returns the bytes appended to the WAL since it was opened. */
static uint64_t log_bytes(void)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        bytes += stat_get(&node.workers[i]->shard.log_stats.bytes);
    return bytes;
}

static void note_end(bool ok)
{
    uint64_t failures = ok ? 0 : atomic_load(&run.failures) + 1;
    uint64_t doublings = failures < PAUSE_DOUBLINGS ? failures : PAUSE_DOUBLINGS;
    if (ok) atomic_fetch_add(&run.count, 1);
    atomic_store(&run.failures, failures);
    atomic_store(&run.last_ms, saving_ms(&checkpoint));
    run.not_before_ms = ok ? 0 : (int64_t)clock_now_ms() + ((int64_t)PAUSE_MS_MIN << doublings) / 2;
    saving_over();
}

/* ---- step 3: commit, on a background thread */

static enum rc commit(struct io *io)
{
    struct journal_checkpoint_stats stats;
    struct buf why;
    /* The commit deletes the older WAL, so every shard must have written all its keys. */
    assert(saving_now() == &checkpoint && run.left == 0 && run.rc == RC_OK);
    buf_init(&why, MEM_NODE);
    while (atomic_load(&run.prunes))
        (void)usleep(1000);
    uint32_t keep_s = checkpoint_opts.retention_s;
    if (keep_s > atomic_load(&run.kept_s)) atomic_store(&run.kept_s, keep_s);
    journal_set_keep(node.journal_set, keep_s);
    lives_save();
    enum rc rc = journal_checkpoint_commit(run.cp, io, &stats, &why);
    if (rc == RC_OK) {
        late_log_counts();
        lives_note_wal();
        atomic_store(&run.base_bytes, stats.bytes);
        atomic_store(&checkpoint_imported_bytes, 0);
        atomic_store(&run.before_bytes, 0);
        atomic_store(&run.since_bytes, run.cut_bytes);
        log_notice("checkpoint",
                   "%.1f{mb} MB written in %lld{seconds} s; %u{files_removed} WAL files removed",
                   (double)stats.bytes / (1 << 20), (long long)saving_ms(&checkpoint) / 1000,
                   stats.files_removed);
    } else {
        log_warning("checkpoint", "commit failed: %s{error}%s%.*s{reason}; the WAL is unchanged",
                    rc_text(rc), why.len > 0 ? ": " : "", (int)why.len, (const char *)why.data);
    }
    buf_free(&why);
    return rc;
}

static void *finish(void *arg)
{
    enum rc rc = (enum rc)atomic_load(&run.rc);
    if (rc == RC_OK) {
        rc = commit(arg);
    } else {
        journal_checkpoint_drop(run.cp, arg);
        if (!atomic_load(&node.stopping))
            log_warning("checkpoint", "abandoned: %s{error}; the WAL is unchanged", rc_text(rc));
    }
    note_end(rc == RC_OK);
    return NULL;
}

/* ---- step 2: a shard has finished */

static void on_over(struct snap_checkpoint *c, enum rc rc)
{
    uint32_t none = RC_OK;
    if (rc != RC_OK) (void)atomic_compare_exchange_strong(&run.rc, &none, (uint32_t)rc);
    uint32_t left = atomic_fetch_sub(&run.left, 1);
    assert(left > 0 && left <= node.shards);
    if (left > 1) return;
    if (thread_start("checkpoint", finish, c->shard->io, NULL) != 0) (void)finish(c->shard->io);
}

/* ---- step 1: begin, with all shards paused */

static struct snap_checkpoint *part_of(const struct worker *w)
{
    return module_state(w, checkpoint);
}

/* Writes a function library into shard 0's checkpoint log, as FUNCTION LOAD would. */
static void save_library(void *log, struct bytes text)
{
    const struct journal_head head = {.opcode = OP_FUNCTION_LOAD};
    journal_append(log, &head, &text, 1);
}

static enum rc cut_logs(struct worker *leader)
{
    (void)leader;
    assert(run.left == 0);
    atomic_store(&run.scheduled, arrival_is_under_way());
    if (arrival_is_under_way()) return RC_AGAIN;
    if (node.journal_set == NULL) late_log_begin();
    enum rc rc = journal_checkpoint_begin(node.journal_set, &run.cp);
    if (rc != RC_OK) return rc;
    atomic_store(&run.left, node.shards);
    atomic_store(&run.rc, RC_OK);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct worker *w = node.workers[i];
        shard_end_iteration(&w->shard);
        /* The damage may be in a file that is still in use. If the log cannot leave that now, the
         * next scrub asks for another checkpoint. */
        if (scrub_wal_is_damaged() && !journal_begin_new_files(w->shard.journal))
            log_verbose("checkpoint", "log %u{wal} stays in its files", i);
        snap_checkpoint_begin(part_of(w), run.cp);
        search_note_checkpoint(&w->shard);
        FOR_MODULES(p, checkpoint)
        p->checkpoint(w, part_of(w)->log);
        snap_effects_restate(&part_of(w)->walk);
    }
    script_each_library(save_library, part_of(node.workers[0])->log);
    run.cut_bytes = log_bytes();
    return RC_OK;
}

static void cannot_begin(enum rc rc)
{
    if (rc == RC_AGAIN) {
        saving_over();
        return;
    }
    if (rc != RC_CLOSED) log_warning("checkpoint", "cannot begin: %s{error}", rc_text(rc));
    note_end(false);
}

const char *checkpoint_ask(struct worker *w, bool *scheduled_out)
{
    *scheduled_out = false;
    if (w->shard.journal == NULL && !late_log_ready())
        return "ERR there is no WAL to rewrite: appendonly is no";
    for (const struct engine *const *e = engines; *e != NULL; e++)
        if ((*e)->apply != NULL && (*e)->restate == NULL)
            return "ERR cannot rewrite the WAL: an engine in use does not support checkpoints";
    if (saving_begin(w, &checkpoint)) return NULL;
    if (saving_now() == &checkpoint)
        return "ERR Background append only file rewriting already in progress";
    *scheduled_out = true;
    atomic_store(&run.scheduled, true);
    return NULL;
}

/* ---- automatic checkpoints and pruning */

static bool is_due(void)
{
    struct checkpoint_facts f;
    checkpoint_facts(&f);
    uint64_t base = (f.base_bytes > 0 ? f.base_bytes : 1) + checkpoint_imported_bytes;
    if (checkpoint_opts.percentage <= 0 || f.bytes <= checkpoint_opts.min_bytes) return false;
    return f.bytes / base * 100 + f.bytes % base * 100 / base >=
               100 + (uint64_t)checkpoint_opts.percentage ||
           search_wants_checkpoint(&node.shared, node.shards);
}

/* Whether a checkpoint is due is decided once a second, but a WAL can grow by several checkpoints
 * in that time. This returns the growth at which one starts without waiting for the second. It is
 * well beyond the settings, because each further checkpoint costs the writers CPU time. */
static double overdue_bytes(const struct checkpoint_facts *f)
{
    double base = (double)(f->base_bytes + checkpoint_imported_bytes);
    double by_share = 1.5 * base * (double)checkpoint_opts.percentage / 100;
    double by_size = 2 * (double)checkpoint_opts.min_bytes;
    return by_share > by_size ? by_share : by_size;
}

static void start_if_allowed(struct worker *w)
{
    bool scheduled;
    if (checkpoint_ask(w, &scheduled) != NULL)
        run.not_before_ms = (int64_t)clock_now_ms() + 60 * PAUSE_MS_MIN;
}

static void on_watch(struct timer *t)
{
    struct worker *w = node.workers[0];
    struct checkpoint_facts f;
    if (!run.grows_fast || !config.appendonly || w->shard.journal == NULL) return;
    if (node_loading() || atomic_load(&node.stopping) || atomic_load(&node.cron_paused)) return;
    reactor_arm(&w->shard.reactor, t, WATCH_MS);
    if (saving_now() != NULL || (int64_t)clock_now_ms() < run.not_before_ms) return;
    checkpoint_facts(&f);
    if ((double)(f.bytes - f.base_bytes) >= overdue_bytes(&f) && is_due()) start_if_allowed(w);
}

/* Runs the timer only while the WAL grows fast enough to become overdue, so an idle node sleeps. */
static void watch_if_fast(struct worker *w)
{
    struct checkpoint_facts f;
    uint64_t bytes = log_bytes();
    checkpoint_facts(&f);
    run.grows_fast =
        bytes > run.second_bytes && (double)(bytes - run.second_bytes) > overdue_bytes(&f) / 8;
    run.second_bytes = bytes;
    if (run.grows_fast && !timer_armed(&run.watch))
        reactor_arm(&w->shard.reactor, &run.watch, WATCH_MS);
}

static void *prune(void *io)
{
    journal_set_prune(node.journal_set, io);
    atomic_store(&run.prunes, false);
    return NULL;
}

/* Starts a thread that deletes WAL files past their retention: once a minute, and at once if
 * log-retention was lowered. */
static void prune_if_due(struct worker *w)
{
    uint32_t keep_s = checkpoint_opts.retention_s;
    bool due = keep_s < atomic_load(&run.kept_s) ||
               (keep_s > 0 && (int64_t)clock_now_ms() >= run.prune_ms);
    if (!due || w->shard.journal == NULL || saving_now() != NULL || atomic_load(&run.prunes))
        return;
    atomic_store(&run.kept_s, keep_s);
    run.prune_ms = (int64_t)clock_now_ms() + PRUNE_MS;
    journal_set_keep(node.journal_set, keep_s);
    atomic_store(&run.prunes, true);
    if (thread_start("prune", prune, w->shard.io, NULL) != 0) atomic_store(&run.prunes, false);
}

/* A requested checkpoint, or the first of a WAL that was switched on, is asked for even while
 * another snapshot runs, because a dump then stops pausing for clients. */
static bool is_wanted(bool is_first)
{
    if (saving_now() == &checkpoint) return false;
    if (atomic_load(&run.scheduled)) return true;
    if ((int64_t)clock_now_ms() < run.not_before_ms) return false;
    return is_first || (saving_now() == NULL && is_due());
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    late_log_step(w);
    if (w->index != 0 || node_loading() || atomic_load(&node.stopping)) return;
    prune_if_due(w);
    watch_if_fast(w);
    if (config.appendonly && node.journal_set == NULL) late_log_open();
    /* The WAL must stay open while the prune thread uses node.journal_set. */
    if (!atomic_load(&run.prunes)) late_log_end(w);
    bool late = late_log_ready();
    if (w->shard.journal == NULL && !late)
        atomic_store(&run.scheduled, false);
    else if (is_wanted(late))
        start_if_allowed(w);
}

/* A WAL that was just switched on protects nothing until its first checkpoint ends. */
static bool has_time(void)
{
    return !saving_is_awaited() && !late_log_is_partial();
}

static bool open_module(struct worker *w)
{
    struct snap_checkpoint *c = part_of(w);
    c->shard = &w->shard;
    c->over = on_over;
    c->stops = &node.stopping;
    c->has_time = has_time;
    snap_checkpoint_init(c);
    if (w->index == 0) run.watch = (struct timer){.fire = on_watch};
    return true;
}

static bool has_pending_work(const struct worker *w)
{
    return part_of(w)->log != NULL || late_log_busy(w) ||
           (w->index == 0 && (saving_now() == &checkpoint || atomic_load(&run.prunes)));
}

const struct worker_module checkpoint_module = {.state_bytes = sizeof(struct snap_checkpoint),
                                                .open = open_module,
                                                .cron = cron,
                                                .has_pending_work = has_pending_work};

/* ---- Statistics for INFO. */

void checkpoint_found(uint64_t base_bytes, uint64_t bytes)
{
    atomic_store(&run.base_bytes, base_bytes);
    atomic_store(&checkpoint_imported_bytes, 0);
    atomic_store(&run.before_bytes, bytes);
    atomic_store(&run.since_bytes, 0);
    atomic_store(&run.kept_s, checkpoint_opts.retention_s);
}

void checkpoint_facts(struct checkpoint_facts *out)
{
    bool runs = saving_now() == &checkpoint;
    *out = (struct checkpoint_facts){
        .runs = runs,
        .last_ms = atomic_load(&run.last_ms),
        .current_ms = saving_ms(&checkpoint),
        .scheduled = atomic_load(&run.scheduled),
        .failures = atomic_load(&run.failures),
        .count = atomic_load(&run.count),
        .base_bytes = atomic_load(&run.base_bytes),
    };
    out->bytes = out->base_bytes + atomic_load(&run.before_bytes) + log_bytes() -
                 atomic_load(&run.since_bytes);
    for (uint32_t i = 0; runs && i < node.shards; i++) {
        out->keys += stat_get(&part_of(node.workers[i])->walk.keys);
        out->keys_total += stat_get(&part_of(node.workers[i])->walk.keys_total);
    }
}
