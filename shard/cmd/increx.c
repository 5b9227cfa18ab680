/* INCREX: a counter with bounds and a time to live in one command. */
#include <float.h>
#include <math.h>

#include "shard/cmd/cmd.h"
#include "shard/cmd/string_run.h"
#include "shard/types/str.h"

enum { BY, LOWER, UPPER, TIME, WORDS_WITH_VALUE };

struct increx {
    struct exec *x;
    /* The index in argv of each option's value, or 0 if it is not given. */
    uint32_t at[WORDS_WITH_VALUE];
    /* only_new is the option ENX: set the TTL only if the key has none. */
    bool is_float, saturates, persists, only_new;
    int64_t time_unit_ms;
    bool time_is_absolute;
    int64_t expire_ms;
};

/* ---- arguments */

static const struct word {
    const char *name;
    uint32_t slot; /* The option's index in increx.at. */
    bool is_float, absolute;
    int64_t unit_ms;
} words[] = {
    {"BYINT", .slot = BY},
    {"BYFLOAT", .slot = BY, .is_float = true},
    {"LBOUND", .slot = LOWER},
    {"UBOUND", .slot = UPPER},
    {"EX", .slot = TIME, .unit_ms = 1000},
    {"PX", .slot = TIME, .unit_ms = 1},
    {"EXAT", .slot = TIME, .unit_ms = 1000, .absolute = true},
    {"PXAT", .slot = TIME, .unit_ms = 1, .absolute = true},
};

static bool take_flag(struct increx *o, struct bytes word)
{
    bool *flag = bytes_is(word, "SATURATE")  ? &o->saturates
                 : bytes_is(word, "PERSIST") ? &o->persists
                 : bytes_is(word, "ENX")     ? &o->only_new
                                             : NULL;
    if (flag == NULL || *flag) return false;
    *flag = true;
    return true;
}

static bool take_word(struct increx *o, const struct word *w, uint32_t value)
{
    if (o->at[w->slot] != 0 || value >= o->x->argc) return false;
    o->at[w->slot] = value;
    if (w->slot == BY) o->is_float = w->is_float;
    if (w->slot != TIME) return true;
    o->time_unit_ms = w->unit_ms;
    o->time_is_absolute = w->absolute;
    return true;
}

static bool parse(struct increx *o)
{
    struct exec *x = o->x;
    for (uint32_t i = 2; i < x->argc; i++) {
        size_t w = 0;
        while (w < COUNT_OF(words) && !bytes_is(x->argv[i], words[w].name))
            w++;
        if (w == COUNT_OF(words) ? !take_flag(o, x->argv[i]) : !take_word(o, &words[w], ++i))
            return false;
    }
    return !(o->persists && (o->at[TIME] != 0 || o->only_new));
}

/* Returns false after an error reply. */
static bool read_time(struct increx *o)
{
    o->expire_ms = -1;
    if (o->at[TIME] != 0)
        return exec_arg_expire(o->x, o->at[TIME], o->time_unit_ms, o->time_is_absolute,
                               &o->expire_ms);
    if (!o->only_new) return true;
    reply_error(o->x->reply, "ERR ENX flag requires an expiration");
    return false;
}

/* ---- Applying the change. */

static void reply_long_double(struct exec *x, long double v)
{
    char *text = arena_alloc(x->scratch, NUM_LDOUBLE_TEXT_MAX);
    struct bytes digits = bytes_view(text, num_format_ldouble(text, NUM_LDOUBLE_TEXT_MAX, v));
    if (x->reply->proto < 3) {
        reply_bulk(x->reply, digits);
        return;
    }
    reply_raw(x->reply, BYTES_LIT(","));
    reply_raw(x->reply, digits);
    reply_raw(x->reply, BYTES_LIT("\r\n"));
}

static int64_t expiry_for(const struct increx *o, const struct record *old)
{
    int64_t has = old == NULL ? -1 : record_expire_ms(old);
    bool gets = o->at[TIME] != 0 && !(o->only_new && has >= 0);
    return gets ? o->expire_ms : o->persists ? -1 : has;
}

static void log_delete(struct exec *x, struct change *c)
{
    struct bytes name = c->key.name;
    if (c->e.record == NULL) return;
    exec_log(x, c, OP_DEL, &name, 1);
    exec_delete(x, c, NOTIFY_GENERIC, "del");
}

/* Stores the result and logs it as a SET. Returns false after an error reply. */
static bool put(struct increx *o, struct change *c, struct bytes value)
{
    struct exec *x = o->x;
    char when[NUM_I64_TEXT_MAX];
    int64_t had_ms = c->e.record == NULL ? -1 : record_expire_ms(c->e.record);
    int64_t expire_ms = expiry_for(o, c->e.record);
    if (expire_ms >= 0 && expire_ms <= exec_passed_ms(x)) {
        log_delete(x, c);
        return true;
    }
    if (!exec_reserve(x, value.len + c->key.name.len)) return false;
    bool ok = c->e.record == NULL
                  ? (c->e.record = str_try_new(c->key.name, value, expire_ms)) != NULL
                  : str_try_set(&c->e.record, value, expire_ms);
    if (!ok) {
        exec_abandon(x, c);
        return false;
    }
    if (!exec_commit(x, c, NOTIFY_STRING, o->is_float ? "incrbyfloat" : "incrby")) return false;
    struct bytes args[4] = {c->key.name, value, BYTES_LIT("PXAT"),
                            bytes_view(when, num_format_i64(when, expire_ms))};
    exec_log(x, c, OP_SET, args, expire_ms >= 0 ? 4 : 2);
    if (expire_ms == had_ms) return true;
    exec_notify(x, &c->key, NOTIFY_GENERIC, expire_ms < 0 ? "persist" : "expire");
    return true;
}

