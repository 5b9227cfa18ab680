#include "cli/copy/replay.h"

#include <stdio.h>

#include "cli/backup/store.h"
#include "cli/copy/dead_letters.h"
#include "cli/copy/definitions.h"
#include "cli/copy/indexes.h"
#include "shard/base/num.h"
#include "shard/base/scope.h"
#include "shard/base/xxh3.h"
#include "shard/rdb/form.h"

/* The wrapper commands that a Moon source puts in its stream
 * (node/data/replication/psync/translate.h). */
#define TRY_SCRIPT "redis.pcall(unpack(ARGV))"
#define NOT_MOON_SCRIPT "redis.call(unpack(ARGV))"
#define RECORD_PREFIX "moon-unit:"
#define KEEP_EMPTY "KEEPEMPTY" /* See shard/exec/foreign.h. */

#define ERR_RULE "ERR a compaction rule would lead to another slot. Give both keys one {hash tag}"
/* How the DUMP of a time series begins: the type of modules, and the name TSDB-TYPE. */
#define SERIES_PAYLOAD "\x07\x81\x4d\x20\xc1\xf9\x36\x0f"
#define BORROWED_KEY "{moonctl-import}:%zu"

struct shape { /* A command's key positions, as the target's COMMAND INFO gives them. */
    char name[32];
    size_t len;
    int64_t first, last, step;
    bool must_ask;
};
struct known_index {
    uint64_t hash;
    uint32_t words;
};

void replay_init(struct replay *r)
{
    r->shapes.tag = r->indexes.tag = r->keys.tag = r->args.tag = MEM_CONN;
}

void replay_free(struct replay *r)
{
    buf_free(&r->shapes);
    buf_free(&r->indexes);
    buf_free(&r->keys);
    buf_free(&r->args);
}

static bool is_wanted(const struct replay *r, struct bytes key)
{
    return !r->from_cluster || slot_set_has(&r->slots, slot_by_rules(r->rules, key));
}

/* ---- WAL records */

/* Creates or extends an index. After FT.ALTER, the WAL record repeats the index's whole
 * definition. */
static void define_index(struct replay *r, const struct wal_record *u)
{
    struct known_index fresh = {.hash = xxh3(u->args[1]) + u->db, .words = u->argc}, *known = NULL;
    EACH_IN (struct known_index, k, &r->indexes) {
        if (k->hash == fresh.hash) known = k;
    }
    if (!definition_apply(r->sink, u) && known != NULL && known->words < u->argc)
        definition_extend(r->sink, u, known->words);
    if (known != NULL)
        *known = fresh;
    else
        buf_add(&r->indexes, &fresh, sizeof fresh);
}

void replay_record(struct replay *r, const struct wal_record *u)
{
    if (u->engine == 0 && u->argc > 0 && is_wanted(r, u->args[0])) sink_apply(r->sink, u);
    if (definition_name(u, (char[40]){0}).data == NULL || !sink_drain(r->sink)) return;
    if (u->engine == ENGINE_SEARCH && u->kind == SEARCH_INDEX)
        define_index(r, u);
    else
        (void)definition_apply(r->sink, u);
}

/* The source may have recreated an index with other fields since the last copy. */
void replay_definition_anew(struct replay *r, const struct wal_record *u)
{
    if (u->engine == ENGINE_SEARCH && u->kind == SEARCH_INDEX && u->argc >= 2)
        (void)definition_call(r->sink, u->db,
                              (const struct bytes[]){BYTES_LIT("FT.DROPINDEX"), u->args[1]}, 2);
    replay_record(r, u);
}

/* ---- Finding the keys of a command. */

static const struct shape *shape_of(struct replay *r, struct bytes name)
{
    EACH_IN (const struct shape, s, &r->shapes) {
        if (bytes_equal(bytes_view(s->name, s->len), name)) return s;
    }
    struct shape s = {.len = name.len < sizeof s.name ? name.len : sizeof s.name,
                      .first = 1,
                      .last = 1,
                      .step = 1};
    const struct resp_value *info = SINK_CALL(r->sink, r->sink->lanes, r->sink->lanes->db,
                                              BYTES_LIT("COMMAND"), BYTES_LIT("INFO"), name);
    memcpy(s.name, name.data, s.len);
    /* An unknown command keeps the default key position, and the node that gets it returns the
     * error. */
    if (info->count == 1 && info->items[0].count >= 6) {
        const struct resp_value *row = info->items[0].items;
        s.first = row[3].integer;
        s.last = row[4].integer;
        s.step = row[5].integer;
        s.must_ask = s.first <= 0 || s.step <= 0;
        for (uint32_t i = 0; i < row[2].count; i++)
            s.must_ask |= bytes_is(row[2].items[i].text, "movablekeys");
    }
    /* XGROUP is special-cased because it is frequent, and only its subcommands declare key
     * positions. */
    if (bytes_is(name, "XGROUP")) {
        s.first = s.last = 2;
        s.step = 1;
        s.must_ask = false;
    }
    buf_add(&r->shapes, &s, sizeof s);
    return (struct shape *)(void *)(r->shapes.data + r->shapes.len) - 1;
}

