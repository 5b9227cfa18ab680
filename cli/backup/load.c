#include "cli/backup/load.h"

#include <unistd.h>

#include "cli/backup/store.h"
#include "cli/copy/definitions.h"
#include "cli/copy/replay.h"
#include "cli/output.h"
#include "shard/base/clock.h"
#include "shard/base/dead_name.h"
#include "shard/base/num.h"
#include "shard/base/scope.h"
#include "shard/rdb/types.h"

#define TURN_KEYS 2048u
#define TURN_BYTES (256u << 10)
#define LARGE_BYTES (1u << 20)
/* A key that expires later than this is assumed to outlast the restore. */
#define SOON_MS (INT64_C(86400) * 1000)

static int64_t now_ms(void)
{
    return clock_wall_us(&clock_real) / 1000;
}

static void find_own_rules(struct load *l, uint32_t db)
{
    const struct resp_value *rules =
        SINK_CALL(l->sink, l->sink->lanes, db, BYTES_LIT("TEMPORAL.RULES"));
    for (uint32_t i = 0; i < rules->count; i++) {
        struct bytes prefix = fields_get(&rules->items[i], "prefix")->text;
        l->kept_history |=
            bytes_has_prefix(prefix, l->prefix) || bytes_has_prefix(l->prefix, prefix);
    }
}

void load_begin(struct load *l)
{
    l->fields.tag = l->args.tag = l->expiries.tag = MEM_CONN;
    l->slot_horizon_ms = mem_zalloc(MEM_CONN, SLOT_COUNT * sizeof *l->slot_horizon_ms);
    l->begun_s = cli_now_s();
}

void load_free(struct load *l)
{
    buf_free(&l->fields);
    buf_free(&l->args);
    buf_free(&l->expiries);
    mem_free(MEM_CONN, l->slot_horizon_ms, SLOT_COUNT * sizeof *l->slot_horizon_ms);
}

/* ---- Loading one part of a backup */

static void report_of_crossing_rule(struct load *l, const struct snapshot *s)
{
    struct output_name source;
    l->has_crossing_rule = series_has_far_source(s->file.key, s->value, &source);
    if (l->has_crossing_rule)
        fprintf(
            stderr,
            "the series %s, and perhaps others, will refuse samples: a compaction rule leads "
            "to another slot. Remove it with TS.DELETERULE, and give both keys one {hash tag}\n",
            source.text);
}

static void keep_field(struct buf *fields, struct bytes field)
{
    buf_add(fields, &field.len, sizeof field.len);
    buf_add_bytes(fields, field);
}

static void take_key(struct load *l, const struct load_part *p, int64_t begun_ms)
{
    const struct snapshot *s = &p->snapshot;
    if (!bytes_has_prefix(s->file.key, l->prefix) || !selection_has(l->selection, s->file.key))
        return;
    uint16_t slot = slot_of_key(s->file.key);
    if (!slot_set_has(p->slots,
                      p->has_same_rules ? slot : slot_by_rules(&s->tag_rules, s->file.key)))
        return;
    selection_note_key(l->selection, s->file.db, s->file.key, l->is_dry);
    if (l->is_dry) {
        l->sent++;
        return;
    }
    int64_t expire_ms = s->file.expire_ms;
    /* A value whose elements expire vanishes with the last, so count it as a key that may expire. */
    if ((s->type >= RDB_HASH_TIMES_1 && s->type <= RDB_HASH_LISTPACK_TIMES) ||
        s->type == RDB_SET_TIMES)
        expire_ms = 0;
    if (expire_ms >= 0 && expire_ms < begun_ms + SOON_MS)
        buf_add(&l->expiries, &expire_ms, sizeof expire_ms);
    if (l->sink->members.cluster && !l->has_crossing_rule && strcmp(s->module, "TSDB-TYPE") == 0 &&
        scope_of(s->file.key).len == 0)
        report_of_crossing_rule(l, s);
    l->has_misnamed_letters |= dead_name_is_lost(&s->tag_rules, slot_rules(), s->file.key);
    /* A large value goes alone, because the target needs several times its size for a moment. */
    if (s->value.len > LARGE_BYTES) (void)sink_drain(l->sink);
    sink_load(l->sink, s, slot);
    if (s->value.len > LARGE_BYTES) (void)sink_drain(l->sink);
    if (++l->sent % 4096 != 0) return;
    double rate = (double)l->sent / (cli_now_s() - l->begun_s);
    if (l->expected > l->sent)
        cli_progress("%llu of about %llu keys restored, %.0f a second, %.0f s left",
                     (unsigned long long)l->sent, (unsigned long long)l->expected, rate,
                     (double)(l->expected - l->sent) / rate);
    else
        cli_progress("%llu keys restored, %.0f a second", (unsigned long long)l->sent, rate);
}

