/* EVAL, EVALSHA, their _RO forms, and SCRIPT. A script runs to completion on the shard of its keys,
 * inside shard_run(). The commands that it calls also go through shard_run() and overwrite struct
 * exec, so EVAL first copies out what it needs. */
#include "shard/base/clock.h"
#include "shard/base/limits.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/scope.h"
#include "shard/base/slot.h"
#include "shard/exec/evict.h"
#include "shard/exec/running.h"
#include "shard/script/library.h"
#include "shard/script/script_priv.h"

#define NO_SUCH_SCRIPT "NOSCRIPT No matching script. Please use EVAL."
/* One instruction can take a millisecond, if it compares long strings or calls C. */
#define HOOK_INSTRUCTIONS 500
#define LOOK_NS 500000u /* The limits are checked about this often. */
/* The maximum call depth, as in Lua 5.1. */
#define CALLS_DEEP_MAX 20000
#define SCRIPT_GARBAGE_BYTES (256u << 10)

static uint64_t now_ns(void)
{
    return clock_ticks_to_ns(clock_ticks());
}

/* ---- Code that runs inside Lua calls */

bool script__look_is_due(struct script *s)
{
    uint64_t at_ns = now_ns();
    if (likely(at_ns - s->looked_ns < LOOK_NS)) return false;
    s->looked_ns = at_ns;
    return true;
}

/* The instruction-count hook, which checks the time limit and the call depth. Lua 5.4 would detect
 * runaway recursion only at a million stack values, after a third of a second. */
static void on_count(lua_State *l, lua_Debug *unused)
{
    (void)unused;
    if (lua_gethookcount(l) > 1 && !script__look_is_due(script__of(l))) return;
    script__look_at_clock(l);
    lua_Debug deepest;
    if (likely(!lua_getstack(l, CALLS_DEEP_MAX, &deepest))) return;
    luaL_where(l, 0);
    lua_pushliteral(l, "stack overflow");
    lua_concat(l, 2);
    lua_error(l);
}

static const char *why_ended(const struct script *s)
{
    if (s->loading != NULL) return "FUNCTION LOAD timeout";
    if (s->run->scope.len > 0)
        return "Script ended: in a workspace it may not run for longer than busy-reply-threshold. "
               "What it has written stays";
    return s->run->is_function ? "Script killed by user with FUNCTION KILL."
                               : "Script killed by user with SCRIPT KILL...";
}

/* A stopping node waits this long for a script, whatever its time limit. */
#define STOPPED_NS (5000 * UINT64_C(1000000))

static bool may_go_on(const struct script *s, struct run *r)
{
    uint64_t took_ns = now_ns() - r->start_ns;
    if (s->loading != NULL) return took_ns < r->limit_ns;
    if (script__is_across(s->shard)) return script__goes_on_across(s->shard, r);
    /* End a workspace's script at its limit, because a tenant must not make the node answer
     * BUSY. */
    if (took_ns >= r->limit_ns && r->scope.len > 0) return false;
    if (took_ns >= r->limit_ns && r->has_undo && r->late == NULL && !r->again)
        r->again = script__host()->undo_all(true);
    if (took_ns >= r->limit_ns) return !r->again && !script__is_killed(r);
    return took_ns < STOPPED_NS || !script__is_stopped(r);
}

bool script__tenant_is_overdue(struct script *s)
{
    struct run *r = s->run;
    if (r == NULL || r->scope.len == 0 || script__is_across(s->shard) || may_go_on(s, r))
        return false;
    r->timed_out = true;
    return true;
}

void script__look_at_clock(lua_State *l)
{
    struct script *s = script__of(l);
    struct run *r = s->run;
    s->work = 0;
    if (r == NULL || r->limit_ns == 0) return;
    bool goes_on = may_go_on(s, r);
    if (goes_on && !r->timed_out) {
        if (lua_gethookcount(l) == 1) lua_sethook(l, on_count, LUA_MASKCOUNT, HOOK_INSTRUCTIONS);
        return;
    }
    (void)script__end_now(l);
}

/* Ends the script with an error. If the script catches it, it is raised again at the next
 * instruction, in this coroutine and in the main one. */
