#include "engines/timeseries/rules.h"

#include <math.h>

#include "engines/timeseries/commands.h"
#include "engines/timeseries/undo.h"
#include "shard/base/scope.h"
#include "shard/exec/element.h"
#include "shard/exec/foreign.h"
#include "shard/exec/images.h"

#define ERR_NO_MEMORY                                                                              \
    "OOM out of memory: the allocator refused to store this change of a time series"

/* ---- Opening one series. */

struct series *series_peek(struct exec *x, struct bytes key)
{
    struct db_key address = exec_key(x, key);
    const struct record *r = exec_peek(x, &address);
    struct series *s =
        r != NULL && record_type(r) == series_type.id ? series_of(engine_value_of(r)) : NULL;
    return s != NULL && s->made ? s : NULL;
}

struct series *series_read(struct exec *x, struct bytes key)
{
    struct engine_value *v;
    if (!engine_key_read(x, key, &series_type, &v)) return NULL;
    if (v != NULL && series_of(v)->made) return series_of(v);
    reply_error(x->reply, ERR_NO_SERIES);
    return NULL;
}

const char *series_change(struct exec *x, struct bytes key, uint8_t op, struct bytes fixed,
                          struct bytes rest, const char *event)
{
    size_t bytes = OP_HEAD_BYTES + fixed.len + rest.len;
    struct buf effect = {.data = arena_alloc(x->scratch, bytes), .cap = bytes};
    struct reply muted = {.muted = true}, *reply = x->reply;
    struct engine_key k;
    x->reply = &muted;
    series_next_operation = (struct series_operation){op, fixed};
    bool ok = engine_key_open(x, key, &series_type, &k) && engine_key_create(x, &k);
    series_next_operation.op = 0;
    if (ok && series_of(k.value)->rules_count > 0 && (op == SERIES_PUT || op == SERIES_REMOVE))
        op = op == SERIES_PUT ? SERIES_RULED_PUT : SERIES_RULED_REMOVE;
    op_add(&effect, op, fixed, rest);
    if (ok &&
        series_perform(k.value, op,
                       bytes_view(effect.data + OP_HEAD_BYTES, bytes - OP_HEAD_BYTES)) != RC_OK) {
        engine_key_put_back(x, &k);
        ok = false;
    }
    ok = ok && engine_key_commit(x, &k, buf_bytes(&effect), event);
    x->reply = reply;
    return ok ? NULL : ERR_NO_MEMORY;
}

size_t series_log_bytes(const struct series *s, struct bytes key)
{
    size_t bytes = 2 * key.len + 256;
    for (uint32_t i = 0; s != NULL && i < s->rules_count; i++)
        bytes += WRITES_FOR_A_RULE * (key.len + s->rules[i].destination.len + 128);
    return bytes + (s != NULL ? s->source.len : 0);
}

/* Adds what the history of a series needs for the change to `all`. Returns an error if that does not fit. */
static const char *refusal_of_history(struct exec *x, struct bytes key,
                                      struct series_operation change, struct images *all)
{
    if (likely(image_judge == NULL) || exec_is_foreign(x)) return NULL;
    struct db_key address = exec_key(x, key);
    struct images image = {.bytes = 0};
    if (exec_peek_type(x, &address) == series_type.id) images_add(x, &address, &image);
    if (image.bytes == 0) return NULL;
    const struct record *r = exec_peek(x, &address);
    if (r == NULL || !series_has_undo(engine_value_of(r), change)) images_add(x, &address, all);
    return images_refusal(x, scope_of(key), *all);
}

const char *series_change_alone(struct exec *x, struct bytes key, uint8_t op, struct bytes fixed,
                                struct bytes rest, const char *event)
{
    const char *error =
        refusal_of_history(x, key, (struct series_operation){op, fixed}, &(struct images){0});
    return error != NULL ? error : series_change(x, key, op, fixed, rest, event);
}

/* ---- Links between sources and destinations. */

struct bytes linked_key(struct arena *arena, struct bytes own_key, struct bytes name)
{
    return scope_add(scope_of(own_key), name, arena);
}

const struct rule *rule_between(const struct series *source, struct bytes source_key,
                                const struct series *destination, struct bytes destination_key)
{
    if (source == NULL || destination == NULL || source == destination ||
        !destination->has_source || !bytes_equal(destination->source, scope_strip(source_key)))
        return NULL;
    return series_rule(source, scope_strip(destination_key));
}

