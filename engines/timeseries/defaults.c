/* The defaults of new series, and the compaction policy (defaults.h). A destination is named after its source and its rule, as in
 * Redis: key_MAX_60000. Routing learns those names through links_companions, so the command holds their shards. */
#include "engines/timeseries/defaults.h"

#include "engines/timeseries/commands.h"
#include "engines/timeseries/rules.h"

#define SUFFIX_BYTES_MAX 64u
#define SOURCE_KEY_BYTES_MAX (64u << 10) /* The name of each destination repeats the key. */
/* WAL space for the three operations that create one rule, not counting keys and labels. */
#define RULE_LOG_BYTES 1024u

struct series_defaults series_defaults = {.chunk_size = 4096, .policy = KEEP_BLOCK};

struct policy_rule {
    struct buckets buckets;
    int64_t retention;
    uint8_t aggregator;
};
static struct policy {
    uint32_t count;
    struct policy_rule rules[SERIES_RULES_MAX];
} policy;

struct series_settings defaults_settings(void)
{
    const struct series_defaults *d = &series_defaults;
    return (struct series_settings){.retention = d->retention,
                                    .ignore_time = d->ignore_time,
                                    .ignore_value = d->ignore_value,
                                    .chunk_size = d->chunk_size,
                                    .policy = (uint16_t)d->policy};
}

/* ---- the names of destinations */

static void add_number(struct buf *out, int64_t number)
{
    buf_add_byte(out, '_');
    out->len += num_format_i64((char *)out->data + out->len, number);
}

static struct bytes destination_of(const struct policy_rule *r, struct bytes key,
                                   struct arena *arena)
{
    size_t room = key.len + SUFFIX_BYTES_MAX;
    struct buf name = {.data = arena_alloc(arena, room), .cap = room};
    buf_add_bytes(&name, key);
    buf_add_byte(&name, '_');
    buf_add_bytes(&name, bytes_of(aggregator_name(r->aggregator)));
    add_number(&name, r->buckets.duration);
    if (r->buckets.align != 0) add_number(&name, r->buckets.align);
    return buf_bytes(&name);
}

static uint32_t name_destinations(const struct cmd_spec *spec, struct bytes key,
                                  struct arena *arena, struct bytes **names_out)
{
    /* Only the commands that add one sample create destinations. Among commands with linked keys,
     * they alone have both flags. Comparing spec->run would not work, because a workspace with a
     * quota replaces it. */
    if (!(spec->flags & CMD_FAST) || !(spec->flags & CMD_DENYOOM) || key.len > SOURCE_KEY_BYTES_MAX)
        return 0;
    *names_out = arena_alloc(arena, policy.count * sizeof **names_out);
    for (uint32_t i = 0; i < policy.count; i++)
        (*names_out)[i] = destination_of(&policy.rules[i], key, arena);
    return policy.count;
}

/* ---- Parsing the setting. */

static struct bytes cut(struct bytes *text, char mark)
{
    const uint8_t *end = text->len > 0 ? memchr(text->data, mark, text->len) : NULL;
    struct bytes part =
        bytes_view(text->data, end != NULL ? (size_t)(end - text->data) : text->len);
    *text = end != NULL ? bytes_view(end + 1, text->len - part.len - 1) : NO_BYTES;
    return part;
}

static bool parse_time(struct bytes word, int64_t *ms_out)
{
    static const char units[] = {'m', 's', 'M', 'h', 'd'};
    static const int64_t unit_ms[] = {1, 1000, 60000, 3600000, 86400000};
    *ms_out = 0;
    if (bytes_is(word, "0")) return true;
    const char *unit = word.len > 1 ? memchr(units, word.data[word.len - 1], sizeof units) : NULL;
    return unit != NULL && num_parse_i64(bytes_view(word.data, word.len - 1), ms_out) &&
           *ms_out >= 0 && !__builtin_mul_overflow(*ms_out, unit_ms[unit - units], ms_out);
}

