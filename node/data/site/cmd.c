/* node/data/site/cmd.c: the SITE commands. A change of the site's record (its role and epoch) goes from
 * the connection's worker through worker 0 to the thread of the Raft log, which proposes it only if
 * no other change came first. */
#include <stdio.h>

#include "node/cluster/member/cluster.h"
#include "node/core/commands.h"
#include "node/data/persistence/aside.h"
#include "node/data/replication/group/facts.h"
#include "node/data/site/compare.h"
#include "node/data/site/notes.h"
#include "node/data/site/site.h"
#include "shard/base/rng.h"
#include "shard/base/sha.h"
#include "shard/db/reserved.h"
#include "shard/exec/replay.h"
#include "shard/resp/fields.h"
#include "shard/types/str.h"
#include "shard/types/value.h"

#define ATTEMPTS 20u
#define PLACE_NAME_BYTES_MAX 28u /* The record of a transaction has a longer name. */
#define ERR_EPOCH "NOPERM This site was promoted, or follows another import, since this one began"

#define ERR_LEVEL "ERR jobs need a finished upgrade: run `moonctl cluster upgrade finish`"

/* Those from RESUME on take effect only in the epoch that they name, as FOLLOW does. */
enum verb {
    FOLLOW,
    PROMOTE,
    CLOSE,
    OPEN,
    FOLLOWED,
    RENAMED,
    DECLARE,
    RESUME,
    GAPS_ADD,
    GAPS_REMOVE,
    WHOLE,
    MISNAMED
};
struct site_change {
    enum verb verb;
    enum job_kind job;
    struct site_record given;
    uint32_t attempts;
    struct everywhere *ask; /* NULL if no client waits. */
    struct loop_post post;
    struct ctl_call call;
    struct cluster_answer answer;
    char error[CTL_TEXT_BYTES + 16];
};

/* ---- Changing the site's record, on the thread of the Raft log. */

/* Applies a change to the site's record. Returns an error, or NULL. */
static const char *edit(const struct site_change *c, struct site_record *r)
{
    uint64_t flags = r->flags;
    bool is_same_peer = strcmp(r->peer, c->given.peer) == 0;
    if ((c->verb == FOLLOW || c->verb >= RESUME) && r->epoch != c->given.epoch) return ERR_EPOCH;
    if (c->verb == PROMOTE && c->given.epoch != 0 && r->epoch != c->given.epoch) return ERR_EPOCH;
    if (c->verb == FOLLOW || c->verb == GAPS_ADD) r->flags &= ~(uint64_t)SITE_PLACED;
    if (c->verb == FOLLOW || c->verb == CLOSE) memcpy(r->peer, c->given.peer, sizeof r->peer);
    switch (c->verb) {
    case FOLLOW:
        if ((r->flags & SITE_STANDBY) == 0 || !is_same_peer) memset(r->gaps, 0xff, sizeof r->gaps);
        r->flags |= SITE_STANDBY | c->given.flags;
        break;
    case PROMOTE:
        if (r->flags & SITE_STANDBY) r->promoted_us = clock_wall_us(&clock_real);
        if (r->flags & SITE_STANDBY) r->flags &= SITE_FOLLOWED | SITE_MISNAMED;
        memset(r->gaps, 0, sizeof r->gaps);
        break;
    case CLOSE:
        r->flags = SITE_CLOSED | (r->flags & SITE_MISNAMED);
        break;
    case OPEN:
    case RENAMED:
        if (r->flags & SITE_STANDBY)
            return "ERR This site is a standby: use moonctl import cutover";
        r->flags &= c->verb == OPEN ? SITE_FOLLOWED | SITE_MISNAMED : ~(uint64_t)SITE_MISNAMED;
        break;
    case FOLLOWED:
    case MISNAMED:
        r->flags |= c->verb == FOLLOWED ? SITE_FOLLOWED : SITE_MISNAMED;
        return NULL;
    case DECLARE:
        if (r->job_password[0] == 0)
            memcpy(r->job_password, c->given.job_password, sizeof r->job_password);
        memcpy(r->jobs[c->job], c->given.jobs[c->job], JOB_BYTES);
        return NULL;
    case RESUME:
        if ((r->flags & SITE_STANDBY) == 0) return ERR_EPOCH;
        if (c->given.peer[0] != 0) memcpy(r->peer, c->given.peer, sizeof r->peer);
        break;
    case WHOLE:
        memset(r->gaps, 0, sizeof r->gaps);
        r->flags |= SITE_PLACED;
        return NULL;
    case GAPS_ADD:
    case GAPS_REMOVE:
        for (size_t i = 0; i < sizeof r->gaps; i++)
            r->gaps[i] = (uint8_t)(c->verb == GAPS_ADD ? r->gaps[i] | c->given.gaps[i]
                                                       : r->gaps[i] & ~c->given.gaps[i]);
        return NULL;
    }
    r->epoch += c->verb == FOLLOW || c->verb == RESUME || r->flags != flags;
    return NULL;
}

