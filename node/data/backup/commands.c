/* node/data/backup/commands.c: the command specs with which moonctl backs up and restores a node;
 * BACKUP.STATE, BACKUP.HOLD, BACKUP.SEAL and BACKUP.NOTE; and the backup fields of INFO. They run on the
 * connection's worker. */
#include "node/core/commands.h"

#include "cluster/topology/slotmap.h"
#include "engines/rules/rules.h"
#include "node/core/cluster_hooks.h"
#include "node/data/backup/backup.h"
#include "node/data/persistence/lives.h"
#include "node/data/persistence/notes.h"
#include "node/data/persistence/scrub.h"
#include "node/data/replication/group/flow.h"
#include "node/operator/admin/info.h"
#include "node/operator/config/config.h"
#include "shard/base/memory/budget.h"
#include "shard/base/steady.h"
#include "shard/db/reserved.h"
#include "shard/rt/cipher.h"

#define LEASE_SECONDS_MAX 86400u
/* The agent treats a restore as running for this long after moonctl last reported it. */
#define RESTORING_NS (UINT64_C(120) * 1000000000)
#define ERR_LEASES "TRYAGAIN too many backups hold this node's WAL"

/* Parses all arguments as numbers, at most `max`. Returns false after replying with an error. */
static bool take_numbers(struct call *c, uint64_t *out, uint32_t max)
{
    bool ok = c->argc - 1 <= max;
    for (uint32_t i = 1; ok && i < c->argc; i++)
        ok = num_parse_u64(c->argv[i], &out[i - 1]) && out[i - 1] <= INT64_MAX;
    if (!ok) reply_error(c->reply, ERR_NOT_INT);
    return ok;
}

/* ---- BACKUP.STATE since [ANYWAY] */

static _Atomic uint64_t backups_noted;

struct shard_state {
    uint64_t lsn, keys;
    int64_t woke_us;
    int64_t newest_us; /* The timestamp of the shard's newest WAL frame. */
    bool is_ahead;     /* That is in the future, because the clock stepped back a little. */
};
struct question {
    int64_t since_us, asked_us;
    bool anyway; /* Answer even if this node has not heard from its cluster. */
};

static void report_state(struct worker *w, struct everywhere *ask, void *question)
{
    struct shard *s = &w->shard;
    struct shard_state state = {.lsn = 0};
    (void)question;
    if (s->journal != NULL) {
        shard_end_iteration(s);
        state.lsn = journal_lsn(s->journal);
        state.woke_us = journal_recovered_us(s->journal);
        state.newest_us = journal_newest_us(s->journal);
        state.is_ahead = state.newest_us > steady_stamp_now();
        /* A power failure that took frames which a backup has seen would count as a rollback. */
        if (journal_durable_lsn(s->journal) < state.lsn) journal_sync_now(s->journal);
    }
    for (uint32_t db = 0; db < (config.databases > RESERVED_DB ? DATABASES_MAX : RESERVED_DB); db++)
        state.keys += db_count(s->ks, (uint8_t)db);
    buf_add(worker_answer_out(w, ask), &state, sizeof state);
    worker_answer_on_commit(w, ask, state.lsn);
}

static void reply_text(struct reply *r, const char *name, struct buf *text)
{
    reply_bulk_text(r, name);
    reply_bulk(r, buf_bytes(text));
    buf_free(text);
}

static void reply_times(struct reply *r, const struct question *q, int64_t until_us)
{
    struct buf lines = {.tag = MEM_NODE};
    struct steady_report clock = steady_describe(q->since_us, &lines);
    const struct tenure former = timeline_former_tenure();
    int64_t from_us = timeline_whole_since_us();
    reply_pair_i64(r, "from",
                   from_us == INT64_MAX      ? until_us
                   : from_us > clock.from_us ? from_us
                                             : clock.from_us);
    reply_pair_i64(r, "copied", note_get(NOTE_COPIED));
    reply_pair_i64(r, "until", until_us);
    reply_pair_i64(r, "led", timeline_led_until_us());
    reply_pair_i64(r, "promoted", former.promoted_us);
    reply_pair_i64(r, "demoted", former.demoted_us);
    reply_pair_i64(r, "async", timeline_async_until_us());
    reply_pair_i64(r, "step", clock.step_us);
    reply_pair_i64(r, "step-by", clock.step_by_us);
    reply_text(r, "clock", &lines);
}

