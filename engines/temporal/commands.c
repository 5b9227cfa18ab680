/* TEMPORAL.RETAIN, RULES, GET and HISTORY, and the table of commands. */
#include "engines/temporal/history_priv.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/veto.h"
#include "shard/base/scope.h"
#include "shard/exec/running.h"
#include "shard/types/timed.h"

#define UNCOUNTED_BYTES (64 << 10) /* A small value is never refused. */

const char *temporal_retain_fault(struct bytes prefix, struct bytes ms, int64_t *ms_out)
{
    if (!num_parse_i64(ms, ms_out) || *ms_out < 0 || *ms_out > TEMPORAL_RETAIN_MS_MAX)
        return "ERR the retention is a number of milliseconds, up to 100 years; 0 removes the rule";
    if (*ms_out > 0 && prefix.len > 0 && prefix.data[prefix.len - 1] == '*')
        return "ERR a prefix is no pattern: leave out the final *; \"\" means all keys";
    return NULL;
}

const char *temporal_removal_fault(const struct shard *s, uint8_t db, struct bytes prefix)
{
    for (const struct rule *r = history_of(s)->rules; r != NULL; r = r->next)
        if (r->db == db && r->index.data != NULL && bytes_equal(r->prefix, prefix))
            return "ERR the rule of this prefix belongs to an index, which needs the history: "
                   "TEMPORAL.RULES names the index, and FT.DROPINDEX removes it with its rule";
    return NULL;
}

static void run_retain(struct exec *x)
{
    struct history *h = history_of(x->shard);
    struct rule r = {.prefix = x->argv[1], .db = x->key.db};
    const char *error = temporal_retain_fault(r.prefix, x->argv[2], &r.retain_ms);
    bool is_new = *rules_find(h, &r) == NULL;
    if (error == NULL && is_new && r.retain_ms == 0)
        error = temporal_removal_fault(x->shard, r.db, r.prefix);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    if (is_new && r.retain_ms > 0 && !temporal_rules_fit(x, scope_of(r.prefix), &r.prefix, 1))
        return;
    /* Every shard would log the removal of a rule that cannot exist, however long its prefix. */
    if (!is_new || r.prefix.len <= TEMPORAL_PREFIX_BYTES_MAX) rules_change(x, r);
    reply_ok(x->reply);
}

static void run_rules(struct exec *x)
{
    struct history *h = history_of(x->shard);
    struct reply_later later = reply_later(x->reply, '*');
    int64_t count = 0;
    struct bytes scope = x->access & ACCESS_SCOPED ? x->argv[1] : BYTES_LIT("");
    rules_advance(h);
    for (const struct rule *r = h->rules; r != NULL; r = r->next) {
        if (r->db != x->key.db || !scope_holds(scope, r->prefix)) continue;
        count++;
        reply_map(x->reply, 4);
        reply_bulk_text(x->reply, "prefix");
        reply_bulk(x->reply, exec_shown(x, r->prefix));
        reply_bulk_text(x->reply, "retain_ms");
        reply_i64(x->reply, r->retain_ms);
        reply_bulk_text(x->reply, "horizon_ms");
        reply_i64(x->reply, r->horizon_ms);
        reply_bulk_text(x->reply, "index");
        if (r->index.data != NULL)
            reply_bulk(x->reply, exec_shown(x, r->index));
        else
            reply_null(x->reply);
    }
    reply_later_done(x->reply, later, count);
}

/* Switches to the key's shard, and checks that its history reaches back to *from_ms; -1 becomes the
 * horizon. Returns false after an error reply. */