static void finish(struct site_change *c, struct ctl *ctl, const char *code, const char *error)
{
    if (error != NULL) (void)snprintf(c->error, sizeof c->error, "%s%s", code, error);
    site_observe(ctl_topology(ctl));
    cluster_answer(&c->answer);
}

static void propose(struct site_change *c, struct ctl *ctl)
{
    struct site_record r;
    const struct topology *t = ctl_topology(ctl);
    struct topo_item_put put = {.kind = TOPO_CATALOG_AGENT,
                                .name = BYTES_LIT(SITE_ITEM),
                                .value = bytes_view(&r, sizeof r),
                                .expect = true,
                                .expect_version = site_read(t, &r)};
    const char *why = edit(c, &r);
    if (config.cluster_enabled && topology_level(t) < LEVEL_0_3) why = ROUTE_TOO_OLD;
    if (r.job_password[0] == 0) put.value.len = SITE_PLAIN_BYTES;
    if (why != NULL)
        finish(c, ctl, "", why);
    else if (!ctl_propose(ctl, &c->call, TOPO_CATALOG_PUT, &put, &why))
        finish(c, ctl, "TRYAGAIN ", why);
}

static void proposed(struct ctl_call *call, const struct ctl_result *result)
{
    struct site_change *c = container_of(call, struct site_change, call);
    if (result->outcome == CTL_REFUSED && ++c->attempts < ATTEMPTS)
        propose(c, call->ctl);
    else
        finish(c, call->ctl, result->outcome == CTL_UNKNOWN ? "NOQUORUM " : "TRYAGAIN ",
               result->outcome == CTL_APPLIED ? NULL : result->text);
}

static void arrives(struct loop_post *post, struct loop *l)
{
    propose(container_of(post, struct site_change, post), loop_ctl(l));
}

/* ---- Passing a change to the Raft log's thread and its answer back, on worker 0. */

static bool is_opening;

static void answered(struct cluster_answer *answer, struct worker *w)
{
    struct site_change *c = container_of(answer, struct site_change, answer);
    if (c->ask != NULL) {
        worker_answer(w, c->ask);
        return;
    }
    is_opening = false;
    mem_free(MEM_CLUSTER, c, sizeof *c);
}

static void begin(struct worker *w, struct everywhere *ask, void *arg)
{
    struct site_change *c = arg;
    c->ask = ask;
    if (cluster_solo() != NULL) {
        propose(c, cluster_solo());
        ctl_run(cluster_solo());
    } else if (!cluster_post(&c->post)) {
        (void)snprintf(c->error, sizeof c->error, "ERR the node stops");
        answered(&c->answer, w);
    }
}

static struct site_change *change_new(enum verb verb)
{
    struct site_change *c = mem_zalloc(MEM_CLUSTER, sizeof *c);
    c->verb = verb;
    c->post.run = arrives;
    c->call.done = proposed;
    c->answer.run = answered;
    return c;
}

void site_propose_open(void)
{
    if (is_opening) return;
    is_opening = true;
    begin(worker_self(), NULL, change_new(OPEN));
}

/* ---- The commands, on the connection's worker. */

static void reply(struct call *call, void *arg, const struct bytes *parts, uint32_t count)
{
    struct site_change *c = arg;
    (void)parts;
    (void)count;
    if (c->error[0] != 0)
        reply_error(call->reply, c->error);
    else
        reply_ok(call->reply);
    mem_free(MEM_CLUSTER, c, sizeof *c);
}