static void reply_progress(struct reply *r, const char *name, bool committed)
{
    reply_bulk_text(r, name);
    reply_array(r, node.shards);
    for (uint32_t i = 0; i < node.shards; i++)
        reply_i64(r, (int64_t)flow_progress(i, committed));
}

static void reply_state(struct reply *r, struct journal_set *set, const struct question *q,
                        const struct bytes *parts, uint32_t count)
{
    const struct worker *w = worker_self();
    struct buf manifest = {.tag = MEM_NODE}, history = {.tag = MEM_NODE},
               origin = {.tag = MEM_NODE}, ancestry = {.tag = MEM_NODE};
    struct shard_state state = {.woke_us = 0};
    int64_t until_us = q->asked_us, keys = 0, newest_us = 0;
    journal_outline(set, &manifest, &history);
    for (size_t i = 0; w->map != NULL && i < sizeof w->map->cluster_id.bytes; i++)
        buf_addf(&origin, "%02x", w->map->cluster_id.bytes[i]);
    reply_map(r, 25);
    reply_bulk_text(r, "ends");
    reply_array(r, count);
    for (uint32_t i = 0; i < count; i++) {
        memcpy(&state, parts[i].data, sizeof state);
        reply_i64(r, (int64_t)state.lsn);
        keys += (int64_t)state.keys;
        if (state.is_ahead && state.newest_us > until_us) until_us = state.newest_us;
        if (state.newest_us > newest_us) newest_us = state.newest_us;
    }
    reply_pair_i64(r, "office", (int64_t)flow_office());
    reply_progress(r, "written", false);
    reply_progress(r, "committed", true);
    reply_times(r, q, until_us);
    reply_pair_i64(r, "woke", state.woke_us);
    reply_pair_i64(r, "keys", keys);
    reply_pair_i64(r, "paused", node.shared.paused);
    reply_pair_i64(r, "undecided", !across.is_settled() || rules_state.stage != RULES_SETTLED);
    reply_pair_i64(r, "backups", (int64_t)backups_noted);
    reply_text(r, "origin", &origin);
    lives_describe(newest_us, &ancestry);
    reply_text(r, "ancestry", &ancestry);
    reply_pair_i64(r, "recovered", flow_has_led_recovery());
    reply_text(r, "manifest", &manifest);
    reply_text(r, "history", &history);
    reply_bulk_text(r, "slots");
    timeline_reply(w, r, q->since_us);
}

static void join_state(struct call *c, void *question, const struct bytes *parts, uint32_t count)
{
    const struct question *q = question;
    struct journal_set *set = backup_enter_log(worker_self());
    if (set == NULL)
        reply_error(c->reply, ERR_BACKUP_NO_LOG);
    else if (timeline_whole_since_us() == INT64_MAX &&
             (!q->anyway || node.load.syncs || note_get(NOTE_COPIED) == INT64_MAX))
        reply_error(
            c->reply,
            "LOADING the node is copying its primary, or has not heard from its cluster yet");
    else if (node.shared.refusing != 0)
        reply_error(c->reply,
                    "MISCONF the node cannot write its WAL, which may lack the newest changes");
    else
        reply_state(c->reply, set, q, parts, count);
    if (set != NULL) backup_leave_log();
    mem_free(MEM_NODE, question, sizeof(struct question));
}

static void run_state(struct call *c)
{
    int64_t since_us;
    if (!num_parse_i64(c->argv[1], &since_us) || since_us < 0) {
        reply_error(c->reply, ERR_NOT_INT);
        return;
    }
    if (c->argc > 2 && (c->argc > 3 || !bytes_is(c->argv[2], "ANYWAY"))) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    struct question *q = mem_alloc(MEM_NODE, sizeof *q);
    *q = (struct question){
        .since_us = since_us, .asked_us = steady_stamp_now(), .anyway = c->argc > 2};
    worker_ask_all(c, report_state, join_state, q);
}

/* ---- BACKUP.HOLD token seconds [generation lsn …] */

