/* This file implements redis.call and redis.pcall. A script's command runs through shard_run(),
 * like any other command of its shard. */
#include <math.h>
#include <stdio.h>

#include "shard/base/limits.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/slot.h"
#include "shard/db/cold.h"
#include "shard/exec/cross.h"
#include "shard/exec/evict.h"
#include "shard/exec/links.h"
#include "shard/script/script_priv.h"

/* ---- Arguments */

/* Formats a Lua number as Redis does: whole numbers with all their digits, and others in their
 * shortest form. */
static struct bytes number_text(lua_State *l, int at, struct arena *arena)
{
    char *text = arena_alloc(arena, NUM_DOUBLE_TEXT_MAX);
    if (lua_isinteger(l, at)) return bytes_view(text, num_format_i64(text, lua_tointeger(l, at)));
    double n = lua_tonumber(l, at);
    if (isnan(n)) return signbit(n) ? BYTES_LIT("-nan") : BYTES_LIT("nan");
    return bytes_view(text, num_format_double(text, n == 0 ? 0 : n));
}

/* Returns the arguments, which point into strings on the Lua stack. Returns NULL if one is neither
 * a string nor a number. */
static const struct bytes *read_args(lua_State *l, uint32_t argc, struct arena *arena)
{
    struct bytes *argv = arena_alloc(arena, argc * sizeof *argv);
    for (uint32_t i = 0; i < argc; i++) {
        int at = (int)i + 1;
        if (lua_type(l, at) == LUA_TNUMBER) {
            argv[i] = number_text(l, at, arena);
        } else if (lua_type(l, at) == LUA_TSTRING) {
            size_t len;
            const char *text = lua_tolstring(l, at, &len);
            argv[i] = bytes_view(text, len);
        } else {
            return NULL;
        }
    }
    return argv;
}

/* ---- Script versions of connection commands */

static void call_ping(struct script *s, const struct request *rq, struct reply *reply)
{
    (void)s;
    if (rq->argc > 2)
        reply_error(reply, "ERR wrong number of arguments for 'ping' command");
    else if (rq->argc == 2)
        reply_bulk(reply, rq->argv[1]);
    else
        reply_status(reply, "PONG");
}

static void call_echo(struct script *s, const struct request *rq, struct reply *reply)
{
    (void)s;
    reply_bulk(reply, rq->argv[1]);
}

/* TIME in a script. The time does not advance while the script runs. */
static void call_time(struct script *s, const struct request *rq, struct reply *reply)
{
    (void)rq;
    int64_t us = s->shard->reactor.wall_us;
    reply_array(reply, 2);
    reply_bulk_i64(reply, us / 1000000);
    reply_bulk_i64(reply, us % 1000000);
}

/* SELECT in a script. It applies only until the script ends. */
static void call_select(struct script *s, const struct request *rq, struct reply *reply)
{
    int64_t db;
    if (!num_parse_i64(rq->argv[1], &db)) {
        reply_error(reply, ERR_NOT_INT);
    } else if (db < 0 || db >= s->shard->databases) {
        reply_error(reply, "ERR DB index is out of range");
    } else {
        s->run->db = (uint8_t)db;
        reply_ok(reply);
    }
}

static void (*const here[IN_SCRIPT_KINDS])(struct script *, const struct request *,
                                           struct reply *) = {[IN_SCRIPT_PING] = call_ping,
                                                              [IN_SCRIPT_ECHO] = call_echo,
                                                              [IN_SCRIPT_TIME] = call_time,
                                                              [IN_SCRIPT_SELECT] = call_select};

/* Ends a script that cannot go on here, so that it runs again across nodes. Returns false if its
 * writes cannot be undone. */
static bool leaves(struct script *s)
{
    return s->run->again = s->run->has_undo && script__host()->undo_all(false);
}

static const char *run_here(struct script *s, const struct request *rq, struct reply *reply)
{
    struct shard_cmd_stats *stats = &s->shard->cmd_stats[rq->spec->id];
    const struct script_host *host = script__host();
    bool ran = here[rq->spec->script] != NULL;
    enum script_call how =
        !ran && s->run->has_undo ? host->undo_call(s->shard, rq, reply) : SCRIPT_CALL_RUNS;
    if (how == SCRIPT_CALL_LEAVES && leaves(s)) return NULL;
    if (ran)
        here[rq->spec->script](s, rq, reply);
    else if (how == SCRIPT_CALL_DONE)
        ran = true;
    else
        ran = host->run_here != NULL && host->run_here(s->shard, rq, reply);
    if (ran) {
        shard_count_call(stats, 0, 0);
        if (reply->errored) stat_bump(&stats->failed, 1);
        return NULL;
    }
    return "This command is about connections or the server; it cannot be used in scripts yet";
}