static void send_change(struct call *call, enum verb verb, const struct site_record *given)
{
    struct site_change *c = change_new(verb);
    if (given != NULL) c->given = *given;
    worker_ask(call, 0, begin, reply, c);
}

static bool read_name(struct bytes text, struct site_record *out)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] > '~') return false;
    if (text.len == 0 || text.len >= SITE_NAME_BYTES) return false;
    memcpy(out->peer, text.data, text.len);
    return true;
}

static void run_follow(struct call *c)
{
    struct site_record r = {.flags = c->argc == 5 ? SITE_CLOSED : 0};
    if (num_parse_u64(c->argv[2], &r.epoch) && read_name(c->argv[3], &r) &&
        (c->argc == 4 || (c->argc == 5 && bytes_is(c->argv[4], "closed"))))
        send_change(c, FOLLOW, &r);
    else
        reply_error(c->reply, ERR_SYNTAX);
}

static void run_resume(struct call *c)
{
    struct site_record r = {.epoch = 0};
    if (num_parse_u64(c->argv[2], &r.epoch) && c->argc <= 4 &&
        (c->argc == 3 || read_name(c->argv[3], &r)))
        send_change(c, RESUME, &r);
    else
        reply_error(c->reply, ERR_SYNTAX);
}

/* The node passes a declaration to moonctl, so it names nothing that runs a program or shows a file. */
static bool is_declaration(enum job_kind kind, struct bytes lines)
{
    static const char *const allowed[JOB_KINDS] = {
        "keep keep-last every interval prove-every max-rate adopt s3-endpoint s3-region "
        "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_SESSION_TOKEN " JOB_INHERITED,
        "source-cacert source-cert source-key MOONCTL_SOURCE_AUTH"};
    struct bytes url = fields_cut(&lines, '\n'), names = bytes_of(allowed[kind]);
    if (kind == JOB_BACKUP ? !bytes_begins(url, "url:/") && !bytes_begins(url, "url:s3://")
                           : !bytes_begins(url, "url:redis") || memchr(url.data, '@', url.len))
        return false;
    /* Each name comes at most once, in the order of the list. */
    for (struct bytes line; lines.len > 0;) {
        line = fields_cut(&lines, '\n');
        struct bytes name = fields_cut(&line, ':');
        do {
            if (names.len == 0) return false;
        } while (!bytes_equal(fields_cut(&names, ' '), name));
    }
    return true;
}

static void run_job(struct call *c)
{
    const struct slotmap *map = call_conn(c)->worker->map;
    struct site_change *change = change_new(DECLARE);
    struct bytes lines = c->argv[c->argc - 1];
    bool is_text = lines.len < JOB_BYTES;
    change->job = bytes_is(c->argv[2], "backup") ? JOB_BACKUP : JOB_STANDBY;
    for (size_t i = 0; i < lines.len; i++)
        is_text &= lines.data[i] >= ' ' || lines.data[i] == '\n';
    if (c->argc > 4 || (change->job == JOB_STANDBY && !bytes_is(c->argv[2], "standby"))) {
        reply_error(c->reply, ERR_SYNTAX);
    } else if (map != NULL && map->level < LEVEL_0_4) {
        reply_error(c->reply, ERR_LEVEL);
    } else if (c->argc == 3) {
        site_get(&change->given);
        reply_bulk_text(c->reply, change->given.jobs[change->job]);
    } else if (!is_text || (lines.len > 0 && !is_declaration(change->job, lines))) {
        reply_errorf(c->reply,
                     "ERR a job has a URL and known options, in under %u bytes and without control "
                     "characters: use `moonctl cluster set`",
                     JOB_BYTES);
    } else {
        uint8_t secret[32];
        char password[SHA256_TEXT];
        rng_secret(secret, sizeof secret);
        sha256_text(bytes_view(secret, sizeof secret), password);
        memcpy(change->given.job_password, password, sizeof change->given.job_password - 1);
        if (lines.len > 0) memcpy(change->given.jobs[change->job], lines.data, lines.len);
        worker_ask(c, 0, begin, reply, change);
        return;
    }
    mem_free(MEM_CLUSTER, change, sizeof *change);
}