static void run_hold(struct call *c)
{
    uint64_t words[3 + SHARDS_MAX] = {0};
    if (!take_numbers(c, words, COUNT_OF(words))) return;
    if (words[1] > LEASE_SECONDS_MAX || words[2] > UINT32_MAX) {
        reply_error(c->reply,
                    "ERR seconds must be at most 86400, and the generation must fit in 32 bits");
        return;
    }
    struct log_hold from = {.generation = (uint32_t)words[2]};
    memcpy(from.lsn, words + 3, sizeof from.lsn);
    struct journal_set *set = backup_enter_log(worker_self());
    if (set == NULL) {
        reply_error(c->reply, ERR_BACKUP_NO_LOG);
        return;
    }
    if (journal_lease(set, words[0], (uint32_t)words[1], c->argc > 3 ? &from : NULL))
        reply_ok(c->reply);
    else
        reply_error(c->reply, ERR_LEASES);
    backup_leave_log();
}

/* ---- BACKUP.READ generation shard from to until */

static void run_read(struct call *c)
{
    uint64_t words[5];
    if (!take_numbers(c, words, COUNT_OF(words))) return;
    const struct log_range range = {.generation = (uint32_t)words[0],
                                    .log = (uint16_t)words[1],
                                    .from = words[2],
                                    .to = words[3]};
    if (words[0] > UINT32_MAX || words[1] >= SHARDS_MAX)
        reply_error(c->reply, "ERR there is no such generation or shard: BACKUP.STATE names them");
    else
        backup_read(c, &range, (int64_t)words[4]);
}

/* ---- BACKUP.NOTE backup archived [PROVEN | DISPROVEN | GAP | DAMAGE | RESTORING number] */

static _Atomic uint64_t restoring_until_ns;

uint32_t backup_vitals_flags(const struct topo_id *me)
{
    (void)me;
    return clock_mono_ns(&clock_real) < restoring_until_ns ? VITALS_RESTORING : 0;
}

static bool take_event(struct call *c)
{
    static const struct {
        const char *word;
        enum note note;
    } events[] = {{"PROVEN", NOTE_PROVEN}, {"DISPROVEN", NOTE_DISPROVEN}, {"GAP", NOTE_GAP}};
    int64_t number;
    for (size_t i = 0; i < COUNT_OF(events) && c->argc == 4; i++) {
        if (!bytes_is(c->argv[3], events[i].word)) continue;
        note_set(events[i].note, steady_stamp_now());
        return true;
    }
    if (c->argc == 4 && bytes_is(c->argv[3], "DAMAGE")) {
        scrub_now();
        return true;
    }
    if (c->argc != 5 || !bytes_is(c->argv[3], "RESTORING") || !num_parse_i64(c->argv[4], &number))
        return false;
    note_set(NOTE_RESTORING, number);
    restoring_until_ns = number == 0 ? 0 : clock_mono_ns(&clock_real) + RESTORING_NS;
    return true;
}

static void run_note(struct call *c)
{
    int64_t us[2], lead_us = steady_recall().lead_us;
    for (uint32_t i = 0; i < COUNT_OF(us); i++) {
        if (num_parse_i64(c->argv[1 + i], &us[i]) && us[i] >= 0 && us[i] < INT64_MAX / 2) continue;
        reply_error(c->reply, ERR_NOT_INT);
        return;
    }
    if (c->argc > 3 && !take_event(c)) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    if (us[0] > 0) note_set(NOTE_BACKUP, us[0] + lead_us);
    if (us[1] > 0) note_set(NOTE_ARCHIVED, us[1] + lead_us);
    backups_noted += us[0] > 0 && us[1] == 0;
    reply_ok(c->reply);
}

/* ---- BACKUP.SEAL text */

static void run_seal(struct call *c)
{
    struct buf sealed = {.tag = MEM_REPLY};
    if (!cipher_writes())
        reply_null(c->reply);
    else if (cipher_seal(&sealed, c->argv[1]))
        reply_bulk(c->reply, buf_bytes(&sealed));
    else
        reply_error(c->reply, ERR_BUDGET);
    buf_free(&sealed);
}