static bool reaches(struct exec *x, const struct db_key *key, int64_t *from_ms)
{
    /* Peeking at the key also makes the reply wait for the WAL, as for any read. */
    (void)exec_peek(x, key);
    struct history *h = history_of(x->shard);
    rules_advance(h);
    int64_t horizon_ms = rules_horizon(h, key);
    if (horizon_ms == NEVER) {
        reply_error(x->reply, "ERR no history is retained for this key: start it with "
                              "TEMPORAL.RETAIN prefix milliseconds");
        return false;
    }
    if (slot_horizon(h, key->slot) > horizon_ms) horizon_ms = slot_horizon(h, key->slot);
    if (*from_ms < 0) *from_ms = horizon_ms;
    if (*from_ms >= horizon_ms && horizon_ms != NEVER) return true;
    struct buf why = {.tag = MEM_EXEC};
    temporal_explain_horizon(&why, *from_ms, horizon_ms);
    reply_errorf(x->reply, "%.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
    return false;
}

/* Counts the value ahead of its growth, because other shards weigh the node meanwhile. */
static bool may_grow(void *value, int64_t grown)
{
    struct past_value *v = value;
    if (grown <= v->work_bytes + UNCOUNTED_BYTES) return true;
    int64_t more = grown + WORK_STEP_BYTES - v->work_bytes;
    if (account_must_stop(v->tenant, (size_t)grown) || !account_takes_work(0, (size_t)more))
        return false;
    budget_count_as_work(more);
    v->work_bytes += more;
    return true;
}

void temporal_free(struct exec *x, struct past_value *v)
{
    if (v->record != NULL) exec_free_record(x, v->record);
    if (v->work_bytes != 0) budget_count_as_work(-v->work_bytes);
    *v = (struct past_value){0};
}

static bool rebuild(struct exec *x, const struct db_key *key, int64_t at_ms, struct past_value *v)
{
    *v = (struct past_value){.tenant =
                                 x->access & ACCESS_SCOPED ? work_memory_for(key->name).tenant : 0};
    uint64_t limit_ms =
        x->access & ACCESS_SCOPED ? running_tenant_limit_ms(x->shard, scope_of(key->name)) : 0;
    uint64_t until_ns = limit_ms != 0 ? clock_mono_ns(&clock_real) + limit_ms * 1000000 : 0;
    allowance_begin(may_grow, v);
    bool ok = temporal_copy(x->shard, key, at_ms, until_ns, &v->record);
    if (!ok && until_ns != 0 && clock_mono_ns(&clock_real) > until_ns)
        reply_error(x->reply,
                    "ERR replaying the changes of this key takes longer than busy-reply-threshold: "
                    "ask for another time, or have it read from outside the workspace");
    else if (!ok && allowance_is_spent())
        reply_error(x->reply, ERR_BUDGET);
    else if (!ok)
        exec_reply_nomem(x);
    (void)allowance_end();
    if (!ok || (v->record != NULL && !temporal_outlives(v->record, at_ms))) temporal_free(x, v);
    return ok;
}

bool temporal_read(struct exec *x, struct bytes name, int64_t at_ms, struct past_value *out)
{
    struct db_key key = exec_key(x, name);
    struct buf why = {.tag = MEM_EXEC};
    (void)exec_peek(x, &key); /* Naming the key routes the command to its shard. */
    if (temporal_is_ambiguous(x->shard, at_ms, &why)) {
        reply_errorf(x->reply, "%.*s", (int)why.len, (const char *)why.data);
        buf_free(&why);
        return false;
    }
    if (!reaches(x, &key, &at_ms)) return false;
    int64_t now_ms = temporal_now_ms(x->shard);
    return rebuild(x, &key, at_ms < now_ms ? at_ms : now_ms, out);
}

bool temporal_outlives(struct record *r, int64_t at_ms)
{
    if (!record_is_due(r, at_ms)) return true;
    if (record_expired(r, at_ms)) return false;
    (void)timed_drop_due(r, at_ms, UINT64_MAX);
    return value_len(r) > 0;
}

static void run_get(struct exec *x)
{
    bool dump = x->argc == 5 && bytes_is(x->argv[4], "DUMP");
    struct past_value v;
    int64_t at_ms;
    if (!bytes_is(x->argv[2], "AS_OF") || (x->argc > 4 && !dump)) {
        reply_error(x->reply,
                    "ERR syntax error: write TEMPORAL.GET key AS_OF unix-time-milliseconds [DUMP]");
        return;
    }
    if (!exec_arg_range(x, 3, 0, INT64_MAX, ERR_AS_OF, &at_ms) ||
        !temporal_read(x, x->argv[1], at_ms, &v))
        return;
    if (v.record == NULL)
        reply_null(x->reply);
    else
        history_reply_value(x, v.record, dump);
    temporal_free(x, &v);
}

/* ---- TEMPORAL.HISTORY */

struct range {
    int64_t from_ms, to_ms, count;
    bool reversed;
};

static bool read_range(struct exec *x, struct range *r)
{
    static const char usage[] = "ERR syntax error: write TEMPORAL.HISTORY key [FROM unix-ms] [TO "
                                "unix-ms] [COUNT count] [REV]";
    for (uint32_t i = 2; i < x->argc; i++) {
        int64_t *number = bytes_is(x->argv[i], "FROM")    ? &r->from_ms
                          : bytes_is(x->argv[i], "TO")    ? &r->to_ms
                          : bytes_is(x->argv[i], "COUNT") ? &r->count
                                                          : NULL;
        if (bytes_is(x->argv[i], "REV")) {
            r->reversed = true;
        } else if (number == NULL || ++i == x->argc || !num_parse_i64(x->argv[i], number) ||
                   *number < 0) {
            reply_error(x->reply, usage);
            return false;
        }
    }
    return true;
}

struct rows {
    struct engine_commands commands;
    struct reply *out;
    int64_t time_ms, count;
};

static void reply_command(struct engine_commands *to, const struct bytes *words, uint32_t count)
{
    struct rows *rows = container_of(to, struct rows, commands);
    reply_array(rows->out, count);
    reply_i64(rows->out, rows->time_ms);
    for (uint32_t i = 0; i < count; i++)
        if (i != 1) reply_bulk(rows->out, words[i]);
    rows->count++;
}

/* Replies with an engine's effect as the equivalent commands. Returns their number, or 0 if the
 * entry is not an engine's effect. */
static int64_t reply_as_commands(struct reply *out, const struct entry *e)
{
    struct rows rows = {{.add = reply_command, .exact = true}, out, e->time_ms, 0};
    struct bytes id, effect;
    uint32_t at = 0;
    if (e->opcode != OP_EFFECT || !entry_next_arg(e, &at, &id) || !entry_next_arg(e, &at, &effect))
        return 0;
    const struct engine_type *type = id.len == 1 ? engine_type_by_id(id.data[0]) : NULL;
    if (type == NULL || type->as_commands == NULL || type->as_commands(effect, &rows.commands))
        return rows.count;
    /* History is only displayed, never replayed, so an inexact translation will do: a sample that
     * feeds compaction rules is shown as TS.ADD. */
    rows.commands.exact = false;
    (void)type->as_commands(effect, &rows.commands);
    return rows.count;
}

static void reply_entry(struct reply *out, const struct entry *e)
{
    static const char *const names[UINT8_MAX + 1] = {
#define X(number, name) [number] = #name,
#include "shard/exec/opcode.def"
#undef X
    };
    struct bytes arg;
    int64_t argc = 0;
    for (uint32_t at = 0; entry_next_arg(e, &at, &arg);)
        argc++;
    reply_array(out, 2 + argc);
    reply_i64(out, e->time_ms);
    reply_bulk_text(out, names[e->opcode] != NULL ? names[e->opcode] : "UNKNOWN");
    for (uint32_t at = 0; entry_next_arg(e, &at, &arg);)
        reply_bulk(out, arg);
}

#define TEXT_BYTES_MAX 6u /* One byte of an engine's effect is shown as up to so many. */

static void run_history(struct exec *x)
{
    struct range r = {.from_ms = -1, .to_ms = INT64_MAX, .count = INT64_MAX};
    struct db_key key = exec_key(x, x->argv[1]);
    if (!read_range(x, &r) || !reaches(x, &key, &r.from_ms) || !reaches(x, &key, &r.to_ms)) return;
    const struct chain *c = chain_find(history_of(x->shard), &key);
    uint32_t low = c != NULL ? chain_after(c, r.from_ms - 1) : 0;
    uint32_t high = c != NULL ? chain_after(c, r.to_ms) : 0;
    struct reply_later later = reply_later(x->reply, '*');
    int64_t count = 0;
    while (low < high && count < r.count) {
        const struct entry *e = c->entries[r.reversed ? --high : low++];
        if (e->flags & (ENTRY_IMAGE | ENTRY_UNDO)) continue;
        if (e->opcode == OP_EFFECT &&
            !veto_would_grant(MEM_EXEC, (size_t)TEXT_BYTES_MAX * e->args_bytes)) {
            exec_reply_nomem(x);
            return;
        }
        int64_t commands = reply_as_commands(x->reply, e);
        if (commands == 0) reply_entry(x->reply, e);
        count += commands > 0 ? commands : 1;
    }
    reply_later_done(x->reply, later, count);
}

// clang-format off
#define OF_TEMPORAL .group = "temporal", .since = "1.0.0"
#define READS_KEY .flags = CMD_READONLY, .keys = {1, 1, 1}, .key_flags = KEY_RO | KEY_ACCESS, .spread = SPREAD_KEY, OF_TEMPORAL
static const struct cmd_spec rows[] = {
    {.name = "TEMPORAL.GET", .run = run_get, .arity = -4, READS_KEY, .preset = PRESET_DATA, .txn = IN_TXN_REFUSED,
     .complexity = "O(N), N the size of the value", .summary = "Returns the value that a key had at a past time.",
     .syntax = "key AS_OF unix-time-milliseconds [DUMP]"},
    {.name = "TEMPORAL.HISTORY", .run = run_history, .arity = -2, READS_KEY, .preset = PRESET_DATA, .txn = IN_TXN_REFUSED,
     .complexity = "O(log N + M), N the changes retained, M those returned", .summary = "Returns the changes of a key with their times.",
     .syntax = "key [FROM unix-time-milliseconds] [TO unix-time-milliseconds] [COUNT count] [REV]"},
    {.name = "TEMPORAL.RETAIN", .run = run_retain, .arity = 3, .flags = CMD_WRITE | CMD_SHRINKS | CMD_NOSCRIPT, .acl = ACL_DANGEROUS,
     .spread = SPREAD_EVERY_OK, OF_TEMPORAL, .tips = "request_policy:all_shards response_policy:all_succeeded", .preset = PRESET_ADMIN, .workspace = IN_WS_FIRST, .proxy = VIA_CATALOG, .temporal = HISTORY_NONE, .rights = NEEDS_RETAIN,
     .complexity = "O(N), N the rules", .summary = "Sets how long the history of keys with a prefix is kept.", .syntax = "prefix milliseconds"},
    {.name = "TEMPORAL.RULES", .run = run_rules, .arity = 1, .flags = CMD_READONLY, .spread = SPREAD_FIRST, OF_TEMPORAL, .preset = PRESET_ADMIN, .workspace = IN_WS_SCOPED,
     .complexity = "O(N), N the rules", .summary = "Returns the retention rules of this database with their horizons.", .syntax = ""},
    {.name = "TEMPORAL.SNAPSHOT_AT", .run_conn = history_run_snapshot, .arity = -1, .flags = CMD_READONLY | CMD_NOSCRIPT | CMD_NO_MULTI,
     .spread = SPREAD_CONN, OF_TEMPORAL, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .complexity = "O(1)", .summary = "Returns a time that is after all earlier writes and before all later ones.", .syntax = ""},
};
// clang-format on
const struct cmd_table history_commands = {.rows = rows, .count = COUNT_OF(rows)};