const char *refusal_to_reach(struct exec *x, struct bytes key, struct bytes other)
{
    switch (links_reach(x, key, other)) {
    case LINK_REACHED:
        return NULL;
    case LINK_IN_TXN:
        return ERR_TSDB
            "inside TXN this script needs the other keys of the compaction rules in KEYS";
    case LINK_CROSSES_SLOTS:
        return ERR_TSDB "a compaction rule of this series joins two slots, which a cluster cannot "
                        "do: remove it with TS.DELETERULE, "
                        "and give both keys one {hash tag}";
    case LINK_NOT_HELD:
        break;
    }
    return "TRYAGAIN a compaction rule was made while this request was in progress: send it again";
}

/* Like refusal_to_reach(), and adds what the history of the linked series needs to `all`. */
static const char *refusal_to_change(struct exec *x, struct bytes key, struct bytes other,
                                     struct series_operation change, struct images *all)
{
    const char *error = refusal_to_reach(x, key, other);
    return error != NULL ? error : refusal_of_history(x, other, change, all);
}

/* A destination changes at about the same times as its source. */
static const char *refusal_of_destinations(struct exec *x, struct bytes key, const struct series *s,
                                           struct series_operation change, struct images *all)
{
    const char *error = NULL;
    for (uint32_t i = 0; error == NULL && i < s->rules_count; i++)
        error = refusal_to_change(x, key, linked_key(x->scratch, key, s->rules[i].destination),
                                  change, all);
    return error;
}

/* Returns an error if a destination cannot be updated, because the source must not change without
 * it. That happens if the destination is on the other node of a slot migration, or if the user may
 * not write it. */
static const char *refusal_to_compact(struct exec *x, struct bytes key, const struct series *s,
                                      struct series_operation change)
{
    struct images all = {.bytes = 0};
    const char *error = refusal_of_history(x, key, change, &all);
    if (error == NULL) error = refusal_of_destinations(x, key, s, change, &all);
    for (uint32_t i = 0; error == NULL && !exec_is_foreign(x) && i < s->rules_count; i++) {
        struct db_key other = exec_key(x, linked_key(x->scratch, key, s->rules[i].destination));
        if (links_slot_is_moving(x, other.slot) && exec_peek_type(x, &other) == VALUE_NONE)
            return "TRYAGAIN the slot of this series is being moved, and the destination of its "
                   "rule is on the other node";
        if (!links_user_has(x, other.name) && rule_seems_alive(x, key, s, &s->rules[i]))
            return "NOPERM TSDB: this series has a compaction rule with a key that this user may "
                   "not read and write";
    }
    return error;
}

/* The open bucket logically belongs to the destination. So changing it counts as an access to the
 * destination, and invalidates clients that cache its LATEST sample. */
static void touch_destinations(struct exec *x, struct bytes key, const struct series *s)
{
    if (likely(db_stamps.mode == DB_STAMP_NONE && x->shard->watches.hear == NULL)) return;
    for (uint32_t i = 0; i < s->rules_count; i++) {
        struct db_key other = exec_key(x, linked_key(x->scratch, key, s->rules[i].destination));
        struct record *r = exec_peek(x, &other);
        const struct watches *watches = &x->shard->watches;
        if (r == NULL || record_type(r) != series_type.id) continue;
        if (!(x->access & ACCESS_NO_TOUCH)) db_touch(r, x->now_ms, x->rng);
        if (watches->hear != NULL) watches->hear(watches->hear_ctx, &other, false);
    }
}

bool rule_seems_alive(struct exec *x, struct bytes key, const struct series *s,
                      const struct rule *r)
{
    struct bytes other = linked_key(x->scratch, key, r->destination);
    return links_reach(x, key, other) != LINK_REACHED ||
           rule_between(s, key, series_peek(x, other), other) != NULL;
}

bool source_seems_alive(struct exec *x, struct bytes key, const struct series *s)
{
    if (!s->has_source) return false;
    struct bytes other = linked_key(x->scratch, key, s->source);
    return links_reach(x, key, other) != LINK_REACHED ||
           rule_between(series_peek(x, other), other, s, key) != NULL;
}

