/* The commands that create and change a time series. Error texts are the same as Redis's, because
 * clients match on them. */
#include <math.h>

#include "engines/timeseries/commands.h"
#include "engines/timeseries/defaults.h"
#include "engines/timeseries/range.h"
#include "engines/timeseries/rules.h"
#include "shard/base/clock.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/cmd/store.h"
#include "shard/exec/foreign.h"

#define ERR_NOT_SERIES ERR_TSDB "the key is not a TSDB key"
#define ERR_OPTION                                                                                 \
    ERR_TSDB "unknown option, or one without its value: COMMAND DOCS shows the syntax"
#define LABELS_BYTES_MAX (16u << 20)

void ts_reply_done(struct exec *x, const char *error)
{
    if (error != NULL)
        reply_error(x->reply, error);
    else
        reply_ok(x->reply);
}

/* ---- options */

struct options {
    struct series_settings settings;
    struct bytes labels;
    uint16_t on_duplicate;    /* 0 means the series' own duplicate policy. */
    const struct bytes *time; /* The argument of TIMESTAMP. */
};

static const char *take_policy(struct bytes word, uint16_t *out)
{
    for (*out = KEEP_BLOCK; *out <= KEEP_SUM; ++*out)
        if (bytes_is(word, policy_names[*out])) return NULL;
    return ERR_TSDB "Unknown DUPLICATE_POLICY";
}

static const char *take_chunk_size(struct bytes word, uint32_t *out)
{
    int64_t size;
    if (!num_parse_i64(word, &size)) return ERR_TSDB "Couldn't parse CHUNK_SIZE";
    *out = (uint32_t)size;
    bool fits = size >= CHUNK_SIZE_MIN && size <= CHUNK_SIZE_MAX && size % 8 == 0;
    return fits ? NULL
                : ERR_TSDB "CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]";
}

static const char *take_ignore(const struct bytes *words, struct series_settings *s)
{
    if (!num_parse_i64(words[0], &s->ignore_time) || !num_parse_double(words[1], &s->ignore_value))
        return ERR_TSDB "Couldn't parse IGNORE";
    return s->ignore_time < 0 || s->ignore_value < 0 ? ERR_TSDB
               "IGNORE arguments cannot be negative"
                                                     : NULL;
}

/* Rejects label values with characters that the filter syntax reserves, since no filter could match
 * them. */
static bool is_label_value(struct bytes word)
{
    for (size_t i = 0; i < word.len; i++)
        if (word.data[i] == ',' || word.data[i] == '(' || word.data[i] == ')') return false;
    return true;
}

static const char *take_labels(struct exec *x, uint32_t first, uint32_t end, struct bytes *out)
{
    size_t bytes = 1;
    for (uint32_t i = first; i < end; i++) {
        if (x->argv[i].len == 0 || ((i - first) % 2 == 1 && !is_label_value(x->argv[i])))
            return ERR_TSDB "Couldn't parse LABELS";
        bytes += 4 + x->argv[i].len;
    }
    if ((end - first) % 2 != 0) return ERR_TSDB "Couldn't parse LABELS";
    if (end - first > 2 * SERIES_LABELS_MAX || bytes > LABELS_BYTES_MAX)
        return ERR_TSDB "a series may have 500 labels, of 16 MiB in all";
    struct buf labels = {.data = arena_alloc(x->scratch, bytes), .cap = bytes};
    for (uint32_t i = first; i < end; i++)
        payload_add_text(&labels, x->argv[i]);
    *out = buf_bytes(&labels);
    return NULL;
}

static const char *take_valued_option(struct bytes name, const struct bytes *value,
                                      struct options *o)
{
    struct series_settings *s = &o->settings;
    if (bytes_is(name, "RETENTION"))
        return num_parse_i64(*value, &s->retention) && s->retention >= 0 ? NULL
                                                                         : ERR_TSDB
                   "Couldn't parse RETENTION";
    if (bytes_is(name, "CHUNK_SIZE")) return take_chunk_size(*value, &s->chunk_size);
    if (bytes_is(name, "DUPLICATE_POLICY")) return take_policy(*value, &s->policy);
    if (bytes_is(name, "ON_DUPLICATE")) return take_policy(*value, &o->on_duplicate);
    if (bytes_is(name, "ENCODING")) {
        s->raw = bytes_is(*value, "UNCOMPRESSED");
        return s->raw || bytes_is(*value, "COMPRESSED") ? NULL
                                                        : ERR_TSDB "unknown ENCODING parameter";
    }
    o->time = value;
    return bytes_is(name, "TIMESTAMP") ? NULL : ERR_OPTION;
}