/* Finds the key positions with COMMAND GETKEYS. That returns names, so each is matched to the first
 * equal argument not yet taken. */
static void ask_keys(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    const struct bytes head[] = {BYTES_LIT("COMMAND"), BYTES_LIT("GETKEYS")};
    r->args.len = 0;
    buf_add(&r->args, head, sizeof head);
    buf_add(&r->args, argv, argc * sizeof *argv);
    const struct resp_value *names = sink_call(r->sink, r->sink->lanes, r->sink->lanes->db,
                                               (const void *)r->args.data, argc + 2);
    for (uint32_t k = 0; names->type == RESP_ARRAY && k < names->count; k++)
        for (uint32_t i = 1; i < argc; i++) {
            bool taken = false;
            EACH_IN (const uint32_t, at, &r->keys) {
                taken |= *at == i;
            }
            if (taken || !bytes_equal(argv[i], names->items[k].text)) continue;
            buf_add(&r->keys, &i, sizeof i);
            break;
        }
}

/* Fills r->keys with the indexes of the arguments that are keys. */
static size_t find_keys(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    const struct shape *s = shape_of(r, argv[0]);
    int64_t last = s->last < 0 ? argc + s->last : s->last;
    r->keys.len = 0;
    if (s->must_ask) ask_keys(r, argv, argc);
    for (int64_t i = s->first; !s->must_ask && i <= last && i < argc; i += s->step)
        buf_add(&r->keys, &(uint32_t){(uint32_t)i}, sizeof(uint32_t));
    return COUNT_IN(uint32_t, &r->keys);
}

/* ---- Commands with keys in several slots, which only a standalone source can send */

static void copy_key(struct replay *r, uint32_t db, struct bytes from, struct bytes to)
{
    struct sink *s = r->sink;
    int64_t expire_ms =
        SINK_CALL(s, sink_lane(s, from), db, BYTES_LIT("PEXPIRETIME"), from)->integer;
    const struct resp_value *value = SINK_CALL(s, sink_lane(s, from), db, BYTES_LIT("DUMP"), from);
    const struct bytes restore[] = {BYTES_LIT("RESTORE"),
                                    to,
                                    NUMBER(expire_ms > 0 ? expire_ms : 0),
                                    value->text,
                                    BYTES_LIT("ABSTTL"),
                                    BYTES_LIT("REPLACE")};
    sink_expect(s, value, from);
    if (value->null)
        sink_send(s, db, to, (const struct bytes[]){BYTES_LIT("UNLINK"), to}, 2);
    else
        sink_send(s, db, to, restore, COUNT_OF(restore));
}

static bool writes_only_first(struct bytes name)
{
    return bytes_is(name, "PFMERGE") ||
           (name.len > 5 && bytes_is(bytes_view(name.data + name.len - 5, 5), "STORE"));
}

/* Returns the database of a command's i-th key. */
static uint32_t database_of(const struct replay *r, const struct bytes *argv, uint32_t argc,
                            size_t i)
{
    uint64_t db = r->db;
    for (uint32_t at = 3; i == 1 && bytes_is(argv[0], "COPY") && at + 1 < argc; at++)
        if (bytes_is(argv[at], "DB") && !num_parse_u64(argv[at + 1], &db)) db = r->db;
    return (uint32_t)db;
}

/* Runs a cross-slot command on temporary copies of its keys in one slot, then copies the results
 * back. */