const char *rules_latest(struct exec *x, struct bytes key, const struct series *s,
                         struct sample *out)
{
    out->time = -1;
    if (!s->has_source) return NULL;
    struct bytes other = linked_key(x->scratch, key, s->source);
    const char *error = refusal_to_reach(x, key, other);
    if (error == NULL && links_slot_is_moving(x, slot_of_key(other)) &&
        series_peek(x, other) == NULL)
        return "TRYAGAIN the slot of this series is being moved, and its source is on the other "
               "node";
    const struct rule *r =
        error == NULL ? rule_between(series_peek(x, other), other, s, key) : NULL;
    if (r != NULL && !rule_result(&r->state, NULL, out)) out->time = -1;
    return error;
}

void rules_note_links(const struct series *s, const struct exec *x, const struct db_key *key)
{
    struct arena_mark mark = arena_mark(x->scratch);
    if (s->has_source) links_note(x, key->slot, linked_key(x->scratch, key->name, s->source));
    for (uint32_t i = 0; i < s->rules_count; i++)
        links_note(x, key->slot, linked_key(x->scratch, key->name, s->rules[i].destination));
    arena_rewind(x->scratch, mark);
}

/* ---- writing to destinations */

struct compaction {
    struct exec *x;
    const struct series *source, *destination;
    const struct rule_state *rule;
    struct bytes key; /* The destination's key. */
    const char *error;
};

/* Prepares to write to the destination of rule i. Returns false if the rule is stale. */
static bool begin_compaction(struct compaction *c, struct bytes source_key, uint32_t i)
{
    c->rule = &c->source->rules[i].state;
    c->key = linked_key(c->x->scratch, source_key, c->source->rules[i].destination);
    c->destination = series_peek(c->x, c->key);
    return rule_between(c->source, source_key, c->destination, c->key) != NULL;
}

static void write_to_destination(struct compaction *c, uint8_t op, struct bytes payload)
{
    const char *error = series_change(c->x, c->key, op, payload, NO_BYTES,
                                      op == SERIES_PUT ? "ts.add:dest" : "ts.del");
    if (error != NULL) c->error = error;
}

static void write_sample(struct compaction *c, struct sample sample)
{
    if (sample.time >= series_floor(c->destination))
        write_to_destination(c, SERIES_PUT, PAYLOAD(sample));
}

static bool is_closed(const struct compaction *c, int64_t start)
{
    return (c->rule->is_open || c->source->chunks_count > 0) &&
           start < rule_newest(c->source, c->rule);
}

static void remove_samples(struct compaction *c, int64_t start, int64_t to)
{
    const int64_t range[] = {start > 0 ? start : 0, to > 0 ? to : 0};
    if (series_count(c->destination, range[0], range[1]) > 0)
        write_to_destination(c, SERIES_REMOVE, PAYLOAD(range));
}

/* Recomputes the destination's sample for the bucket that contains `time`, if the bucket is closed
 * and the source still has all its samples. */
static void rewrite(struct compaction *c, int64_t time)
{
    int64_t start = bucket_of(c->rule->buckets, time);
    struct sample result;
    if (!is_closed(c, start) || !series_is_whole_from(c->source, start)) return;
    if (rule_recompute(c->source, c->rule, start, &result))
        write_sample(c, result);
    else
        remove_samples(c, start, start);
}

/* Recomputes the buckets at both ends of a range. A time-weighted average also depends on the
 * nearest samples outside its bucket, so the neighbouring buckets are recomputed too. */
static void rewrite_around(struct compaction *c, int64_t from, int64_t to)
{
    struct buckets b = c->rule->buckets;
    struct cursor cursor UNINITIALIZED;
    struct sample near;
    rewrite(c, from);
    if (bucket_of(b, to) != bucket_of(b, from)) rewrite(c, to);
    if (c->rule->aggregator != AGG_TWA) return;
    cursor_open(&cursor, c->source, NULL);
    if (from > 0 && cursor_number_until(&cursor, from - 1, &near) && near.time < bucket_of(b, from))
        rewrite(c, near.time);
    if (to < INT64_MAX && cursor_number_from(&cursor, to + 1, &near) &&
        bucket_of(b, near.time) > to)
        rewrite(c, near.time);
}

/* Folds a late sample into the destination's existing value. Returns false if the aggregator needs
 * the bucket's other samples too. */