int script__end_now(lua_State *l)
{
    struct script *s = script__of(l);
    s->run->timed_out = true;
    lua_sethook(l, on_count, LUA_MASKCOUNT, 1);
    lua_sethook(s->lua, on_count, LUA_MASKCOUNT, 1);
    script__push_error(l, why_ended(s));
    return lua_error(l);
}

void script__start_clock(struct script *s)
{
    s->run->start_ns = s->looked_ns = now_ns();
    lua_sethook(s->lua, on_count, LUA_MASKCOUNT, HOOK_INSTRUCTIONS);
}

/* Counts a large allocation as work. The allocator cannot raise an error, so the time limit is
 * checked at the next instruction. */
void script__count_large(struct script *s, size_t bytes)
{
    s->work += bytes / 8;
    if (s->work > SCRIPT_WORK_MAX && s->run != NULL && s->run->limit_ns > 0)
        lua_sethook(s->running, on_count, LUA_MASKCOUNT, 1);
}

int script__on_error(lua_State *l)
{
    lua_Debug where;
    bool known = lua_getstack(l, 1, &where) && lua_getinfo(l, "Sl", &where);
    if (known && strcmp(where.what, "C") == 0)
        known = lua_getstack(l, 2, &where) && lua_getinfo(l, "Sl", &where);
    if (!lua_istable(l, 1)) {
        lua_createtable(l, 0, 3);
        lua_pushliteral(l, "ERR ");
        script__push_text(l, 1);
        lua_concat(l, 2);
        lua_setfield(l, -2, "err");
    }
    if (known) {
        lua_pushstring(l, where.source);
        lua_setfield(l, -2, "source");
        lua_pushinteger(l, where.currentline);
        lua_setfield(l, -2, "line");
    }
    return 1;
}

static void push_array(lua_State *l, const struct bytes *items, uint32_t count, struct bytes scope)
{
    lua_createtable(l, (int)count, 0);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes item = scope_remove(scope, items[i]);
        lua_pushlstring(l, (const char *)item.data, item.len);
        lua_rawseti(l, -2, (lua_Integer)i + 1);
    }
}

/* Returns a string field of the error table at index 2. It avoids metamethods, because the script
 * built the table. */
static const char *raw_text(lua_State *l, const char *name)
{
    lua_pushstring(l, name);
    lua_rawget(l, 2);
    return lua_isstring(l, -1) ? lua_tostring(l, -1) : NULL;
}

/* Replies with the script's error, which is at stack index 2 with nothing above it. */
static void reply_failure(lua_State *l, const struct run *r)
{
    if (!lua_istable(l, 2)) {
        const char *text = lua_isstring(l, 2) ? lua_tostring(l, 2) : "execution failure";
        reply_errorf(r->reply, "ERR Error running script %.*s, %.100s", (int)r->name.len,
                     (const char *)r->name.data, text);
        return;
    }
    const char *text = raw_text(l, "err"), *source = raw_text(l, "source"),
               *line = raw_text(l, "line");
    if (text == NULL) text = "ERR unknown error";
    if (source != NULL && line != NULL)
        reply_errorf(r->reply, "%s script: %.*s, on %s:%s.", text, (int)r->name.len,
                     (const char *)r->name.data, source, line);
    else
        reply_error(r->reply, text);
}

/* Sets the globals KEYS and ARGV, and pushes the script's compiled function. */
static void push_script(lua_State *l, const struct run *r)
{
    script__of(l)->has_given = true;
    script__push_globals(l);
    push_array(l, r->keys, r->keys_count, r->scope);
    lua_setfield(l, -2, "KEYS");
    push_array(l, r->args, r->args_count, BYTES_LIT(""));
    lua_setfield(l, -2, "ARGV");
    lua_pop(l, 1);
    lua_rawgeti(l, LUA_REGISTRYINDEX, r->ref);
}

/* The script may have replaced its environment by a table of its own. */
static void reset_environment(lua_State *l, const struct run *r)
{
    lua_rawgeti(l, LUA_REGISTRYINDEX, r->ref);
    lua_rawgeti(l, LUA_REGISTRYINDEX, LUA_RIDX_GLOBALS);
    lua_setupvalue(l, -2, 1);
}

static int forget_given(lua_State *l)
{
    static const char *const given[] = {"KEYS", "ARGV"};
    script__push_globals(l);
    for (size_t i = 0; i < COUNT_OF(given); i++) {
        lua_pushnil(l);
        lua_setfield(l, -2, given[i]);
    }
    lua_pop(l, 1);
    script__of(l)->has_given = false;
    return 0;
}

