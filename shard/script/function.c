/* FUNCTION, FCALL and FCALL_RO. Libraries belong to the whole node, not to a shard. FUNCTION runs
 * on shard 0, so that its effects are ordered in one WAL. FCALL runs on the shard of its keys, as
 * EVAL does. JavaScript libraries belong to GRAPH.UDF, so LIST, DUMP and FLUSH leave them out. */
#include "shard/base/glob.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/meter.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"
#include "shard/resp/fields.h"
#include "shard/script/script_priv.h"

/* Returns the index of the subcommand's first argument. A replayed subcommand lacks the leading
 * FUNCTION. */
static uint32_t first_arg(const struct exec *x)
{
    return x->replay != 0 ? 1 : 2;
}

static void reply_why(const struct exec *x, const struct buf *why)
{
    reply_errorf(x->reply, "%.*s", (int)why->len, (const char *)why->data);
}

static void log_effect(struct exec *x, enum opcode op, const struct bytes *arg)
{
    const struct change of_no_key = {.key = {.slot = 0}};
    exec_log(x, &of_no_key, op, arg, arg != NULL);
}

static void reply_bad_count(const struct exec *x)
{
    reply_errorf(x->reply,
                 "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try FUNCTION "
                 "HELP.",
                 (int)(x->argv[1].len < 128 ? x->argv[1].len : 128), (const char *)x->argv[1].data);
}

/* ---- FCALL */

static void call(struct exec *x, bool read_only)
{
    struct run r = {.read_only = read_only, .is_function = true};
    struct script *s = script__state(x->shard);
    struct buf why;
    if (s == NULL) {
        reply_error(x->reply, NOT_ENOUGH_MEMORY);
        return;
    }
    buf_init(&why, MEM_SCRIPT);
    const struct callable *c = script__callable(s, x->argv[1], &why);
    if (c == NULL) {
        reply_why(x, &why);
    } else if (script__take_args(x, &r, "ERR Bad number of keys provided")) {
        r.name = buf_bytes(&c->function->name);
        r.ref = c->ref;
        script__execute(x, s, &r, c->function->flags);
        if (unlikely(r.scope.len > 0)) script__limit_libraries(s, c);
    }
    buf_free(&why);
}

void script_forget_libraries(void)
{
    libraries_flush();
}

static void cmd_fcall(struct exec *x)
{
    call(x, false);
}

static void cmd_fcall_ro(struct exec *x)
{
    call(x, true);
}

/* ---- LOAD, DELETE, FLUSH */

static void say_exists(struct bytes name, struct buf *why)
{
    buf_addf(why, "ERR Library '%.*s' already exists", (int)name.len, (const char *)name.data);
}

static struct library *make_javascript_library(struct bytes text, bool replace, struct buf *why)
{
    struct library *l = library_of_javascript(text, why);
    if (l == NULL || replace || !libraries_have(buf_bytes(&l->name))) return l;
    say_exists(buf_bytes(&l->name), why);
    library_drop(l);
    return NULL;
}

/* A library that the WAL or the cluster has accepted must load, however slow this node is. The cluster
 * applies it with a spec that `maxmemory` does not refuse either (catalog/requests.c). */
static bool is_accepted(const struct exec *x)
{
    return x->replay != 0 || (x->spec != NULL && !(x->spec->flags & CMD_DENYOOM));
}

/* Builds a library from its source. Returns NULL with the error in *why. */
static struct library *make_library(struct exec *x, struct bytes text, bool replace,
                                    struct buf *why)
{
    if (rdb_library_is_javascript(text)) return make_javascript_library(text, replace, why);
    struct script *s = script__state(x->shard);
    struct library *l = NULL;
    struct buf name;
    size_t skip;
    buf_init(&name, MEM_SCRIPT);
    if (s == NULL)
        buf_addf(why, NOT_ENOUGH_MEMORY);
    else if (!script__library_line(text, &name, &skip, why))
        assert(why->len > 0);
    else if (!replace && libraries_have(buf_bytes(&name)))
        say_exists(buf_bytes(&name), why);
    else
        l = library_new(buf_bytes(&name), text, skip);
    buf_free(&name);
    if (l == NULL || script__load_library(s, l, !is_accepted(x), why)) return l;
    library_drop(l);
    return NULL;
}

/* These three functions parse the arguments of their command. They return false after replying with
 * an error. */
