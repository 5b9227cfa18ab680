/* node/data/persistence/save_cmd.c: SAVE, BGSAVE, LASTSAVE, BGREWRITEAOF and SHUTDOWN. Worker 0
 * starts all snapshots, so the client's worker forwards the request to it. */
#include "cluster/topology/slotmap.h"
#include "node/cluster/member/handover.h"
#include "node/core/commands.h"
#include "node/core/restart.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/dump.h"
#include "node/operator/config/config.h"

#define CHECK_MS_MAX 30000u

struct asked {
    struct everywhere *ask;
    const char *error; /* If NULL, the reply is `status`. */
    const char *status;
    enum { SAVE_NOW, SAVE_SCHEDULE, SAVE_CANCEL } how;
    /* Only SHUTDOWN uses the fields below. */
    bool save, now, restarts, is_dry_run;
    struct restart_check check;
    uint64_t check_until_ms;
    struct buf why_not; /* Why the node cannot restart. */
    uint32_t from;      /* The worker of the client's connection. */
    struct timer poll;
};

static void reply_asked(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct asked *a = arg;
    (void)parts;
    (void)count;
    if (a->error != NULL)
        reply_error(c->reply, a->error);
    else
        reply_status(c->reply, a->status);
    mem_free(MEM_NODE, a, sizeof *a);
}

static void ask_worker(struct call *c, uint32_t worker, ask_begin *begin, everywhere_join *join,
                       struct asked asked)
{
    struct asked *a = mem_alloc(MEM_NODE, sizeof *a);
    *a = asked;
    worker_ask(c, worker, begin, join, a);
}

static void ask(struct call *c, ask_begin *begin, everywhere_join *join, struct asked asked)
{
    ask_worker(c, 0, begin, join, asked);
}

/* ---- BGREWRITEAOF */

static void begin_rewrite(struct worker *w, struct everywhere *e, void *arg)
{
    struct asked *a = arg;
    bool scheduled;
    a->error = checkpoint_ask(w, &scheduled);
    a->status = scheduled ? "Background append only file rewriting scheduled"
                          : "Background append only file rewriting started";
    worker_answer(w, e);
}

static void run_bgrewriteaof(struct call *c)
{
    ask(c, begin_rewrite, reply_asked, (struct asked){.error = NULL});
}

/* ---- BGSAVE */

static void cancel(struct worker *w, struct asked *a)
{
    switch (dump_cancel(w)) {
    case DUMP_CANCELLED:
        a->status = "Background saving cancelled";
        return;
    case DUMP_UNSCHEDULED:
        a->status = "Scheduled background saving cancelled";
        return;
    case DUMP_NONE:
        a->error = "ERR Background saving is currently not in progress or scheduled";
        return;
    }
}

static void begin_bgsave(struct worker *w, struct everywhere *e, void *arg)
{
    struct asked *a = arg;
    enum dump_begin begun = a->how == SAVE_CANCEL ? DUMP_RUNS : dump_begin(w);
    if (a->how == SAVE_CANCEL) {
        cancel(w, a);
    } else if (begun == DUMP_BEGINS) {
        a->status = "Background saving started";
    } else if (begun == DUMP_RUNS) {
        a->error = "ERR Background save already in progress";
    } else if (a->how == SAVE_SCHEDULE) {
        dump_schedule(w);
        a->status = "Background saving scheduled";
    } else {
        a->error = "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE "
                   "SCHEDULE in order to schedule a BGSAVE whenever possible.";
    }
    worker_answer(w, e);
}

static void run_bgsave(struct call *c)
{
    struct asked a = {.how = SAVE_NOW};
    if (c->argc == 2 && bytes_is(c->argv[1], "schedule"))
        a.how = SAVE_SCHEDULE;
    else if (c->argc == 2 && bytes_is(c->argv[1], "cancel"))
        a.how = SAVE_CANCEL;
    else if (c->argc > 1) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    ask(c, begin_bgsave, reply_asked, a);
}