static bool combine(uint32_t aggregator, double value, double *result)
{
    if (aggregator == AGG_COUNT || aggregator == AGG_COUNT_NAN || aggregator == AGG_COUNT_ALL)
        *result += aggregator == AGG_COUNT_ALL || (aggregator == AGG_COUNT) == !isnan(value);
    else if (aggregator == AGG_SUM)
        *result += isnan(value) ? 0 : value;
    else if (aggregator == AGG_MIN || aggregator == AGG_MAX)
        *result = aggregator == AGG_MIN ? fmin(*result, value) : fmax(*result, value);
    else
        return false;
    return true;
}

/* How a new sample affects one destination. It is computed before the source changes. */
struct consequence {
    struct sample sample; /* The sample to write, unless its time is -1. */
    bool rewrites;
};

static const char *foresee(struct compaction *c, struct bytes key, uint32_t i, struct sample sample,
                           struct consequence *out)
{
    const struct series *s = c->source;
    const struct rule_state *r = c->rule = &s->rules[i].state;
    bool appends = s->chunks_count == 0 || sample.time > series_last(s)->time;
    int64_t start = bucket_of(r->buckets, sample.time);
    struct sample bucket = {.time = start > 0 ? start : 0};
    double replaced;
    *out =
        (struct consequence){.sample.time = -1, .rewrites = !appends && r->aggregator == AGG_TWA};
    if (!is_closed(c, start)) {
        if (appends && start > r->open && rule_result(r, &sample, &bucket)) out->sample = bucket;
        return NULL;
    }
    if (!begin_compaction(c, key, i)) return NULL;
    bool was_written = series_find(c->destination, bucket.time, &bucket.value);
    out->rewrites = !was_written || series_find(s, sample.time, &replaced) ||
                    !combine(r->aggregator, sample.value, &bucket.value);
    if (!out->rewrites) out->sample = bucket;
    if (!out->rewrites || series_is_whole_from(s, start)) return NULL;
    return ERR_TSDB "the bucket of this timestamp is partly older than retention, so a compaction "
                    "rule cannot correct it: "
                    "keep samples for longer than a bucket and the delay of late ones";
}

const char *rules_put(struct exec *x, struct bytes key, const struct series *s,
                      struct sample sample, const char *event)
{
    if (likely(s->rules_count == 0))
        return series_change_alone(x, key, SERIES_PUT, PAYLOAD(sample), NO_BYTES, event);
    const struct series_operation change = {SERIES_PUT, PAYLOAD(sample)};
    struct compaction c = {.x = x, .source = s, .error = refusal_to_compact(x, key, s, change)};
    struct consequence all[SERIES_RULES_MAX];
    uint32_t count = s->rules_count;
    if (c.error == NULL && exec_is_foreign(x))
        return rules_change_foreign(x, key, s, SERIES_PUT, PAYLOAD(sample), event);
    for (uint32_t i = 0; c.error == NULL && i < count; i++)
        c.error = foresee(&c, key, i, sample, &all[i]);
    if (c.error == NULL)
        c.error = series_change(x, key, SERIES_PUT, PAYLOAD(sample), NO_BYTES, event);
    if (c.error != NULL) return c.error;
    touch_destinations(x, key, s);
    for (uint32_t i = 0; i < count; i++) {
        if ((all[i].sample.time < 0 && !all[i].rewrites) || !begin_compaction(&c, key, i)) continue;
        if (all[i].rewrites)
            rewrite_around(&c, sample.time, sample.time);
        else
            write_sample(&c, all[i].sample);
    }
    return c.error;
}

/* Deletes the source's samples between `from` and `to`, and updates the destinations. */
const char *rules_remove(struct exec *x, struct bytes key, const struct series *s, int64_t from,
                         int64_t to)
{
    const int64_t range[] = {from, to};
    const struct series_operation change = {SERIES_REMOVE, PAYLOAD(range)};
    struct compaction c = {.x = x, .source = s, .error = refusal_to_compact(x, key, s, change)};
    if (c.error == NULL && exec_is_foreign(x))
        return rules_change_foreign(x, key, s, SERIES_REMOVE, PAYLOAD(range), "ts.del");
    for (uint32_t i = 0; c.error == NULL && i < s->rules_count; i++)
        if (!series_is_whole_from(s, bucket_of(s->rules[i].state.buckets, from)) &&
            begin_compaction(&c, key, i))
            return ERR_TSDB "When a series has compactions, deleting samples or compaction buckets "
                            "beyond the series retention period is not possible";
    if (c.error == NULL)
        c.error = series_change(x, key, SERIES_REMOVE, PAYLOAD(range), NO_BYTES, "ts.del");
    if (c.error != NULL) return c.error;
    touch_destinations(x, key, s);
    for (uint32_t i = 0; i < s->rules_count; i++) {
        if (!begin_compaction(&c, key, i)) continue;
        remove_samples(&c, bucket_of(c.rule->buckets, from), to);
        rewrite_around(&c, from, to);
    }
    return c.error;
}