static bool parse_load(const struct exec *x, enum library_policy *policy)
{
    *policy = x->replay != 0 ? LIBRARY_REPLACE : LIBRARY_APPEND;
    for (uint32_t i = first_arg(x); i + 1 < x->argc; i++) {
        if (!bytes_is(x->argv[i], "replace")) {
            reply_errorf(x->reply, "ERR Unknown option given: %.*s",
                         (int)(x->argv[i].len < 128 ? x->argv[i].len : 128),
                         (const char *)x->argv[i].data);
            return false;
        }
        *policy = LIBRARY_REPLACE;
    }
    return true;
}

static bool parse_flush(const struct exec *x)
{
    if (x->replay != 0 || x->argc == 2) return true;
    if (x->argc > 3)
        reply_bad_count(x);
    else if (!bytes_is(x->argv[2], "sync") && !bytes_is(x->argv[2], "async"))
        reply_error(x->reply, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
    else
        return true;
    return false;
}

static bool parse_restore(const struct exec *x, enum library_policy *policy, struct bytes *inside)
{
    static const char *const names[] = {
        [LIBRARY_APPEND] = "append", [LIBRARY_REPLACE] = "replace", [LIBRARY_FLUSH] = "flush"};
    size_t named = LIBRARY_APPEND;
    while (x->argc == 4 && named < COUNT_OF(names) && !bytes_is(x->argv[3], names[named]))
        named++;
    *policy = (enum library_policy)named;
    if (x->argc > 4)
        reply_bad_count(x);
    else if (named == COUNT_OF(names))
        reply_error(x->reply, "ERR Wrong restore policy given, value should be either FLUSH, "
                              "APPEND or REPLACE.");
    else if (!rdb_unseal(x->argv[2], inside))
        reply_error(x->reply, "ERR DUMP payload version or checksum are wrong");
    else
        return true;
    return false;
}

static void cmd_load(struct exec *x)
{
    struct buf why;
    struct bytes text = x->argv[x->argc - 1];
    enum library_policy policy;
    if (!parse_load(x, &policy)) return;
    buf_init(&why, MEM_SCRIPT);
    struct library *l = make_library(x, text, policy == LIBRARY_REPLACE, &why);
    if (l != NULL && libraries_put(&l, 1, policy, &why)) {
        log_effect(x, OP_FUNCTION_LOAD, &text);
        /* `l` is still valid: any command that could remove the library runs after this one. */
        reply_bulk(x->reply, buf_bytes(&l->name));
    } else {
        if (l != NULL) library_drop(l);
        reply_why(x, &why);
    }
    buf_free(&why);
}

static void cmd_delete(struct exec *x)
{
    struct bytes name = x->argv[first_arg(x)];
    /* Log before removing, because translating the effect for Redis replicas needs the library. */
    if (libraries_have(name)) log_effect(x, OP_FUNCTION_DELETE, &name);
    if (libraries_remove(name))
        reply_ok(x->reply);
    else
        reply_error(x->reply, "ERR Library not found");
}

/* Logs the deletion of all Lua libraries, whose names are given. They are logged one by one if
 * JavaScript libraries exist, because a flush record would delete those too. */
static void log_flush(struct exec *x, struct bytes names, bool has_javascript)
{
    if (!has_javascript) log_effect(x, OP_FUNCTION_FLUSH, NULL);
    while (has_javascript && names.len > 0) {
        struct bytes name = fields_cut(&names, ' ');
        log_effect(x, OP_FUNCTION_DELETE, &name);
    }
}

/* Stores the libraries with libraries_put(), and logs them. */
static bool put_and_log(struct exec *x, struct library *const *new, uint32_t count,
                        enum library_policy policy, struct buf *why)
{
    struct buf lua = {.tag = MEM_SCRIPT}, javascript = {.tag = MEM_SCRIPT};
    libraries_names(false, &lua);
    libraries_names(true, &javascript);
    bool ok = libraries_put(new, count, policy, why);
    if (ok) {
        exec_log_group_begin(x);
        if (policy == LIBRARY_FLUSH) log_flush(x, buf_bytes(&lua), javascript.len > 0);
        for (uint32_t i = 0; i < count; i++) {
            struct bytes text = buf_bytes(&new[i]->text);
            log_effect(x, OP_FUNCTION_LOAD, &text);
        }
        exec_log_group_end(x);
    }
    buf_free(&lua);
    buf_free(&javascript);
    return ok;
}

static void cmd_flush(struct exec *x)
{
    if (!parse_flush(x)) return;
    struct buf javascript = {.tag = MEM_SCRIPT};
    libraries_names(true, &javascript);
    if (x->replay != 0 || javascript.len == 0) {
        libraries_flush();
        log_effect(x, OP_FUNCTION_FLUSH, NULL);
    } else {
        /* A flush adds no libraries, so it cannot fail. */
        (void)put_and_log(x, NULL, 0, LIBRARY_FLUSH, NULL);
    }
    buf_free(&javascript);
    reply_ok(x->reply);
}

/* ---- LIST, STATS */

struct listing {
    struct reply *reply;
    struct bytes pattern;
    bool all, with_code;
    int64_t count, steps_left;
};

static void reply_function(struct reply *r, const struct library_function *f)
{
    int64_t flags = 0;
    for (size_t i = 0; i < SCRIPT_FLAGS_COUNT; i++)
        flags += (f->flags & script__flags[i].flag) != 0;
    reply_map(r, 3);
    reply_bulk_text(r, "name");
    reply_bulk(r, buf_bytes(&f->name));
    reply_bulk_text(r, "description");
    if (f->described)
        reply_bulk(r, buf_bytes(&f->description));
    else
        reply_null(r);
    reply_bulk_text(r, "flags");
    reply_set(r, flags);
    for (size_t i = 0; i < SCRIPT_FLAGS_COUNT; i++)
        if (f->flags & script__flags[i].flag) reply_status(r, script__flags[i].name);
}

static void list_one(void *ctx, const struct library *l)
{
    struct listing *list = ctx;
    struct reply *r = list->reply;
    if (l->is_javascript) return;
    if (!list->all &&
        !glob_match_steps(list->pattern, buf_bytes(&l->name), true, &list->steps_left))
        return;
    list->count++;
    reply_map(r, 3 + list->with_code);
    reply_bulk_text(r, "library_name");
    reply_bulk(r, buf_bytes(&l->name));
    reply_bulk_text(r, "engine");
    reply_bulk_text(r, "LUA");
    reply_bulk_text(r, "functions");
    reply_array(r, l->count);
    for (uint32_t i = 0; i < l->count; i++)
        reply_function(r, l->functions[i]);
    if (!list->with_code) return;
    reply_bulk_text(r, "library_code");
    reply_bulk(r, buf_bytes(&l->text));
}

static void cmd_list(struct exec *x)
{
    struct listing list = {.reply = x->reply, .all = true, .steps_left = EXEC_STEPS};
    for (uint32_t i = 2; i < x->argc; i++) {
        if (!list.with_code && bytes_is(x->argv[i], "withcode")) {
            list.with_code = true;
        } else if (list.all && bytes_is(x->argv[i], "libraryname")) {
            if (i + 1 == x->argc) {
                reply_error(x->reply, "ERR library name argument was not given");
                return;
            }
            list.pattern = x->argv[++i];
            list.all = false;
        } else {
            reply_errorf(x->reply, "ERR Unknown argument %.*s",
                         (int)(x->argv[i].len < 128 ? x->argv[i].len : 128),
                         (const char *)x->argv[i].data);
            return;
        }
    }
    struct reply_later array = reply_later(x->reply, '*');
    libraries_each(list_one, &list);
    reply_later_within(x->reply, array, list.count, list.steps_left);
}

static void cmd_stats(struct exec *x)
{
    uint32_t libraries, functions;
    libraries_counts(&libraries, &functions);
    if (!script__reply_running(x->reply)) return;
    reply_bulk_text(x->reply, "engines");
    reply_map(x->reply, 1);
    reply_bulk_text(x->reply, "LUA");
    reply_map(x->reply, 2);
    reply_bulk_text(x->reply, "libraries_count");
    reply_i64(x->reply, libraries);
    reply_bulk_text(x->reply, "functions_count");
    reply_i64(x->reply, functions);
}

static void cmd_kill(struct exec *x)
{
    script__kill(x->reply, true);
}

/* ---- DUMP and RESTORE. A payload has a type byte and the source of each library, then the usual
 * DUMP trailer. */

static void dump_one(void *ctx, const struct library *l)
{
    struct buf *out = ctx;
    if (l->is_javascript) return;
    buf_add_byte(out, RDB_OP_FUNCTION);
    rdb_add_text(out, buf_bytes(&l->text));
}

static void save_one(void *out, const struct library *l)
{
    rdb_save_library(out, buf_bytes(&l->text));
}

void script_save_libraries(struct buf *out)
{
    libraries_each(save_one, out);
}

static void cmd_dump(struct exec *x)
{
    struct buf out;
    buf_init(&out, MEM_REPLY);
    libraries_each(dump_one, &out);
    rdb_seal(&out, 0);
    reply_bulk(x->reply, buf_bytes(&out));
    buf_free(&out);
}

/* Appends pointers to the payload's libraries to `new`. */
static void read_payload(struct exec *x, struct bytes inside, struct buf *new, struct buf *why)
{
    struct rdb_in in;
    struct bytes text;
    uint8_t kind;
    rdb_in_init(&in, inside);
    while (why->len == 0 && rdb_offset(&in) < inside.len) {
        if (!rdb_take_byte(&in, &kind) || kind != RDB_OP_FUNCTION) {
            buf_addf(why, "ERR given type is not a function");
        } else if (!rdb_take_text(&in, RDB_PASSING, &text)) {
            buf_addf(why, "ERR Failed loading library data");
        } else {
            struct library *l = make_library(x, text, true, why);
            if (l != NULL) buf_add(new, &l, sizeof l);
        }
    }
    rdb_in_free(&in);
}

static size_t log_bytes(struct library *const *new, uint32_t count)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++)
        bytes += new[i]->text.len + 64;
    return bytes;
}