static void take_history(struct load *l, const struct wal_record *u, struct bytes field)
{
    int64_t ms;
    if (u->kind == HISTORY_SLOT && u->argc == 1 && num_parse_i64(u->args[0], &ms)) {
        if (ms == INT64_MAX) ms = now_ms();
        /* Keep the latest horizon: a slot that was migrating key by key is in two parts of the
         * backup. */
        if (ms > l->slot_horizon_ms[u->slot]) l->slot_horizon_ms[u->slot] = ms;
    }
    if (u->kind != HISTORY_ENTRY || u->argc != 2 || !bytes_has_prefix(u->args[0], l->prefix))
        return;
    (void)fwrite(&field.len, sizeof field.len, 1, l->spool);
    (void)fwrite(field.data, 1, field.len, l->spool);
}

/* Handles an engine's record from the snapshot. Every part of the backup has the same definitions,
 * so they are taken from the first. The horizons (earliest retained times) of retention rules may
 * differ between parts. */
static void take_record(struct load *l, struct bytes field, const struct slot_set *slots,
                        bool first)
{
    struct wal_record u;
    char scratch[40];
    if (!record_of_field(field, &l->args, &u)) {
        (void)peer_fail(&l->sink->entry, CLI_UNHEALTHY, NULL,
                        "a definition in the backup is malformed");
        return;
    }
    if (u.engine == ENGINE_HISTORY && u.slot < SLOT_COUNT && slot_set_has(slots, u.slot))
        take_history(l, &u, field);
    struct bytes name = definition_name(&u, scratch);
    bool is_rule = u.engine == ENGINE_HISTORY;
    if (name.data == NULL || (u.engine == ENGINE_WORKSPACE && u.kind == WORKSPACE_DROP)) return;
    if (is_rule && first && !l->kept_history && !l->owns_rules) find_own_rules(l, u.db);
    if (!bytes_has_prefix(name, l->prefix) ||
        (l->prefix.len > 0 && !l->of_workspace && !(is_rule && u.argc == 3)))
        return;
    if (l->merges && u.engine == ENGINE_WORKSPACE &&
        SINK_CALL(l->sink, l->sink->lanes, 0, BYTES_LIT("WS"), BYTES_LIT("INFO"), u.args[2])
                ->type != RESP_ERROR)
        return;
    if (first || is_rule) keep_field(&l->fields, field);
    if (first && u.engine == ENGINE_WORKSPACE) (void)definition_apply(l->sink, &u);
    l->definitions += first && !(is_rule && u.argc > 3);
}

static void take_library(struct load *l, struct bytes code)
{
    if (l->merges)
        (void)definition_call(
            l->sink, 0, (const struct bytes[]){BYTES_LIT("FUNCTION"), BYTES_LIT("LOAD"), code}, 3);
    else
        library_load(l->sink, code);
    l->definitions++;
}

/* Sends the next batch of keys from one part. Returns false at the part's end. Definitions precede
 * the keys, so the first call sees them all. */
static bool take_turn(struct load *l, struct load_part *p, int64_t begun_ms)
{
    struct snapshot *s = &p->snapshot;
    for (size_t keys = 0, bytes = 0; keys < TURN_KEYS && bytes < TURN_BYTES;) {
        enum rdb_what what = sink_is_ok(l->sink) ? snapshot_next(s) : RDB_BAD;
        if (what == RDB_BAD || what == RDB_END) return false;
        if (what == RDB_KEY) {
            if (keys == 0) p->has_same_rules = tag_rules_equal(&s->tag_rules, slot_rules());
            take_key(l, p, begun_ms);
            keys++;
            bytes += s->value.len;
        }
        if (l->is_dry || selection_is_some(l->selection)) continue;
        if (what == RDB_ABOUT && bytes_is(s->file.key, RDB_TAG_RULES) && p->is_first &&
            !l->merges && l->prefix.len == 0 && l->sink->members.cluster)
            tag_rules_bring(&l->sink->entry, &s->tag_rules);
        if (what == RDB_ABOUT && bytes_is(s->file.key, RECORD_FIELD))
            take_record(l, s->file.value, p->slots, p->is_first);
        if (what == RDB_FUNCTIONS && p->is_first && l->prefix.len == 0)
            take_library(l, s->file.value);
    }
    return true;
}