/* Pushes a library function and its two arguments. The last script's KEYS and ARGV are cleared
 * first, so that it cannot see them. */
static void push_function(lua_State *l, const struct run *r)
{
    if (script__of(l)->has_given) (void)forget_given(l);
    lua_rawgeti(l, LUA_REGISTRYINDEX, r->ref);
    push_array(l, r->keys, r->keys_count, r->scope);
    push_array(l, r->args, r->args_count, BYTES_LIT(""));
}

static int run_protected(lua_State *l)
{
    struct script *s = script__of(l);
    struct run *r = s->run;
    lua_settop(l, 0);
    lua_pushcfunction(l, script__on_error);
    if (r->is_function)
        push_function(l, r);
    else
        push_script(l, r);
    int rc = lua_pcall(l, r->is_function ? 2 : 0, 1, 1);
    if (rc == LUA_ERRMEM)
        reply_error(r->reply, r->over_budget ? ERR_BUDGET : NOT_ENOUGH_MEMORY);
    else if (rc != LUA_OK)
        reply_failure(l, r);
    else
        r->failed = !script__reply_value(l, r->reply, r->proto);
    return 0;
}

/* ---- Running a script for a command. */

/* Collects a script's garbage, which counts as used memory and could make other clients' writes
 * fail. Lua's incremental steps suffice for small scripts. Each collection halves Lua's string
 * table and stack. */
void script__collect_now(struct script *s)
{
    size_t before;
    do {
        before = s->bytes;
        lua_gc(s->lua, LUA_GCCOLLECT);
    } while (s->bytes < before - before / 4);
    s->bytes_kept = s->bytes;
    if (s->operator_bytes > s->bytes) s->operator_bytes = s->bytes;
}

void script__collect(struct script *s)
{
    if (likely(s->bytes <= 2 * s->bytes_kept + SCRIPT_GARBAGE_BYTES)) return;
    lua_pushcfunction(s->lua, forget_given);
    if (lua_pcall(s->lua, 0, 0, 0) != LUA_OK) lua_pop(s->lua, 1);
    script__collect_now(s);
}

static void end(struct script *s, struct run *r)
{
    script__late_over(s->shard, r);
    if (r->has_undo) script__host()->undo_ends(s->shard);
    if (r->own_group) shard_tx_end(s->shard);
    lua_sethook(s->lua, NULL, 0, 0);
    if (!r->is_function) reset_environment(s->lua, r);
    lua_settop(s->lua, 0);
    s->run = NULL;
    if (s->inner.cap > SCRIPT_KEEP_BYTES) buf_free(&s->inner);
    if (s->text.cap > SCRIPT_KEEP_BYTES) buf_free(&s->text);
    script__collect(s);
    work_memory_release(&s->memory);
}

static void run(struct script *s, struct run *r)
{
    struct shard *sh = s->shard;
    size_t start = r->reply->out->len;
    enum shard_pressure pressure = sh->pressure;
    bool outer_runs_to_end = sh->runs_to_end; /* The script may be part of an EXEC. */
    if (unlikely(pressure != PRESSURE_NONE) && !r->read_only)
        (void)shard_make_room(sh); /* Evict now, so that no key disappears while the script runs. */
    if (r->allow_oom) sh->pressure = PRESSURE_NONE;
    s->run = r;
    script__reset_cjson(s);
    uint64_t limit_ms = atomic_load_explicit(&sh->shared->script_ms_max, memory_order_relaxed);
    if (r->scope.len > 0) limit_ms = running_tenant_limit_ms(sh, r->scope);
    s->bytes_before = s->bytes;
    /* Do not charge the script for its arguments, which the node has already accepted into
     * memory. */
    for (uint32_t i = 0; i < r->argc; i++)
        s->bytes_before += r->argv[i].len;
    s->memory = work_memory_for(r->scope);
    r->limit_ns = limit_ms > 0 ? limit_ms * 1000000 : UINT64_MAX;
    script__start_clock(s);
    lua_pushcfunction(s->lua, run_protected);
    int rc = lua_pcall(s->lua, 0, 0, 0);
    if (unlikely(r->again)) {
        r->reply->out->len = start;
        r->reply->errored = false;
    } else if (unlikely(rc != LUA_OK || r->failed)) {
        r->reply->out->len = start;
        r->reply->errored = false;
        if (r->over_budget && (rc == LUA_ERRMEM || rc == LUA_OK))
            reply_error(r->reply, ERR_BUDGET);
        else if (rc == LUA_ERRMEM)
            reply_error(r->reply, NOT_ENOUGH_MEMORY);
        else if (rc != LUA_OK)
            reply_errorf(r->reply, "ERR Error running script %.*s, %.100s", (int)r->name.len,
                         (const char *)r->name.data,
                         lua_isstring(s->lua, -1) ? lua_tostring(s->lua, -1) : "execution failure");
        else if (r->timed_out)
            reply_errorf(r->reply, "ERR %s", why_ended(s));
        else
            reply_error(r->reply, "ERR the reply of this script is too large");
    }
    end(s, r);
    sh->pressure = pressure;
    sh->runs_to_end = outer_runs_to_end;
}