static void run_on_copies(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    const uint32_t *at = (const void *)r->keys.data;
    size_t count = COUNT_IN(uint32_t, &r->keys);
    char (*names)[48] = mem_zalloc(MEM_CONN, count * sizeof *names);
    r->args.len = 0;
    buf_add(&r->args, argv, argc * sizeof *argv);
    struct bytes *words = (void *)r->args.data;
    for (size_t i = 0; i < count; i++) {
        size_t same = 0;
        while (!bytes_equal(argv[at[same]], argv[at[i]]))
            same++;
        if (same == i) snprintf(names[i], sizeof names[i], BORROWED_KEY, i);
        words[at[i]] = bytes_of(names[same]);
        if (same == i) copy_key(r, database_of(r, argv, argc, i), argv[at[i]], words[at[i]]);
    }
    sink_send(r->sink, r->db, words[at[0]], words, argc);
    for (size_t i = 0; i < count; i++) {
        if (names[i][0] == 0) continue;
        uint32_t db = database_of(r, argv, argc, i);
        if (i == 0 || !writes_only_first(argv[0])) copy_key(r, db, words[at[i]], argv[at[i]]);
        sink_send(r->sink, db, words[at[i]],
                  (const struct bytes[]){BYTES_LIT("UNLINK"), words[at[i]]}, 2);
    }
    mem_free(MEM_CONN, names, count * sizeof *names);
}

static void send_across(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    /* MSETNX is replicated only if it succeeded, so it is treated as MSET. */
    bool sets = bytes_is(argv[0], "MSET") || bytes_is(argv[0], "MSETNX");
    /* It was reported as refused. On copies, the rule would join their temporary names. */
    if (bytes_is(argv[0], "TS.CREATERULE")) return;
    if (!sets && !bytes_is(argv[0], "DEL") && !bytes_is(argv[0], "UNLINK")) {
        run_on_copies(r, argv, argc);
        return;
    }
    for (uint32_t i = 1; i + sets < argc; i += 1u + sets)
        if (is_wanted(r, argv[i]))
            sink_send(
                r->sink, r->db, argv[i],
                (const struct bytes[]){sets ? BYTES_LIT("SET") : argv[0], argv[i], argv[i + sets]},
                2u + sets);
}

/* ---- Compaction rules that would lead from one slot to another */

/* In the value, the source's name follows the series' own name and eight numbers. */
bool series_has_far_source(struct bytes key, struct bytes value, struct output_name *source_out)
{
    struct rdb_in in;
    struct bytes source;
    uint64_t number = 0;
    double unused;
    rdb_in_init(&in, value);
    bool ok = rdb_take_length(&in, &number) && rdb_module_take_text(&in, RDB_PASSING, &source);
    for (int i = 0; ok && i < 8; i++)
        ok = i == 4 ? rdb_module_take_double(&in, &unused) : rdb_module_take_unsigned(&in, &number);
    ok = ok && number != 0 && rdb_module_take_text(&in, RDB_PASSING, &source) &&
         slot_of_key(source) != slot_of_key(key);
    if (ok) *source_out = output_name(source);
    rdb_in_free(&in);
    return ok;
}

static bool splits_rule(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    struct output_name source;
    if (argc < 3) return false;
    if (argc > 3 && bytes_is(argv[0], "RESTORE")) {
        struct bytes rest = argv[3];
        return fields_skip(&rest, SERIES_PAYLOAD) && scope_of(argv[1]).len == 0 &&
               series_has_far_source(argv[1], bytes_view(argv[3].data + 1, argv[3].len - 1),
                                     &source);
    }
    bool renames = bytes_is(argv[0], "RENAME") || bytes_is(argv[0], "RENAMENX");
    if (!renames && !bytes_is(argv[0], "TS.CREATERULE")) return false;
    if (slot_of_key(argv[1]) == slot_of_key(argv[2])) return false;
    if (!renames) return true;
    const struct resp_value *info =
        SINK_CALL(r->sink, sink_lane(r->sink, argv[1]), r->db, BYTES_LIT("TS.INFO"), argv[1]);
    return fields_get(info, "rules")->count > 0 || fields_get(info, "sourceKey")->text.len > 0;
}

/* A cluster takes such a rule from an import, but then refuses new samples. So it counts as refused
 * now, as it would have at the start. */
static void check_rules(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    if (r->sink->members.cluster && splits_rule(r, argv, argc) && is_wanted(r, argv[1]))
        sink_expect(r->sink, &(struct resp_value){.type = RESP_ERROR, .text = BYTES_LIT(ERR_RULE)},
                    argv[1]);
}