static const char *take_option(struct exec *x, uint32_t *i, struct options *o)
{
    struct bytes name = x->argv[(*i)++];
    if (bytes_is(name, "UNCOMPRESSED") || bytes_is(name, "COMPRESSED")) {
        o->settings.raw = bytes_is(name, "UNCOMPRESSED");
        return NULL;
    }
    if (bytes_is(name, "IGNORE") && *i + 2 <= x->argc) {
        *i += 2;
        return take_ignore(&x->argv[*i - 2], &o->settings);
    }
    return *i < x->argc ? take_valued_option(name, &x->argv[(*i)++], o) : ERR_OPTION;
}

static bool is_upper_case(struct bytes word)
{
    for (size_t i = 0; i < word.len; i++)
        if (word.data[i] >= 'a') return false;
    return true;
}

/* Parses the arguments after LABELS. Some clients put options there, which Redis both applies and
 * stores as labels. Moon applies them only if they are upper case, so that a label named
 * `retention` cannot delete samples. */
static const char *take_rest(struct exec *x, uint32_t first, struct options *o)
{
    bool drops_odd_word = exec_is_foreign(x);
    for (uint32_t i = first; i < x->argc; i++) {
        struct options with = *o;
        uint32_t next = i;
        if ((!exec_is_foreign(x) && !is_upper_case(x->argv[i])) ||
            take_option(x, &next, &with) != NULL)
            continue;
        *o = with;
        drops_odd_word = true;
    }
    return take_labels(x, first, x->argc - (drops_odd_word ? (x->argc - first) % 2 : 0),
                       &o->labels);
}

/* Parses the options. Like Redis, it skips arguments that are unknown or invalid. */
static const char *take_options(struct exec *x, uint32_t i, struct options *o)
{
    while (i < x->argc) {
        struct options with = *o;
        uint32_t next = i;
        if (bytes_is(x->argv[i], "LABELS")) return take_rest(x, i + 1, o);
        const char *error = take_option(x, &next, &with);
        if (error != NULL && !exec_is_foreign(x)) return error;
        if (error == NULL) *o = with;
        i = error == NULL ? next : i + 1;
    }
    return NULL;
}

/* ---- TS.CREATE and TS.ALTER */

static bool exists(struct exec *x, struct bytes key)
{
    struct db_key address = exec_key(x, key);
    return exec_peek_type(x, &address) != VALUE_NONE;
}

static const char *create(struct exec *x, const struct options *o, const char *event)
{
    return series_change(x, x->argv[1], SERIES_CREATE, PAYLOAD(o->settings), o->labels, event);
}

void ts_create(struct exec *x)
{
    struct options o = {.settings = defaults_settings()};
    const char *error = take_options(x, 2, &o);
    if (error == NULL && exists(x, x->argv[1])) error = ERR_TSDB "key already exists";
    if (error == NULL && !exec_reserve(x, series_log_bytes(NULL, x->argv[1]) + o.labels.len))
        return;
    ts_reply_done(x, error != NULL ? error : create(x, &o, "ts.create"));
}

/* As in Redis, TS.ALTER does not change the encoding. */
void ts_alter(struct exec *x)
{
    const struct series *s = series_read(x, x->argv[1]);
    if (s == NULL) return;
    struct options o = {.settings = s->settings, .labels = s->labels};
    const char *error = take_options(x, 2, &o);
    o.settings.raw = s->settings.raw;
    if (error == NULL && !exec_reserve(x, series_log_bytes(NULL, x->argv[1]) + o.labels.len))
        return;
    ts_reply_done(x, error != NULL
                         ? error
                         : series_change_alone(x, x->argv[1], SERIES_ALTER, PAYLOAD(o.settings),
                                               o.labels, "ts.alter"));
}

/* ---- adding samples */

/* A command imported from Redis runs with now_ms 0, so that no key expires. Read the real clock in
 * that case. */
static int64_t time_now(const struct exec *x)
{
    return x->now_ms != 0 ? x->now_ms : clock_wall_us(&clock_real) / 1000;
}

static const char *parse_time(const struct exec *x, struct bytes word, int64_t *out)
{
    *out = time_now(x);
    if (word.len == 1 && word.data[0] == '*') return NULL;
    if (!num_parse_i64(word, out)) return ERR_TSDB "invalid timestamp";
    return *out >= 0 ? NULL : ERR_TSDB "invalid timestamp, must be a nonnegative integer";
}