static void restore(struct exec *x, struct bytes inside, enum library_policy policy)
{
    struct buf new, why;
    buf_init(&new, MEM_SCRIPT);
    buf_init(&why, MEM_SCRIPT);
    read_payload(x, inside, &new, &why);
    struct library **all = (struct library **)(void *)new.data;
    uint32_t count = (uint32_t)(new.len / sizeof *all);
    bool ok = why.len == 0 && exec_reserve(x, log_bytes(all, count));
    bool refused = why.len == 0 && !ok; /* A refusal has already been sent as the reply. */
    if (ok) ok = put_and_log(x, all, count, policy, &why);
    if (ok) reply_ok(x->reply);
    for (uint32_t i = 0; !ok && i < count; i++)
        library_drop(all[i]);
    if (!ok && !refused) reply_why(x, &why);
    buf_free(&new);
    buf_free(&why);
}

static void cmd_restore(struct exec *x)
{
    struct bytes inside;
    enum library_policy policy;
    if (parse_restore(x, &policy, &inside)) restore(x, inside, policy);
}

bool script_read_libraries(struct shard *s, const struct call *c, enum library_policy *policy_out,
                           void (*each)(void *ctx, const struct library *l), void *ctx)
{
    struct exec x = {.shard = s, .argv = c->argv, .argc = c->argc, .reply = c->reply};
    struct buf new = {.tag = MEM_SCRIPT}, why = {.tag = MEM_SCRIPT};
    struct bytes inside;
    *policy_out = LIBRARY_FLUSH;
    if (bytes_is(c->argv[1], "flush")) return parse_flush(&x);
    bool loads = bytes_is(c->argv[1], "load");
    if (!(loads ? parse_load(&x, policy_out) : parse_restore(&x, policy_out, &inside)))
        return false;
    struct library *one = loads ? make_library(&x, c->argv[c->argc - 1], true, &why) : NULL;
    if (one != NULL) buf_add(&new, &one, sizeof one);
    if (!loads) read_payload(&x, inside, &new, &why);
    struct library **all = (struct library **)(void *)new.data;
    for (size_t i = 0; i < new.len / sizeof *all; i++) {
        each(ctx, all[i]);
        library_drop(all[i]);
    }
    bool ok = why.len == 0;
    if (!ok) reply_why(&x, &why);
    buf_free(&new);
    buf_free(&why);
    return ok;
}