/* ---- Running one command. */

static const struct cmd_spec *find_spec(const struct bytes *argv, uint32_t argc)
{
    const struct script_host *host = script__host();
    const struct cmd_spec *spec = host->find(argv[0]);
    if (spec != NULL && spec->subs_count > 0 && argc > 1) return host->find_sub(spec, argv[1]);
    return spec;
}

static const char *find(const struct shard *s, struct request *rq)
{
    rq->spec = find_spec(rq->argv, rq->argc);
    if (rq->spec == NULL) return "Unknown Redis command called from script";
    if (!spec_fits_arity(rq->spec, rq->argc))
        return "Wrong number of args calling Redis command from script";
    if ((rq->spec->flags & CMD_NOSCRIPT) && !atomic_load(&s->shared->scripts_call_all))
        return "This Redis command is not allowed from script";
    return NULL;
}

/* Returns the mask of the shards that the script currently holds. */
static uint64_t shards_of(const struct shard *s)
{
    return s->run.cross == NULL ? UINT64_C(1) << s->index : s->run.cross->mask;
}

/* Acquires more shards for the script. Its earlier writes stay, and become part of a transaction
 * over all its shards. */
static bool widen(struct script *s, uint64_t shards)
{
    if (!script__host()->widen(s->shard, shards, !s->run->committed)) return false;
    s->run->own_group = false;
    return true;
}

/* Finds the command's keys and takes their shards. Returns false if the script must be run
 * again. */
static bool place(struct script *s, struct request *rq, struct arena *arena)
{
    const struct cmd_spec *spec = rq->spec;
    uint32_t count = s->shard->count;
    if (count == 1 && spec->keys.first > 0) {
        if ((uint32_t)spec->keys.first < rq->argc)
            rq->key = db_key(rq->key.db, rq->argv[spec->keys.first]);
        return true;
    }
    uint64_t mine = shards_of(s->shard), wanted = 0;
    if (spec_is_simple(spec, rq->argc)) {
        rq->key = db_key(rq->key.db, rq->argv[spec->keys.first]);
        wanted = UINT64_C(1) << slot_shard(rq->key.slot, count);
    } else if (spec->spread >= SPREAD_EVERY_SUM || spec->run == NULL) {
        wanted = UINT64_MAX >> (64 - count);
    } else {
        uint32_t *at = arena_alloc(arena, rq->argc * sizeof *at);
        uint32_t n = spec_key_positions(spec, rq->argv, rq->argc, at);
        if (n > 0) rq->key = db_key(rq->key.db, rq->argv[at[0]]);
        if (n > 0) wanted = UINT64_C(1) << slot_shard(rq->key.slot, count);
        for (uint32_t i = 1; i < n && count > 1; i++)
            wanted |= UINT64_C(1) << slot_shard(slot_of_key(rq->argv[at[i]]), count);
        /* Inside a TXN, the shards of linked keys were acquired in advance, and no more can be
         * added. */
        if (s->shard->origin == NULL) wanted |= links_shards(spec, rq->argv, rq->argc, arena);
        if (spec->any_key != NULL && spec->any_key(rq->argv, rq->argc))
            wanted = UINT64_MAX >> (64 - count);
    }
    return likely((wanted & ~mine) == 0) || widen(s, wanted & ~mine);
}

/* Asks the node whether the script may make its first change that cannot be repeated. Returns false
 * if the script must be run again. */
static bool may_commit(struct script *s, const struct request *rq)
{
    const struct script_host *host = script__host();
    if (s->run->committed || !(rq->spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE))) return true;
    s->run->committed = s->run->confined || host->commits == NULL || host->commits(s->shard);
    return s->run->committed;
}

static bool waits_for_disk(const struct script *s, const struct request *rq)
{
    const struct script_host *host = script__host();
    return unlikely(host->waits_for_disk != NULL) && !s->run->committed && !s->run->confined &&
           rq->spec->run != NULL && host->waits_for_disk(s->shard, rq);
}

static const char *run_again(struct run *r)
{
    /* A script that has already written gets here only if the analysis in confined.c was wrong. */
    if (r->committed) return "this key is not in KEYS, and another script holds its shard";
    r->again = true;
    return NULL;
}

static const char *measure(struct request *rq)
{
    uint64_t bytes = 16;
    for (uint32_t i = 0; i < rq->argc; i++)
        bytes += rq->argv[i].len + 16;
    if (bytes > SCRIPT_CALL_BYTES_MAX) return "the arguments of this command are too large";
    rq->wire_bytes = (uint32_t)bytes;
    return NULL;
}

/* Admits the script's first write on behalf of all later ones. From here on the script is not
 * stopped halfway, and its effects form one atomic group in the WAL. Returns false after replying
 * with the refusal. */