static void go_back(struct load *l, const struct load *then, off_t spooled)
{
    l->sent = then->sent;
    l->definitions = then->definitions;
    l->has_part = then->has_part;
    l->fields.len = then->fields.len;
    l->expiries.len = then->expiries.len;
    if (fseeko(l->spool, spooled, SEEK_SET) != 0 || ftruncate(fileno(l->spool), spooled) != 0)
        l->sink->may_pass =
            peer_fail(&l->sink->entry, CLI_FAILED, NULL, "the working folder cannot be written");
}

void load_start_over(struct load *l)
{
    go_back(l, &(struct load){.sent = 0}, 0);
}

void load_parts(struct load *l, struct load_part *parts, size_t count)
{
    const struct load then = *l;
    off_t spooled = ftello(l->spool);
    int64_t begun_ms = now_ms();
    for (struct load_part *p = parts; p < parts + count; p++) {
        p->is_first = !l->has_part;
        l->has_part = true;
        p->is_open = snapshot_open(&p->snapshot, p->scratch, NULL);
        /* Skip the checksum: the bytes come through a Unix socket, from a WAL that was already
         * verified. */
        p->snapshot.in.sums = false;
    }
    for (bool goes_on = true; goes_on; l->tick(l->tick_ctx)) {
        goes_on = false;
        for (struct load_part *p = parts; p < parts + count; p++)
            goes_on |= p->is_open = p->is_open && take_turn(l, p, begun_ms);
    }
    for (struct load_part *p = parts; p < parts + count; p++)
        snapshot_close(&p->snapshot);
    if (!sink_drain(l->sink)) go_back(l, &then, spooled);
}

/* ---- Definitions and history, which follow the keys */

static bool next_record(struct load *l, size_t *at, struct wal_record *out)
{
    size_t len;
    if (*at == l->fields.len) return false;
    memcpy(&len, l->fields.data + *at, sizeof len);
    *at += sizeof len + len;
    return record_of_field(bytes_view(l->fields.data + *at - len, len), &l->args, out);
}

/* A slot's horizon (the start of its usable history) applies to all its keys. When only a prefix is
 * restored, it would hide the history of other prefixes, so the restored rules get the latest slot
 * horizon instead. */
static bool restores_slot_horizons(const struct load *l)
{
    return l->prefix.len == 0;
}

static int64_t latest_slot_horizon(const struct load *l)
{
    int64_t latest_ms = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (l->slot_horizon_ms[slot] > latest_ms) latest_ms = l->slot_horizon_ms[slot];
    return latest_ms;
}

/* Sends each slot's history horizon. A command is routed to a slot only by a key, so numbers are
 * tried as key names until every slot has been hit. */
static void send_slot_horizons(struct load *l)
{
    uint32_t left = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        left += l->slot_horizon_ms[slot] != 0;
    for (int64_t number = 0; left > 0; number++) {
        struct bytes key = NUMBER(number);
        int64_t *ms = &l->slot_horizon_ms[slot_of_key(key)];
        if (*ms == 0) continue;
        const struct bytes args[] = {key, NUMBER(*ms)};
        sink_apply(l->sink,
                   &(struct wal_record){
                       .engine = ENGINE_HISTORY, .kind = HISTORY_SLOT, .args = args, .argc = 2});
        *ms = 0;
        left--;
    }
}

/* Returns the start of a retention rule's history: the latest one among all parts of the backup. */
static int64_t horizon_of(const struct load *l, const struct wal_record *rule)
{
    struct load other = {.fields = l->fields, .args.tag = MEM_CONN};
    int64_t latest_ms = restores_slot_horizons(l) ? 0 : latest_slot_horizon(l), ms;
    struct wal_record u;
    for (size_t at = 0; next_record(&other, &at, &u);)
        if (u.engine == ENGINE_HISTORY && u.db == rule->db && u.argc == rule->argc &&
            bytes_equal(u.args[0], rule->args[0]) &&
            (u.argc == 3 || bytes_equal(u.args[3], rule->args[3])) &&
            num_parse_i64(u.args[2], &ms) && ms > latest_ms)
            latest_ms = ms;
    buf_free(&other.args);
    return latest_ms;
}

static void set_horizon(struct load *l, const struct wal_record *u)
{
    const struct bytes words[] = {BYTES_LIT("BACKUP.HORIZON"), u->args[0], NUMBER(horizon_of(l, u)),
                                  u->args[u->argc - 1]};
    EACH_LANE (lane, l->sink) {
        sink_send_to(l->sink, lane, u->db, words, u->argc > 3 ? 4 : 3);
    }
}