/* ---- integers */

/* Parses a bound, or takes `none` if it is not given. Returns false after an error reply. */
static bool read_int(struct exec *x, uint32_t arg, int64_t none, const char *error, int64_t *out)
{
    *out = none;
    if (arg == 0 || num_parse_i64(x->argv[arg], out)) return true;
    reply_error(x->reply, error);
    return false;
}

static void reply_ints(struct exec *x, int64_t value, int64_t added)
{
    reply_array(x->reply, 2);
    reply_i64(x->reply, value);
    reply_i64(x->reply, added);
}

static void add_int(struct increx *o, int64_t delta, int64_t low, int64_t high)
{
    struct exec *x = o->x;
    struct change c;
    int64_t old = 0, value, added;
    char text[NUM_I64_TEXT_MAX];
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    if (c.e.record != NULL && !str_get_int(c.e.record, &old)) {
        reply_error(x->reply, ERR_NOT_INT);
        return;
    }
    bool overflows = __builtin_add_overflow(old, delta, &value);
    if (overflows) value = delta < 0 ? INT64_MIN : INT64_MAX;
    if ((overflows || value < low || value > high) && !o->saturates) {
        reply_ints(x, old, 0);
        return;
    }
    value = value < low ? low : value > high ? high : value;
    if (__builtin_sub_overflow(value, old, &added))
        reply_error(x->reply, "ERR applied increment would overflow");
    else if (put(o, &c, bytes_view(text, num_format_i64(text, value))))
        reply_ints(x, value, added);
}

static void run_int(struct increx *o)
{
    int64_t delta, low, high;
    if (!read_int(o->x, o->at[BY], 1, "ERR Increment is not an integer or out of range", &delta) ||
        !read_int(o->x, o->at[LOWER], INT64_MIN, "ERR LBOUND is not an integer or out of range",
                  &low) ||
        !read_int(o->x, o->at[UPPER], INT64_MAX, "ERR UBOUND is not an integer or out of range",
                  &high))
        return;
    if (low > high)
        reply_error(o->x->reply, "ERR LBOUND can't be greater than UBOUND");
    else if (read_time(o))
        add_int(o, delta, low, high);
}

/* ---- floating point */

static bool read_float(struct exec *x, uint32_t arg, long double none, const char *error,
                       long double *out)
{
    *out = none;
    if (arg == 0 || (num_parse_ldouble(x->argv[arg], out) && !isnan(*out))) return true;
    reply_error(x->reply, error);
    return false;
}

static void reply_floats(struct exec *x, long double value, long double added)
{
    reply_array(x->reply, 2);
    reply_long_double(x, value);
    reply_long_double(x, added);
}

static void add_float(struct increx *o, long double delta, long double low, long double high)
{
    struct exec *x = o->x;
    struct change c;
    long double old = 0;
    char tmp[NUM_I64_TEXT_MAX];
    if (!exec_open_as(x, x->argv[1], VALUE_STRING, &c)) return;
    if (c.e.record != NULL && !num_parse_ldouble(str_view(c.e.record, tmp), &old)) {
        reply_error(x->reply, ERR_NOT_FLOAT);
        return;
    }
    if (isinf(old)) {
        reply_error(x->reply, "ERR value cannot be Infinity");
        return;
    }
    long double value = old + delta;
    if ((isinf(value) || value < low || value > high) && !o->saturates) {
        reply_floats(x, old, 0);
        return;
    }
    value = value < low ? low : value > high ? high : value;
    char *text = arena_alloc(x->scratch, NUM_LDOUBLE_TEXT_MAX);
    if (put(o, &c, bytes_view(text, num_format_ldouble(text, NUM_LDOUBLE_TEXT_MAX, value))))
        reply_floats(x, value, value - old);
}

static void run_float(struct increx *o)
{
    long double delta, low, high;
    if (!read_float(o->x, o->at[BY], 1, "ERR Increment is not a valid float", &delta) ||
        !read_float(o->x, o->at[LOWER], -LDBL_MAX, "ERR LBOUND is not a valid float", &low) ||
        !read_float(o->x, o->at[UPPER], LDBL_MAX, "ERR UBOUND is not a valid float", &high))
        return;
    if (isinf(delta))
        reply_error(o->x->reply, "ERR BYFLOAT increment cannot be Infinity");
    else if (low > high)
        reply_error(o->x->reply, "ERR LBOUND can't be greater than UBOUND");
    else if (read_time(o))
        add_float(o, delta, fmaxl(low, -LDBL_MAX), fminl(high, LDBL_MAX));
}

void string_run_increx(struct exec *x)
{
    struct increx o = {.x = x};
    if (!parse(&o))
        reply_error(x->reply, ERR_SYNTAX);
    else if (o.is_float)
        run_float(&o);
    else
        run_int(&o);
}