/* Returns false if the flags in the script's shebang line do not let it run now. */
static bool may_run(struct shard *s, uint32_t flags, bool read_only, struct reply *reply)
{
    if (!(flags & SCRIPT_HAS_FLAGS)) return true;
    if (read_only && !(flags & SCRIPT_NO_WRITES)) {
        reply_error(reply, "ERR Can not execute a script with write flag using *_ro command.");
        return false;
    }
    const struct script_host *host = script__host();
    const char *error = NULL;
    if ((flags & SCRIPT_NO_CLUSTER) && host->in_cluster != NULL && host->in_cluster())
        error = "ERR Can not run script on cluster, 'no-cluster' flag is set.";
    else if (host->refuse_script != NULL && !script__is_across(s))
        error = host->refuse_script(!(flags & SCRIPT_NO_WRITES), !(flags & SCRIPT_ALLOW_STALE));
    if (error != NULL) {
        reply_error(reply, error);
        return false;
    }
    if (shard_is_full(s) && !(flags & (SCRIPT_ALLOW_OOM | SCRIPT_NO_WRITES))) {
        reply_errorf(
            reply,
            "OOM allow-oom flag is not set on the script, can not run it when used memory > %s",
            strcmp(shard_oom_error(), ERR_OOM) == 0 ? "'maxmemory'"
                                                    : shard_oom_error() + strlen(ERR_OOM_PREFIX));
        return false;
    }
    return true;
}

static uint32_t flags_of_function(struct bytes name)
{
    uint32_t flags = 0;
    struct library *l = libraries_find(name);
    if (l == NULL) return 0;
    for (uint32_t i = 0; i < l->count; i++)
        if (l->functions[i]->hash == library_hash(name)) flags = l->functions[i]->flags;
    library_drop(l);
    return flags;
}

static uint32_t flags_of(const struct request *rq)
{
    if (rq->spec->traits & TRAIT_CALLS_FUNCTION) return flags_of_function(rq->argv[1]);
    uint32_t flags = 0;
    size_t skip;
    char sha[SHA1_TEXT];
    struct buf why;
    struct source *source = script__sha_of(rq->argv[1], sha) ? script__cache_find(sha) : NULL;
    if (source != NULL) {
        flags = source->flags;
        script__source_drop(source);
        return flags;
    }
    buf_init(&why, MEM_SCRIPT);
    bool ok = script__shebang(rq->argv[1], &flags, &skip, &why);
    buf_free(&why);
    return ok ? flags : 0;
}

bool script_says_no_writes(const struct request *rq)
{
    return flags_of(rq) & SCRIPT_NO_WRITES;
}

bool script_says_writes(const struct request *rq)
{
    return (flags_of(rq) & (SCRIPT_HAS_FLAGS | SCRIPT_NO_WRITES)) == SCRIPT_HAS_FLAGS;
}

bool script_allows_oom(const struct request *rq)
{
    return flags_of(rq) & SCRIPT_ALLOW_OOM;
}