/* Sends the spooled history entries. With `forgets`, it instead deletes what an earlier attempt
 * sent, because an entry cannot be applied twice. */
static void send_history(struct load *l, bool forgets)
{
    struct buf field = {.tag = MEM_CONN};
    struct wal_record u;
    bool written = fflush(l->spool) == 0 && !ferror(l->spool);
    rewind(l->spool);
    l->entries = 0;
    for (size_t len; written && sink_is_ok(l->sink) && fread(&len, sizeof len, 1, l->spool) == 1;
         l->entries++) {
        written = fread(buf_room(&field, len), 1, len, l->spool) == len &&
                  record_of_field(bytes_view(field.data, len), &l->args, &u);
        if (forgets) u.kind = HISTORY_FORGET, u.argc = 1;
        if (written) sink_apply(l->sink, &u);
        if (l->entries % 1024 == 0) l->tick(l->tick_ctx);
        if (l->entries % 1024 == 0)
            cli_progress("%llu entries of history restored", (unsigned long long)l->entries);
    }
    if (!written)
        (void)peer_fail(&l->sink->entry, CLI_FAILED, "--work-dir chooses another disk.",
                        "the history does not fit into the working folder");
    buf_free(&field);
}

static void await_index(struct load *l, const struct wal_record *u)
{
    while (sink_is_ok(l->sink) && !cli_interrupted) {
        const struct resp_value *busy =
            fields_get(SINK_CALL(l->sink, l->sink->lanes, u->db, BYTES_LIT("FT.INFO"), u->args[1]),
                       "indexing");
        if (busy->integer == 0 && busy->number == 0 && !bytes_is(busy->text, "1")) return;
        cli_progress("the index %s is being built", output_name(u->args[1]).text);
        l->tick(l->tick_ctx);
        cli_sleep(0.02);
    }
}

/* For --merge: handles a WAL record that would otherwise change a definition that the target has.
 * Returns true if it did. */
static bool merge_definition(struct load *l, const struct wal_record *u)
{
    if (u->engine == ENGINE_SEARCH && u->kind == SEARCH_ALIAS && u->argc == 3) {
        (void)definition_call(
            l->sink, u->db,
            (const struct bytes[]){BYTES_LIT("FT.ALIASADD"), u->args[1], u->args[2]}, 3);
        return true;
    }
    return u->engine == ENGINE_HISTORY && l->kept_history;
}

/* Runs the listing command `lister`, then sends `command` once for each name that it returned. */
static void drop_each(struct sink *s, uint32_t db, const struct bytes *lister, uint32_t count,
                      const char *command)
{
    struct buf names = {.tag = MEM_CONN};
    const struct resp_value *listed = sink_call(s, s->lanes, db, lister, count);
    for (uint32_t i = 0; i < listed->count; i++)
        keep_field(&names, listed->items[i].text);
    for (size_t at = 0, len; at < names.len; at += sizeof len + len) {
        memcpy(&len, names.data + at, sizeof len);
        struct bytes words[3] = {bytes_of(command), lister[count - 1]};
        words[count] = bytes_view(names.data + at + sizeof len, len);
        (void)definition_call(s, db, words, count + 1);
    }
    buf_free(&names);
}

void load_drop_definitions(struct sink *s)
{
    uint64_t databases = 1;
    const struct resp_value *setting =
        SINK_CALL(s, s->lanes, 0, BYTES_LIT("CONFIG"), BYTES_LIT("GET"), BYTES_LIT("databases"));
    if (s->has_databases && !num_parse_u64(fields_get(setting, "databases")->text, &databases))
        databases = 1;
    for (uint32_t db = 0; db < databases; db++)
        drop_each(s, db, &BYTES_LIT("FT._LIST"), 1, "FT.DROPINDEX");
    (void)definition_call(s, 0, (const struct bytes[]){BYTES_LIT("FUNCTION"), BYTES_LIT("FLUSH")},
                          2);
}

static void drop_namesake(struct load *l, const struct wal_record *u)
{
    if (u->engine == ENGINE_SEARCH && u->kind == SEARCH_INDEX)
        (void)definition_call(l->sink, u->db,
                              (const struct bytes[]){BYTES_LIT("FT.DROPINDEX"), u->args[1]}, 2);
    if (u->engine == ENGINE_SEARCH && u->kind == SEARCH_WORDS)
        drop_each(l->sink, u->db, (const struct bytes[]){BYTES_LIT("FT.DICTDUMP"), u->args[1]}, 2,
                  "FT.DICTDEL");
}