/* ---- SAVE. Unlike in Redis, other clients are served meanwhile. */

static void on_saved(struct worker *w, void *ctx, bool ok)
{
    struct asked *a = ctx;
    a->status = "OK";
    if (!ok) a->error = "ERR nothing was saved: the server log says why";
    worker_answer(w, a->ask);
}

static void begin_save(struct worker *w, struct everywhere *e, void *arg)
{
    struct asked *a = arg;
    a->ask = e;
    enum dump_begin begun = dump_begin(w);
    if (begun == DUMP_RUNS) {
        a->error = "ERR Background save already in progress";
        worker_answer(w, e);
        return;
    }
    if (begun == DUMP_HINDERED) dump_schedule(w);
    dump_wait(w, on_saved, a);
}

static void run_save(struct call *c)
{
    ask(c, begin_save, reply_asked, (struct asked){.error = NULL});
}

static void run_lastsave(struct call *c)
{
    struct dump_facts f;
    dump_facts(&f);
    reply_i64(c->reply, f.saved_s);
}

/* ---- SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [RESTART [DRYRUN]] | ABORT */

static bool parse_shutdown(const struct call *c, bool *abort_out, bool *is_safe_out,
                           struct asked *out)
{
    bool abort = false, save = false, nosave = false, force = false, safe = false, failover = false;
    for (uint32_t i = 1; i < c->argc; i++) {
        if (bytes_is(c->argv[i], "abort"))
            abort = true;
        else if (bytes_is(c->argv[i], "save"))
            save = true;
        else if (bytes_is(c->argv[i], "nosave"))
            nosave = true;
        else if (bytes_is(c->argv[i], "now"))
            out->now = true;
        else if (bytes_is(c->argv[i], "force"))
            force = true;
        else if (bytes_is(c->argv[i], "safe"))
            safe = true;
        else if (bytes_is(c->argv[i], "failover"))
            failover = true;
        else if (bytes_is(c->argv[i], "restart"))
            out->restarts = true;
        else if (bytes_is(c->argv[i], "dryrun") && out->restarts)
            out->is_dry_run = true;
        else
            return false;
    }
    *abort_out = abort;
    *is_safe_out = safe && !force;
    out->now &= !failover; /* Without NOW, a primary always hands over. */
    out->save = save || (!nosave && !abort && dump_is_due_at_stop());
    return !(save && nosave) &&
           !(abort && (save || nosave || force || safe || failover || out->now || out->restarts));
}

static void stop_after_handover(struct timer *t)
{
    struct asked *a = container_of(t, struct asked, poll);
    struct worker *w = worker_self();
    if (!a->now && !handover_is_over()) {
        reactor_arm(&w->shard.reactor, t, HANDOVER_POLL_MS);
    } else if (a->save && !atomic_load(&node.stopping)) {
        dump_last(w);
        dump_wait(w, on_saved, a);
    } else {
        node_stop();
        worker_answer(w, a->ask);
    }
}

static void begin_shutdown(struct worker *w, struct everywhere *e, void *arg)
{
    struct asked *a = arg;
    (void)w;
    a->ask = e;
    a->poll.fire = stop_after_handover;
    if (!node.stopping) restart_is_wanted = a->restarts;
    if (!a->now) handover_begin();
    stop_after_handover(&a->poll);
}

static void stop_after_check(struct timer *t)
{
    struct asked *a = container_of(t, struct asked, poll);
    struct worker *w = worker_self();
    if (!restart_check_is_over(&a->check, node.stopping || clock_now_ms() > a->check_until_ms,
                               &a->why_not))
        reactor_arm(&w->shard.reactor, t, HANDOVER_POLL_MS);
    else if (a->why_not.len > 0 || a->is_dry_run)
        worker_answer(w, a->ask);
    else
        begin_shutdown(w, a->ask, a);
}

