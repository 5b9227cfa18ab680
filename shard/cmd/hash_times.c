/* TTLs of hash fields and set members: the HEXPIRE, HTTL and HPERSIST families, their twins for sets,
 * and HGETEX, HSETEX, SADDEX and HGETDEL. Here both kinds of element are called fields. The exec layer drops
 * expired ones when the value is accessed, or in the background (exec/upkeep.c), so a command sees none.
 * The WAL gets HPEXPIREAT or SPEXPIREAT, in milliseconds, for the fields whose TTL was set. */
#include "shard/cmd/cmd.h"
#include "shard/exec/exec.h"
#include "shard/exec/long_names.h"
#include "shard/exec/meter.h"
#include "shard/exec/reply_room.h"
#include "shard/exec/tap.h"
#include "shard/exec/timed_kind.h"

#define TIME_MS_MAX ((INT64_C(1) << 46) - 1) /* The latest expiry time of a field, as in Redis. */

enum flag {
    IF_NX = 1 << 0, /* Only if the field has no TTL. */
    IF_XX = 1 << 1,
    IF_GT = 1 << 2,
    IF_LT = 1 << 3,
    TO_EX = 1 << 4,
    TO_PX = 1 << 5,
    TO_EXAT = 1 << 6,
    TO_PXAT = 1 << 7,
    TO_PERSIST = 1 << 8,
    TO_KEEP = 1 << 9,
    ALL_NEW = 1 << 10,
    ALL_OLD = 1 << 11,
    NEW_MEMBERS = 1 << 12,
    OLD_MEMBERS = 1 << 13,
};
#define ANY_IF (IF_NX | IF_XX | IF_GT | IF_LT)
#define ANY_TIME (TO_EX | TO_PX | TO_EXAT | TO_PXAT)
#define ANY_TO (ANY_TIME | TO_PERSIST | TO_KEEP)
#define ANY_ALL (ALL_NEW | ALL_OLD | NEW_MEMBERS | OLD_MEMBERS)

struct fields {
    /* `first` is the first field's index in argv. If `step` is 2, a value follows each field. */
    uint32_t first, count, step;
    uint32_t flags;
    int64_t time_ms; /* The expiry time, or -1 for none. */
};

#define MUST_MATCH "ERR The `numfields` parameter must match the number of arguments"

/* A command's syntax, and the texts of its syntax errors. */
struct form {
    uint32_t first, step, words;
    const char *bad_count, *too_few, *both;
};

static const struct timed_kind *kind_of(const struct exec *x)
{
    return timed_kind_of(timed_type_of(x->spec));
}

/* ---- arguments */

/* Refuses a malformed list of fields. For a hash the error has Redis's text. */
static bool refuse_list(struct exec *x, const char *of_hash)
{
    return exec_refuse(x, timed_type_of(x->spec) == VALUE_HASH
                              ? of_hash
                              : "ERR expected MEMBERS, a number above 0, and that many members");
}

static const struct {
    const char *name;
    uint32_t flag;
} words[] = {
    {"NX", IF_NX},        {"XX", IF_XX},        {"GT", IF_GT},           {"LT", IF_LT},
    {"EX", TO_EX},        {"PX", TO_PX},        {"EXAT", TO_EXAT},       {"PXAT", TO_PXAT},
    {"KEEPTTL", TO_KEEP}, {"FNX", ALL_NEW},     {"PERSIST", TO_PERSIST}, {"FXX", ALL_OLD},
    {"MNX", NEW_MEMBERS}, {"MXX", OLD_MEMBERS},
};

static uint32_t flag_of(struct bytes word, uint32_t among)
{
    for (size_t i = 0; i < COUNT_OF(words); i++)
        if ((words[i].flag & among) && bytes_is(word, words[i].name)) return words[i].flag;
    return 0;
}

static bool parse_time(struct exec *x, uint32_t i, int64_t unit_ms, bool absolute, int64_t *out)
{
    if (!exec_arg_i64(x, i, out)) return false;
    if (*out < 0) return exec_refuse(x, "ERR invalid expire time, must be >= 0");
    if (!__builtin_mul_overflow(*out, unit_ms, out) &&
        !__builtin_add_overflow(*out, absolute ? 0 : x->now_ms, out) && *out <= TIME_MS_MAX)
        return true;
    exec_reply_bad_time(x);
    return false;
}