void load_finish(struct load *l)
{
    struct wal_record u;
    bool has_rules = false;
    for (size_t at = 0; l->replaces && next_record(l, &at, &u);)
        drop_namesake(l, &u);
    for (size_t at = 0; next_record(l, &at, &u);) {
        if (l->merges && merge_definition(l, &u)) continue;
        if (!definition_apply(l->sink, &u) && u.engine == ENGINE_SEARCH && u.kind == SEARCH_INDEX &&
            !l->repeats)
            fprintf(stderr, "the target keeps its own index %s\n", output_name(u.args[1]).text);
    }
    for (size_t at = 0; !l->kept_history && !l->merges && next_record(l, &at, &u);) {
        has_rules |= u.engine == ENGINE_HISTORY;
        if (u.engine == ENGINE_HISTORY) set_horizon(l, &u);
    }
    if (has_rules && restores_slot_horizons(l)) send_slot_horizons(l);
    if (sink_drain(l->sink) && has_rules && l->owns_rules) send_history(l, true);
    if (sink_drain(l->sink) && has_rules) send_history(l, false);
    for (size_t at = 0; sink_drain(l->sink) && next_record(l, &at, &u);)
        if (u.engine == ENGINE_SEARCH && u.kind == SEARCH_INDEX) await_index(l, &u);
    cli_progress_end();
}

uint64_t load_count_volatile(const struct load *l)
{
    uint64_t count = 0;
    int64_t limit_ms = now_ms() + 1000; /* The target's clock may be ahead. */
    EACH_IN (const int64_t, ms, &l->expiries) {
        count += *ms <= limit_ms;
    }
    return count;
}

/* ---- Users and settings */

/* Splits a line of ACL rules into arguments. A selector in parentheses is one argument. */
static void add_rules(struct buf *words, struct bytes line)
{
    while (line.len > 0) {
        const uint8_t *start = line.data;
        struct bytes word = fields_cut(&line, ' ');
        while (*start == '(' && line.len > 0 && (word.len == 0 || word.data[word.len - 1] != ')'))
            word = fields_cut(&line, ' ');
        word = bytes_view(start, (size_t)(word.data + word.len - start));
        buf_add(words, &word, sizeof word);
    }
}

uint32_t load_users(struct sink *s, struct bytes lines, const char *workspace)
{
    struct buf words = {.tag = MEM_CONN};
    uint32_t count = 0;
    while (lines.len > 0 && sink_is_ok(s)) {
        struct bytes line = fields_cut(&lines, '\n');
        bool is_role = bytes_is(fields_cut(&line, ' '), "role"); /* Roles precede their users. */
        const struct bytes head[] = {BYTES_LIT("ACL"), bytes_of(is_role ? "SETROLE" : "SETUSER"),
                                     fields_cut(&line, ' '), bytes_of(is_role ? "-@all" : "reset")};
        if (workspace != NULL && !is_role &&
            memmem(line.data, line.len, workspace, strlen(workspace)) == NULL)
            continue;
        if (!SINK_CALL(s, s->lanes, 0, BYTES_LIT("ACL"), bytes_of(is_role ? "GETROLE" : "GETUSER"),
                       head[2])
                 ->null)
            continue;
        words.len = 0;
        buf_add(&words, head, sizeof head);
        add_rules(&words, line);
        sink_expect(s,
                    sink_call(s, s->lanes, 0, (const void *)words.data,
                              (uint32_t)COUNT_IN(struct bytes, &words)),
                    head[2]);
        count += !is_role;
    }
    buf_free(&words);
    return count;
}

uint32_t load_settings(struct sink *s, struct bytes lines)
{
    uint32_t count = 0;
    while (lines.len > 0 && sink_is_ok(s)) {
        struct bytes value = fields_cut(&lines, '\n'), name = fields_cut(&value, ' ');
        const struct bytes words[] = {BYTES_LIT("CONFIG"), BYTES_LIT("SET"), name, value,
                                      BYTES_LIT("CLUSTER")};
        const struct resp_value *reply =
            sink_call(s, s->lanes, 0, words, s->members.cluster ? 5 : 4);
        if (reply->type == RESP_ERROR)
            fprintf(stderr, "the setting %.*s is not restored: %.*s\n", BYTES_ARG(name),
                    BYTES_ARG(reply->text));
        count += reply->type != RESP_ERROR;
    }
    return count;
}
