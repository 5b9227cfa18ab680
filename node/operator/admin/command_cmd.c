/* node/operator/admin/command_cmd.c: COMMAND, which reports the command specs in the formats of Redis 7.
 * It runs on the connection's worker. Categories are derived from flags and key specifications
 * from key positions, so that a spec states each fact once. COMMAND DOCS is in command_docs.c. */
#include "node/core/commands.h"
#include "node/operator/admin/categories.h"
#include "node/operator/admin/command_docs.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/glob.h"
#include "shard/exec/meter.h"

struct bit_name {
    uint32_t bit;
    const char *name;
};

/* The flags in the order that Redis 7 lists them. Like Redis, this omits CMD_MAY_REPLICATE and
 * CMD_PROTECTED. */
static const struct bit_name flag_names[] = {
    {CMD_WRITE, "write"},
    {CMD_READONLY, "readonly"},
    {CMD_DENYOOM, "denyoom"},
    {CMD_MODULE, "module"},
    {CMD_ADMIN, "admin"},
    {CMD_PUBSUB, "pubsub"},
    {CMD_NOSCRIPT, "noscript"},
    {CMD_BLOCKING, "blocking"},
    {CMD_LOADING, "loading"},
    {CMD_STALE, "stale"},
    {CMD_SKIP_MONITOR, "skip_monitor"},
    {CMD_SKIP_SLOWLOG, "skip_slowlog"},
    {CMD_ASKING, "asking"},
    {CMD_FAST, "fast"},
    {CMD_NO_AUTH, "no_auth"},
    {CMD_NO_MANDATORY_KEYS, "no_mandatory_keys"},
    {CMD_NO_ASYNC_LOADING, "no_async_loading"},
    {CMD_NO_MULTI, "no_multi"},
    {CMD_MOVABLE_KEYS, "movablekeys"},
    {CMD_ALLOW_BUSY, "allow_busy"},
};
static const struct bit_name key_flag_names[] = {
    {KEY_RO, "RO"},
    {KEY_RW, "RW"},
    {KEY_OW, "OW"},
    {KEY_RM, "RM"},
    {KEY_ACCESS, "access"},
    {KEY_UPDATE, "update"},
    {KEY_INSERT, "insert"},
    {KEY_DELETE, "delete"},
    {KEY_NOT_KEY, "not_key"},
    {KEY_INCOMPLETE, "incomplete"},
    {KEY_VARIABLE, "variable_flags"},
};
static void reply_bits(struct reply *r, uint32_t bits, const struct bit_name *names, size_t count)
{
    int64_t set = 0;
    for (size_t i = 0; i < count; i++)
        set += (bits & names[i].bit) != 0;
    reply_set(r, set);
    for (size_t i = 0; i < count; i++)
        if (bits & names[i].bit) reply_status(r, names[i].name);
}

static void reply_categories(struct reply *r, const struct cmd_spec *s)
{
    uint64_t bits = acl_categories_of(s);
    reply_set(r, __builtin_popcountll(bits));
    for (uint32_t i = 0; i < acl_categories_count; i++)
        if (bits & acl_categories[i].bit) reply_status(r, acl_categories[i].name);
}

/* ---- key specifications */

/* Returns true for keys whose positions cannot be described, such as the patterns of SORT. */
static bool is_unknown(const struct cmd_key_spec *k)
{
    return k->begin_keyword == NULL && k->begin_index == 0;
}

/* Begins the "begin_search" or "find_keys" map, {type, spec: {...}}. The caller writes the
 * `pairs` entries of spec. */
static void reply_search(struct reply *r, const char *which, const char *type, int64_t pairs)
{
    reply_bulk_text(r, which);
    reply_map(r, 2);
    reply_pair_text(r, "type", type);
    reply_bulk_text(r, "spec");
    reply_map(r, pairs);
}

static void reply_begin_search(struct reply *r, const struct cmd_key_spec *k)
{
    if (is_unknown(k)) {
        reply_search(r, "begin_search", "unknown", 0);
    } else if (k->begin_keyword != NULL) {
        reply_search(r, "begin_search", "keyword", 2);
        reply_pair_text(r, "keyword", k->begin_keyword);
        reply_pair_i64(r, "startfrom", k->begin_index);
    } else {
        reply_search(r, "begin_search", "index", 1);
        reply_pair_i64(r, "index", k->begin_index);
    }
}

