/* node/data/persistence/log_check.c: checks a WAL by opening it as startup would, on the main thread.
 * Opening writes nothing, so a repair can be previewed: in repair mode recovery logs what would
 * be lost, and only journal_set_start() makes that final. */
#include "node/data/persistence/log_check.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "node/core/node.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/disk.h"
#include "node/data/persistence/load.h"
#include "node/data/persistence/log_commits.h"
#include "node/operator/config/config.h"
#include "raftlog/raftlog.h"
#include "shard/base/log.h"
#include "shard/journal/ship.h"

/* Changes to the data directory and returns true if it has a WAL. Unlike startup it creates
 * nothing, so a mistyped path does not become a directory. */
static bool has_log(void)
{
    return chdir(config.dir) == 0 && getcwd(node.dir, sizeof node.dir) != NULL &&
           access("log/MANIFEST", F_OK) == 0;
}

static enum log_check_exit fail(enum rc rc, const struct buf *why)
{
    (void)fflush(stdout);
    (void)fprintf(stderr, "moon: the WAL in %s cannot be read: %s%s%.*s\n", node.dir, rc_text(rc),
                  why->len > 0 ? ": " : "", (int)why->len,
                  why->len > 0 ? (const char *)why->data : "");
    return rc == RC_LOCKED ? LOG_CHECK_IN_USE : LOG_CHECK_FAILED;
}

static enum log_check_exit repair(struct io *io)
{
    struct journal_opts opts = node_journal_opts(true);
    opts.by_tool = true;
    struct journal_set *set = NULL;
    struct buf why;
    buf_init(&why, MEM_NODE);
    /* Opening the WAL logs what the repair loses. */
    enum rc rc = journal_set_open(&opts, io, &set, &why);
    if (rc == RC_OK && config.log_repair) rc = journal_set_start(set, &why);
    enum log_check_exit code = rc == RC_OK ? LOG_CHECK_OK : fail(rc, &why);
    if (set != NULL) journal_set_close(set);
    buf_free(&why);
    if (code != LOG_CHECK_OK) return code;
    if (config.log_repair) {
        (void)printf("%s: repaired: the data before the damage is kept, and discarded files are "
                     "named dropped-… in %s/log\n",
                     node.dir, node.dir);
        return LOG_CHECK_OK;
    }
    (void)printf("%s: damaged; nothing was changed. A repair loses what is named above\n",
                 node.dir);
    return LOG_CHECK_DAMAGED;
}

static enum log_check_exit check_raft_log(struct io *io)
{
    char dir[sizeof node.dir + 8], why[RL_WHY_BYTES];
    (void)snprintf(dir, sizeof dir, "%s/raft", node.dir);
    enum rc rc = rl_check(io, dir, false, why, sizeof why);
    if (rc == RC_OK) return LOG_CHECK_OK;
    if (rc == RC_CORRUPT) {
        (void)printf(
            "the Raft log is damaged: %s\nA repair cuts it there, and deletes no key. A member of "
            "a cluster gets the rest from the others. A single node loses the later changes of its "
            "slots and of its role as a standby, and in cluster mode those of its users\n",
            why);
        if (!config.log_repair) return LOG_CHECK_DAMAGED;
        rc = rl_repair(io, dir, why, sizeof why);
    }
    if (rc == RC_OK)
        (void)printf("%s: repaired: the old files are named dropped-…\n", dir);
    else
        (void)fprintf(stderr, "moon: the Raft log cannot be read or repaired: %s\n", why);
    return rc == RC_OK ? LOG_CHECK_OK : rc == RC_LOCKED ? LOG_CHECK_IN_USE : LOG_CHECK_FAILED;
}

static enum log_check_exit check_wal(struct io *io)
{
    struct journal_opts opts = node_journal_opts(false);
    struct journal_set *set = NULL;
    struct buf why;
    buf_init(&why, MEM_NODE);
    journal_trusts_checkpoint = log_commits_since_us != 0;
    if (log_commits_since_us != 0) opts.until_us = load_until_us;
    enum rc rc = journal_set_open(&opts, io, &set, &why);
    enum log_check_exit code = LOG_CHECK_OK;
    if (rc == RC_OK) {
        if (log_commits_since_us != 0) rc = log_commits_list(set, io, &why);
        journal_set_close(set);
    }
    if (rc == RC_OK) {
        (void)printf("%s: the log is whole\n", node.dir);
    } else if (rc == RC_CORRUPT) {
        (void)printf("%.*s\n", (int)why.len, why.len > 0 ? (const char *)why.data : "");
        /* Flush first, because recovery's log lines go to the same descriptor. */
        (void)fflush(stdout);
        code = repair(io);
    } else {
        code = fail(rc, &why);
    }
    buf_free(&why);
    return code;
}

int log_check_run(struct io *io)
{
    if (!has_log()) {
        (void)fprintf(stderr, "moon: no log in %s: %s\n", config.dir, strerror(errno));
        return LOG_CHECK_NOT_FOUND;
    }
    enum log_check_exit code = check_wal(io), of_raft = LOG_CHECK_OK;
    if (code == LOG_CHECK_OK || code == LOG_CHECK_DAMAGED) of_raft = check_raft_log(io);
    if (of_raft != LOG_CHECK_OK) code = of_raft;
    if (fflush(stdout) != 0 && code == LOG_CHECK_OK) code = LOG_CHECK_FAILED;
    return (int)code;
}

struct journal_opts node_journal_opts(bool repair)
{
    return (struct journal_opts){.dir = node.dir,
                                 .logs = node.shards,
                                 .fsync = config.appendfsync,
                                 .segment_bytes = SEGMENT_BYTES,
                                 .fit_segment = disk_fit_segment,
                                 .repair = repair,
                                 .keep_s = checkpoint_opts.retention_s,
                                 .clock = &clock_real};
}
