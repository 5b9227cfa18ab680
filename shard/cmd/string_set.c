/* The commands that write whole strings: the SET family, GETEX, conditional deletes, and MSET. */
#include <stdio.h>

#include "shard/base/xxh3.h"
#include "shard/cmd/string_run.h"
#include "shard/exec/images.h"
#include "shard/exec/meter.h"
#include "shard/exec/reply_room.h"
#include "shard/types/str.h"

/* ---- options */

enum set_flag {
    SET_NX = 1 << 0,
    SET_XX = 1 << 1,
    SET_GET = 1 << 2,
    SET_KEEPTTL = 1 << 3,
    SET_PERSIST = 1 << 4,
    SET_EX = 1 << 5,
    SET_PX = 1 << 6,
    SET_EXAT = 1 << 7,
    SET_PXAT = 1 << 8,
    SET_IFEQ = 1 << 9, /* These two compare the value. */
    SET_IFNE = 1 << 10,
    SET_IFDEQ = 1 << 11, /* These two compare the value's digest. */
    SET_IFDNE = 1 << 12,
};
#define SET_ANY_TTL (SET_KEEPTTL | SET_PERSIST | SET_EX | SET_PX | SET_EXAT | SET_PXAT)
#define SET_OF_DIGEST (SET_IFDEQ | SET_IFDNE)
#define SET_OF_VALUE (SET_IFEQ | SET_IFNE | SET_OF_DIGEST)
#define SET_ANY_CONDITION (SET_NX | SET_XX | SET_OF_VALUE)

struct set_options {
    uint32_t flags;
    uint32_t time_arg;  /* The index of the time in argv, or 0. */
    uint32_t match_arg; /* The index in argv of the value or digest to compare, or 0. */
    int64_t expire_ms;  /* The expiry time, or -1 for none. */
};

enum option_of { OF_SET = 1, OF_GETEX = 2, OF_MSETEX = 4, OF_DELEX = 8 };
static const struct option {
    const char *name;
    uint32_t flag, of;
} options[] = {
    {"NX", SET_NX, OF_SET | OF_MSETEX},
    {"XX", SET_XX, OF_SET | OF_MSETEX},
    {"GET", SET_GET, OF_SET},
    {"KEEPTTL", SET_KEEPTTL, OF_SET | OF_MSETEX},
    {"PERSIST", SET_PERSIST, OF_GETEX},
    {"EX", SET_EX, OF_SET | OF_GETEX | OF_MSETEX},
    {"PX", SET_PX, OF_SET | OF_GETEX | OF_MSETEX},
    {"EXAT", SET_EXAT, OF_SET | OF_GETEX | OF_MSETEX},
    {"PXAT", SET_PXAT, OF_SET | OF_GETEX | OF_MSETEX},
    {"IFEQ", SET_IFEQ, OF_SET | OF_DELEX},
    {"IFNE", SET_IFNE, OF_SET | OF_DELEX},
    {"IFDEQ", SET_IFDEQ, OF_SET | OF_DELEX},
    {"IFDNE", SET_IFDNE, OF_SET | OF_DELEX},
};

static const struct option *find_option(struct bytes word, enum option_of of)
{
    for (size_t i = 0; i < COUNT_OF(options); i++)
        if ((options[i].of & of) && bytes_is(word, options[i].name)) return &options[i];
    return NULL;
}

/* Returns true if the option `flag` is compatible with `flags`. Options of one kind exclude each
 * other, but the same option may be repeated, and then the last one wins. */
static bool goes_with(uint32_t flags, uint32_t flag)
{
    uint32_t kind = flag & SET_ANY_TTL         ? SET_ANY_TTL
                    : flag & SET_ANY_CONDITION ? SET_ANY_CONDITION
                                               : 0;
    return (flags & kind & ~flag) == 0;
}

/* Returns the field that records the argument of `flag`, or NULL if it takes none. */
static uint32_t *argument_of(struct set_options *o, uint32_t flag)
{
    if (flag & (SET_EX | SET_PX | SET_EXAT | SET_PXAT)) return &o->time_arg;
    return flag & SET_OF_VALUE ? &o->match_arg : NULL;
}