static void reply_find_keys(struct reply *r, const struct cmd_key_spec *k)
{
    if (is_unknown(k)) {
        reply_search(r, "find_keys", "unknown", 0);
    } else if (k->keynum) {
        reply_search(r, "find_keys", "keynum", 3);
        reply_pair_i64(r, "keynumidx", k->keynum_index);
        reply_pair_i64(r, "firstkey", k->first_key);
        reply_pair_i64(r, "keystep", k->step > 0 ? k->step : 1);
    } else {
        reply_search(r, "find_keys", "range", 3);
        reply_pair_i64(r, "lastkey", k->last_key);
        reply_pair_i64(r, "keystep", k->step > 0 ? k->step : 1);
        reply_pair_i64(r, "limit", k->limit);
    }
}

static void reply_key_specs(struct reply *r, const struct cmd_spec *s)
{
    uint32_t count = spec_key_specs(s);
    reply_set(r, count);
    for (uint32_t i = 0; i < count; i++) {
        struct cmd_key_spec k = spec_key_spec_at(s, i);
        reply_map(r, k.notes != NULL ? 4 : 3);
        if (k.notes != NULL) reply_pair_text(r, "notes", k.notes);
        reply_bulk_text(r, "flags");
        reply_bits(r, k.flags, key_flag_names, COUNT_OF(key_flag_names));
        reply_begin_search(r, &k);
        reply_find_keys(r, &k);
    }
}

/* ---- COMMAND, COMMAND INFO, COUNT */

static void reply_tips(struct reply *r, const char *tips)
{
    int64_t count = 0;
    for (const char *p = tips; p != NULL && *p != 0; p += strspn(p, " ")) {
        count++;
        p += strcspn(p, " ");
    }
    reply_set(r, count);
    for (const char *p = tips; p != NULL && *p != 0; p += strspn(p, " ")) {
        size_t len = strcspn(p, " ");
        reply_bulk(r, bytes_view(p, len));
        p += len;
    }
}

static void reply_info_head(struct reply *r, const struct cmd_spec *s)
{
    reply_array(r, 10);
    reply_bulk_text(r, commands_full_name(s));
    reply_i64(r, s->arity);
    reply_bits(r, s->flags, flag_names, COUNT_OF(flag_names));
    reply_i64(r, s->keys.first);
    reply_i64(r, s->keys.last);
    reply_i64(r, s->keys.step);
    reply_categories(r, s);
    reply_tips(r, s->tips);
    reply_key_specs(r, s);
}

static void reply_info(struct reply *r, const struct cmd_spec *s)
{
    reply_info_head(r, s);
    /* Like Redis, reply with a set if there are no subcommands and an array otherwise. */
    if (s->subs_count == 0) {
        reply_set(r, 0);
        return;
    }
    reply_array(r, s->subs_count);
    for (uint32_t i = 0; i < s->subs_count; i++) {
        reply_info_head(r, &s->subs[i]);
        reply_set(r, 0);
    }
}

static void reply_info_all(struct reply *r)
{
    reply_array(r, commands_named_count());
    for (uint32_t i = 0; i < commands_top_count(); i++)
        if (commands_has_name(commands_by_id(i))) reply_info(r, commands_by_id(i));
}

static void run_command(struct call *c)
{
    if (c->argc == 1)
        reply_info_all(c->reply);
    else
        reply_errorf(c->reply, "ERR unknown subcommand '%.*s'. Try COMMAND HELP.",
                     (int)(c->argv[1].len < 128 ? c->argv[1].len : 128),
                     (const char *)c->argv[1].data);
}

static void write_info(struct call *c)
{
    if (c->argc == 2) {
        reply_info_all(c->reply);
        return;
    }
    reply_array(c->reply, c->argc - 2);
    for (uint32_t i = 2; i < c->argc && !c->reply->muted; i++) {
        const struct cmd_spec *s = commands_find_full(c->argv[i]);
        if (s != NULL)
            reply_info(c->reply, s);
        else
            reply_null(c->reply);
    }
}