static void run_close(struct call *c)
{
    struct site_record r = {.epoch = 0};
    if (read_name(c->argv[2], &r))
        send_change(c, CLOSE, &r);
    else
        reply_error(c->reply, ERR_SYNTAX);
}

static void run_promote(struct call *c)
{
    struct site_record r = {.epoch = 0};
    if (c->argc == 2 || (c->argc == 3 && num_parse_u64(c->argv[2], &r.epoch)))
        send_change(c, PROMOTE, &r);
    else
        reply_error(c->reply, ERR_SYNTAX);
}

static void run_plain_change(struct call *c)
{
    send_change(c, bytes_is(c->argv[1], "open") ? OPEN : FOLLOWED, NULL);
}

static bool is_attached(struct call *c)
{
    if (site_attached_to(call_conn(c)) != 0) return true;
    reply_error(c->reply, "ERR Send SITE ATTACH first");
    return false;
}

static void run_gaps(struct call *c)
{
    struct site_record r = {.epoch = site_attached_to(call_conn(c))};
    bool adds = bytes_is(c->argv[2], "add");
    if (!is_attached(c)) return;
    if ((!adds && !bytes_is(c->argv[2], "remove")) || c->argv[3].len != sizeof r.gaps) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    memcpy(r.gaps, c->argv[3].data, sizeof r.gaps);
    send_change(c, adds ? GAPS_ADD : GAPS_REMOVE, &r);
}

static void run_whole(struct call *c)
{
    if (is_attached(c))
        send_change(c, WHOLE, &(struct site_record){.epoch = site_attached_to(call_conn(c))});
}

static void run_dead_letters(struct call *c)
{
    if (bytes_is(c->argv[2], "renamed"))
        send_change(c, RENAMED, NULL);
    else if (!bytes_is(c->argv[2], "misnamed"))
        reply_error(c->reply, ERR_SYNTAX);
    else if (is_attached(c))
        send_change(c, MISNAMED, &(struct site_record){.epoch = site_attached_to(call_conn(c))});
}

static void run_attach(struct call *c)
{
    uint64_t epoch;
    if (!num_parse_u64(c->argv[2], &epoch) || epoch == 0) {
        reply_error(c->reply, ERR_SYNTAX);
    } else if (epoch > site_epoch()) {
        reply_error(c->reply, "TRYAGAIN This node has not heard of that epoch yet");
    } else if (epoch < site_epoch() || (site_flags() & SITE_STANDBY) == 0) {
        reply_error(c->reply, ERR_EPOCH);
    } else {
        site_attach(call_conn(c), epoch);
        reply_ok(c->reply);
    }
}

static void run_report(struct call *c)
{
    uint64_t age_ms;
    if (!is_attached(c)) return;
    if (!num_parse_u64(c->argv[2], &age_ms)) {
        reply_error(c->reply, ERR_NOT_INT);
        return;
    }
    site_report(age_ms);
    reply_ok(c->reply);
}

/* Makes a safety copy of the node's files in the background. The client repeats the command until
 * the reply is 1. A PRECAUTION is kept like the copy of an async failover, and raises no alert.
 * DIFFERS makes one only on a node where a comparison has found a difference. */
static void run_aside(struct call *c)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static struct aside_job job;
    bool differs = c->argc == 3 && bytes_is(c->argv[2], "differs");
    if (!is_attached(c)) return;
    if (c->argc > 3 || (c->argc == 3 && !differs && !bytes_is(c->argv[2], "precaution"))) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    enum aside_kind kind = differs ? ASIDE_DIFFERS : c->argc == 3 ? ASIDE_FAILOVER : ASIDE_REPLACED;
    (void)pthread_mutex_lock(&lock);
    bool done = call_conn(c)->worker->shard.journal == NULL || aside_count_keys() == 0 ||
                (differs && facts_found_ms() == 0) || aside_advance(&job, kind, NULL);
    if (job.stage == ASIDE_DONE && done) job.stage = ASIDE_IDLE;
    (void)pthread_mutex_unlock(&lock);
    reply_i64(c->reply, done);
}

