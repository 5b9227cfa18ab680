/* DUMP and RESTORE convert a value to and from Redis's serialization. BACKUP.LOAD is RESTORE for
 * many keys at once. The commands run on the shard of their keys. */
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/cmd/cmd.h"
#include "shard/cmd/store.h"
#include "shard/db/cold.h"
#include "shard/exec/engine_key.h"
#include "shard/exec/job.h"
#include "shard/exec/links.h"
#include "shard/exec/meter.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"
#include "shard/types/engine_value.h"
#include "shard/types/str.h"

#define GROWTH_MAX 256u /* No compressed payload grows by more than this factor. */
/* An upper bound on the size of a SET's WAL record, apart from its arguments. */
#define RECORD_HEAD_BYTES 64u
#define GROWTH_FREE_BYTES (1u << 20)
#define OFFLOADING_BYTES (128u << 10)
#define LARGE_LOG_BYTES (512u << 10)
#define LOG_SLACK_BYTES 4096u

static void run_dump(struct exec *x)
{
    if (exec_job_resumes(x)) return;
    const struct record *r = exec_read(x, x->argv[1]);
    struct buf payload;
    if (r == NULL) {
        reply_null(x->reply);
        return;
    }
    const struct engine_type *type = record_is_engine(r) ? engine_value_of(r)->type : NULL;
    if (type != NULL && type->begin_dump != NULL && type->begin_dump(x, r)) return;
    buf_init(&payload, MEM_EXEC);
    if (rdb_try_dump(&payload, r))
        reply_bulk(x->reply, buf_bytes(&payload));
    else
        exec_reply_nomem(x);
    buf_free(&payload);
}

/* ---- RESTORE */

struct restore {
    bool replace, absolute;
    int64_t idle_s, frequency; /* Each is -1 if it was not given. */
    int64_t expire_ms;         /* It is -1 if the key does not expire. */
};

static bool parse_options(struct exec *x, struct restore *o)
{
    for (uint32_t i = 4; i < x->argc; i++) {
        bool more = i + 1 < x->argc;
        if (bytes_is(x->argv[i], "REPLACE")) {
            o->replace = true;
        } else if (bytes_is(x->argv[i], "ABSTTL")) {
            o->absolute = true;
        } else if (bytes_is(x->argv[i], "IDLETIME") && more && o->frequency == -1) {
            if (!exec_arg_i64(x, ++i, &o->idle_s)) return false;
            if (o->idle_s < 0) return exec_refuse(x, "ERR Invalid IDLETIME value, must be >= 0");
        } else if (bytes_is(x->argv[i], "FREQ") && more && o->idle_s == -1) {
            if (!exec_arg_i64(x, ++i, &o->frequency)) return false;
            if (o->frequency < 0 || o->frequency > UINT8_MAX)
                return exec_refuse(x, "ERR Invalid FREQ value, must be >= 0 and <= 255");
        } else {
            return exec_refuse(x, ERR_SYNTAX);
        }
    }
    return true;
}

static bool parse_ttl(struct exec *x, struct restore *o)
{
    int64_t ttl_ms;
    if (!exec_arg_i64(x, 2, &ttl_ms)) return false;
    if (ttl_ms < 0) return exec_refuse(x, "ERR Invalid TTL value, must be >= 0");
    o->expire_ms = ttl_ms == 0 ? -1 : ttl_ms;
    if (ttl_ms == 0 || o->absolute || !__builtin_add_overflow(ttl_ms, x->now_ms, &o->expire_ms))
        return true;
    return exec_refuse(x, "ERR invalid expire time in 'restore' command");
}

/* Returns true if a restored engine value is far larger than its payload and must be refused.
 * Admission and quotas only see the request's size, but a few bytes can describe a sketch of
 * gigabytes. */
static bool outgrows_limits(const struct exec *x, const struct record *r, size_t encoded_bytes)
{
    uint64_t limit = memory_budget.maxmemory;
    if (!record_is_engine(r) || value_bytes(r) < GROWTH_FREE_BYTES + GROWTH_MAX * encoded_bytes)
        return false;
    return (x->access & ACCESS_SCOPED) || (limit != 0 && mem_limited_bytes() > limit);
}

struct building {
    struct exec *x;
    struct bytes key;
    bool has_replied;
};