/* A request can name a command any number of times, so the work budget may refuse the reply. */
static void describe(struct call *c, void (*write)(struct call *c))
{
    struct reply *r = c->reply;
    r->start = r->muted ? 0 : r->out->len;
    r->may_refuse = true;
    write(c);
    r->may_refuse = false;
    if (r->too_large) reply_refuse_large(r);
}

static void run_info(struct call *c)
{
    describe(c, write_info);
}

static void run_count(struct call *c)
{
    reply_i64(c->reply, commands_named_count());
}

static void run_docs(struct call *c)
{
    describe(c, command_docs);
}

/* ---- COMMAND LIST */

enum list_filter { LIST_ALL, LIST_NONE, LIST_ACLCAT, LIST_PATTERN };

/* Parses FILTERBY, returning false on a syntax error. Moon loads no modules, so MODULE matches
 * nothing. */
static bool parse_filter(const struct call *c, enum list_filter *out)
{
    *out = LIST_ALL;
    if (c->argc == 2) return true;
    if (c->argc != 5 || !bytes_is(c->argv[2], "filterby")) return false;
    if (bytes_is(c->argv[3], "module"))
        *out = LIST_NONE;
    else if (bytes_is(c->argv[3], "aclcat"))
        *out = LIST_ACLCAT;
    else if (bytes_is(c->argv[3], "pattern"))
        *out = LIST_PATTERN;
    return *out != LIST_ALL;
}

static void run_list(struct call *c)
{
    enum list_filter filter;
    if (!parse_filter(c, &filter)) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    uint64_t category = filter == LIST_ACLCAT ? acl_category_bit(c->argv[4]) : 0;
    struct reply_later list = reply_later(c->reply, '*');
    int64_t count = 0, steps_left = EXEC_STEPS;
    for (uint32_t i = 0; i < commands_count() && filter != LIST_NONE; i++) {
        const struct cmd_spec *s = commands_by_id(i);
        const char *name = commands_full_name(s);
        if (!commands_has_name(s)) continue;
        if (filter == LIST_ACLCAT && !(acl_categories_of(s) & category)) continue;
        if (filter == LIST_PATTERN &&
            !glob_match_steps(c->argv[4], bytes_of(name), true, &steps_left))
            continue;
        reply_bulk_text(c->reply, name);
        count++;
    }
    reply_later_within(c->reply, list, count, steps_left);
}

/* ---- COMMAND GETKEYS, GETKEYSANDFLAGS */

/* Returns the spec of the command in argv. If its keys cannot be determined, it replies with an
 * error and returns NULL. */
static const struct cmd_spec *spec_of_call(struct call *c, const struct bytes *argv, uint32_t argc)
{
    const struct cmd_spec *s = commands_find_call(argv, argc);
    const char *error = NULL;
    if (s == NULL)
        error = "ERR Invalid command specified";
    else if (spec_key_specs(s) == 0)
        error = "ERR The command has no key arguments";
    else if (!spec_fits_arity(s, argc))
        error = "ERR Invalid number of arguments specified for command";
    if (error == NULL) return s;
    reply_error(c->reply, error);
    return NULL;
}

static void reply_key(struct call *c, struct bytes key, uint32_t flags, bool with_flags)
{
    if (with_flags) reply_array(c->reply, 2);
    reply_bulk(c->reply, key);
    if (with_flags) reply_bits(c->reply, flags, key_flag_names, COUNT_OF(key_flag_names));
}

/* Replies with the keys of a command that has its own find_keys function, and returns their
 * number. */
static uint32_t reply_found_keys(struct call *c, const struct cmd_spec *s, bool with_flags,
                                 uint32_t *positions)
{
    uint32_t count = s->find_keys(c->argv + 2, c->argc - 2, positions);
    for (uint32_t i = 0; i < count; i++)
        reply_key(c, c->argv[2 + positions[i]], spec_found_key(s, i).flags, with_flags);
    return count;
}