static bool parse_flag(struct exec *x, const struct form *form, uint32_t *i, uint32_t flag,
                       struct fields *f)
{
    uint32_t kind = flag & ANY_IF ? ANY_IF : flag & ANY_TO ? ANY_TO : ANY_ALL;
    if ((f->flags & kind) && !(kind == ANY_IF && f->flags == flag))
        return exec_refuse(x, kind == ANY_IF ? "ERR Multiple condition flags specified"
                              : flag & (NEW_MEMBERS | OLD_MEMBERS)
                                  ? "ERR Only one of MXX or MNX arguments can be specified"
                              : kind == ANY_ALL
                                  ? "ERR Only one of FXX or FNX arguments can be specified"
                                  : form->both);
    f->flags |= flag;
    if (!(flag & ANY_TIME)) return true;
    if (*i + 1 >= x->argc) {
        exec_reply_arity(x);
        return false;
    }
    return parse_time(x, ++*i, flag & (TO_EX | TO_EXAT) ? 1000 : 1, flag & (TO_EXAT | TO_PXAT),
                      &f->time_ms);
}

/* Parses the list of fields whose length is at argv[i]. */
static bool parse_fields(struct exec *x, const struct form *form, uint32_t i, struct fields *f)
{
    int64_t count;
    if (f->count > 0) return refuse_list(x, "ERR FIELDS keyword specified multiple times");
    if (i + 1 >= x->argc)
        return refuse_list(x, "ERR FIELDS requires at least numfields and one field argument");
    if (!num_parse_i64(x->argv[i], &count) || count < 1 || count > INT32_MAX)
        return refuse_list(x, form->bad_count);
    if (count * form->step > (int64_t)x->argc - i - 1) return refuse_list(x, form->too_few);
    f->first = i + 1;
    f->count = (uint32_t)count;
    f->step = form->step;
    return true;
}

/* Returns false after an error reply. */
static bool parse(struct exec *x, const struct form *form, struct fields *f)
{
    for (uint32_t i = form->first; i < x->argc; i++) {
        struct bytes word = x->argv[i];
        uint32_t flag = flag_of(word, form->words);
        if (flag != 0) {
            if (!parse_flag(x, form, &i, flag, f)) return false;
        } else if (bytes_is(word, kind_of(x)->list_word)) {
            if (!parse_fields(x, form, i + 1, f)) return false;
            i = f->first + f->count * f->step - 1;
        } else {
            reply_errorf(x->reply, "ERR unknown argument: %.*s",
                         (int)(word.len < 128 ? word.len : 128), (const char *)word.data);
            return false;
        }
    }
    return f->count > 0 || refuse_list(x, "ERR missing FIELDS argument");
}

/* Parses "FIELDS n field …" at argv[2], and allows nothing after it. */
static bool parse_plain(struct exec *x, struct fields *f)
{
    int64_t count;
    if (!bytes_is(x->argv[2], kind_of(x)->list_word))
        return refuse_list(x,
                           "ERR Mandatory argument FIELDS is missing or not at the right position");
    if (!num_parse_i64(x->argv[3], &count) || count < 1)
        return refuse_list(x, "ERR Number of fields must be a positive integer");
    if (count != (int64_t)x->argc - 4) return refuse_list(x, MUST_MATCH);
    *f = (struct fields){.first = 4, .count = (uint32_t)count, .step = 1, .time_ms = -1};
    return true;
}

static struct bytes field_at(const struct exec *x, const struct fields *f, uint32_t i)
{
    return x->argv[f->first + i * f->step];
}

/* ---- Collecting the changed fields, for the WAL. */

#define HEAD_WORDS 4u

struct done {
    struct exec *x;
    struct change c;
    /* The arguments of the WAL record: space for the leading words, and then the fields, perhaps
     * with values. */
    struct bytes *args;
    uint32_t count;
};

static void begin(struct done *d, const struct fields *f)
{
    d->args =
        arena_alloc(d->x->scratch, (HEAD_WORDS + (size_t)f->count * f->step) * sizeof *d->args);
    d->count = 0;
}

static void note(struct done *d, struct bytes word)
{
    d->args[HEAD_WORDS + d->count++] = word;
}