bool script__take_args(const struct exec *x, struct run *r, const char *not_a_number)
{
    int64_t n;
    uint32_t argc = x->argc;
    r->scope = x->access & ACCESS_SCOPED ? x->argv[--argc] : BYTES_LIT("");
    if (!num_parse_i64(x->argv[2], &n)) {
        reply_error(x->reply, not_a_number);
    } else if (n > (int64_t)argc - 3) {
        reply_error(x->reply, "ERR Number of keys can't be greater than number of args");
    } else if (n < 0) {
        reply_error(x->reply, "ERR Number of keys can't be negative");
    } else {
        r->keys = x->argv + 3;
        r->keys_count = (uint32_t)n;
        r->args = r->keys + n;
        r->args_count = argc - 3 - r->keys_count;
        return true;
    }
    return false;
}

void script__execute(struct exec *x, struct script *s, struct run *r, uint32_t flags)
{
    struct shard *sh = x->shard;
    if (!may_run(sh, flags, r->read_only, x->reply)) return;
    r->argv = x->argv;
    r->argc = x->argc;
    r->reply = x->reply;
    r->proto = 2;
    r->db = x->key.db;
    r->access = x->access;
    r->read_only |= (flags & SCRIPT_NO_WRITES) != 0;
    r->allow_oom = (flags & SCRIPT_ALLOW_OOM) != 0;
    r->confined = (flags & SCRIPT_CONFINED) != 0;
    r->one_slot = (flags & (SCRIPT_HAS_FLAGS | SCRIPT_CROSS_SLOT)) == SCRIPT_HAS_FLAGS;
    r->slot = r->one_slot && r->keys_count > 0 ? slot_of_key(r->keys[0]) : SCRIPT_NO_SLOT;
    r->has_undo = !r->confined && script__host()->undo_begins != NULL && !script__is_across(sh) &&
                  script__host()->undo_begins(sh);
    uint64_t ticks = sh->ticks;
    bool is_measured = unlikely(r->scope.len > 0) && !script__is_across(sh);
    if (is_measured) allowance_begin_effects();
    run(s, r);
    if (is_measured) allowance_end_effects();
    /* Restore the start time. The script's commands advanced it, but the script is charged for the
     * whole duration. */
    sh->ticks = ticks;
}

static struct holder holder_of(struct bytes scope, bool loads)
{
    return (struct holder){.tenant = work_memory_for(scope).tenant, .loads = loads};
}

static void eval(struct exec *x, bool by_sha, bool read_only)
{
    struct run r = {.read_only = read_only};
    const struct function *f;
    if (by_sha && x->argv[1].len != SHA1_TEXT) {
        reply_error(x->reply, NO_SUCH_SCRIPT);
        return;
    }
    if (!script__take_args(x, &r, ERR_NOT_INT)) return;
    struct script *s = script__state(x->shard);
    if (s == NULL) {
        reply_error(x->reply, NOT_ENOUGH_MEMORY);
        return;
    }
    if (by_sha) {
        bool errored = x->reply->errored;
        f = script__function_of_sha(s, x->argv[1], x->reply);
        if (f == NULL && x->reply->errored == errored) reply_error(x->reply, NO_SUCH_SCRIPT);
    } else {
        f = script__function_of_text(s, x->argv[1], holder_of(r.scope, false), x->reply);
    }
    if (f == NULL) return;
    r.name = bytes_view(f->source->sha, SHA1_TEXT);
    r.ref = f->ref;
    script__execute(x, s, &r, f->source->flags);
    script__trim(s);
}

static void cmd_eval(struct exec *x)
{
    eval(x, false, false);
}

static void cmd_eval_ro(struct exec *x)
{
    eval(x, false, true);
}

static void cmd_evalsha(struct exec *x)
{
    eval(x, true, false);
}

static void cmd_evalsha_ro(struct exec *x)
{
    eval(x, true, true);
}

/* ---- Scripts that run on another node */

bool script_is_by_hash(const struct cmd_spec *spec)
{
    return spec->run == cmd_evalsha || spec->run == cmd_evalsha_ro;
}

void script_learn(struct shard *shard, struct bytes text, struct bytes scope)
{
    struct script *s = script__state(shard);
    if (s != NULL)
        (void)script__function_of_text(s, text, holder_of(scope, false),
                                       &(struct reply){.muted = true});
}