/* Replies with the keys that one key specification finds, and returns their number. */
static uint32_t reply_keys_of(struct call *c, const struct cmd_spec *s,
                              const struct cmd_key_spec *k, bool with_flags, uint32_t *positions)
{
    const struct bytes *argv = c->argv + 2;
    uint32_t argc = c->argc - 2;
    struct cmd_spec one = {.key_specs = k, .key_specs_count = 1};
    uint32_t count = spec_key_positions(&one, argv, argc, positions);
    uint32_t flags = spec_call_key_flags(s, k->flags, argv, argc);
    for (uint32_t i = 0; i < count; i++) {
        reply_key(c, argv[positions[i]], flags, with_flags);
    }
    return count;
}

static void reply_keys(struct call *c, bool with_flags)
{
    const struct cmd_spec *s = spec_of_call(c, c->argv + 2, c->argc - 2);
    if (s == NULL) return;
    struct arena *scratch = &worker_self()->shard.scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *positions = arena_alloc(scratch, c->argc * sizeof *positions);
    if (spec_key_positions(s, c->argv + 2, c->argc - 2, positions) == 0 &&
        !(s->flags & CMD_NO_MANDATORY_KEYS)) {
        reply_error(c->reply, "ERR Invalid arguments specified for command");
        arena_rewind(scratch, mark);
        return;
    }
    struct reply_later list = reply_later(c->reply, '*');
    uint32_t count = 0;
    if (s->find_keys != NULL) count = reply_found_keys(c, s, with_flags, positions);
    for (uint32_t i = 0; s->find_keys == NULL && i < spec_key_specs(s); i++) {
        struct cmd_key_spec k = spec_key_spec_at(s, i);
        count += reply_keys_of(c, s, &k, with_flags, positions);
    }
    reply_later_done(c->reply, list, count);
    arena_rewind(scratch, mark);
}

static void run_getkeys(struct call *c)
{
    reply_keys(c, false);
}

static void run_getkeysandflags(struct call *c)
{
    reply_keys(c, true);
}

#define SUB .flags = CMD_LOADING | CMD_STALE, .acl = ACL_CONNECTION, .group = "server"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "COUNT", .run_conn = run_count, .arity = 2, SUB, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .since = "2.8.13", .complexity = "O(1)", .summary = "Returns the number of commands.", .syntax = ""},
    {.name = "DOCS", .run_conn = run_docs, .arity = -2, SUB, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .since = "7.0.0", .complexity = "O(N), N the number of commands asked for", .summary = "Returns documentation of commands.",
     .syntax = "[command-name [command-name ...]]", .tips = "nondeterministic_output_order"},
    {.name = "GETKEYS", .run_conn = run_getkeys, .arity = -3, SUB, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .secrets = {.from = 2, .command = true}, .since = "2.8.13", .complexity = "O(N), N the number of arguments", .summary = "Finds the keys in a full command.", .syntax = "command [arg [arg ...]]"},
    {.name = "GETKEYSANDFLAGS", .run_conn = run_getkeysandflags, .arity = -3, SUB, .since = "7.0.0", .complexity = "O(N), N the number of arguments", .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .secrets = {.from = 2, .command = true},
     .summary = "Finds the keys in a full command, and what it does to them.", .syntax = "command [arg [arg ...]]"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, SUB, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .since = "5.0.0", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "INFO", .run_conn = run_info, .arity = -2, SUB, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .since = "2.8.13", .complexity = "O(N), N the number of commands asked for", .summary = "Returns facts about commands.",
     .syntax = "[command-name [command-name ...]]", .tips = "nondeterministic_output_order", .history = "7.0.0:Allowed to be called with no argument to get info on all commands."},
    {.name = "LIST", .run_conn = run_list, .arity = -2, SUB, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .since = "7.0.0", .complexity = "O(N), N the number of commands", .summary = "Returns the names of commands.",
     .syntax = "[FILTERBY <MODULE module-name | ACLCAT category | PATTERN pattern>]", .tips = "nondeterministic_output_order"},
};
static const struct cmd_spec rows[] = {
    {.name = "COMMAND", .run_conn = run_command, .arity = -1, SUB, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .since = "2.8.13", .complexity = "O(N), N the number of commands", .summary = "Returns facts about all commands.", .syntax = "",
     .tips = "nondeterministic_output_order", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table command_cmds = {.rows = rows, .count = COUNT_OF(rows)};