/* Logs "key [word] FIELDS n field …". For HDEL, SREM, HSET and SADD, only the key precedes the fields. */
static void log_done(struct done *d, enum opcode op, struct bytes word)
{
    struct bytes *first = d->args + HEAD_WORDS;
    char many[NUM_I64_TEXT_MAX];
    if (op != kind_of(d->x)->remove_op && op != OP_HSET && op != OP_SADD) {
        uint32_t fields = op == OP_HSETEX ? d->count / 2 : d->count;
        *--first = bytes_view(many, num_format_u64(many, fields));
        *--first = bytes_of(kind_of(d->x)->list_word);
    }
    if (word.len > 0) *--first = word;
    *--first = d->c.key.name;
    exec_log(d->x, &d->c, op, first, (uint32_t)(d->args + HEAD_WORDS + d->count - first));
}

/* Commits, notifies and logs the changes, if there were any. */
static void finish(struct done *d, enum opcode op, struct bytes word, const char *event)
{
    /* Nothing changed, but a failed attempt may have moved the record, so put it back. */
    if (d->count == 0) {
        exec_put_back(d->x, &d->c);
        return;
    }
    exec_name_fields(d->x, d->args + HEAD_WORDS, d->count, 1);
    /* The key exists, so this cannot fail. */
    (void)exec_commit(d->x, &d->c, kind_of(d->x)->events, event);
    log_done(d, op, word);
}

static const struct bytes no_word;

/* Finishes a command that gave fields a TTL, or deleted them because that time had passed. */
static void finish_times(struct done *d, int64_t time_ms, bool past)
{
    const struct timed_kind *kind = kind_of(d->x);
    char when[NUM_I64_TEXT_MAX];
    if (past)
        finish(d, kind->remove_op, no_word, kind->remove_event);
    else
        finish(d, kind->expire_op, bytes_view(when, num_format_i64(when, time_ms)),
               kind->expire_event);
}

/* Returns false if memory runs out. */
static bool set_or_drop(struct done *d, struct bytes field, int64_t time_ms, bool past)
{
    if (past)
        timed_delete(&d->c.e.record, field);
    else if (!timed_try_set(&d->c.e.record, field, time_ms))
        return false;
    note(d, field);
    return true;
}

static bool is_past(const struct exec *x, int64_t time_ms)
{
    return !x->replay && time_ms <= exec_passed_ms(x);
}

/* Returns false after an error reply if the key is too long for one more expiry time. */
static bool afford_time(const struct done *d, const struct fields *f)
{
    return f->time_ms == -1 || is_past(d->x, f->time_ms) ||
           exec_afford_field_time(d->x, d->c.key.name, d->c.e.record);
}

/* ---- HEXPIRE and its relatives */

enum { NO_FIELD = -2, NO_TIME = -1, REFUSED = 0, GIVEN = 1, GONE = 2 };

static bool holds(uint32_t flags, int64_t old_ms, int64_t new_ms)
{
    if (flags & IF_NX) return old_ms == -1;
    if (flags & IF_XX) return old_ms != -1;
    if (flags & IF_GT) return old_ms != -1 && new_ms > old_ms;
    return !(flags & IF_LT) || old_ms == -1 || new_ms < old_ms;
}

/* Returns false if memory runs out. The earlier fields stay changed. */
static bool expire_fields(struct done *d, const struct fields *f, int8_t *codes)
{
    bool past = is_past(d->x, f->time_ms);
    for (uint32_t i = 0; i < f->count; i++) {
        struct bytes field = field_at(d->x, f, i);
        int64_t old_ms = d->c.e.record == NULL ? -2 : timed_get(d->c.e.record, field);
        if (old_ms == -2) {
            codes[i] = NO_FIELD;
        } else if (!holds(f->flags, old_ms, f->time_ms)) {
            codes[i] = REFUSED;
        } else {
            if (!set_or_drop(d, field, f->time_ms, past)) return false;
            codes[i] = past ? GONE : GIVEN;
        }
    }
    return true;
}

static void reply_codes(struct exec *x, const int8_t *codes, uint32_t count)
{
    reply_array(x->reply, count);
    for (uint32_t i = 0; i < count; i++)
        reply_i64(x->reply, codes[i]);
}