static void send_with_keys(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    struct sink *s = r->sink;
    if (r->from_moon && argc > 2)
        dead_letters_notice(s, r->rules, argv[1 + bytes_begins(argv[0], "RENAME")]);
    if (!r->from_cluster && !s->members.cluster) {
        sink_send(s, r->db, argv[argc > 1], argv, argc);
        return;
    }
    check_rules(r, argv, argc);
    size_t count = find_keys(r, argv, argc);
    const uint32_t *at = (const void *)r->keys.data;
    bool across = false;
    for (size_t i = 1; i < count; i++)
        across |= slot_of_key(argv[at[i]]) != slot_of_key(argv[at[0]]) ||
                  slot_by_rules(r->rules, argv[at[i]]) != slot_by_rules(r->rules, argv[at[0]]);
    if (count == 0)
        sink_send_to(s, s->lanes, r->db, argv, argc);
    else if (across)
        send_across(r, argv, argc);
    else if (is_wanted(r, argv[at[0]]))
        sink_send(s, r->db, argv[at[0]], argv, argc);
}

/* ---- Commands without keys */

static bool is_of_source(void *replay, uint32_t db, struct bytes key)
{
    (void)db;
    return is_wanted(replay, key);
}

static bool is_of_database(void *replay, uint32_t db, struct bytes key)
{
    return db == ((struct replay *)replay)->db && is_wanted(replay, key);
}

static void flush(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    if (r->from_cluster) {
        (void)sink_scan(r->sink, BYTES_LIT(""),
                        bytes_is(argv[0], "FLUSHDB") ? is_of_database : is_of_source, r);
        return;
    }
    if (r->db != 0 && !r->sink->has_databases && bytes_is(argv[0], "FLUSHDB"))
        return; /* The target has only database 0, so nothing was imported from this database. */
    EACH_LANE (l, r->sink) {
        sink_send_to(r->sink, l, r->sink->has_databases ? r->db : 0, argv, argc);
    }
}

static bool is_dropped(const struct replay *r, struct bytes name)
{
    static const char *const names[] = {"PING",     "REPLCONF", "MULTI",   "EXEC",     "PUBLISH",
                                        "SPUBLISH", "SCRIPT",   "CLUSTER", "TRIMSLOTS"};
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_is(name, names[i])) return true;
    /* Drop FT.* commands from a Moon source, which also sends its indexes as WAL records. */
    return r->from_moon && fields_skip(&name, "FT.");
}

static void take_record(struct replay *r, struct bytes record)
{
    struct buf args = {.tag = MEM_CONN};
    struct wal_record u;
    if (wal_record_of(record, &args, &u))
        replay_record(r, &u);
    else
        (void)peer_fail(&r->sink->entry, CLI_FAILED, NULL, "the source sends a malformed record");
    buf_free(&args);
}

void replay_command(struct replay *r, const struct bytes *argv, uint32_t argc)
{
    bool is_script = argc > 3 && bytes_is(argv[0], "EVAL");
    struct bytes second = argv[argc > 1];
    uint64_t db;
    if (is_script && bytes_is(second, NOT_MOON_SCRIPT)) {
        check_rules(r, argv + 3, argc - 3);
        return;
    }
    if (is_script && bytes_is(second, TRY_SCRIPT) && bytes_is(argv[3], "FUNCTION")) {
        (void)definition_call(r->sink, 0, argv + 3, argc - 3);
    } else if (is_script && bytes_is(second, TRY_SCRIPT)) {
        send_with_keys(r, argv + 3, argc - 3);
    } else if (bytes_is(argv[0], "PING") && fields_skip(&second, RECORD_PREFIX)) {
        take_record(r, second);
    } else if (bytes_is(argv[0], "SELECT") && num_parse_u64(second, &db)) {
        r->db = (uint32_t)db;
    } else if (bytes_is(argv[0], "FLUSHALL") || bytes_is(argv[0], "FLUSHDB")) {
        flush(r, argv, argc);
    } else if (r->from_cluster && bytes_is(argv[0], "SWAPDB")) {
        if (bytes_equal(second, argv[argc - 1])) return;
        /* The target cannot swap the slots of one group. After a failure they are copied again. */
        r->sink->may_pass |= sink_is_ok(r->sink);
        (void)peer_fail(&r->sink->entry, CLI_FAILED, NULL, "the source has swapped two databases");
    } else if (bytes_is(argv[0], "FUNCTION")) {
        (void)definition_call(r->sink, 0, argv, argc);
    } else if (r->keeps_empty_json && argc == 3 &&
               (bytes_is(argv[0], "JSON.DEL") || bytes_is(argv[0], "JSON.FORGET"))) {
        send_with_keys(r, (const struct bytes[]){argv[0], argv[1], argv[2], BYTES_LIT(KEEP_EMPTY)},
                       4);
    } else if (!is_dropped(r, argv[0]) && !indexes_replay(r->sink, r->db, argv, argc)) {
        send_with_keys(r, argv, argc);
    }
}
