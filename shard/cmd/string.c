/* GET, counters and ranges of strings. This file also has the specs of the commands in
 * string_set.c, and of LCS. */
#include <math.h>

#include "shard/cmd/cmd.h"
#include "shard/cmd/string_run.h"
#include "shard/types/str.h"

/* This is a separate function because its buffer would add a stack guard to every GET. */
__attribute__((noinline)) static void reply_digits(struct exec *x, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    reply_bulk(x->reply, str_view(r, tmp));
}

void string_reply(struct exec *x, const struct record *r)
{
    assert_slow(r == NULL || (record_type(r) == VALUE_STRING && !record_is_cold(r)));
    if (r == NULL)
        reply_null(x->reply);
    else if (record_encoding(r) == ENC_INT)
        reply_digits(x, r);
    else
        reply_bulk(x->reply, record_blob(r));
}

__attribute__((flatten)) static void run_get(struct exec *x)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    string_reply(x, r);
}

static void run_mget(struct exec *x)
{
    reply_array(x->reply, (int64_t)x->argc - 1);
    struct exec_keys keys;
    exec_keys_begin(&keys, 1, 1);
    while (exec_keys_next(x, &keys)) {
        struct record *r = exec_read_at(x, keys.key);
        string_reply(x, r != NULL && record_type(r) == VALUE_STRING ? r : NULL);
    }
}

/* ---- parts of a string */