static void expire(struct exec *x, int64_t unit_ms, bool absolute)
{
    static const struct form form = {.first = 3,
                                     .step = 1,
                                     .words = ANY_IF,
                                     .bad_count =
                                         "ERR Parameter `numFields` should be greater than 0",
                                     .too_few = MUST_MATCH};
    struct fields f = {.time_ms = -1};
    struct done d = {.x = x};
    if (!exec_open_fields(x, &d.c) || !parse_time(x, 2, unit_ms, absolute, &f.time_ms) ||
        !parse(x, &form, &f) || !afford_time(&d, &f) ||
        (timed_type_of(x->spec) == VALUE_SET && !exec_may_log_new(x)))
        return;
    int8_t *codes = arena_alloc(x->scratch, f.count);
    begin(&d, &f);
    bool ok = expire_fields(&d, &f, codes);
    finish_times(&d, f.time_ms, is_past(x, f.time_ms));
    if (ok)
        reply_codes(x, codes, f.count);
    else
        exec_reply_nomem(x);
}

static void run_expire(struct exec *x)
{
    expire(x, 1000, false);
}

static void run_pexpire(struct exec *x)
{
    expire(x, 1, false);
}

static void run_expireat(struct exec *x)
{
    expire(x, 1000, true);
}

/* Replays the form "key ms n", which occurs only in the WAL: n fields that had expired by that time
 * were dropped. */
static void drop_again(struct exec *x)
{
    int64_t time_ms, count;
    struct change c;
    if (!exec_arg_i64(x, 2, &time_ms) || !exec_arg_i64(x, 3, &count) || !exec_open_fields(x, &c) ||
        c.e.record == NULL)
        return;
    exec_name_fields(x, NULL, 0, 0);
    (void)exec_drop_due_fields(x, &c, time_ms, (uint64_t)count);
    /* The key exists, so this cannot fail. */
    (void)exec_commit(x, &c, kind_of(x)->events, kind_of(x)->expired_event);
    exec_log_same(x, &c);
}

static void run_pexpireat(struct exec *x)
{
    if (x->replay && x->argc == 4)
        drop_again(x);
    else
        expire(x, 1, true);
}

/* ---- HTTL and its relatives, HPERSIST */

static void report_times(struct exec *x, int64_t unit_ms, bool absolute)
{
    struct record *r;
    struct fields f;
    if (!exec_read_fields(x, &r) || !parse_plain(x, &f)) return;
    reply_array(x->reply, f.count);
    for (uint32_t i = 0; i < f.count; i++) {
        int64_t time_ms = r == NULL ? NO_FIELD : timed_get(r, field_at(x, &f, i));
        /* A field that has expired but is not deleted yet counts as missing. */
        if (time_ms >= 0 && time_ms <= x->now_ms) time_ms = NO_FIELD;
        if (time_ms >= 0 && !absolute) time_ms -= x->now_ms;
        reply_i64(x->reply, time_ms < 0 ? time_ms : (time_ms + unit_ms - 1) / unit_ms);
    }
}

static void run_ttl(struct exec *x)
{
    report_times(x, 1000, false);
}

static void run_pttl(struct exec *x)
{
    report_times(x, 1, false);
}

static void run_expiretime(struct exec *x)
{
    report_times(x, 1000, true);
}

static void run_pexpiretime(struct exec *x)
{
    report_times(x, 1, true);
}

/* Returns 1 if the TTL was removed, -1 if the field has none, -2 if there is no such field, and 0
 * if memory runs out. */
static int8_t persist(struct done *d, struct bytes field)
{
    int64_t old_ms = d->c.e.record == NULL ? -2 : timed_get(d->c.e.record, field);
    if (old_ms < 0) return (int8_t)old_ms;
    if (!timed_try_set(&d->c.e.record, field, -1)) return 0;
    note(d, field);
    return 1;
}

static void run_persist(struct exec *x)
{
    struct fields f;
    struct done d = {.x = x};
    if (!exec_open_fields(x, &d.c) || !parse_plain(x, &f)) return;
    int8_t *codes = arena_alloc(x->scratch, f.count);
    bool ok = true;
    begin(&d, &f);
    for (uint32_t i = 0; ok && i < f.count; i++) {
        codes[i] = persist(&d, field_at(x, &f, i));
        ok = codes[i] != 0;
    }
    finish(&d, kind_of(x)->persist_op, no_word, kind_of(x)->persist_event);
    if (ok)
        reply_codes(x, codes, f.count);
    else
        exec_reply_nomem(x);
}

/* ---- HGETDEL, HGETEX */

static void reply_value(struct done *d, struct bytes field)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes value;
    const struct record *r = d->c.e.record;
    if (r != NULL && hash_get(r, field, tmp, &value))
        reply_bulk(d->x->reply, value);
    else
        reply_null(d->x->reply);
}