static bool begin_writing(struct script *s, const struct request *rq, struct reply *reply)
{
    struct run *r = s->run;
    struct shard *sh = s->shard;
    if (!shard_admit(sh, CMD_WRITE, 0, reply)) {
        stat_bump(&sh->cmd_stats[rq->spec->id].rejected, 1);
        return false;
    }
    if (!script__may_write(r)) {
        reply_error(reply, r->is_function ? "ERR Script killed by user with FUNCTION KILL."
                                          : "ERR Script killed by user with SCRIPT KILL...");
        return false;
    }
    r->wrote = true;
    sh->runs_to_end = true;
    if (!shard_has_effects(sh) || sh->tx.open || sh->run.cross != NULL) return true;
    shard_tx_begin(sh, 0, 0);
    r->own_group = true;
    return true;
}

static const char *reject(struct shard *s, const struct request *rq, const char *why)
{
    stat_bump(&s->cmd_stats[rq->spec->id].rejected, 1);
    return why;
}

static const char *run_across(struct script *s, const struct request *rq, struct reply *reply)
{
    if (!script__host()->call_across(s->shard, rq, reply)) return run_here(s, rq, reply);
    s->run->again = !script__goes_on_across(s->shard, s->run);
    return NULL;
}

static const char *reject_for_memory(struct shard *s, const struct request *rq)
{
    static _Thread_local char why[256];
    (void)snprintf(why, sizeof why, "-%s", shard_oom_error());
    return reject(s, rq, why);
}

/* A call can name one long string any number of times, and each is copied for its prefix and for
 * the WAL. */
static const char *confine(struct script *s, struct request *rq)
{
    if (s->run->scope.len == 0) return NULL;
    if (unlikely(rq->wire_bytes >= WORK_STEP_BYTES)) {
        uint64_t bytes = rq->wire_bytes, most = 2 * account_limit(s->memory.tenant);
        if ((most != 0 && bytes > most) || !headroom_has(2 * bytes)) return ERR_BUDGET;
    }
    return script__host()->confine(s->shard, s->run->scope, rq);
}

/* A command of the connection needs no shard, unless it queries the whole database. */
static bool needs_shards(const struct cmd_spec *spec)
{
    bool is_query = spec->txn == IN_TXN_DATABASE || spec->txn == IN_TXN_INDEX;
    return spec->run != NULL || (spec->script == IN_SCRIPT_RUNS && is_query);
}

static void run_placed(struct script *s, const struct request *rq, struct reply *reply)
{
    struct shard *sh = s->shard;
    struct cross *cross = sh->run.cross;
    enum script_call how =
        s->run->has_undo ? script__host()->undo_call(sh, rq, reply) : SCRIPT_CALL_RUNS;
    if (unlikely(how != SCRIPT_CALL_RUNS)) {
        if (how == SCRIPT_CALL_LEAVES) (void)leaves(s);
        return;
    }
    sh->run.in_script = true;
    if (unlikely(rq->spec->proxy == VIA_SCAN) && (rq->access & ACCESS_ONE_ADDRESS))
        script__host()->scan_cluster(sh, cross, rq, reply);
    else if (cross == NULL)
        shard_run(sh, rq, reply);
    else if (rq->spec->spread >= SPREAD_EVERY_SUM)
        script__host()->run_spread(cross, rq, reply);
    else
        cross_run(cross, rq, reply);
    sh->run.in_script = false;
}

/* Returns why the command did not run. Returns NULL if its reply is in s->inner, or if the script
 * must be run again. */