static void cmd_help(struct exec *x)
{
    spec_run_help(&(struct call){.spec = x->spec, .reply = x->reply});
}

void script_count(struct script_counts *out)
{
    out->scripts = script__cache_count();
    libraries_counts(&out->libraries, &out->functions);
}

/* ---- Access to all libraries, for snapshots */

struct visit {
    void (*each)(void *ctx, struct bytes text);
    void *ctx;
};

static void visit_one(void *ctx, const struct library *l)
{
    const struct visit *v = ctx;
    v->each(v->ctx, buf_bytes(&l->text));
}

void script_each_library(void (*each)(void *ctx, struct bytes text), void *ctx)
{
    struct visit v = {.each = each, .ctx = ctx};
    libraries_each(visit_one, &v);
}

/* ---- The command table. */

// clang-format off
#define ROW .acl = ACL_SCRIPTING, .group = "scripting", .since = "7.0.0"
#define SUB ROW, .spread = SPREAD_FIRST
#define ALL_NODES .tips = "request_policy:all_shards response_policy:all_succeeded"
static const struct cmd_spec subs[] = {
    {.name = "DELETE", .run = cmd_delete, .arity = 3, .flags = CMD_WRITE | CMD_NOSCRIPT | CMD_SHRINKS, SUB, ALL_NODES, .opcode = OP_FUNCTION_DELETE, .preset = PRESET_ADMIN, .proxy = VIA_FUNCTIONS, .temporal = HISTORY_NONE,
     .complexity = "O(1)", .summary = "Forgets a library and its functions.", .syntax = "library-name"},
    {.name = "DUMP", .run = cmd_dump, .arity = 2, .flags = CMD_NOSCRIPT, SUB, .complexity = "O(N), N the number of functions", .preset = PRESET_ADMIN,
     .summary = "Returns all libraries as one payload.", .syntax = ""},
    {.name = "FLUSH", .run = cmd_flush, .arity = -2, .flags = CMD_WRITE | CMD_NOSCRIPT | CMD_SHRINKS, SUB, ALL_NODES, .opcode = OP_FUNCTION_FLUSH, .preset = PRESET_ADMIN, .proxy = VIA_FUNCTIONS, .temporal = HISTORY_NONE,
     .complexity = "O(N), N the number of functions", .summary = "Forgets all libraries.", .syntax = "[ASYNC | SYNC]"},
    {.name = "HELP", .run = cmd_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, SUB, .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Says what FUNCTION can do.", .syntax = ""},
    {.name = "KILL", .run = cmd_kill, .arity = 2, .flags = CMD_NOSCRIPT | CMD_ALLOW_BUSY, ROW, .spread = SPREAD_KEY, .tips = "request_policy:all_shards response_policy:one_succeeded", .preset = PRESET_ADMIN,
     .complexity = "O(1)", .summary = "Ends the function that runs.", .syntax = ""},
    {.name = "LIST", .run = cmd_list, .arity = -2, .flags = CMD_NOSCRIPT, SUB, .tips = "nondeterministic_output_order", .preset = PRESET_ADMIN,
     .complexity = "O(N), N the number of functions", .summary = "Returns all libraries.", .syntax = "[LIBRARYNAME library-name-pattern] [WITHCODE]"},
    {.name = "LOAD", .run = cmd_load, .arity = -3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_NOSCRIPT, SUB, ALL_NODES, .opcode = OP_FUNCTION_LOAD, .preset = PRESET_ADMIN, .proxy = VIA_FUNCTIONS,
     .complexity = "O(1)", .summary = "Loads a library of functions.", .syntax = "[REPLACE] function-code"},
    {.name = "RESTORE", .run = cmd_restore, .arity = -3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_NOSCRIPT, SUB, ALL_NODES, .preset = PRESET_ADMIN, .proxy = VIA_FUNCTIONS,
     .complexity = "O(N), N the number of functions", .summary = "Takes the libraries of a payload.", .syntax = "serialized-value [FLUSH | APPEND | REPLACE]"},
    {.name = "STATS", .run = cmd_stats, .arity = 2, .flags = CMD_NOSCRIPT | CMD_ALLOW_BUSY, ROW, .spread = SPREAD_KEY, .tips = "nondeterministic_output request_policy:all_shards response_policy:special", .preset = PRESET_ADMIN,
     .complexity = "O(1)", .summary = "Returns the running function, and the numbers of libraries and functions.", .syntax = ""},
};
#define FCALL ROW, .spread = SPREAD_SCRIPT, .key_specs_count = 1, .complexity = "Depends on the function", .syntax = "function numkeys [key [key ...]] [arg [arg ...]]"
static const struct cmd_spec rows[] = {
    {.name = "FCALL", .run = cmd_fcall, .arity = -3, .flags = EVAL_FLAGS | CMD_MAY_REPLICATE, FCALL, .key_specs = script__keys_rw, .preset = PRESET_DATA, .workspace = IN_WS_SCRIPT, .traits = TRAIT_CALLS_FUNCTION, .summary = "Calls a function."},
    {.name = "FCALL_RO", .run = cmd_fcall_ro, .arity = -3, .flags = EVAL_FLAGS | CMD_READONLY, FCALL, .key_specs = script__keys_ro, .preset = PRESET_DATA, .workspace = IN_WS_SCRIPT, .traits = TRAIT_CALLS_FUNCTION, .summary = "Calls a function that only reads."},
    {.name = "FUNCTION", .arity = -2, .group = "scripting", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "7.0.0", .complexity = "Depends on subcommand", .summary = "Commands about functions.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table function_cmds = {.rows = rows, .count = COUNT_OF(rows)};
