/* node/data/backup/recovery.c: recovery-target-time and recovery-target-lsn. Before the node loads
 * anything, the main thread copies the WAL up to the target and atomically swaps the two
 * directories. The old WAL is kept. The new one records the target in the file RECOVERED, so a
 * setting that is left in place does not discard later writes at the next startup. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/file.h>
#include <unistd.h>

#include "node/data/backup/backup.h"
#include "node/data/cdc/change.h"
#include "node/data/persistence/log_check.h"
#include "node/data/persistence/log_copy.h"
#include "node/operator/config/rows.h"
#include "shard/base/durable.h"
#include "shard/base/log.h"
#include "shard/base/text_file.h"
#include "shard/base/time_text.h"
#include "shard/journal/place.h"
#include "shard/resp/fields.h"

static char target_time[64], target_lsn[64];

/* Parses "lsn", "shard:lsn" or "generation:shard:lsn". */
static bool parse_place(struct bytes text, struct journal_place *out)
{
    uint64_t n[3] = {JOURNAL_ANY, JOURNAL_ANY, JOURNAL_ANY};
    for (uint32_t i = 0; i == 0 || text.len > 0; i++) {
        memmove(n, n + 1, 2 * sizeof *n);
        if (i == 3 || !num_parse_u64(fields_cut(&text, ':'), &n[2])) return false;
    }
    *out = (struct journal_place){.generation = (uint32_t)n[0], .log = (uint32_t)n[1], .lsn = n[2]};
    return n[0] <= JOURNAL_ANY && n[1] <= JOURNAL_ANY;
}

static uint32_t changes_of(const struct journal_record *u)
{
    static struct cdc_changes changes = {.all.tag = MEM_JOURNAL, .image.tag = MEM_JOURNAL};
    changes.all.len = changes.count = 0;
    enum rc rc = cdc_changes_add(&changes, u);
    (void)rc; /* Ignore errors: replay will refuse a record that it does not know. */
    return changes.count;
}

static bool was_reached(const char *target)
{
    struct buf text = {.tag = MEM_NODE};
    bool same = text_file_read("log/RECOVERED", BLOCK_BYTES, &text);
    struct bytes rest = buf_bytes(&text);
    same = same && bytes_equal(fields_cut(&rest, '\n'), bytes_of(target));
    text_file_free(&text);
    return same;
}

/* Swaps the copy in for the WAL directory. The IMPORT mark is carried over, so that Redis's
 * files are not imported again. */
static bool put_in_place(const char *copy, const char *target)
{
    char logs[128], path[160];
    (void)snprintf(logs, sizeof logs, "%s/log", copy);
    (void)snprintf(path, sizeof path, "%s/IMPORT", logs);
    if (link("log/IMPORT", path) != 0 && errno != ENOENT) return false;
    (void)snprintf(path, sizeof path, "%s/RECOVERED", logs);
    char line[160];
    (void)snprintf(line, sizeof line, "%s\n", target);
    return durable_replace(path, bytes_of(line), false) &&
           renameat2(AT_FDCWD, logs, AT_FDCWD, "log", RENAME_EXCHANGE) == 0 && durable_sync(".");
}

static enum rc recover(struct io *io, const char *target, const char *copy, struct buf *why)
{
    struct journal_opts opts = node_journal_opts(false);
    struct journal_place place = {.end = UINT64_MAX};
    struct journal_copied done;
    enum rc rc = RC_OK;
    if (target_lsn[0] != 0 && parse_place(bytes_of(target_lsn), &place)) {
        place.changes_of = changes_of;
        rc = journal_place_find(&opts, io, &place, why);
    } else {
        place.until_us = time_text_parse(target_time);
        rc = log_copy_stamp_of(node.dir, &place.until_us, why);
    }
    const struct journal_copy c = {.source = node.dir, .target = copy, .until_us = place.until_us};
    if (rc == RC_OK) rc = log_copy_checked(&c, io, &done, why);
    if (rc == RC_OK && place.end != UINT64_MAX) rc = journal_place_cut(copy, io, &place, why);
    if (rc != RC_OK || put_in_place(copy, target)) return rc;
    buf_addf(why, "cannot put the recovered WAL in place: %s", strerror(errno));
    return RC_IO;
}

static const char *obstacle(int lock_fd)
{
    if (config.cluster_enabled || access("CLUSTER", F_OK) == 0)
        return "one member of a cluster cannot be rolled back alone. Use `moonctl restore --at`";
    if (!config.appendonly) return "it needs the WAL, but appendonly is no";
    if (target_lsn[0] == 0 && time_text_parse(target_time) > clock_wall_us(&clock_real))
        return "that time is in the future";
    return lock_fd >= 0 && flock(lock_fd, LOCK_EX | LOCK_NB) != 0
               ? "another process is using this directory"
               : NULL;
}

int recovery_run(struct io *io)
{
    const char *target = target_lsn[0] != 0 ? target_lsn : target_time;
    const char *setting = target_lsn[0] != 0 ? "recovery-target-lsn" : "recovery-target-time";
    char copy[64];
    struct buf why = {.tag = MEM_NODE};
    if (target[0] == 0) return -1;
    if (was_reached(target)) {
        log_warning("recovery",
                    "%s{setting} %s{target} was reached by an earlier start, and is ignored now",
                    setting, target);
        return -1;
    }
    (void)snprintf(copy, sizeof copy, "before-recovery-%lld",
                   (long long)(clock_wall_us(&clock_real) / 1000));
    int lock_fd = open("log/LOCK", O_RDONLY | O_CLOEXEC);
    const char *refusal = obstacle(lock_fd);
    if (refusal != NULL) buf_addf(&why, "%s", refusal);
    enum rc rc = refusal != NULL ? RC_INVALID : recover(io, target, copy, &why);
    if (lock_fd >= 0) (void)close(lock_fd);
    if (rc == RC_OK)
        log_warning("recovery",
                    "the data is rolled back to %s{setting} %s{target}. The original WAL is kept "
                    "in %s{dir}/%s{path} until you "
                    "remove it",
                    setting, target, node.dir, copy);
    else
        log_warning("recovery",
                    "%s{setting} %s{target} is refused, and the WAL is unchanged: %.*s{reason}",
                    setting, target, (int)why.len, why.len > 0 ? (const char *)why.data : "");
    buf_free(&why);
    return rc == RC_OK ? -1 : 1;
}

static bool check_time(struct bytes text, const char **error_out)
{
    char copy[sizeof target_time];
    (void)snprintf(copy, sizeof copy, "%.*s", (int)text.len, (const char *)text.data);
    *error_out = "a time such as 2026-12-24T21:45:10Z or 2026-12-24T22:45:10.250+01:00";
    return text.len == 0 || time_text_parse(copy) > 0;
}

static bool check_lsn(struct bytes text, const char **error_out)
{
    struct journal_place place;
    *error_out = "lsn, shard:lsn or generation:shard:lsn, from the `source` of a change event";
    return text.len == 0 || parse_place(text, &place);
}

static const struct directive rows[] = {
    TEXT("recovery-target-time", target_time, "", START, .check = check_time),
    TEXT("recovery-target-lsn", target_lsn, "", START, .check = check_lsn),
};

CONFIG_SUBJECT(recovery);