static void report_age(struct info_writer *w, const char *name, enum note note)
{
    int64_t us = note_get(note), age_s = (steady_stamp_now() - us) / 1000000;
    info_i64(w, name, us == 0 ? -1 : age_s < 0 ? 0 : age_s);
}

void backup_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    report_age(w, "backup_age_seconds", NOTE_BACKUP);
    report_age(w, "backup_archive_age_seconds", NOTE_ARCHIVED);
    report_age(w, "backup_archive_gap_age_seconds", NOTE_GAP);
    report_age(w, "backup_proven_age_seconds", NOTE_PROVEN);
    info_i64(w, "backup_proof_failed", note_get(NOTE_DISPROVEN) > note_get(NOTE_PROVEN));
    info_i64(w, "backup_unfinished_restore", note_get(NOTE_RESTORING));
}

// clang-format off
#define OF_BACKUP .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN
#define ASKS .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI | CMD_STALE, .spread = SPREAD_CONN, .rights = NEEDS_CAPTURE, OF_BACKUP
static const struct cmd_spec rows[] = {
    {.name = "BACKUP.STATE", .run_conn = run_state, .arity = -2, ASKS, .complexity = "O(N), N the shards", .tips = "nondeterministic_output",
     .summary = "Returns where this node's WALs end, and which slots it has owned.", .syntax = "since-microseconds [ANYWAY]"},
    {.name = "BACKUP.HOLD", .run_conn = run_hold, .arity = -3, ASKS, .complexity = "O(1)",
     .summary = "Retains the WAL for a running backup.", .syntax = "token seconds [generation lsn [lsn ...]]"},
    {.name = "BACKUP.READ", .run_conn = run_read, .arity = 6, ASKS, .complexity = "O(N), N the bytes, on a thread of its own",
     .summary = "Returns frames of the WAL as they are on disk.", .syntax = "generation shard from to until-microseconds"},
    {.name = "BACKUP.NOTE", .run_conn = run_note, .arity = -3, ASKS, .complexity = "O(1)",
     .summary = "Records the times of the last backup and of the archive, for INFO and the metrics.", .syntax = "backup-microseconds archive-microseconds [PROVEN | DISPROVEN | GAP | DAMAGE | RESTORING number]"},
    {.name = "BACKUP.DIGEST", .run_conn = backup_run_digest, .arity = -2, ASKS, .complexity = "O(N), N the size of the data, in the background", .tips = "nondeterministic_output",
     .summary = "Computes a checksum of all keys as of one moment, for a trial restore.", .syntax = "<START [WHOLE] | GET stamp>"},
    {.name = "BACKUP.SEAL", .run_conn = run_seal, .arity = 2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI | CMD_STALE | CMD_SKIP_SLOWLOG, .spread = SPREAD_CONN, .rights = NEEDS_CAPTURE,
     OF_BACKUP, .complexity = "O(N), N the bytes", .tips = "nondeterministic_output", .summary = "Encrypts the users or settings of a backup with the key of encryption at rest.", .syntax = "text"},
    {.name = "BACKUP.APPLY", .run = backup_run_apply, .arity = -4, .flags = CMD_WRITE | CMD_DENYOOM | CMD_ADMIN | CMD_NOSCRIPT, .keys = {1, 1, 1}, .spread = SPREAD_KEY,
     .key_flags = KEY_RW | KEY_UPDATE, OF_BACKUP, .proxy = VIA_SLOT, .rights = NEEDS_RETAIN, .complexity = "O(N), N the size of the change",
     .summary = "Applies a WAL record of another node that no other command can express.", .syntax = "key engine opcode [argument [argument ...]]"},
    {.name = "BACKUP.HORIZON", .run = backup_run_horizon, .arity = -3, .flags = CMD_WRITE | CMD_ADMIN | CMD_NOSCRIPT, .spread = SPREAD_EVERY_OK,
     OF_BACKUP, .temporal = HISTORY_NONE, .rights = NEEDS_RETAIN, .complexity = "O(N), N the rules",
     .summary = "Sets the time from which a retention rule has history, for a restore.", .syntax = "prefix unix-time-milliseconds [index]"},
};
// clang-format on

const struct cmd_table backup_cmds = {.rows = rows, .count = COUNT_OF(rows)};