/* ---- RENAME */

/* Returns an error if a client would make a rule between those keys that no write could follow. */
static const char *refusal_to_join(struct exec *x, struct bytes key, struct bytes other)
{
    if (x->replay || exec_is_foreign(x) || links_reach(x, key, other) != LINK_CROSSES_SLOTS)
        return NULL;
    return ERR_TSDB "in a cluster both keys of a compaction rule must be in one slot, so nothing "
                    "was changed. Give them one {hash tag}, or add a tag rule";
}

const char *rules_may_rename(struct exec *x, const struct engine_value *v, struct bytes key)
{
    const struct series *s = series_of(v);
    struct images all = {.bytes = 0};
    bool has_links = s->has_source || s->rules_count > 0;
    const char *error = has_links ? refusal_to_join(x, key, x->argv[2]) : NULL;
    if (error == NULL && s->has_source)
        error = refusal_to_change(x, key, linked_key(x->scratch, key, s->source), SERIES_ANY_CHANGE,
                                  &all);
    return error != NULL ? error : refusal_of_destinations(x, key, s, SERIES_ANY_CHANGE, &all);
}

/* If memory runs out here, the rule is left stale, which TS.INFO shows. */
static void relink(struct exec *x, struct bytes other, struct bytes from, struct bytes to,
                   bool is_source)
{
    struct buf old = {.tag = MEM_EXEC};
    if (is_source) payload_add_text(&old, scope_strip(from));
    if (exec_try_reserve(x, other.len + from.len + to.len + 256))
        (void)series_change(x, other, is_source ? SERIES_RENAME_RULE : SERIES_SAVED_SOURCE,
                            buf_bytes(&old), scope_strip(to), NULL);
    buf_free(&old);
}

static void drop_links(struct exec *x, struct bytes key, const struct series *s)
{
    const char *error = NULL;
    if (s->has_source) error = series_change(x, key, SERIES_DROP_SOURCE, NO_BYTES, NO_BYTES, NULL);
    while (error == NULL && s->rules_count > 0)
        error = series_change(x, key, SERIES_DROP_RULE, NO_BYTES, s->rules[0].destination, NULL);
}

/* With a `from` of NULL, `to` is a copy that is to keep no rule. */
void rules_follow_rename(struct exec *x, struct bytes from, struct bytes to)
{
    const struct series *s = series_peek(x, to);
    if (s != NULL && from.data == NULL) drop_links(x, to, s);
    if (s == NULL || !bytes_equal(scope_of(from), scope_of(to))) return;
    struct bytes other = linked_key(x->scratch, to, s->source);
    if (s->has_source && rule_between(series_peek(x, other), other, s, from) != NULL)
        relink(x, other, from, to, true);
    for (uint32_t i = 0; i < s->rules_count; i++) {
        other = linked_key(x->scratch, to, s->rules[i].destination);
        if (rule_between(s, from, series_peek(x, other), other) != NULL)
            relink(x, other, from, to, false);
    }
}

/* ---- TS.CREATERULE and TS.DELETERULE */

static const char *parse_rule(struct exec *x, struct rule_state *r)
{
    struct aggregator a;
    if (!bytes_is(x->argv[3], "AGGREGATION") || !num_parse_i64(x->argv[5], &r->buckets.duration) ||
        (x->argc == 7 && (!num_parse_i64(x->argv[6], &r->buckets.align) || r->buckets.align < 0)))
        return ERR_TSDB "Couldn't parse AGGREGATION";
    if (!aggregator_parse(x->argv[4], &a)) return ERR_TSDB "Unknown aggregation type";
    r->aggregator = a.kind;
    if (a.kind == AGG_PERCENTILE)
        return ERR_TSDB "a rule cannot keep percentiles: ask TS.RANGE for them";
    return r->buckets.duration > 0 ? NULL : ERR_TSDB "bucketDuration must be greater than zero";
}