/* Makes room for the fields' values in the reply. Returns false after an error reply. */
static bool afford_values(const struct done *d, const struct fields *f)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes value;
    const struct record *r = d->c.e.record;
    size_t bytes = 0;
    if (r == NULL || exec_affords_any_reply(d->x, r)) return true;
    for (uint32_t i = 0; i < f->count; i++)
        bytes += reply_bulk_bytes(hash_get(r, field_at(d->x, f, i), tmp, &value) ? value.len : 0);
    return exec_afford_reply(d->x, bytes);
}

static void run_hgetdel(struct exec *x)
{
    struct fields f;
    struct done d = {.x = x};
    if (!exec_open_fields(x, &d.c) || !parse_plain(x, &f) || !afford_values(&d, &f)) return;
    begin(&d, &f);
    reply_array(x->reply, f.count);
    for (uint32_t i = 0; i < f.count; i++) {
        struct bytes field = field_at(x, &f, i);
        reply_value(&d, field);
        if (d.c.e.record != NULL && hash_delete(&d.c.e.record, field)) note(&d, field);
    }
    finish(&d, OP_HDEL, no_word, "hdel");
}

/* Returns the work of copying a field's value into the reply, which is charged when the field is
 * named repeatedly. */
static uint64_t cost_of_field(struct exec *x, struct bytes field, const void *record)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes value;
    (void)x;
    return record != NULL && hash_get(record, field, tmp, &value) ? COPY_STEPS(value.len) : 0;
}

/* If memory runs out, HGETEX still returns a field's value, and the field keeps its TTL. */
static void run_hgetex(struct exec *x)
{
    static const struct form form = {
        .first = 2,
        .step = 1,
        .words = ANY_TIME | TO_PERSIST,
        .bad_count = "ERR invalid number of fields",
        .too_few = "ERR wrong number of arguments",
        .both = "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"};
    struct fields f = {.time_ms = -1};
    struct done d = {.x = x};
    if (!exec_open_fields(x, &d.c) || !parse(x, &form, &f) || !afford_time(&d, &f) ||
        !exec_afford_repeats(x, x->argv + f.first, f.count, cost_of_field, d.c.e.record) ||
        !afford_values(&d, &f))
        return;
    bool past = is_past(x, f.time_ms);
    begin(&d, &f);
    reply_array(x->reply, f.count);
    for (uint32_t i = 0; i < f.count; i++) {
        struct bytes field = field_at(x, &f, i);
        reply_value(&d, field);
        if (f.flags & TO_PERSIST)
            (void)persist(&d, field);
        else if (f.flags != 0 && d.c.e.record != NULL && hash_has(d.c.e.record, field))
            (void)set_or_drop(&d, field, f.time_ms, past);
    }
    if (f.flags & TO_PERSIST)
        finish(&d, OP_HPERSIST, no_word, "hpersist");
    else if (f.flags != 0)
        finish_times(&d, f.time_ms, past);
}

/* ---- HSETEX and SADDEX */

/* Checks the conditions. NX and XX concern the key, and the others concern all fields. */
static bool all_hold(const struct done *d, const struct fields *f)
{
    if (d->c.e.record == NULL ? f->flags & IF_XX : f->flags & IF_NX) return false;
    if (!(f->flags & ANY_ALL)) return true;
    for (uint32_t i = 0; i < f->count; i++) {
        bool there =
            d->c.e.record != NULL && timed_get(d->c.e.record, field_at(d->x, f, i)) != NO_FIELD;
        if (there != ((f->flags & (ALL_OLD | OLD_MEMBERS)) != 0)) return false;
    }
    return true;
}

/* Stores the fields. Returns false if memory runs out. */
static bool store_fields(struct done *d, const struct fields *f)
{
    struct record **r = &d->c.e.record;
    for (uint32_t i = 0; i < f->count; i++) {
        struct bytes field = field_at(d->x, f, i), value = d->x->argv[f->first + 2 * i + 1];
        enum hash_set_result done =
            f->flags & TO_KEEP ? hash_set_value(r, field, value) : hash_set(r, field, value);
        if (done == HASH_NOMEM) return false;
        if (f->time_ms != -1 && !hash_try_set_time(r, field, f->time_ms)) return false;
        note(d, field);
        note(d, value);
    }
    return true;
}