/* Parses the options from argv[from] on, and returns false after a syntax error. Times are parsed
 * later, because Redis checks the syntax of all options first. */
static bool parse_options(struct exec *x, uint32_t from, enum option_of of, struct set_options *o)
{
    *o = (struct set_options){.expire_ms = -1};
    for (uint32_t i = from; i < x->argc; i++) {
        const struct option *found = find_option(x->argv[i], of);
        uint32_t *arg = found == NULL ? NULL : argument_of(o, found->flag);
        if (found == NULL || !goes_with(o->flags, found->flag) ||
            (arg != NULL && i + 1 >= x->argc)) {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
        o->flags |= found->flag;
        if (arg != NULL) *arg = ++i;
    }
    return true;
}

static bool read_time(struct exec *x, struct set_options *o)
{
    if (o->time_arg == 0) return true;
    int64_t unit_ms = o->flags & (SET_EX | SET_EXAT) ? 1000 : 1;
    return exec_arg_expire(x, o->time_arg, unit_ms, o->flags & (SET_EXAT | SET_PXAT),
                           &o->expire_ms);
}

/* ---- conditions */

#define DIGEST_DIGITS 16

static void digest_text(const struct record *r, char out[static DIGEST_DIGITS + 1])
{
    char tmp[NUM_I64_TEXT_MAX];
    (void)snprintf(out, DIGEST_DIGITS + 1, "%016llx", (unsigned long long)xxh3(str_view(r, tmp)));
}

static bool is_value(const struct record *r, bool by_digest, struct bytes match)
{
    char tmp[NUM_I64_TEXT_MAX], digits[DIGEST_DIGITS + 1];
    if (!by_digest) return bytes_equal(str_view(r, tmp), match);
    digest_text(r, digits);
    return bytes_is(match, digits);
}

/* Tests a condition on the existing string. Returns false after an error reply. */
static bool check_value(struct exec *x, const struct set_options *o, const struct record *old,
                        bool *holds_out)
{
    struct bytes match = x->argv[o->match_arg];
    bool by_digest = o->flags & SET_OF_DIGEST, if_not = o->flags & (SET_IFNE | SET_IFDNE);
    if (by_digest && match.len != DIGEST_DIGITS) {
        reply_error(x->reply, "ERR must be exactly 16 hexadecimal characters");
        return false;
    }
    *holds_out = is_value(old, by_digest, match) != if_not;
    return true;
}

/* Tests the conditions and sets *holds_out. A missing key is unequal to every value. Returns false
 * after an error reply. */
static bool judge(struct exec *x, const struct set_options *o, const struct record *old,
                  bool *holds_out)
{
    uint32_t flags = o->flags;
    if ((flags & (SET_GET | SET_OF_VALUE)) && old != NULL && record_type(old) != VALUE_STRING) {
        reply_error(x->reply, ERR_WRONGTYPE);
        return false;
    }
    if ((flags & SET_OF_VALUE) && old != NULL) return check_value(x, o, old, holds_out);
    *holds_out = old == NULL ? !(flags & (SET_XX | SET_IFEQ | SET_IFDEQ)) : !(flags & SET_NX);
    return true;
}

void string_run_digest(struct exec *x)
{
    struct record *r;
    char digits[DIGEST_DIGITS + 1];
    if (!exec_read_as(x, x->argv[1], VALUE_STRING, &r)) return;
    if (r == NULL) {
        reply_null(x->reply);
        return;
    }
    digest_text(r, digits);
    reply_bulk(x->reply, bytes_view(digits, DIGEST_DIGITS));
}

/* ---- writing one string */

/* Stores the value under the open key, replacing any type. Returns false after an error reply. */
static bool store(struct exec *x, struct change *c, struct bytes value, int64_t expire_ms)
{
    struct record *old = c->e.record;
    if (old != NULL && record_type(old) != VALUE_STRING) {
        struct record *fresh = str_try_new(c->key.name, value, expire_ms);
        if (fresh == NULL) {
            exec_reply_nomem(x);
            return false;
        }
        c->e.record = fresh;
        exec_notify_replaced(x, &c->key, record_type(old), VALUE_STRING);
        if (!exec_commit(x, c, NOTIFY_STRING, "set")) return false;
        exec_free_replaced(x, c, old);
        return true;
    }
    bool ok = true;
    if (old == NULL) {
        c->e.record = str_try_new(c->key.name, value, expire_ms);
        ok = c->e.record != NULL;
    } else {
        ok = str_try_set(&c->e.record, value, expire_ms);
    }
    if (unlikely(!ok)) {
        exec_reply_nomem(x);
        return false;
    }
    if (old != NULL) exec_notify_replaced(x, &c->key, VALUE_STRING, VALUE_STRING);
    return exec_commit(x, c, NOTIFY_STRING, "set");
}

/* Logs the effect "SET key value [PXAT ms]". */
static void log_set(struct exec *x, const struct change *c, struct bytes value, int64_t expire_ms)
{
    char text[NUM_I64_TEXT_MAX];
    struct bytes args[4] = {c->key.name, value, BYTES_LIT("PXAT")};
    uint32_t n = 2;
    if (expire_ms >= 0) {
        args[3] = bytes_view(text, num_format_i64(text, expire_ms));
        n = 4;
    }
    exec_log(x, c, OP_SET, args, n);
}

__attribute__((flatten)) static void set_plain(struct exec *x, struct bytes key, struct bytes value,
                                               int64_t expire_ms)
{
    struct change c;
    exec_open_unvetoed(x, key, &c);
    if (!store(x, &c, value, expire_ms)) return;
    log_set(x, &c, value, expire_ms);
    if (unlikely(expire_ms >= 0)) exec_notify(x, &c.key, NOTIFY_GENERIC, "expire");
    reply_ok(x->reply);
}

/* An expiry time that has already passed makes SET delete the key. */
static bool in_the_past(const struct exec *x, int64_t expire_ms)
{
    return expire_ms >= 0 && expire_ms <= exec_passed_ms(x);
}

/* Replies with an open key's value as GET does, with its keymiss event. Returns false if the reply is
 * refused for its size. The command must then change nothing. */
static bool reply_open(struct exec *x, const struct change *c)
{
    if (c->e.record == NULL)
        exec_notify(x, &c->key, NOTIFY_KEY_MISS, "keymiss");
    else if (!exec_afford_reply(x, str_len(c->e.record)))
        return false;
    string_reply(x, c->e.record);
    return true;
}

static void delete_open(struct exec *x, struct change *c)
{
    if (c->e.record == NULL) return;
    struct bytes name = c->key.name;
    exec_log(x, c, OP_DEL, &name, 1);
    exec_delete(x, c, NOTIFY_GENERIC, "del");
}

static void set_general(struct exec *x, struct bytes key, struct bytes value, struct set_options *o)
{
    struct change c;
    bool holds;
    exec_open_unvetoed(x, key, &c);
    const struct record *old = c.e.record;
    if (!judge(x, o, old, &holds)) return;
    if ((o->flags & SET_GET) && !reply_open(x, &c)) return;
    if (!holds) {
        if (!(o->flags & SET_GET)) reply_null(x->reply);
        return;
    }
    if (in_the_past(x, o->expire_ms)) {
        delete_open(x, &c);
        if (!(o->flags & SET_GET)) reply_ok(x->reply);
        return;
    }
    int64_t expire_ms =
        o->flags & SET_KEEPTTL && old != NULL ? record_expire_ms(old) : o->expire_ms;
    if (!store(x, &c, value, expire_ms)) return;
    log_set(x, &c, value, expire_ms);
    if (o->time_arg != 0) exec_notify(x, &c.key, NOTIFY_GENERIC, "expire");
    if (!(o->flags & SET_GET)) reply_ok(x->reply);
}

/* It is a function of its own, so that a plain SET needs no stack frame for the options. */
__attribute__((noinline)) static void set_with_options(struct exec *x)
{
    struct set_options o;
    if (!parse_options(x, 3, OF_SET, &o) || !read_time(x, &o)) return;
    if ((o.flags & (SET_NX | SET_GET)) == SET_NX && images_peek(x) != NULL)
        reply_null(x->reply);
    else
        set_general(x, x->argv[1], x->argv[2], &o);
}

void string_run_set(struct exec *x)
{
    if (likely(x->argc == 3))
        set_plain(x, x->argv[1], x->argv[2], -1);
    else
        set_with_options(x);
}

void string_run_setnx(struct exec *x)
{
    struct change c;
    bool exists = images_peek(x) != NULL;
    if (!exists) exec_open(x, x->argv[1], &c);
    if (exists || c.e.record != NULL) {
        reply_i64(x->reply, 0);
        return;
    }
    if (!store(x, &c, x->argv[2], -1)) return;
    log_set(x, &c, x->argv[2], -1);
    reply_i64(x->reply, 1);
}

static void set_with_time(struct exec *x, int64_t unit_ms)
{
    int64_t when_ms;
    if (!exec_arg_expire(x, 2, unit_ms, false, &when_ms)) return;
    set_plain(x, x->argv[1], x->argv[3], when_ms);
}

void string_run_setex(struct exec *x)
{
    set_with_time(x, 1000);
}

void string_run_psetex(struct exec *x)
{
    set_with_time(x, 1);
}

void string_run_getset(struct exec *x)
{
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    if (!reply_open(x, &c)) return;
    if (!store(x, &c, x->argv[2], -1)) return;
    log_set(x, &c, x->argv[2], -1);
}

void string_run_getdel(struct exec *x)
{
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    if (!reply_open(x, &c)) return;
    delete_open(x, &c);
}

/* GETEX with a time or PERSIST: the record's expiry changes, its value does not. */
void string_run_getex(struct exec *x)
{
    struct set_options o;
    if (!parse_options(x, 2, OF_GETEX, &o)) return;
    struct change c;
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    if (c.e.record == NULL) {
        (void)reply_open(x, &c);
        return;
    }
    if (!read_time(x, &o) || !reply_open(x, &c)) return;
    if (in_the_past(x, o.expire_ms)) {
        delete_open(x, &c);
        return;
    }
    bool persists = (o.flags & SET_PERSIST) && record_expire_ms(c.e.record) >= 0;
    if (o.time_arg == 0 && !persists) return;
    if (!record_try_set_expire(&c.e.record, o.expire_ms))
        return; /* Memory has run out, so the TTL stays unchanged. */
    if (!exec_commit(x, &c, NOTIFY_GENERIC, persists ? "persist" : "expire")) return;
    char text[NUM_I64_TEXT_MAX];
    struct bytes args[2] = {c.key.name};
    if (!persists) args[1] = bytes_view(text, num_format_i64(text, o.expire_ms));
    exec_log(x, &c, persists ? OP_PERSIST : OP_PEXPIREAT, args, persists ? 1 : 2);
}

/* ---- deleting under a condition */

/* Tests the condition on an existing key. Returns false after an error reply. */
static bool may_delete(struct exec *x, const struct record *r, bool *holds_out)
{
    const struct option *found = find_option(x->argv[2], OF_DELEX);
    const char *error = NULL;
    if (record_type(r) != VALUE_STRING)
        error = "ERR Key should be of string type if conditions are specified";
    else if (found == NULL)
        error = "ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE";
    if (error == NULL)
        return check_value(x, &(struct set_options){.flags = found->flag, .match_arg = 3}, r,
                           holds_out);
    reply_error(x->reply, error);
    return false;
}

void string_run_delex(struct exec *x)
{
    struct change c;
    if (x->argc != 2 && x->argc != 4) {
        exec_reply_arity(x);
        return;
    }
    exec_open(x, x->argv[1], &c);
    bool holds = c.e.record != NULL;
    if (holds && x->argc == 4 && !may_delete(x, c.e.record, &holds)) return;
    if (holds) delete_open(x, &c);
    reply_i64(x->reply, holds);
}

void string_run_delifeq(struct exec *x)
{
    struct change c;
    const struct record *r = images_peek(x);
    if (r != NULL && record_type(r) != VALUE_STRING) {
        reply_error(x->reply, ERR_WRONGTYPE);
        return;
    }
    if (r != NULL && !is_value(r, false, x->argv[2])) {
        reply_i64(x->reply, 0);
        return;
    }
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    bool holds = c.e.record != NULL && is_value(c.e.record, false, x->argv[2]);
    if (holds) delete_open(x, &c);
    reply_i64(x->reply, holds);
}

/* ---- Commands on several keys. */

static bool check_pairs(struct exec *x)
{
    if (x->argc % 2 == 1) return true;
    exec_reply_arity(x);
    return false;
}

__attribute__((flatten)) static bool store_pairs(struct exec *x)
{
    struct exec_keys keys;
    exec_keys_begin(&keys, 1, 2);
    while (exec_keys_next(x, &keys)) {
        struct change c;
        struct bytes value = x->argv[keys.arg + 1];
        exec_open_at(x, *keys.key, &c);
        if (!store(x, &c, value, -1)) return false;
        log_set(x, &c, value, -1);
    }
    return true;
}

void string_run_mset(struct exec *x)
{
    if (!check_pairs(x)) return;
    exec_log_group_begin(x);
    bool ok = store_pairs(x);
    exec_log_group_end(x);
    if (ok) reply_ok(x->reply);
}

void string_run_msetnx(struct exec *x)
{
    if (!check_pairs(x)) return;
    struct exec_keys keys;
    exec_keys_begin(&keys, 1, 2);
    while (exec_keys_next(x, &keys)) {
        if (exec_peek(x, keys.key) == NULL) continue;
        reply_i64(x->reply, 0);
        return;
    }
    exec_log_group_begin(x);
    bool ok = store_pairs(x);
    exec_log_group_end(x);
    if (ok) reply_i64(x->reply, 1);
}

/* ---- MSETEX */

/* Returns true if all keys exist, or with `absent`, if none does. */
static bool all_are(struct exec *x, uint32_t keys, bool absent)
{
    for (uint32_t i = 0; i < keys; i++) {
        struct db_key key = exec_key(x, x->argv[2 + 2 * i]);
        if ((exec_peek(x, &key) == NULL) != absent) return false;
    }
    return true;
}

static bool set_one_of_many(struct exec *x, uint32_t arg, const struct set_options *o)
{
    struct change c;
    exec_open(x, x->argv[arg], &c);
    if (in_the_past(x, o->expire_ms)) {
        delete_open(x, &c);
        return true;
    }
    int64_t expire_ms =
        o->flags & SET_KEEPTTL && c.e.record != NULL ? record_expire_ms(c.e.record) : o->expire_ms;
    if (!store(x, &c, x->argv[arg + 1], expire_ms)) return false;
    log_set(x, &c, x->argv[arg + 1], expire_ms);
    if (o->time_arg != 0) exec_notify(x, &c.key, NOTIFY_GENERIC, "expire");
    return true;
}

void string_run_msetex(struct exec *x)
{
    int64_t keys;
    struct set_options o;
    if (!exec_arg_range(x, 1, 1, INT32_MAX, "ERR invalid numkeys value", &keys)) return;
    if (keys > (int64_t)(x->argc - 2) / 2) {
        reply_error(x->reply, "ERR wrong number of key-value pairs");
        return;
    }
    if (!parse_options(x, 2 + 2 * (uint32_t)keys, OF_MSETEX, &o) || !read_time(x, &o)) return;
    if ((o.flags & (SET_NX | SET_XX)) && !all_are(x, (uint32_t)keys, o.flags & SET_NX)) {
        reply_i64(x->reply, 0);
        return;
    }
    bool ok = true;
    exec_log_group_begin(x);
    for (uint32_t i = 0; ok && i < keys; i++)
        ok = set_one_of_many(x, 2 + 2 * i, &o);
    exec_log_group_end(x);
    if (ok) reply_i64(x->reply, 1);
}