static bool fits_quota(void *building, size_t bytes)
{
    struct building *b = building;
    struct db_key key = exec_key(b->x, b->key);
    b->has_replied = !store_fits_quota(b->x, bytes, b->key, &key);
    return !b->has_replied;
}

/* Builds a record from all bytes of `in`, after exec_build_for(). Returns NULL after replying an error. */
static struct record *build(struct exec *x, struct rdb_in *in, uint8_t type, struct bytes key,
                            int64_t expire_ms)
{
    struct record *r = NULL;
    struct building building = {.x = x, .key = key};
    if (type == RDB_SET_TIMES && !exec_may_log_new(x)) return NULL;
    if ((x->access & ACCESS_SCOPED) && !exec_meter(x)->is_unlimited)
        in->tenant = exec_meter(x)->memory.tenant;
    in->fits_quota = fits_quota;
    in->quota_ctx = &building;
    bool ok = rdb_load_value(in, type, key, expire_ms, &r) && r != NULL;
    in->quota_ctx = NULL;
    if (building.has_replied) return NULL;
    if (ok && in->at != in->end) {
        record_free(r);
        ok = false;
    }
    if (!ok && in->rc == RC_NOMEM)
        exec_reply_nomem(x);
    else if (!ok && in->rc == RC_UNSUPPORTED)
        reply_errorf(x->reply, "ERR Bad data format: %s", in->bad);
    else if (!ok)
        reply_error(x->reply, "ERR Bad data format");
    if (!ok) return NULL;
    if (!outgrows_limits(x, r, in->size)) return r;
    exec_free_record(x, r);
    reply_error(x->reply, "OOM the payload describes a value far larger than itself, for which "
                          "maxmemory or the workspace has no room");
    return NULL;
}

static struct record *build_from_payload(struct exec *x, const struct restore *o)
{
    struct bytes value;
    struct rdb_in in;
    uint8_t type;
    if (!rdb_payload_open(x->argv[3], &type, &value)) {
        reply_error(x->reply, "ERR DUMP payload version or checksum are wrong");
        return NULL;
    }
    rdb_in_init(&in, value);
    exec_build_for(x, x->argv[1]);
    struct record *r = build(x, &in, type, x->argv[1], o->expire_ms);
    rdb_in_free(&in);
    return r;
}

/* Handles a RESTORE whose TTL has already passed: the old value is deleted, and nothing is
 * stored. */
static void remove_old(struct exec *x)
{
    struct change c;
    exec_open(x, x->argv[1], &c);
    if (c.e.record == NULL) return;
    exec_log(x, &c, OP_DEL, &c.key.name, 1);
    exec_delete(x, &c, NOTIFY_GENERIC, "del");
}

/* Writes wait for offloading only at maxmemory. Large ones fill a small process before that, with the buffers of
 * their WAL, and a refusal would end an import. */
static void offload_for(struct exec *x, const struct db_key *key, size_t log_bytes)
{
    if (log_bytes >= OFFLOADING_BYTES && !(x->access & ACCESS_SCOPED))
        db_make_room(x->ks, key, 2 * log_bytes + headroom_reserve() / 2);
}

static void put(struct exec *x, const struct restore *o, struct record *r)
{
    struct db_key key = exec_key(x, x->argv[1]);
    enum value_type was = exec_peek_type(x, &key), now = record_type(r);
    size_t log_bytes = exec_value_log_bytes(r) + 2 * key.name.len;
    offload_for(x, &key, log_bytes);
    if (!links_are_allowed(x, r, key.name) || !exec_afford_key_of(x, r, key.name) ||
        !store_fits_value(x, r, &key) || !exec_reserve(x, log_bytes)) {
        exec_free_record(x, r);
        return;
    }
    /* A replaced key is reported as new, as if it had been deleted and created again. */
    if (was != VALUE_NONE) exec_notify(x, &key, NOTIFY_NEW, "new");
    if (!exec_put_value(x, key, r, NOTIFY_GENERIC, "restore")) return;
    exec_notify_replaced(x, &key, was, now);
    if (o->idle_s >= 0) db_set_idle(r, (uint64_t)o->idle_s * 1000, x->now_ms);
    if (o->frequency >= 0) db_set_frequency(r, (uint8_t)o->frequency, x->now_ms);
    reply_ok(x->reply);
}