/* Logs the values, and then their TTL. */
static void log_stored(struct done *d, const struct fields *f)
{
    char when[NUM_I64_TEXT_MAX];
    if (f->flags & TO_KEEP) {
        log_done(d, OP_HSETEX, BYTES_LIT("KEEPTTL"));
        return;
    }
    if (f->time_ms == -1) {
        log_done(d, OP_HSET, no_word);
        return;
    }
    exec_log_group_begin(d->x);
    log_done(d, OP_HSET, no_word);
    for (uint32_t i = 0; i < d->count / 2; i++)
        d->args[HEAD_WORDS + i] = d->args[HEAD_WORDS + 2 * i];
    d->count /= 2;
    log_done(d, OP_HPEXPIREAT, bytes_view(when, num_format_i64(when, f->time_ms)));
    exec_log_group_end(d->x);
}

/* Handles an expiry time that has already passed: the fields that exist are deleted. As in Redis,
 * the subscribers of a hash are notified that all fields were set and then deleted. */
static void drop_fields(struct done *d, const struct fields *f)
{
    const struct timed_kind *kind = kind_of(d->x);
    bool is_hash = timed_type_of(d->x->spec) == VALUE_HASH;
    exec_name_fields(d->x, d->x->argv + f->first, f->count, f->step);
    if (is_hash) exec_notify(d->x, &d->c.key, NOTIFY_HASH, "hset");
    for (uint32_t i = 0; d->c.e.record != NULL && i < f->count; i++) {
        struct bytes field = field_at(d->x, f, i);
        if (timed_delete(&d->c.e.record, field)) note(d, field);
    }
    if (is_hash && d->count == 0) exec_notify(d->x, &d->c.key, NOTIFY_HASH, "hdel");
    finish(d, kind->remove_op, no_word, kind->remove_event);
    reply_i64(d->x->reply, 1);
}

static void store(struct done *d, const struct fields *f)
{
    struct exec *x = d->x;
    if (d->c.e.record == NULL) d->c.e.record = hash_try_new(d->c.key.name, -1);
    bool ok = d->c.e.record != NULL && store_fields(d, f);
    if (!ok && d->count == 0) {
        exec_abandon(x, &d->c);
        return;
    }
    exec_name_fields(x, d->args + HEAD_WORDS, d->count / 2, 2);
    if (!exec_commit(x, &d->c, NOTIFY_HASH, "hset")) return;
    if (f->time_ms != -1) exec_notify(x, &d->c.key, NOTIFY_HASH, "hexpire");
    log_stored(d, f);
    if (ok)
        reply_i64(x->reply, 1);
    else
        exec_reply_nomem(x);
}

/* Adds a member and gives it its TTL. Returns false, with nothing changed, if memory runs out. */
static bool add_member(struct record **r, struct bytes member, const struct fields *f)
{
    int added = set_add(r, member);
    if (added < 0) return false;
    if ((f->flags & TO_KEEP) || set_time(*r, member) == f->time_ms) return true;
    if (set_try_set_time(r, member, f->time_ms)) return true;
    if (added > 0) (void)set_remove(r, member);
    return false;
}

/* Logs the members as SADD, and then their TTL or its removal. */
static void store_members(struct done *d, const struct fields *f)
{
    struct exec *x = d->x;
    struct record **r = &d->c.e.record;
    char when[NUM_I64_TEXT_MAX];
    bool persists = !(f->flags & ANY_TO) && *r != NULL && timed_count(*r) > 0;
    if (*r == NULL) *r = set_try_new(d->c.key.name, field_at(x, f, 0), f->count, -1);
    while (*r != NULL && d->count < f->count && add_member(r, field_at(x, f, d->count), f))
        note(d, field_at(x, f, d->count));
    if (d->count == 0) {
        exec_abandon(x, &d->c);
        return;
    }
    if (!exec_commit(x, &d->c, NOTIFY_SET, "sadd")) return;
    if (f->time_ms != -1) exec_notify(x, &d->c.key, NOTIFY_SET, "sexpire");
    exec_log_group_begin(x);
    log_done(d, OP_SADD, no_word);
    if (persists) log_done(d, OP_SPERSIST, no_word);
    if (f->time_ms != -1)
        log_done(d, OP_SPEXPIREAT, bytes_view(when, num_format_i64(when, f->time_ms)));
    exec_log_group_end(x);
    if (d->count == f->count)
        reply_i64(x->reply, 1);
    else
        exec_reply_nomem(x);
}