static const char *parse_sample(const struct exec *x, const struct bytes *words, struct sample *out)
{
    if (!num_parse_double(words[1], &out->value))
        out->value = bytes_is(words[1], "nan") ? (double)NAN : HUGE_VAL;
    return isinf(out->value) ? ERR_TSDB "invalid value" : parse_time(x, words[0], &out->time);
}

/* Applies the duplicate policy, and sets *value to the value to keep. */
static const char *resolve_duplicate(uint16_t policy, double old, double *value)
{
    if (policy == KEEP_BLOCK)
        return ERR_TSDB
            "Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode";
    if (policy >= KEEP_MIN && !isnan(old) != !isnan(*value))
        return ERR_TSDB "Error at upsert, NaN and a number have no minimum, maximum or sum";
    if (policy == KEEP_SUM) *value += old;
    if (policy == KEEP_FIRST || (policy == KEEP_MIN && old < *value) ||
        (policy == KEEP_MAX && old > *value))
        *value = old;
    return isinf(*value) ? ERR_TSDB "the value would overflow" : NULL;
}

static bool is_ignored(const struct series *s, struct sample sample, uint16_t policy)
{
    const struct sample *last = series_last(s);
    return policy == KEEP_LAST && !s->has_source && last != NULL && sample.time >= last->time &&
           sample.time - last->time <= s->settings.ignore_time &&
           fabs(sample.value - last->value) <= s->settings.ignore_value;
}

static void add_and_reply(struct exec *x, struct bytes key, const struct series *s,
                          struct sample sample, uint16_t policy, const char *event)
{
    const char *error =
        sample.time < series_floor(s) ? ERR_TSDB "Timestamp is older than retention" : NULL;
    double old;
    if (policy == 0) policy = s->settings.policy;
    if (error == NULL && series_find(s, sample.time, &old))
        error = resolve_duplicate(policy, old, &sample.value);
    if (error == NULL && is_ignored(s, sample, policy))
        sample.time = series_last(s)->time;
    else if (error == NULL)
        error = rules_put(x, key, s, sample, event);
    if (error != NULL)
        reply_error(x->reply, error);
    else
        reply_i64(x->reply, sample.time);
}

static const char *create_with_rules(struct exec *x, const struct options *o)
{
    const char *error = defaults_refusal(x, x->argv[1], o->labels);
    if (error == NULL) error = create(x, o, NULL);
    return error != NULL ? error : defaults_add_rules(x, x->argv[1], o->labels);
}

/* Adds a sample, and creates the series if it is missing. Creation and compaction rules log several
 * WAL records, which then form one atomic group. */
static void add_to_first_key(struct exec *x, const struct series *s, const struct options *o,
                             struct sample sample, const char *event)
{
    bool grouped = s == NULL || s->rules_count > 0;
    size_t bytes = s == NULL ? o->labels.len + defaults_log_bytes(x->argv[1], o->labels.len) : 0;
    if (!exec_reserve(x, series_log_bytes(s, x->argv[1]) + bytes)) return;
    if (grouped) exec_log_group_begin(x);
    const char *error = s == NULL ? create_with_rules(x, o) : NULL;
    if (error != NULL)
        reply_error(x->reply, error);
    else
        add_and_reply(x, x->argv[1], s != NULL ? s : series_peek(x, x->argv[1]), sample,
                      o->on_duplicate, event);
    if (grouped) exec_log_group_end(x);
}

void ts_add(struct exec *x)
{
    struct options o = {.settings = defaults_settings()};
    struct sample sample;
    const struct series *s = series_peek(x, x->argv[1]);
    const char *error = parse_sample(x, &x->argv[2], &sample);
    if (error == NULL) error = take_options(x, 4, &o);
    if (error == NULL && s == NULL && exists(x, x->argv[1])) error = ERR_NOT_SERIES;
    if (error != NULL)
        reply_error(x->reply, error);
    else
        add_to_first_key(x, s, &o, sample, "ts.add");
}

/* A write to a destination takes about as much scratch memory as its WAL record. */
static bool affords_rules(struct exec *x, size_t rules, size_t log_bytes)
{
    size_t bytes = 2 * (log_bytes / WRITES_FOR_A_RULE);
    if (rules == 0 || !(x->access & ACCESS_SCOPED) || bytes <= WORK_STEP_BYTES ||
        account_takes_work(account_payer(), bytes))
        return true;
    reply_error(x->reply, ERR_BUDGET);
    return false;
}

/* Each sample may write one to every destination of its series, which no quota can tell from the
 * arguments. The memory must still be there once the WAL's space is reserved. Returns false after an
 * error reply. */