static const char *run_command(struct script *s, const struct bytes *argv, uint32_t argc)
{
    struct run *r = s->run;
    struct shard *sh = s->shard;
    struct request rq = {.argv = argv, .argc = argc, .key = {.db = r->db}, .access = r->access};
    const char *why = find(sh, &rq);
    if (why != NULL) return why;
    if (r->read_only && (rq.spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE)))
        return reject(sh, &rq, "Write commands are not allowed from read-only scripts.");
    why = measure(&rq);
    if (why != NULL) return why;
    struct reply reply = {.out = &s->inner, .proto = r->proto};
    const char *error = confine(s, &rq);
    if (error == NULL && script__is_across(sh)) return run_across(s, &rq, &reply);
    if (error == NULL) error = script__host()->refuse(&rq, r->wrote);
    if (error != NULL) {
        bool may_need_others = rq.spec->spread >= SPREAD_EVERY_SUM || rq.spec->any_key != NULL;
        if (!may_need_others || !leaves(s)) reply_error(&reply, error);
        return NULL;
    }
    if (unlikely(r->scope.len > 0) && (rq.spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE)) &&
        !allowance_takes_effects(s->memory.tenant))
        return reject(sh, &rq, "-" ERR_EFFECTS);
    /* The values that a script loads from disk stay in memory until it ends, like its effects. */
    if (unlikely(r->scope.len > 0) && db_tier(sh->ks) != NULL &&
        !allowance_takes_loads(s->memory.tenant))
        return reject(sh, &rq, "-" ERR_BUDGET);
    if (needs_shards(rq.spec) && !place(s, &rq, &sh->scratch)) return run_again(r);
    if (waits_for_disk(s, &rq) || !may_commit(s, &rq)) return run_again(r);
    if (rq.spec->run == NULL) return run_here(s, &rq, &reply);
    why = script__host()->refuse_keys(&rq, r->one_slot ? &r->slot : NULL);
    if (why != NULL) return leaves(s) ? NULL : why;
    if ((rq.spec->flags & CMD_WRITE) && !r->wrote) {
        if ((shard_is_full(sh) || (r->scope.len > 0 && !r->allow_oom && headroom_is_spent())) &&
            (rq.spec->flags & CMD_DENYOOM))
            return reject_for_memory(sh, &rq);
        if (!begin_writing(s, &rq, &reply)) return NULL;
    }
    run_placed(s, &rq, &reply);
    if ((rq.spec->flags & CMD_WRITE) && s->inner.len > r->handed_out) r->handed_out = s->inner.len;
    return NULL;
}

/* ---- The Lua functions */

static int call(lua_State *l, bool raise)
{
    struct script *s = script__of(l);
    const char *why = NULL;
    uint32_t argc = (uint32_t)lua_gettop(l);
    if (unlikely(script__look_is_due(s))) script__look_at_clock(l);
    if (s->run == NULL) {
        why = "redis.call/pcall can only be called inside a script invocation";
        raise = true;
    } else if (argc == 0) {
        why = "Please specify at least one argument for this redis lib call";
    }
    if (why == NULL && likely(!s->run->again)) {
        struct arena *arena = &s->shard->scratch;
        struct arena_mark mark = arena_mark(arena);
        s->inner.len = 0;
        const struct bytes *argv = read_args(l, argc, arena);
        why = argv == NULL ? "Lua redis lib command arguments must be strings or integers"
                           : run_command(s, argv, argc);
        arena_rewind(arena, mark);
    }
    /* From here on a Lua error may longjmp out of this function, which no longer owns any
     * resources. */
    luaL_checkstack(l, 8, "too many arguments");
    if (why == NULL && unlikely(s->run->again)) return script__end_now(l);
    if (why != NULL) {
        const char *wire = why[0] == '-' ? why : "-ERR";
        if (!raise) shard_count_error(s->shard, (const uint8_t *)wire, strlen(wire));
        script__push_error(l, why);
        if (raise) return lua_error(l);
        script__mark_counted(l);
        return 1;
    }
    bool failed = s->inner.data[0] == '-';
    if (failed && !raise) shard_count_error(s->shard, s->inner.data, s->inner.len);
    size_t used = script__push_reply(l, buf_bytes(&s->inner));
    assert(used == s->inner.len);
    if (s->inner.cap > SCRIPT_KEEP_BYTES) buf_free(&s->inner);
    return failed && raise ? lua_error(l) : 1;
}

int script__call(lua_State *l)
{
    return call(l, true);
}

int script__pcall(lua_State *l)
{
    return call(l, false);
}

/* Implements redis.acl_check_cmd, which tells whether the script's caller may run a command. */
int script__acl_check_cmd(lua_State *l)
{
    struct script *s = script__of(l);
    const char *why = NULL;
    bool may = false;
    struct arena *arena = &s->shard->scratch;
    struct arena_mark mark = arena_mark(arena);
    struct request rq = {.argc = (uint32_t)lua_gettop(l)};
    rq.argv = rq.argc > 0 ? read_args(l, rq.argc, arena) : NULL;
    rq.key.db = s->run != NULL ? s->run->db : 0;
    if (s->run == NULL)
        why = "redis.acl_check_cmd can only be called inside a script invocation";
    else if (rq.argc == 0)
        why = "Please specify at least one argument for this redis lib call";
    else if (rq.argv == NULL)
        why = "Lua redis lib command arguments must be strings or integers";
    else if ((rq.spec = find_spec(rq.argv, rq.argc)) == NULL)
        why = "Invalid command passed to redis.acl_check_cmd()";
    else if (!spec_fits_arity(rq.spec, rq.argc))
        why = "Wrong number of args for redis.acl_check_cmd()";
    else if ((why = measure(&rq)) == NULL)
        may = confine(s, &rq) == NULL && script__host()->allows(&rq);
    arena_rewind(arena, mark);
    if (why == NULL) {
        lua_pushboolean(l, may);
        return 1;
    }
    script__push_error(l, why);
    return lua_error(l);
}
