/* node/backup/commands.c: the command specs with which moonctl backs up and restores a node;
 * BACKUP.STATE, BACKUP.HOLD, BACKUP.SEAL and BACKUP.NOTE; and the backup fields of INFO. They run on the
 * connection's worker. */
#include "node/commands.h"

#include "node/admin/info.h"
#include "node/backup/backup.h"
#include "node/persistence/notes.h"
#include "shard/base/budget.h"
#include "shard/rt/cipher.h"

#define LEASE_SECONDS_MAX 86400u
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

/* ---- BACKUP.STATE since */

struct shard_state {
    uint64_t lsn, keys;
    /* Timestamp of the shard's newest frame if that is in the future, because the clock was set
     * back. Otherwise 0. */
    int64_t ahead_us;
};
struct question {
    int64_t since_us, asked_us;
};

static void tell_state(struct worker *w, struct everywhere *ask, void *question)
{
    struct shard *s = &w->shard;
    struct shard_state state = {.lsn = 0};
    (void)question;
    if (s->journal != NULL) {
        shard_end_iteration(s);
        state.lsn = journal_lsn(s->journal);
        if (journal_newest_us(s->journal) > clock_wall_us(&clock_real))
            state.ahead_us = journal_newest_us(s->journal);
    }
    for (uint32_t db = 0; db < DATABASES_MAX; db++)
        state.keys += db_count(s->ks, (uint8_t)db);
    buf_add(worker_answer_out(w, ask), &state, sizeof state);
    worker_answer_on_commit(w, ask, state.lsn);
}

static void reply_number(struct reply *r, const char *name, int64_t value)
{
    reply_bulk_text(r, name);
    reply_i64(r, value);
}

static void reply_state(struct reply *r, struct journal_set *set, const struct question *q,
                        const struct bytes *parts, uint32_t count)
{
    struct buf manifest = {.tag = MEM_NODE}, history = {.tag = MEM_NODE};
    int64_t until_us = q->asked_us, keys = 0;
    journal_outline(set, &manifest, &history);
    reply_map(r, 9);
    reply_bulk_text(r, "ends");
    reply_array(r, count);
    for (uint32_t i = 0; i < count; i++) {
        struct shard_state state;
        memcpy(&state, parts[i].data, sizeof state);
        reply_i64(r, (int64_t)state.lsn);
        keys += (int64_t)state.keys;
        if (state.ahead_us > until_us) until_us = state.ahead_us;
    }
    reply_number(r, "from", timeline_whole_since_us());
    reply_number(r, "copied", note_get(NOTE_COPIED));
    reply_number(r, "until", until_us);
    reply_number(r, "keys", keys);
    reply_number(r, "paused", node.shared.paused);
    reply_bulk_text(r, "manifest");
    reply_bulk(r, buf_bytes(&manifest));
    reply_bulk_text(r, "history");
    reply_bulk(r, buf_bytes(&history));
    reply_bulk_text(r, "slots");
    timeline_reply(r, q->since_us);
    buf_free(&manifest);
    buf_free(&history);
}

static void join_state(struct call *c, void *question, const struct bytes *parts, uint32_t count)
{
    struct journal_set *set = backup_enter_log(worker_self());
    if (set == NULL)
        reply_error(c->reply, ERR_BACKUP_NO_LOG);
    else if (timeline_whole_since_us() == INT64_MAX)
        reply_error(
            c->reply,
            "LOADING the node is copying its primary, or has not heard from its cluster yet");
    else if (node.shared.refusing != 0)
        reply_error(c->reply,
                    "MISCONF the node cannot write its WAL, which may lack the newest changes");
    else
        reply_state(c->reply, set, question, parts, count);
    if (set != NULL) backup_leave_log();
    mem_free(MEM_NODE, question, sizeof(struct question));
}

static void run_state(struct call *c)
{
    uint64_t since_us;
    if (!take_numbers(c, &since_us, 1)) return;
    struct question *q = mem_alloc(MEM_NODE, sizeof *q);
    *q = (struct question){.since_us = (int64_t)since_us, .asked_us = clock_wall_us(&clock_real)};
    worker_ask_all(c, tell_state, join_state, q);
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

/* ---- BACKUP.NOTE backup archived */

static void run_note(struct call *c)
{
    uint64_t us[2];
    if (!take_numbers(c, us, COUNT_OF(us))) return;
    if (us[0] > 0) note_set(NOTE_BACKUP, (int64_t)us[0]);
    if (us[1] > 0) note_set(NOTE_ARCHIVED, (int64_t)us[1]);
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

static void tell_age(struct info_writer *w, const char *name, enum note note)
{
    int64_t us = note_get(note), age_s = (clock_wall_us(&clock_real) - us) / 1000000;
    info_i64(w, name, us == 0 ? -1 : age_s < 0 ? 0 : age_s);
}

void backup_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    tell_age(w, "backup_age_seconds", NOTE_BACKUP);
    tell_age(w, "backup_archive_age_seconds", NOTE_ARCHIVED);
}

// clang-format off
#define OF_BACKUP .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN
#define ASKS .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI | CMD_STALE, .spread = SPREAD_CONN, .rights = NEEDS_CAPTURE, OF_BACKUP
static const struct cmd_spec rows[] = {
    {.name = "BACKUP.STATE", .run_conn = run_state, .arity = 2, ASKS, .complexity = "O(N), N the shards", .tips = "nondeterministic_output",
     .summary = "Returns where this node's WALs end, and which slots it has owned.", .syntax = "since-microseconds"},
    {.name = "BACKUP.HOLD", .run_conn = run_hold, .arity = -3, ASKS, .complexity = "O(1)",
     .summary = "Retains the WAL for a running backup.", .syntax = "token seconds [generation lsn [lsn ...]]"},
    {.name = "BACKUP.READ", .run_conn = run_read, .arity = 6, ASKS, .complexity = "O(N), N the bytes, on a thread of its own",
     .summary = "Returns frames of the WAL as they are on disk.", .syntax = "generation shard from to until-microseconds"},
    {.name = "BACKUP.NOTE", .run_conn = run_note, .arity = 3, ASKS, .complexity = "O(1)",
     .summary = "Records the times of the last backup and of the archive, for INFO and the metrics.", .syntax = "backup-microseconds archive-microseconds"},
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