static bool check_length(struct exec *x, uint64_t length)
{
    if (length <= x->string_bytes_max || x->replay) return true;
    reply_error(x->reply, "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    return false;
}

static void run_append(struct exec *x)
{
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    struct bytes tail = x->argv[2];
    bool ok;
    if (c.e.record == NULL) {
        c.e.record = str_try_new(c.key.name, tail, -1);
        ok = c.e.record != NULL;
    } else {
        if (!check_length(x, str_len(c.e.record) + tail.len)) return;
        ok = str_try_append(&c.e.record, tail);
    }
    if (!ok) {
        exec_reply_nomem(x);
        return;
    }
    size_t len = str_len(c.e.record);
    if (!exec_commit(x, &c, NOTIFY_STRING, "append")) return;
    exec_log_same(x, &c);
    reply_i64(x->reply, (int64_t)len);
}

static void run_setrange(struct exec *x)
{
    int64_t offset;
    if (!exec_arg_i64(x, 2, &offset)) return;
    if (offset < 0) {
        reply_error(x->reply, "ERR offset is out of range");
        return;
    }
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    struct bytes part = x->argv[3];
    if (part.len == 0) {
        reply_i64(x->reply, c.e.record == NULL ? 0 : (int64_t)str_len(c.e.record));
        return;
    }
    if (!check_length(x, (uint64_t)offset + part.len)) return;
    if (c.e.record == NULL) {
        c.e.record = str_try_new(c.key.name, bytes_view("", 0), -1);
        if (c.e.record == NULL) {
            exec_reply_nomem(x);
            return;
        }
    }
    if (!str_try_setrange(&c.e.record, (uint32_t)offset, part)) {
        if (c.e.was == NULL) record_free(c.e.record);
        exec_reply_nomem(x);
        return;
    }
    size_t len = str_len(c.e.record);
    if (!exec_commit(x, &c, NOTIFY_STRING, "setrange")) return;
    exec_log_same(x, &c);
    reply_i64(x->reply, (int64_t)len);
}

static void run_getrange(struct exec *x)
{
    int64_t start, end;
    struct record *r;
    if (!exec_arg_i64(x, 2, &start) || !exec_arg_i64(x, 3, &end)) return;
    if (!exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes v = r == NULL ? bytes_view("", 0) : str_view(r, tmp);
    int64_t len = (int64_t)v.len;
    bool inverted = start < 0 && end < 0 && start > end;
    if (start < 0) start = start + len < 0 ? 0 : start + len;
    if (end < 0) end = end + len < 0 ? 0 : end + len;
    if (end >= len) end = len - 1;
    if (inverted || start > end || len == 0)
        reply_bulk(x->reply, bytes_view("", 0));
    else
        reply_bulk(x->reply, bytes_view(v.data + start, (size_t)(end - start + 1)));
}

static void run_strlen(struct exec *x)
{
    struct record *r;
    if (!exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    reply_i64(x->reply, r == NULL ? 0 : (int64_t)str_len(r));
}

/* ---- counters */

__attribute__((flatten)) static void add_integer(struct exec *x, int64_t delta)
{
    struct change c;
    int64_t value = 0;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    if (c.e.record != NULL && !str_get_int(c.e.record, &value)) {
        reply_error(x->reply, ERR_NOT_INT);
        return;
    }
    if (__builtin_add_overflow(value, delta, &value)) {
        reply_error(x->reply, "ERR increment or decrement would overflow");
        return;
    }
    char text[NUM_I64_TEXT_MAX];
    if (c.e.record == NULL) c.e.record = str_try_new(c.key.name, BYTES_LIT("0"), -1);
    if (c.e.record == NULL || !str_try_set_int(&c.e.record, value)) {
        if (c.e.record != NULL && c.e.was == NULL) record_free(c.e.record);
        exec_reply_nomem(x);
        return;
    }
    if (!exec_commit(x, &c, NOTIFY_STRING, "incrby")) return;
    struct bytes args[2] = {c.key.name, bytes_view(text, num_format_i64(text, delta))};
    exec_log(x, &c, OP_INCRBY, args, 2);
    reply_i64(x->reply, value);
}

static void run_incr(struct exec *x)
{
    add_integer(x, 1);
}

static void run_decr(struct exec *x)
{
    add_integer(x, -1);
}

static void run_incrby(struct exec *x)
{
    int64_t delta;
    if (exec_arg_i64(x, 2, &delta)) add_integer(x, delta);
}

static void run_decrby(struct exec *x)
{
    int64_t delta;
    if (!exec_arg_i64(x, 2, &delta)) return;
    if (delta == INT64_MIN) {
        reply_error(x->reply, "ERR decrement would overflow");
        return;
    }
    add_integer(x, -delta);
}

/* The result is logged as a SET, because another machine might round the sum differently. */
static void run_incrbyfloat(struct exec *x)
{
    struct change c;
    long double value = 0, delta;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    char tmp[NUM_I64_TEXT_MAX];
    if ((c.e.record != NULL && !num_parse_ldouble(str_view(c.e.record, tmp), &value)) ||
        !num_parse_ldouble(x->argv[2], &delta)) {
        reply_error(x->reply, ERR_NOT_FLOAT);
        return;
    }
    value += delta;
    if (isnan(value) || isinf(value)) {
        reply_error(x->reply, "ERR increment would produce NaN or Infinity");
        return;
    }
    char *text = arena_alloc(x->scratch, NUM_LDOUBLE_TEXT_MAX);
    struct bytes result = bytes_view(text, num_format_ldouble(text, NUM_LDOUBLE_TEXT_MAX, value));
    if (!exec_reserve(x, result.len + c.key.name.len)) return;
    if (c.e.record == NULL) c.e.record = str_try_new(c.key.name, result, -1);
    if (c.e.record == NULL || !str_try_set_text(&c.e.record, result)) {
        exec_abandon(x, &c);
        return;
    }
    if (!exec_commit(x, &c, NOTIFY_STRING, "incrbyfloat")) return;
    struct bytes args[3] = {c.key.name, result, BYTES_LIT("KEEPTTL")};
    exec_log(x, &c, OP_SET, args, 3);
    reply_bulk(x->reply, result);
}

/* ---- Command specs. */

static uint32_t flags_of_set(const struct bytes *argv, uint32_t argc)
{
    static const char *const reads[] = {"GET", "IFEQ", "IFNE", "IFDEQ", "IFDNE"};
    for (uint32_t i = 3; i < argc; i++)
        for (size_t k = 0; k < COUNT_OF(reads); k++)
            if (bytes_is(argv[i], reads[k])) return KEY_RW | KEY_ACCESS | KEY_UPDATE;
    return KEY_OW | KEY_UPDATE;
}

static uint32_t flags_of_delex(const struct bytes *argv, uint32_t argc)
{
    (void)argv;
    return argc > 2 ? KEY_RW | KEY_ACCESS | KEY_DELETE : KEY_RM | KEY_DELETE;
}

#define ONE_KEY .keys = {1, 1, 1}, .spread = SPREAD_KEY
#define RW_ACCESS (KEY_RW | KEY_ACCESS | KEY_UPDATE)
#define RO_ACCESS (KEY_RO | KEY_ACCESS)

// clang-format off
static const struct cmd_key_spec msetex_specs[] = {
    {.flags = KEY_OW | KEY_UPDATE, .begin_index = 1, .keynum = true, .first_key = 1, .step = 2},
};
static const struct cmd_spec rows[] = {
    {.name = "APPEND", .run = run_append, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY, .preset = PRESET_DATA,
     .opcode = OP_APPEND, .key_flags = KEY_RW | KEY_INSERT, .group = "string", .since = "2.0.0", .complexity = "O(1) amortised",
     .summary = "Appends a string to the value of a key, creating the key if there is none.", .syntax = "key value"},
    {.name = "DECR", .run = run_decr, .arity = 2, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Subtracts one from the integer value of a key; an absent key counts as 0.", .syntax = "key"},
    {.name = "DECRBY", .run = run_decrby, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Subtracts a number from the integer value of a key; an absent key counts as 0.", .syntax = "key decrement"},
    {.name = "DELEX", .run = string_run_delex, .arity = -2, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_RW | KEY_DELETE | KEY_VARIABLE, .group = "string", .since = "8.4.0",
     .complexity = "O(1), with a digest O(N), N the length of the value", .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .call_key_flags = flags_of_delex,
     .summary = "Deletes a key if its string value, or the digest of it, is or is not the given one.",
     .syntax = "key [IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest]"},
    {.name = "DELIFEQ", .run = string_run_delifeq, .arity = 3, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_RM | KEY_DELETE, .group = "string", .since = "9.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .summary = "Deletes a key if its string value is the given one; DELEX is the name that Redis gives it.", .syntax = "key value"},
    {.name = "DIGEST", .run = string_run_digest, .arity = 2, .flags = CMD_READONLY | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RO_ACCESS, .group = "string", .since = "8.4.0", .complexity = "O(N), N the length of the value", .preset = PRESET_DATA,
     .summary = "Returns the XXH3 digest of the string value of a key in hexadecimal digits.", .syntax = "key"},
    {.name = "GET", .run = run_get, .arity = 2, .flags = CMD_READONLY | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RO_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Returns the string value of a key.", .syntax = "key"},
    {.name = "GETDEL", .run = string_run_getdel, .arity = 2, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .group = "string", .since = "6.2.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .summary = "Returns the string value of a key and deletes the key.", .syntax = "key"},
    {.name = "GETEX", .run = string_run_getex, .arity = -2, .flags = CMD_WRITE | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "6.2.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .traits = TRAIT_TTL_OPTIONS | TRAIT_RUNS_WHEN_FULL,
     .summary = "Returns the string value of a key and sets or removes its expiration.",
     .syntax = "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]"},
    {.name = "GETRANGE", .run = run_getrange, .arity = 4, .flags = CMD_READONLY, .acl = ACL_STRING, ONE_KEY, .preset = PRESET_DATA,
     .key_flags = RO_ACCESS, .group = "string", .since = "2.4.0", .complexity = "O(N), N the length returned",
     .summary = "Returns a part of the string value of a key.", .syntax = "key start end"},
    {.name = "GETSET", .run = string_run_getset, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Sets the string value of a key and returns the former one.", .syntax = "key value"},
    {.name = "INCR", .run = run_incr, .arity = 2, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Adds one to the integer value of a key; an absent key counts as 0.", .syntax = "key"},
    {.name = "INCRBY", .run = run_incrby, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Adds a number to the integer value of a key; an absent key counts as 0.", .syntax = "key increment"},
    {.name = "INCRBYFLOAT", .run = run_incrbyfloat, .arity = 3, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "2.6.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Adds a floating point number to the value of a key; an absent key counts as 0.", .syntax = "key increment"},
    {.name = "INCREX", .run = string_run_increx, .arity = -2, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = RW_ACCESS, .group = "string", .since = "8.8.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Adds a number to the value of a key, within bounds, and sets its time to live.",
     .syntax = "key [BYFLOAT float | BYINT integer] [SATURATE] [LBOUND lowerbound] [UBOUND upperbound] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] [ENX]"},
    {.name = "LCS", .run = string_run_lcs, .arity = -3, .flags = CMD_READONLY, .acl = ACL_STRING, .keys = {1, 2, 1}, .spread = SPREAD_KEY,
     .key_flags = RO_ACCESS, .group = "string", .since = "7.0.0", .complexity = "O(N*M), N and M the lengths of the strings", .preset = PRESET_DATA,
     .summary = "Finds the longest common subsequence of two strings.",
     .syntax = "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]"},
    {.name = "MGET", .run = run_mget, .arity = -2, .flags = CMD_READONLY | CMD_FAST, .acl = ACL_STRING, .keys = {1, -1, 1}, .preset = PRESET_DATA,
     .spread = SPREAD_GATHER, .key_flags = RO_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(N), N the number of keys",
     .summary = "Returns the string values of several keys.", .syntax = "key [key ...]", .tips = "request_policy:multi_shard"},
    {.name = "MSET", .run = string_run_mset, .arity = -3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM, .acl = ACL_STRING, .keys = {1, -1, 2},
     .spread = SPREAD_ALL_OK, .key_flags = KEY_OW | KEY_UPDATE, .group = "string", .since = "1.0.1", .complexity = "O(N), N the number of keys", .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .summary = "Sets the string values of several keys.", .syntax = "key value [key value ...]",
     .tips = "request_policy:multi_shard response_policy:all_succeeded"},
    {.name = "MSETEX", .run = string_run_msetex, .arity = -4, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM | CMD_MOVABLE_KEYS, .acl = ACL_STRING,
     .spread = SPREAD_KEY, .key_specs = msetex_specs, .key_specs_count = 1, .group = "string", .since = "8.4.0", .preset = PRESET_DATA,
     .complexity = "O(N), N the number of keys", .summary = "Sets the string values of several keys and one expiration for all.",
     .syntax = "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
     .tips = "request_policy:multi_shard response_policy:all_succeeded"},
    {.name = "MSETNX", .run = string_run_msetnx, .arity = -3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM, .acl = ACL_STRING, .keys = {1, -1, 2},
     .spread = SPREAD_ALL_NEW, .key_flags = KEY_OW | KEY_INSERT, .group = "string", .since = "1.0.1", .complexity = "O(N), N the number of keys", .preset = PRESET_DATA,
     .summary = "Sets the string values of several keys only if none of them exists.", .syntax = "key value [key value ...]"},
    {.name = "PSETEX", .run = string_run_psetex, .arity = 4, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_OW | KEY_UPDATE, .group = "string", .since = "2.6.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_NOTHING, .traits = TRAIT_FROM_NOW,
     .summary = "Sets the string value of a key and its expiration in milliseconds.", .syntax = "key milliseconds value"},
    {.name = "SET", .run = string_run_set, .arity = -3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE | KEY_VARIABLE, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_IF_READ, .traits = TRAIT_TTL_OPTIONS, .call_key_flags = flags_of_set,
     .summary = "Sets the string value of a key, whatever it held before.",
     .syntax = "key value [NX | XX | IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
     .history = "2.6.12:Added the `EX`, `PX`, `NX` and `XX` options.\n6.0.0:Added the `KEEPTTL` option.\n6.2.0:Added the `GET`, `EXAT` and `PXAT` option.\n7.0.0:Allowed the `NX` and `GET` options to be used together.\n8.4.0:Added 'IFEQ', 'IFNE', 'IFDEQ', 'IFDNE' options."},
    {.name = "SETEX", .run = string_run_setex, .arity = 4, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_OW | KEY_UPDATE, .group = "string", .since = "2.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_NOTHING, .traits = TRAIT_FROM_NOW,
     .summary = "Sets the string value of a key and its expiration in seconds.", .syntax = "key seconds value"},
    {.name = "SETNX", .run = string_run_setnx, .arity = 3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_DENYOOM | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_OW | KEY_INSERT, .group = "string", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .summary = "Sets the string value of a key only if it does not exist.", .syntax = "key value"},
    {.name = "SETRANGE", .run = run_setrange, .arity = 4, .flags = CMD_WRITE | CMD_DENYOOM, .acl = ACL_STRING, ONE_KEY, .preset = PRESET_DATA,
     .opcode = OP_SETRANGE, .key_flags = KEY_RW | KEY_UPDATE, .group = "string", .since = "2.2.0", .complexity = "O(N), N the length written",
     .summary = "Overwrites a part of the string value of a key from an offset on.", .syntax = "key offset value"},
    {.name = "STRLEN", .run = run_strlen, .arity = 2, .flags = CMD_READONLY | CMD_FAST, .acl = ACL_STRING, ONE_KEY,
     .key_flags = KEY_RO, .group = "string", .since = "2.2.0", .complexity = "O(1)", .preset = PRESET_DATA,
     .summary = "Returns the length of the string value of a key.", .syntax = "key"},
    {.name = "SUBSTR", .run = run_getrange, .arity = 4, .flags = CMD_READONLY, .acl = ACL_STRING, ONE_KEY, .preset = PRESET_DATA,
     .key_flags = RO_ACCESS, .group = "string", .since = "1.0.0", .complexity = "O(N), N the length returned",
     .summary = "Returns a part of the string value of a key; GETRANGE is its newer name.", .syntax = "key start end"},
};
// clang-format on

const struct cmd_table string_cmds = {.rows = rows, .count = COUNT_OF(rows)};
