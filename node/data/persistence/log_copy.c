/* node/data/persistence/log_copy.c: the --copy-log tool: its arguments, progress output and exit
 * status (see log_copy.h). It runs on the main thread. */
#include "node/data/persistence/log_copy.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "node/core/node.h"
#include "node/data/persistence/log_check.h"
#include "node/data/persistence/notes.h"
#include "node/operator/config/config.h"
#include "shard/base/time_text.h"

/* Interval between progress lines. On a terminal, one line is redrawn every CHANGE_NS instead. */
#define REPORT_NS UINT64_C(10000000000)
#define CHANGE_NS UINT64_C(200000000)

struct progress {
    uint64_t begun_ns, reported_ns;
    bool terminal, reported;
};

static void report(void *ctx, uint64_t done, uint64_t total)
{
    struct progress *p = ctx;
    uint64_t now_ns = clock_mono_ns(&clock_real);
    if (now_ns - p->reported_ns < (p->terminal ? CHANGE_NS : REPORT_NS)) return;
    double seconds = (double)(now_ns - p->begun_ns) / 1e9, rate = (double)done / seconds;
    (void)fprintf(stderr, "%s%.1f of %.1f MB, %.1f MB/s, %.0f s left%s", p->terminal ? "\r" : "",
                  (double)done / 1e6, (double)total / 1e6, rate / 1e6,
                  total > done ? (double)(total - done) / rate : 0, p->terminal ? "   " : "\n");
    p->reported_ns = now_ns;
    p->reported = true;
}

static const char *word(uint32_t i)
{
    return config.copy_log[i][0] == 0 ? NULL : config.copy_log[i];
}

/* Raises the descriptor limit, because the copy opens all source files at once. */
static void raise_limit(void)
{
    struct rlimit r;
    if (getrlimit(RLIMIT_NOFILE, &r) != 0) return;
    r.rlim_cur = r.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &r);
}

static int exit_of(enum rc rc)
{
    if (rc == RC_OK) return LOG_CHECK_OK;
    if (rc == RC_NOTFOUND) return LOG_CHECK_NOT_FOUND;
    if (rc == RC_INVALID || rc == RC_LOCKED) return LOG_CHECK_IN_USE;
    return rc == RC_CORRUPT ? LOG_CHECK_DAMAGED : LOG_CHECK_FAILED;
}

enum rc log_copy_stamp_of(const char *dir, int64_t *us, struct buf *why)
{
    notes_load(dir);
    int64_t since_us = note_get(NOTE_LEAD_SINCE) - note_get(NOTE_LEAD);
    if (*us < since_us) {
        buf_addf(why,
                 "the node's clock was set back before %s, so an earlier time is ambiguous: choose "
                 "a later one, or make a backup and use `moonctl restore --at`",
                 time_text_of(since_us + 999).text);
        return RC_INVALID;
    }
    *us += note_get(NOTE_LEAD);
    return RC_OK;
}

enum rc log_copy_checked(const struct journal_copy *c, struct io *io, struct journal_copied *out,
                         struct buf *why)
{
    struct journal_opts opts = node_journal_opts(false);
    notes_load(c->source);
    int64_t copied_us = note_get(NOTE_COPIED);
    if (copied_us == INT64_MAX) {
        buf_addf(
            why,
            "the node is in the middle of copying its primary: use another member of its group");
        return RC_INVALID;
    }
    if (c->until_us < copied_us) {
        buf_addf(why,
                 "the WAL reaches back to %s only, when the node copied its data from another one: "
                 "use that node, or a backup",
                 time_text_of(copied_us + 999).text);
        return RC_INVALID;
    }
    raise_limit();
    enum rc rc = journal_copy_run(c, &opts, io, out, why);
    if (rc == RC_OK && out->from_us < copied_us) out->from_us = copied_us;
    return rc;
}

int log_copy_run(struct io *io)
{
    struct progress p = {.begun_ns = clock_mono_ns(&clock_real), .terminal = isatty(STDERR_FILENO)};
    int64_t until_us = strtoll(config.copy_log[2], NULL, 10);
    struct journal_copy c = {.source = config.copy_log[0],
                             .target = word(1),
                             .until_us = until_us == 0 ? INT64_MAX : until_us,
                             .base = word(3),
                             .previous = word(4),
                             .watch = report,
                             .watch_ctx = &p};
    struct journal_copied done;
    struct buf why;
    buf_init(&why, MEM_NODE);
    node.shards = 1; /* Any value works: a node started on the copy may use any number of shards. */
    p.reported_ns = p.begun_ns;
    enum rc rc = RC_OK;
    bool is_now = strcmp(config.copy_log[2], "now") == 0;
    notes_load(c.source);
    if (is_now) c.until_us = clock_wall_us(&clock_real) + note_get(NOTE_LEAD);
    if (until_us != 0) rc = log_copy_stamp_of(c.source, &c.until_us, &why);
    if (rc == RC_OK) rc = log_copy_checked(&c, io, &done, &why);
    if (p.terminal && p.reported) (void)fputc('\n', stderr);
    if (rc != RC_OK)
        (void)fprintf(stderr, "moon: %s%s%.*s\n", why.len > 0 ? "" : rc_text(rc),
                      why.len > 0 ? "" : "\n", (int)why.len,
                      why.len > 0 ? (const char *)why.data : "");
    else if (c.target == NULL)
        (void)printf(
            "%" PRId64 "\n",
            (done.from_us > note_get(NOTE_LEAD_SINCE) ? done.from_us : note_get(NOTE_LEAD_SINCE)) -
                note_get(NOTE_LEAD));
    else
        (void)printf("%.1f MB copied and checked, %.1f MB of them shared with %s\n",
                     (double)done.bytes / 1e6, (double)done.shared_bytes / 1e6,
                     c.previous == NULL ? "nothing" : c.previous);
    buf_free(&why);
    return exit_of(rc);
}