/* An import that copies again would otherwise add every retained value to its history. The digests
 * of streams and of engines' values leave out some of their state, and no payload is blessed. */
static bool is_there_already(struct exec *x, const struct db_key *key, const struct record *r)
{
    const struct record *old = x->access & ACCESS_EXPIRED ? exec_peek(x, key) : NULL;
    if (old == NULL || record_is_engine(r) || record_type(r) == VALUE_STREAM) return false;
    return !(old->flags & (RECORD_COLD | RECORD_BLESSED)) &&
           record_expire_ms(old) == record_expire_ms(r) && value_digest(old) == value_digest(r);
}

static void run_restore(struct exec *x)
{
    struct restore o = {.idle_s = -1, .frequency = -1, .expire_ms = -1};
    struct db_key key = exec_key(x, x->argv[1]);
    if (!parse_options(x, &o)) return;
    if (!o.replace && exec_peek(x, &key) != NULL) {
        reply_error(x->reply, "BUSYKEY Target key name already exists.");
        return;
    }
    if (!parse_ttl(x, &o)) return;
    struct record *r = build_from_payload(x, &o);
    if (r == NULL) return;
    bool has_expired = o.expire_ms != -1 && o.expire_ms <= exec_passed_ms(x);
    if (!has_expired && !is_there_already(x, &key, r)) {
        put(x, &o, r);
        return;
    }
    exec_free_record(x, r);
    if (has_expired) remove_old(x);
    reply_ok(x->reply);
}

/* ---- BACKUP.LOAD key expiry value [key expiry value …]. The expiry is empty if there is none. A value is its RDB type, in one
 * byte, and its RDB encoding. */

enum loaded { LOADED, KEPT, REFUSED /* REFUSED: an error reply was sent. */ };

/* The admission of the request has allocated WAL buffers of four times its size, and has not touched
 * them. exec_reserve() would count them as used, so a large value is judged by resident memory. */
static bool reserve_log(struct exec *x, size_t bytes)
{
    return (bytes > LARGE_LOG_BYTES && x->cross == NULL && headroom_fits_pages(2 * bytes) &&
            exec_try_reserve(x, bytes + LOG_SLACK_BYTES)) ||
           exec_reserve(x, bytes);
}

/* Most keys of a large database are plain strings, so they are loaded through SET's fast path. */
static enum loaded load_plain_string(struct exec *x, struct db_key key, struct rdb_in *in)
{
    struct bytes args[2] = {key.name};
    struct change c;
    if (!rdb_take_text(in, RDB_PASSING, &args[1]) || in->at != in->end ||
        args[1].len > STRING_BYTES_MAX) {
        reply_error(x->reply, "ERR Bad data format");
        return REFUSED;
    }
    if (!reserve_log(x, args[0].len + args[1].len + RECORD_HEAD_BYTES)) return REFUSED;
    exec_open_at(x, key, &c);
    if (c.e.record != NULL) {
        exec_put_back(x, &c);
        return KEPT;
    }
    c.e.record = str_try_new(args[0], args[1], -1);
    if (c.e.record == NULL) {
        exec_abandon(x, &c);
        return REFUSED;
    }
    if (!exec_commit(x, &c, NOTIFY_GENERIC, "restore")) return REFUSED;
    exec_log(x, &c, OP_SET, args, 2);
    return LOADED;
}

static enum loaded load_key(struct exec *x, uint32_t arg, struct rdb_in *in)
{
    struct db_key key = exec_key(x, x->argv[arg]);
    struct bytes value = x->argv[arg + 2];
    int64_t expire_ms = -1;
    if (x->argv[arg + 1].len > 0 && !exec_arg_range(x, arg + 1, 0, INT64_MAX, NULL, &expire_ms))
        return REFUSED;
    bool is_blessed = value.len > 0 && value.data[0] == RDB_OP_AUX; /* Then the type follows. */
    value = bytes_view(value.data + is_blessed, value.len - is_blessed);
    if (is_blessed && !exec_may_log_new(x)) return REFUSED;
    if (value.len == 0) {
        reply_error(x->reply, "ERR Bad data format");
        return REFUSED;
    }
    in->summed = in->at = value.data + 1;
    in->end = value.data + value.len;
    in->size = in->end_offset = value.len - 1;
    if (value.data[0] == RDB_STRING && expire_ms == -1 && !is_blessed)
        return load_plain_string(x, key, in);
    if (exec_peek_type(x, &key) != VALUE_NONE) return KEPT;
    if (expire_ms != -1 && expire_ms <= exec_passed_ms(x)) return LOADED;
    exec_build_for(x, key.name);
    struct record *r = build(x, in, value.data[0], key.name, expire_ms);
    if (r == NULL) return REFUSED;
    if (is_blessed) r->flags |= RECORD_BLESSED;
    if (reserve_log(x, exec_value_log_bytes(r) + 2 * key.name.len))
        return exec_put_value(x, key, r, NOTIFY_GENERIC, "restore") ? LOADED : REFUSED;
    exec_free_record(x, r);
    return REFUSED;
}