static bool parse_rule(struct bytes text, struct policy_rule *r)
{
    struct aggregator a;
    if (!aggregator_parse(cut(&text, ':'), &a) || a.kind == AGG_PERCENTILE) return false;
    *r = (struct policy_rule){.aggregator = a.kind};
    return parse_time(cut(&text, ':'), &r->buckets.duration) && r->buckets.duration > 0 &&
           parse_time(cut(&text, ':'), &r->retention) &&
           (text.len == 0 || parse_time(text, &r->buckets.align));
}

const char *defaults_take_policy(struct bytes text, bool apply)
{
    struct policy parsed = {.count = 0};
    while (text.len > 0) {
        if (parsed.count == SERIES_RULES_MAX) return "a series may have 100 rules";
        if (!parse_rule(cut(&text, ';'), &parsed.rules[parsed.count++]))
            return "write rules as aggregator:bucket:retention[:alignment] with ; between them, "
                   "and times with m, s, M, h or d, such as max:1M:1h;avg:1h:30d";
    }
    if (!apply) return NULL;
    policy = parsed;
    links_companions = policy.count > 0 ? name_destinations : NULL;
    if (policy.count > 0) atomic_store(&links_cross_shards, true);
    return NULL;
}

/* ---- Creating the policy's rules for a new series. */

size_t defaults_log_bytes(struct bytes key, size_t labels_bytes)
{
    return policy.count * (5 * (key.len + SUFFIX_BYTES_MAX) + labels_bytes + RULE_LOG_BYTES);
}

const char *defaults_refusal(struct exec *x, struct bytes key, struct bytes labels)
{
    const char *error = NULL;
    if (policy.count > 0 && labels_count(labels) + 2 > SERIES_LABELS_MAX)
        return ERR_TSDB "with ts-compaction-policy a new series may have 498 labels";
    if (policy.count > 0 && key.len > SOURCE_KEY_BYTES_MAX)
        return ERR_TSDB "with ts-compaction-policy the key of a new series may have 64 KiB";
    for (uint32_t i = 0; error == NULL && i < policy.count; i++) {
        struct bytes other = destination_of(&policy.rules[i], key, x->scratch);
        error =
            links_reach(x, key, other) == LINK_CROSSES_SLOTS ? ERR_TSDB
                "in a cluster ts-compaction-policy needs a {hash tag} in the key of a new series"
                                                             : refusal_to_reach(x, key, other);
        if (error == NULL && !links_user_has(x, other))
            return "NOPERM TSDB: ts-compaction-policy makes keys that this user may not read and "
                   "write";
    }
    return error;
}

static struct bytes labels_of_destination(const struct policy_rule *r, struct bytes labels,
                                          struct arena *arena)
{
    char digits[NUM_I64_TEXT_MAX];
    size_t room = labels.len + 2 * SUFFIX_BYTES_MAX;
    struct buf all = {.data = arena_alloc(arena, room), .cap = room};
    buf_add_bytes(&all, labels);
    payload_add_text(&all, BYTES_LIT("aggregation"));
    payload_add_text(&all, bytes_of(aggregator_name(r->aggregator)));
    payload_add_text(&all, BYTES_LIT("time_bucket"));
    payload_add_text(&all, bytes_view(digits, num_format_i64(digits, r->buckets.duration)));
    return buf_bytes(&all);
}

static const char *add_rule(struct exec *x, const struct policy_rule *r, struct bytes key,
                            struct bytes labels)
{
    struct bytes to = destination_of(r, key, x->scratch);
    struct db_key address = exec_key(x, to);
    struct series_settings settings = defaults_settings();
    if (exec_peek_type(x, &address) != VALUE_NONE) return NULL;
    settings.retention = r->retention;
    settings.raw = (uint16_t)series_defaults.raw;
    const char *error = series_change(x, to, SERIES_CREATE, PAYLOAD(settings),
                                      labels_of_destination(r, labels, x->scratch), NULL);
    const struct rule_state rule = {.buckets = r->buckets, .aggregator = r->aggregator};
    return error != NULL ? error : rules_link(x, key, to, &rule);
}

const char *defaults_add_rules(struct exec *x, struct bytes key, struct bytes labels)
{
    const char *error = NULL;
    for (uint32_t i = 0; error == NULL && i < policy.count; i++)
        error = add_rule(x, &policy.rules[i], key, labels);
    return error;
}