static void begin_restart(struct worker *w, struct everywhere *e, void *arg)
{
    struct asked *a = arg;
    (void)w;
    a->ask = e;
    a->poll.fire = stop_after_check;
    a->check_until_ms = clock_now_ms() + CHECK_MS_MAX;
    restart_check_begin(&a->check, config.appendonly, &a->why_not);
    stop_after_check(&a->poll);
}

/* Replies only to a dry run, or if the check or the final dump failed. On success the connection just closes, once the WAL is
 * synced. */
static void reply_if_unsaved(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct asked *a = arg;
    (void)parts;
    (void)count;
    handover_exempt[a->from]--;
    if (a->error != NULL) restart_is_wanted = false;
    if (a->error != NULL)
        reply_error(c->reply, "ERR Errors trying to SHUTDOWN. Check logs.");
    else if (a->why_not.len > 0)
        reply_errorf(c->reply, "ERR This node cannot restart: %.*s", (int)a->why_not.len,
                     (const char *)a->why_not.data);
    else if (a->is_dry_run)
        reply_status(c->reply, restart_has_new_program() ? "new program" : "same program");
    buf_free(&a->why_not);
    mem_free(MEM_NODE, a, sizeof *a);
}

static bool serves_slots(const struct worker *w)
{
    const struct slotmap *m = w->map;
    uint16_t group = m != NULL ? m->nodes[w->map_me].group : UINT16_MAX;
    return m != NULL && group < m->groups_count && m->groups[group].primary == w->map_me &&
           m->groups[group].slots_count > 0;
}

static void run_shutdown(struct call *c)
{
    bool abort, is_safe;
    struct asked a = {.from = call_conn(c)->worker->index, .why_not.tag = MEM_NODE};
    if (!parse_shutdown(c, &abort, &is_safe, &a)) {
        reply_error(c->reply, ERR_SYNTAX);
    } else if (abort) {
        reply_error(c->reply, "ERR No shutdown in progress.");
    } else if (is_safe && serves_slots(call_conn(c)->worker)) {
        reply_error(c->reply, "ERR Errors trying to SHUTDOWN. This primary serves slots: fail over "
                              "first, or leave out SAFE");
    } else if (a.save || a.restarts || (config.cluster_enabled && !a.now && !node_loading())) {
        handover_exempt[a.from]++;
        /* Use worker 0 only if a dump is needed, because a script may be keeping it busy. */
        ask_worker(c, a.save ? 0 : a.from, a.restarts ? begin_restart : begin_shutdown,
                   reply_if_unsaved, a);
    } else {
        restart_is_wanted = false;
        node_stop();
    }
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "BGREWRITEAOF", .run_conn = run_bgrewriteaof, .arity = 1, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Writes a checkpoint in the background, so that the WAL before it can be deleted.", .syntax = ""},
    {.name = "BGSAVE", .run_conn = run_bgsave, .arity = -1, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Saves all keys to an RDB file in the background.", .syntax = "[SCHEDULE | CANCEL]"},
    {.name = "LASTSAVE", .run_conn = run_lastsave, .arity = 1, .flags = CMD_LOADING | CMD_STALE | CMD_FAST, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS,
     .summary = "Returns the time of the last RDB file; without one, of the start.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "SAVE", .run_conn = run_save, .arity = 1, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING | CMD_NO_MULTI, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .complexity = "O(N), N the number of keys", .preset = PRESET_ADMIN,
     .summary = "Saves all keys to an RDB file, and replies when it is written.", .syntax = ""},
    {.name = "SHUTDOWN", .run_conn = run_shutdown, .arity = -1, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_NO_MULTI | CMD_ALLOW_BUSY, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .complexity = "O(N), N what is left to write", .preset = PRESET_ADMIN, .traits = TRAIT_STOPS_NODE,
     .summary = "Flushes the WAL and stops the node, or restarts it with the installed program.", .syntax = "[NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT] [RESTART [DRYRUN]]"},
};
// clang-format on

const struct cmd_table save_cmds = {.rows = rows, .count = COUNT_OF(rows)};