/* If one key fails, the earlier ones stay loaded. No prefetching is needed, because moonctl sends
 * keys of one slot, whose table stays in the CPU's cache. */
static void run_load(struct exec *x)
{
    struct rdb_in in;
    enum loaded result = LOADED;
    int64_t kept = 0;
    if (x->argc % 3 != 1) {
        exec_reply_arity(x);
        return;
    }
    rdb_in_init(&in, BYTES_LIT(""));
    for (uint32_t arg = 1; arg < x->argc && result != REFUSED; arg += 3) {
        result = load_key(x, arg, &in);
        kept += result == KEPT;
    }
    rdb_in_free(&in);
    if (result != REFUSED) reply_i64(x->reply, kept);
}

/* ---- Command specs. */

#define ONE_KEY .keys = {1, 1, 1}, .spread = SPREAD_KEY
#define RESTORE_ROW                                                                                \
    .run = run_restore, .arity = -4, .acl = ACL_KEYSPACE | ACL_DANGEROUS, ONE_KEY,                 \
    .key_flags = KEY_OW | KEY_UPDATE,                                                              \
    .complexity = "O(N), N the bytes of the value; sorted sets O(N*log(N))",                       \
    .syntax = "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "DUMP", .run = run_dump, .arity = 2, .flags = CMD_READONLY | CMD_SELDOM_JOB, .acl = ACL_KEYSPACE, .keys = {1, 1, 1}, .spread = SPREAD_JOB, .preset = PRESET_DATA,
     .key_flags = KEY_RO | KEY_ACCESS, .group = "generic", .since = "2.6.0", .complexity = "O(N), N the bytes of the value",
     .tips = "nondeterministic_output", .summary = "Returns the value of a key as bytes for RESTORE.", .syntax = "key"},
    {.name = "RESTORE", RESTORE_ROW, .group = "generic", .flags = CMD_WRITE | CMD_DENYOOM, .since = "2.6.0", .preset = PRESET_DATA, .traits = TRAIT_RESTORES | TRAIT_FROM_NOW | TRAIT_TTL_OPTIONS,
     .summary = "Creates a key from the bytes that DUMP returned.",
     .history = "3.0.0:Added the `REPLACE` modifier.\n5.0.0:Added the `ABSTTL` modifier.\n5.0.0:Added the `IDLETIME` and `FREQ` options."},
    {.name = "RESTORE-ASKING", RESTORE_ROW, .group = "server", .flags = CMD_WRITE | CMD_DENYOOM | CMD_ASKING, .since = "3.0.0", .preset = PRESET_ADMIN, .traits = TRAIT_RESTORES,
     .summary = "RESTORE into a slot that is on its way here.",
     .history = "3.0.0:Added the `REPLACE` modifier.\n5.0.0:Added the `ABSTTL` modifier.\n5.0.0:Added the `IDLETIME` and `FREQ` options."},
    {.name = "BACKUP.LOAD", .run = run_load, .arity = -4, .flags = CMD_WRITE | CMD_DENYOOM | CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_MULTI | CMD_NO_VALUE, .keys = {1, -1, 3}, .spread = SPREAD_KEY,
     .key_flags = KEY_OW | KEY_INSERT, .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN, .proxy = VIA_SLOT, .traits = TRAIT_RESTORES,
     .complexity = "O(N), N the bytes of the values", .summary = "Creates the keys of a backup that do not exist, and returns how many did.",
     .syntax = "key unix-time-milliseconds value [key unix-time-milliseconds value ...]"},
};
// clang-format on

const struct cmd_table dump_cmds = {.rows = rows, .count = COUNT_OF(rows)};