static void run_copied(struct call *c)
{
    if (!is_attached(c)) return;
    if (c->argv[2].len != SLOT_COUNT / 8) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    facts_forget(c->argv[2].data);
    reply_ok(c->reply);
}

static void reply_lines(struct call *c, void (*write)(struct buf *out))
{
    struct buf text = {.tag = MEM_REPLY};
    write(&text);
    reply_bulk(c->reply, buf_bytes(&text));
    buf_free(&text);
}

static void run_info(struct call *c)
{
    reply_lines(c, site_describe);
}

static void run_fork(struct call *c)
{
    reply_bulk_text(c->reply, "");
}

static void run_place(struct exec *x)
{
    const struct journal_record u = {.args = x->argv + 2,
                                     .argc = 2,
                                     .opcode = OP_SET,
                                     .slot = slot_of_key(x->argv[2]),
                                     .db = RESERVED_DB};
    (void)exec_peek_type(x, &x->key); /* Inside MULTI, this takes `x` to the key's shard. */
    if ((site_flags() & SITE_STANDBY) == 0 || !key_is_place(RESERVED_DB, x->argv[2]) ||
        x->argv[2].len > PLACE_NAME_BYTES_MAX || x->argv[3].len == 0 || x->argv[3].data[0] < 'A')
        reply_error(x->reply, "ERR Only the import of a standby stores its place");
    else if (shard_apply_admitted(x->shard, u))
        reply_ok(x->reply);
    else
        exec_reply_nomem(x);
}

struct listing {
    struct reply *reply;
    int64_t count;
};

static void list_place(void *listing, struct record *r)
{
    struct listing *l = listing;
    char digits[NUM_I64_TEXT_MAX];
    if (!key_is_place(RESERVED_DB, record_key(r)) || record_type(r) != VALUE_STRING) return;
    reply_bulk(l->reply, str_view(r, digits));
    l->count++;
}

static void run_places(struct exec *x)
{
    struct listing l = {x->reply, 0};
    struct reply_later array = reply_later(x->reply, '*');
    for (uint32_t slot = 0; (slot = db_next_slot(x->ks, RESERVED_DB, slot)) < SLOT_COUNT; slot++)
        db_slot_each(x->ks, RESERVED_DB, (uint16_t)slot, list_place, &l);
    reply_later_done(x->reply, array, l.count);
}

static void run_digest(struct exec *x)
{
    struct db_key key = exec_key(x, x->argv[2]);
    const struct record *r = exec_peek(x, &key);
    reply_i64(x->reply,
              r == NULL ? 0
                        : (int64_t)((value_digest(r) + (uint64_t)record_expire_ms(r)) << 1 | 1));
}

#define ROW                                                                                        \
    .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .preset = PRESET_ADMIN, .since = "9.0.0"