bool script_keeps_to_keys(struct shard *shard, const struct request *rq, struct bytes scope)
{
    if ((rq->spec->traits & TRAIT_CALLS_FUNCTION) || script_is_by_hash(rq->spec))
        return flags_of(rq) & SCRIPT_CONFINED;
    struct script *s = script__state(shard);
    const struct function *f =
        s == NULL ? NULL
                  : script__function_of_text(s, rq->argv[1], holder_of(scope, false),
                                             &(struct reply){.muted = true});
    return f == NULL || (f->source->flags & SCRIPT_CONFINED);
}

bool script_text_of(struct bytes sha, struct buf *out)
{
    char lower[SHA1_TEXT];
    struct source *source = script__sha_of(sha, lower) ? script__cache_find(lower) : NULL;
    if (source == NULL) return false;
    buf_add(out, source->text, source->len);
    script__source_drop(source);
    return true;
}

/* ---- SCRIPT */

static void cmd_load(struct exec *x)
{
    struct script *s = script__state(x->shard);
    if (s == NULL) {
        reply_error(x->reply, NOT_ENOUGH_MEMORY);
        return;
    }
    struct bytes scope = x->access & ACCESS_SCOPED ? script__host()->caller_scope() : BYTES_LIT("");
    const struct function *f =
        script__function_of_text(s, x->argv[2], holder_of(scope, true), x->reply);
    if (f != NULL) reply_bulk(x->reply, bytes_view(f->source->sha, SHA1_TEXT));
    script__trim(s);
}

static void cmd_exists(struct exec *x)
{
    reply_array(x->reply, (int64_t)x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++) {
        char sha[SHA1_TEXT];
        struct source *source = script__sha_of(x->argv[i], sha) ? script__cache_find(sha) : NULL;
        reply_i64(x->reply, source != NULL);
        if (source != NULL) script__source_drop(source);
    }
}

static void cmd_show(struct exec *x)
{
    char sha[SHA1_TEXT];
    struct source *source = script__sha_of(x->argv[2], sha) ? script__cache_find(sha) : NULL;
    if (source == NULL) {
        reply_error(x->reply, "NOSCRIPT No matching script.");
        return;
    }
    reply_bulk(x->reply, bytes_view(source->text, source->len));
    script__source_drop(source);
}