static void set_with_time(struct exec *x, const struct form *form,
                          void (*store_all)(struct done *d, const struct fields *f))
{
    struct fields f = {.time_ms = -1};
    struct done d = {.x = x};
    if (!exec_open_fields(x, &d.c) || !parse(x, form, &f) || !afford_time(&d, &f)) return;
    begin(&d, &f);
    if (!all_hold(&d, &f))
        reply_i64(x->reply, 0);
    else if (f.time_ms != -1 && is_past(x, f.time_ms))
        drop_fields(&d, &f);
    else
        store_all(&d, &f);
}

#define ONE_TIME "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"

static void run_saddex(struct exec *x)
{
    static const struct form form = {.first = 2,
                                     .step = 1,
                                     .words = ANY_TIME | TO_KEEP | NEW_MEMBERS | OLD_MEMBERS,
                                     .both = ONE_TIME};
    if (exec_may_log_new(x)) set_with_time(x, &form, store_members);
}

static void run_hsetex(struct exec *x)
{
    static const struct form form = {.first = 2,
                                     .step = 2,
                                     .words =
                                         ANY_TIME | TO_KEEP | ALL_NEW | ALL_OLD | IF_NX | IF_XX,
                                     .bad_count = "ERR invalid number of fields",
                                     .too_few = "ERR wrong number of arguments",
                                     .both = ONE_TIME};
    set_with_time(x, &form, store);
}

/* ---- Command specs. */

#define OF_HASH                                                                                    \
    .acl = ACL_HASH, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "hash",                     \
    .complexity = "O(N), N the number of fields given"
#define EXPIRES                                                                                    \
    .arity = -6, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, OF_HASH,                             \
    .key_flags = KEY_RW | KEY_UPDATE, .since = "7.4.0"
#define REPORTS                                                                                    \
    .arity = -5, .flags = CMD_READONLY | CMD_FAST, OF_HASH, .key_flags = KEY_RO | KEY_ACCESS,      \
    .since = "7.4.0"
#define TIMES "EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds"
#define FIELDS "FIELDS numfields field [field ...]"
#define OF_SET                                                                                     \
    .acl = ACL_SET, .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "set", .since = "8.12.0",    \
    .complexity = "O(N), N the number of members given", .preset = PRESET_DATA
#define SET_EXPIRES                                                                                \
    .arity = -6, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, OF_SET,                              \
    .key_flags = KEY_RW | KEY_UPDATE, .temporal = HISTORY_GROWS
#define SET_REPORTS                                                                                \
    .arity = -5, .flags = CMD_READONLY | CMD_FAST, OF_SET, .key_flags = KEY_RO | KEY_ACCESS,       \
    .copy = COPIES_ELEMENTS, .syntax = "key " MEMBERS