static bool reserve_samples(struct exec *x)
{
    size_t bytes = 0, rules = 0;
    for (uint32_t i = 1; i < x->argc; i += 3) {
        const struct series *s = series_peek(x, x->argv[i]);
        bytes += series_log_bytes(s, x->argv[i]);
        rules += s != NULL ? s->rules_count : 0;
    }
    return store_fits_quota(x, rules * sizeof(struct sample), x->argv[1], NULL) &&
           affords_rules(x, rules, bytes) && exec_reserve(x, bytes) &&
           affords_rules(x, rules, bytes);
}

void ts_madd(struct exec *x)
{
    if (x->argc % 3 != 1) {
        exec_reply_arity(x);
        return;
    }
    if (!reserve_samples(x)) return;
    reply_array(x->reply, x->argc / 3);
    exec_log_group_begin(x);
    for (uint32_t i = 1; i < x->argc; i += 3) {
        struct sample sample;
        const struct series *s = series_peek(x, x->argv[i]);
        const char *error = parse_sample(x, &x->argv[i + 1], &sample);
        if (error != NULL || s == NULL)
            reply_error(x->reply, error != NULL ? error : ERR_NOT_SERIES);
        else
            add_and_reply(x, x->argv[i], s, sample, 0, "ts.add");
    }
    exec_log_group_end(x);
    /* An error for one sample in the reply does not count as a failed command. */
    x->reply->errored = false;
}

static const char *increased(const struct series *s, struct sample *sample)
{
    const struct sample *last = s != NULL ? series_last(s) : NULL;
    if (last == NULL) return NULL;
    if (sample->time < last->time)
        return ERR_TSDB "timestamp must be equal to or higher than the maximum existing timestamp";
    sample->value += last->value;
    return isfinite(sample->value) ? NULL
                                   : ERR_TSDB "the last value is NaN, or the result would overflow";
}

static void increase(struct exec *x, double sign, const char *event)
{
    struct options o = {.settings = defaults_settings()};
    struct sample sample = {.time = time_now(x)};
    const struct series *s = series_peek(x, x->argv[1]);
    const char *error = s == NULL && exists(x, x->argv[1]) ? ERR_WRONGTYPE : take_options(x, 3, &o);
    if (error == NULL && (!num_parse_double(x->argv[2], &sample.value) || isinf(sample.value)))
        error = ERR_TSDB "invalid increase/decrease value";
    if (error == NULL && o.time != NULL) error = parse_time(x, *o.time, &sample.time);
    /* Redis before 8.10 propagates this command without a timestamp, and its clock may be ahead of
     * ours. Never go back before the last sample. */
    bool is_untimed = exec_is_foreign(x) && (o.time == NULL || bytes_is(*o.time, "*"));
    if (is_untimed && s != NULL && s->chunks_count > 0 && series_last(s)->time > sample.time)
        sample.time = series_last(s)->time;
    sample.value = sign * sample.value + 0.0;
    o.on_duplicate = KEEP_LAST;
    if (error == NULL) error = increased(s, &sample);
    if (error != NULL)
        reply_error(x->reply, error);
    else
        add_to_first_key(x, s, &o, sample, event);
}

void ts_incrby(struct exec *x)
{
    increase(x, 1, "ts.incrby");
}

void ts_decrby(struct exec *x)
{
    increase(x, -1, "ts.decrby");
}

/* ---- deleting samples */

void ts_del(struct exec *x)
{
    struct cursor c UNINITIALIZED;
    int64_t from, to;
    const char *error = range_parse_times(x->argv[2], x->argv[3], &from, &to);
    const struct series *s = error == NULL ? series_read(x, x->argv[1]) : NULL;
    if (error == NULL && (s == NULL || !exec_reserve(x, series_log_bytes(s, x->argv[1])))) return;
    uint64_t count = error == NULL ? series_count(s, from, to) : 0;
    /* Redis updates the destinations for the whole range, even if the source has no sample in it. */
    bool is_foreign = error == NULL && s->rules_count > 0 && exec_is_foreign(x);
    if (count > 0 && !is_foreign) {
        cursor_open(&c, s, NULL);
        from = cursor_from(&c, from)->time;
        to = cursor_until(&c, to)->time;
    }
    if (count > 0 || is_foreign) {
        exec_log_group_begin(x);
        error = rules_remove(x, x->argv[1], s, from, to);
        exec_log_group_end(x);
    }
    if (error != NULL)
        reply_error(x->reply, error);
    else
        reply_i64(x->reply, (int64_t)count);
}