static void cmd_flush(struct exec *x)
{
    if (x->argc > 3 ||
        (x->argc == 3 && !bytes_is(x->argv[2], "sync") && !bytes_is(x->argv[2], "async"))) {
        reply_error(x->reply, "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
        return;
    }
    script__cache_flush();
    reply_ok(x->reply);
}

static void cmd_kill(struct exec *x)
{
    script__kill(x->reply, false);
}

static void cmd_debug(struct exec *x)
{
    reply_error(x->reply, "ERR SCRIPT DEBUG is not available");
}

static void cmd_help(struct exec *x)
{
    spec_run_help(&(struct call){.spec = x->spec, .reply = x->reply});
}

/* ---- The command table. */

// clang-format off
#define ROW .acl = ACL_SCRIPTING, .group = "scripting"
#define KEYS(spec) .key_specs = spec, .key_specs_count = 1
#define TIME_OF_SCRIPT .complexity = "Depends on the script"
const struct cmd_key_spec script__keys_rw[1] = {{.flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .begin_index = 2, .keynum = true, .keynum_index = 0, .first_key = 1, .step = 1, .notes = "What a script does with its keys is not known beforehand."}};
const struct cmd_key_spec script__keys_ro[1] = {{.flags = KEY_RO | KEY_ACCESS, .begin_index = 2, .keynum = true, .keynum_index = 0, .first_key = 1, .step = 1, .notes = "A read-only script only reads its keys."}};

static const struct cmd_spec script_subs[] = {
    {.name = "DEBUG", .run = cmd_debug, .arity = 3, .flags = CMD_NOSCRIPT, ROW, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .since = "3.2.0", .complexity = "O(1)", .summary = "Not available.", .syntax = "<YES | SYNC | NO>"},
    {.name = "EXISTS", .run = cmd_exists, .arity = -3, .flags = CMD_NOSCRIPT, ROW, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .proxy = VIA_SCRIPTS_EXIST, .since = "2.6.0", .complexity = "O(N), N the number of digests", .summary = "Returns for each digest whether its script is in the cache.", .syntax = "sha1 [sha1 ...]", .tips = "request_policy:all_shards response_policy:agg_logical_and"},
    {.name = "FLUSH", .run = cmd_flush, .arity = -2, .flags = CMD_NOSCRIPT, ROW, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .proxy = VIA_SCRIPTS, .since = "2.6.0", .complexity = "O(N), N the number of scripts", .summary = "Forgets all scripts.", .syntax = "[ASYNC | SYNC]", .tips = "request_policy:all_nodes response_policy:all_succeeded", .history = "6.2.0:Added the `ASYNC` and `SYNC` flushing mode modifiers."},
    {.name = "HELP", .run = cmd_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, ROW, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .since = "5.0.0", .complexity = "O(1)", .summary = "Says what SCRIPT can do.", .syntax = ""},
    {.name = "KILL", .run = cmd_kill, .arity = 2, .flags = CMD_NOSCRIPT | CMD_ALLOW_BUSY, ROW, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .since = "2.6.0", .complexity = "O(1)", .summary = "Ends the script that runs.", .syntax = "", .tips = "request_policy:all_shards response_policy:one_succeeded"},
    {.name = "LOAD", .run = cmd_load, .arity = 3, .flags = CMD_NOSCRIPT | CMD_STALE, ROW, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .proxy = VIA_SCRIPTS, .since = "2.6.0", .complexity = "O(N), N the length of the script", .summary = "Adds a script to the cache, and returns its digest.", .syntax = "script", .tips = "request_policy:all_nodes response_policy:all_succeeded"},
    {.name = "SHOW", .run = cmd_show, .arity = 3, .flags = CMD_NOSCRIPT | CMD_STALE, ROW, .spread = SPREAD_KEY, .preset = PRESET_ADMIN, .since = "8.0.0", .complexity = "O(1)", .summary = "Returns the text of a script.", .syntax = "sha1"},
};
static const struct cmd_spec rows[] = {
    {.name = "EVAL", .run = cmd_eval, .arity = -3, .flags = EVAL_FLAGS | CMD_MAY_REPLICATE, ROW, .spread = SPREAD_SCRIPT, KEYS(script__keys_rw), TIME_OF_SCRIPT, .preset = PRESET_DATA, .workspace = IN_WS_SCRIPT, .traits = TRAIT_FROM_NOW, .since = "2.6.0", .summary = "Runs a Lua script.", .syntax = "script numkeys [key [key ...]] [arg [arg ...]]"},
    {.name = "EVALSHA", .run = cmd_evalsha, .arity = -3, .flags = EVAL_FLAGS | CMD_MAY_REPLICATE, ROW, .spread = SPREAD_SCRIPT, KEYS(script__keys_rw), TIME_OF_SCRIPT, .preset = PRESET_DATA, .workspace = IN_WS_SCRIPT, .traits = TRAIT_FROM_NOW, .since = "2.6.0", .summary = "Runs a Lua script by its SHA1 digest.", .syntax = "sha1 numkeys [key [key ...]] [arg [arg ...]]"},
    {.name = "EVALSHA_RO", .run = cmd_evalsha_ro, .arity = -3, .flags = EVAL_FLAGS | CMD_READONLY, ROW, .spread = SPREAD_SCRIPT, KEYS(script__keys_ro), TIME_OF_SCRIPT, .preset = PRESET_DATA, .workspace = IN_WS_SCRIPT, .since = "7.0.0", .summary = "Runs a Lua script that only reads by its SHA1 digest.", .syntax = "sha1 numkeys [key [key ...]] [arg [arg ...]]"},
    {.name = "EVAL_RO", .run = cmd_eval_ro, .arity = -3, .flags = EVAL_FLAGS | CMD_READONLY, ROW, .spread = SPREAD_SCRIPT, KEYS(script__keys_ro), TIME_OF_SCRIPT, .preset = PRESET_DATA, .workspace = IN_WS_SCRIPT, .since = "7.0.0", .summary = "Runs a Lua script that only reads.", .syntax = "script numkeys [key [key ...]] [arg [arg ...]]"},
    {.name = "SCRIPT", .arity = -2, .group = "scripting", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "2.6.0", .complexity = "Depends on subcommand", .summary = "Commands about scripts.", .syntax = "", .subs = script_subs, .subs_count = COUNT_OF(script_subs)},
};
// clang-format on

const struct cmd_table script_cmds = {.rows = rows, .count = COUNT_OF(rows)};