#define ASKS                                                                                       \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_STALE | CMD_NO_MULTI, .spread = SPREAD_CONN,           \
    .complexity = "O(1)", ROW

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "ASIDE", .run_conn = run_aside, .arity = -2, ASKS, .summary = "Sets the files of a standby's node aside before an import replaces its keys.", .syntax = "[PRECAUTION | DIFFERS]"},
    {.name = "ATTACH", .run_conn = run_attach, .arity = 3, ASKS, .summary = "Binds the connection of an import to the standby's epoch.", .syntax = "epoch"},
    {.name = "CHECK", .run = site_run_check, .arity = 4, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI | CMD_NO_VALUE, ROW, .spread = SPREAD_EVERY_CONCAT,
     .complexity = "O(N), N the size of the keys that the facts describe", .summary = "Checks facts about the source's keys on a standby's node, and returns the slots that differ.", .syntax = "bitmap facts"},
    {.name = "CLOSE", .run_conn = run_close, .arity = 3, ASKS, .summary = "Makes the site refuse writes, because another has taken over.", .syntax = "successor"},
    {.name = "COPIED", .run_conn = run_copied, .arity = 3, ASKS, .summary = "Tells a standby's node that some slots were copied again, and no longer differ.", .syntax = "bitmap"},
    {.name = "DEAD-LETTERS", .run_conn = run_dead_letters, .arity = 3, ASKS, .summary = "Records whether dead letters still have the names of the source's tag rules.", .syntax = "<MISNAMED | RENAMED>"},
    {.name = "DIGEST", .run = run_digest, .arity = 3, .flags = CMD_ADMIN | CMD_READONLY | CMD_NOSCRIPT, ROW, .keys = {2, 2, 1}, .spread = SPREAD_KEY, .key_flags = KEY_RO | KEY_ACCESS, .proxy = VIA_SLOT,
     .complexity = "O(N), N the size of the value", .summary = "Returns a checksum of a key's value and expiry.", .syntax = "key"},
    {.name = "FOLLOW", .run_conn = run_follow, .arity = -4, ASKS, .summary = "Makes the site the standby of another.", .syntax = "epoch source [CLOSED]"},
    {.name = "FOLLOWED", .run_conn = run_plain_change, .arity = 2, ASKS, .summary = "Notes that the site has a standby.", .syntax = ""},
    {.name = "FORK", .run_conn = run_fork, .arity = 2, ASKS, .summary = "Returns an empty string. Only moonctl 0.3.0 and older send it.", .syntax = ""},
    {.name = "GAPS", .run_conn = run_gaps, .arity = 4, ASKS, .summary = "Records the slots of which a standby has no complete copy.", .syntax = "<ADD | REMOVE> bitmap"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .spread = SPREAD_CONN, .complexity = "O(1)", ROW, .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "INFO", .run_conn = run_info, .arity = 2, ASKS, .summary = "Returns the site's name, role and epoch.", .syntax = ""},
    {.name = "JOB", .run_conn = run_job, .arity = -3, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_STALE | CMD_NO_MULTI | CMD_SKIP_MONITOR | CMD_SKIP_SLOWLOG, .spread = SPREAD_CONN, .complexity = "O(1)", ROW,
     .summary = "Returns, declares or ends a job that the site runs by itself.", .syntax = "<BACKUP | STANDBY> [declaration]"},
    {.name = "NOTE", .run_conn = notes_run_note, .arity = 5, ASKS, .summary = "Marks this moment in the changes that a standby reads, and returns facts about the keys.", .syntax = "id <ALWAYS | IF-FACTS> <NONE | SLOTS | KEYS>"},
    {.name = "OPEN", .run_conn = run_plain_change, .arity = 2, ASKS, .summary = "Makes a closed site take writes again.", .syntax = ""},
    {.name = "PLACE", .run = run_place, .arity = 4, .flags = CMD_WRITE | CMD_ADMIN | CMD_NOSCRIPT | CMD_SKIP_MONITOR, ROW, .keys = {2, 2, 1}, .spread = SPREAD_KEY, .key_flags = KEY_OW | KEY_UPDATE, .proxy = VIA_SLOT, .temporal = HISTORY_NONE,
     .complexity = "O(N), N the size of the value", .summary = "Stores a standby's place in its source's changes, in a hidden key.", .syntax = "key value"},
    {.name = "PLACES", .run = run_places, .arity = 2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI | CMD_NO_VALUE, ROW, .spread = SPREAD_EVERY_CONCAT,
     .complexity = "O(N), N the size of the values", .summary = "Returns the values that SITE PLACE has stored on this node.", .syntax = ""},
    {.name = "PROMOTE", .run_conn = run_promote, .arity = -2, ASKS, .summary = "Puts a standby on its own, and ends its import for good.", .syntax = "[epoch]"},
    {.name = "REPORT", .run_conn = run_report, .arity = 3, ASKS, .summary = "Tells a standby's node how far it lags.", .syntax = "milliseconds"},
    {.name = "RESUME", .run_conn = run_resume, .arity = -3, ASKS, .summary = "Begins a standby's next epoch, in which it keeps its place and refuses earlier imports.", .syntax = "epoch [source]"},
    {.name = "WHOLE", .run_conn = run_whole, .arity = 2, ASKS, .summary = "Records that a standby has a whole copy, and its place with it.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "SITE", .arity = -2, .group = "server", .preset = PRESET_ADMIN, .since = "9.0.0", .complexity = "Depends on subcommand.", .summary = "A container for the commands with which moonctl keeps a standby cluster.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table site_cmds = {.rows = rows, .count = COUNT_OF(rows)};