static const char *refusal_of_rule(struct exec *x, const struct series *source,
                                   const struct series *destination)
{
    struct bytes from = x->argv[1], to = x->argv[2];
    if (source == destination)
        return ERR_TSDB "the source key and destination key should be different";
    if (!bytes_equal(scope_of(from), scope_of(to)))
        return ERR_TSDB "both keys of a rule must be in one workspace";
    if (source_seems_alive(x, from, source))
        return ERR_TSDB "the source key already has a source rule";
    if (source_seems_alive(x, to, destination))
        return ERR_TSDB "the destination key already has a src rule";
    for (uint32_t i = 0; i < destination->rules_count; i++)
        if (rule_seems_alive(x, to, destination, &destination->rules[i]))
            return ERR_TSDB "the destination key already has a dst rule";
    if (source->rules_count == SERIES_RULES_MAX && series_rule(source, scope_strip(to)) == NULL)
        return ERR_TSDB "a series may have 100 rules, those for deleted keys included: remove some "
                        "with TS.DELETERULE";
    return refusal_to_join(x, from, to);
}

const char *rules_link(struct exec *x, struct bytes from, struct bytes to,
                       const struct rule_state *rule)
{
    const char *error = series_change(x, from, SERIES_NEW_RULE, PAYLOAD(*rule), scope_strip(to),
                                      "ts.createrule:src");
    if (error != NULL) return error;
    return series_change(x, to, SERIES_SET_SOURCE, NO_BYTES, scope_strip(from),
                         "ts.createrule:dest");
}

/* The labels and the rules of a series are saved together, as one element. */
static size_t bytes_of_head(const struct series *s)
{
    size_t bytes = s->labels.len;
    for (uint32_t i = 0; i < s->rules_count; i++)
        bytes += s->rules[i].destination.len;
    return bytes;
}

void ts_createrule(struct exec *x)
{
    struct rule_state rule = {.is_open = false};
    struct bytes from = x->argv[1], to = x->argv[2];
    if (x->argc > 7) {
        exec_reply_arity(x);
        return;
    }
    const char *error = parse_rule(x, &rule);
    const struct series *source = error == NULL ? series_read(x, from) : NULL,
                        *destination = source != NULL ? series_read(x, to) : NULL;
    if (error == NULL && (destination == NULL || !exec_reserve(x, 2 * (from.len + to.len) + 512)))
        return;
    if (error == NULL) error = refusal_of_rule(x, source, destination);
    if (error == NULL) error = element_refusal(x, from, bytes_of_head(source) + to.len);
    struct images all = {.bytes = 0};
    if (error == NULL) error = refusal_of_history(x, from, SERIES_ANY_CHANGE, &all);
    if (error == NULL) error = refusal_of_history(x, to, SERIES_ANY_CHANGE, &all);
    exec_log_group_begin(x);
    if (error == NULL) error = rules_link(x, from, to, &rule);
    exec_log_group_end(x);
    ts_reply_done(x, error);
}

/* Only the source is a key of this command, so that a cluster can remove a rule that joins two slots. */
void ts_deleterule(struct exec *x)
{
    struct bytes from = x->argv[1], name = scope_strip(x->argv[2]),
                 to = linked_key(x->scratch, from, name);
    const struct series *source = series_read(x, from);
    if (source == NULL || !exec_reserve(x, 2 * (from.len + to.len) + 512)) return;
    const char *error =
        series_rule(source, name) == NULL ? ERR_TSDB "compaction rule does not exist" : NULL;
    bool unlinks = error == NULL && links_reach(x, from, to) == LINK_REACHED &&
                   rule_between(source, from, series_peek(x, to), to) != NULL;
    struct images all = {.bytes = 0};
    if (error == NULL) error = refusal_of_history(x, from, SERIES_ANY_CHANGE, &all);
    if (error == NULL && unlinks) error = refusal_to_change(x, from, to, SERIES_ANY_CHANGE, &all);
    exec_log_group_begin(x);
    if (error == NULL)
        error = series_change(x, from, SERIES_DROP_RULE, NO_BYTES, name, "ts.deleterule:src");
    if (error == NULL && unlinks)
        error = series_change(x, to, SERIES_DROP_SOURCE, NO_BYTES, NO_BYTES, "ts.deleterule:dest");
    exec_log_group_end(x);
    ts_reply_done(x, error);
}