#define MEMBERS "MEMBERS nummembers member [member ...]"

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "HEXPIRE", .run = run_expire, EXPIRES, .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .summary = "Sets the TTL of hash fields in seconds.",
     .syntax = "key seconds [NX | XX | GT | LT] " FIELDS},
    {.name = "HEXPIREAT", .run = run_expireat, EXPIRES, .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .summary = "Makes fields of a hash expire at a Unix time in seconds.",
     .syntax = "key unix-time-seconds [NX | XX | GT | LT] " FIELDS},
    {.name = "HEXPIRETIME", .run = run_expiretime, REPORTS, .preset = PRESET_DATA, .summary = "Returns the Unix times in seconds at which fields of a hash expire.",
     .syntax = "key " FIELDS},
    {.name = "HGETDEL", .run = run_hgetdel, .arity = -5, .flags = CMD_WRITE | CMD_FAST | CMD_SHRINKS, OF_HASH, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .key_flags = KEY_RW | KEY_ACCESS | KEY_DELETE, .since = "8.0.0", .summary = "Returns the values of fields of a hash and deletes the fields.",
     .syntax = "key " FIELDS},
    {.name = "HGETEX", .run = run_hgetex, .arity = -5, .flags = CMD_WRITE | CMD_FAST, OF_HASH, .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .preset = PRESET_DATA, .temporal = HISTORY_GROWS,
     .since = "8.0.0", .summary = "Returns the values of fields of a hash and sets or removes their expiration.", .syntax = "key [" TIMES " | PERSIST] " FIELDS},
    {.name = "HPERSIST", .run = run_persist, .traits = TRAIT_RUNS_WHEN_FULL, .arity = -5, .flags = CMD_WRITE | CMD_FAST, OF_HASH, .opcode = OP_HPERSIST, .key_flags = KEY_RW | KEY_UPDATE, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED,
     .since = "7.4.0", .summary = "Removes the expiration of fields of a hash.", .syntax = "key " FIELDS},
    {.name = "HPEXPIRE", .run = run_pexpire, EXPIRES, .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .summary = "Sets the TTL of hash fields in milliseconds.",
     .syntax = "key milliseconds [NX | XX | GT | LT] " FIELDS},
    {.name = "HPEXPIREAT", .run = run_pexpireat, EXPIRES, .opcode = OP_HPEXPIREAT, .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .summary = "Makes fields of a hash expire at a Unix time in milliseconds.",
     .syntax = "key unix-time-milliseconds [NX | XX | GT | LT] " FIELDS},
    {.name = "HPEXPIRETIME", .run = run_pexpiretime, REPORTS, .preset = PRESET_DATA, .summary = "Returns the Unix times in milliseconds at which fields of a hash expire.",
     .syntax = "key " FIELDS},
    {.name = "HPTTL", .run = run_pttl, REPORTS, .preset = PRESET_DATA, .summary = "Returns the milliseconds until fields of a hash expire.", .syntax = "key " FIELDS,
     .tips = "nondeterministic_output"},
    {.name = "HSETEX", .run = run_hsetex, .arity = -6, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, OF_HASH, .opcode = OP_HSETEX, .key_flags = KEY_RW | KEY_UPDATE, .preset = PRESET_DATA,
     .since = "8.0.0", .summary = "Sets the values of fields of a hash and their expiration.",
     .syntax = "key [NX | XX] [FNX | FXX] [" TIMES " | KEEPTTL] FIELDS numfields field value [field value ...]"},
    {.name = "HTTL", .run = run_ttl, REPORTS, .preset = PRESET_DATA, .summary = "Returns the seconds until fields of a hash expire.", .syntax = "key " FIELDS,
     .tips = "nondeterministic_output"},
    {.name = "SADDEX", .run = run_saddex, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, OF_SET, .key_flags = KEY_RW | KEY_UPDATE,
     .summary = "Adds members to a set and sets their expiration.", .syntax = "key [MNX | MXX] [" TIMES " | KEEPTTL] " MEMBERS},
    {.name = "SEXPIRE", .run = run_expire, SET_EXPIRES, .summary = "Sets the TTL of set members in seconds.", .syntax = "key seconds [NX | XX | GT | LT] " MEMBERS},
    {.name = "SEXPIREAT", .run = run_expireat, SET_EXPIRES, .summary = "Makes members of a set expire at a Unix time in seconds.",
     .syntax = "key unix-time-seconds [NX | XX | GT | LT] " MEMBERS},
    {.name = "SEXPIRETIME", .run = run_expiretime, SET_REPORTS, .summary = "Returns the Unix times in seconds at which members of a set expire."},
    {.name = "SPERSIST", .run = run_persist, .traits = TRAIT_RUNS_WHEN_FULL, .arity = -5, .flags = CMD_WRITE | CMD_FAST, OF_SET, .opcode = OP_SPERSIST, .key_flags = KEY_RW | KEY_UPDATE,
     .temporal = HISTORY_RECORDED, .summary = "Removes the expiration of members of a set.", .syntax = "key " MEMBERS},
    {.name = "SPEXPIRE", .run = run_pexpire, SET_EXPIRES, .summary = "Sets the TTL of set members in milliseconds.", .syntax = "key milliseconds [NX | XX | GT | LT] " MEMBERS},
    {.name = "SPEXPIREAT", .run = run_pexpireat, SET_EXPIRES, .opcode = OP_SPEXPIREAT, .summary = "Makes members of a set expire at a Unix time in milliseconds.",
     .syntax = "key unix-time-milliseconds [NX | XX | GT | LT] " MEMBERS},
    {.name = "SPEXPIRETIME", .run = run_pexpiretime, SET_REPORTS, .summary = "Returns the Unix times in milliseconds at which members of a set expire."},
    {.name = "SPTTL", .run = run_pttl, SET_REPORTS, .summary = "Returns the milliseconds until members of a set expire.", .tips = "nondeterministic_output"},
    {.name = "STTL", .run = run_ttl, SET_REPORTS, .summary = "Returns the seconds until members of a set expire.", .tips = "nondeterministic_output"},
};
// clang-format on

const struct cmd_table hash_times_cmds = {.rows = rows, .count = COUNT_OF(rows)};
