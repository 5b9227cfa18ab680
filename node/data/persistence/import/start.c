/* node/data/persistence/import/start.c: runs the import as part of the node's load (../load.c). The
 * main thread validates all files, and then starts two phases:
 *
 *   IMPORTS   each worker builds its keys from the RDB data
 *   FOLLOWS   worker 0 runs the commands of the append-only file
 *
 * The imported data goes into the WAL as if clients had written it. A mark (mark.c) records that
 * the import has begun and that it is done. A startup that finds it begun but not done discards
 * the WAL and starts again. */
#include "node/cluster/member/cluster.h"
#include "node/data/persistence/import/import_priv.h"
#include "node/data/persistence/load.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"
#include "shard/journal/checkpoint.h"

static void say(const char *what, enum rc rc, struct buf *why)
{
    log_warning("import", "%s{what}: %.*s{error}", what, (int)why->len,
                why->len > 0 ? (const char *)why->data : rc_text(rc));
}

/* ---- Driving the import, on the main thread. */

/* True if the WAL has a checkpoint, or an earlier one was set aside. The node has then had data of its own, even if it is empty
 * now. */
static bool had_data;

void import_drop_part(struct io *io, bool had_wal)
{
    had_data = had_wal || journal_has_checkpoint(node.journal_set);
    if (import__state(io) != IMPORT_CUT) return;
    log_notice("import", "the import of redis-server's data was interrupted: starting it again");
    journal_set_forget(node.journal_set);
}

static void begin_progress(uint64_t bytes)
{
    node.load.source = "data of redis-server";
    for (uint32_t i = 0; i < node.shards; i++)
        atomic_store_explicit(&node.workers[i]->replayed_bytes, 0, memory_order_relaxed);
    atomic_store_explicit(&node.load.replay_bytes, bytes, memory_order_relaxed);
}

static bool look(struct io *io, const sigset_t *signals, bool *found_out)
{
    struct load_watch w = {.signals = signals, .reported_ns = clock_mono_ns(&clock_real)};
    struct buf why;
    buf_init(&why, MEM_NODE);
    begin_progress(0);
    enum rc rc = import__look(io, load_watch, &w, found_out, &why);
    if (rc != RC_OK && rc != RC_CLOSED) {
        buf_addf(&why, ". Nothing was changed. To start without this data, move it away");
        say("the data of redis-server in this directory cannot be imported", rc, &why);
    }
    buf_free(&why);
    return rc == RC_OK;
}

static bool mark(struct io *io, enum rc (*how)(struct io *io, struct buf *why))
{
    struct buf why;
    buf_init(&why, MEM_NODE);
    enum rc rc = how(io, &why);
    if (rc != RC_OK) say("cannot record the progress of the import in log/IMPORT", rc, &why);
    buf_free(&why);
    return rc == RC_OK;
}

bool import_run(struct io *io, const sigset_t *signals)
{
    bool found;
    bool done = config.appendonly && import__state(io) == IMPORT_DONE;
    if (done || (config.appendonly && (atomic_load(&node.load.records) > 0 || had_data))) {
        import__pass_over();
        /* Write the "done" mark, because the next startup may drop an empty checkpoint and would
         * then import the files. */
        return done || !had_data || mark(io, import__end);
    }
    if (!look(io, signals, &found)) return false;
    if (!found) return true;
    uint64_t bytes = import__bytes();
    begin_progress(bytes);
    if (!mark(io, import__begin) || !load_step(NODE_IMPORTS, signals, "reading") ||
        !load_step(NODE_FOLLOWS, signals, "reading") || !mark(io, import__end))
        return false;
    load_report(bytes);
    return true;
}

/* ---- Each worker's share of the import. */

/* Returns true if this worker's records have reached the kernel, or the disk if the fsync policy
 * requires it. */
static bool is_written(const struct worker *w)
{
    const struct journal *j = w->shard.journal;
    return j == NULL || journal_safe_lsn(j) >= journal_lsn(j);
}

static bool write_out(struct worker *w)
{
    while (!is_written(w)) {
        if (atomic_load(&node.stopping) || w->refuses) return false;
        reactor_turn(&w->shard.reactor, true);
    }
    return true;
}

/* Waits until is_written() holds for all workers. It pauses them only briefly to check, because
 * each writes its own log. */
static bool write_all_out(struct worker *w)
{
    for (;;) {
        uint32_t written = 0;
        bool refuses = false;
        if (!cross_take_all(w)) return false;
        for (uint32_t i = 0; i < node.shards; i++) {
            written += is_written(node.workers[i]);
            refuses |= node.workers[i]->refuses;
        }
        cross_leave_all(w);
        if (written == node.shards || refuses) return !refuses;
        reactor_turn(&w->shard.reactor, false);
    }
}

static bool take(struct worker *w, enum rc (*part)(struct worker *w, struct buf *why))
{
    struct buf why;
    buf_init(&why, MEM_NODE);
    /* Commands need a current clock, and no event-loop iteration may have run yet. */
    shard_begin_iteration(&w->shard);
    enum rc rc = part(w, &why);
    if (rc != RC_OK && rc != RC_CLOSED)
        say("the data of redis-server cannot be imported", rc, &why);
    buf_free(&why);
    return rc == RC_OK;
}

static bool take_keys(struct worker *w)
{
    return take(w, import__keys) && write_out(w);
}

static bool take_commands(struct worker *w)
{
    return w->index != 0 || (take(w, import__commands) && write_all_out(w));
}

bool import_follow(struct worker *w)
{
    return load_take(w, NODE_IMPORTS, take_keys) && load_take(w, NODE_FOLLOWS, take_commands);
}
