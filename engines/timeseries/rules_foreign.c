/* Compaction as RedisTimeSeries does it, for the commands of a foreign log (shard/exec/foreign.h).
 * Redis replicates only the change of the source, so the destinations end equal only if they are
 * computed in its way. It differs from rules.c in these points:
 *   - a late sample or a deletion recomputes its own buckets from the samples that are left, and
 *     never the neighbours of a time-weighted average;
 *   - emptying the newest bucket takes the destination's last sample away and reopens its bucket;
 *   - recomputing the newest bucket replaces the rule's summary, whichever bucket the rule has open.
 * It runs on the thread of the source's shard. */
#include <math.h>

#include "engines/timeseries/rules.h"

/* One rule while a command changes its source. */
struct foreign_rule {
    struct exec *x;
    const struct series *source, *destination;
    struct bytes key; /* The destination's key. */
    struct rule_state state;
    const char *error;
};

static int64_t not_negative(int64_t time)
{
    return time > 0 ? time : 0;
}

static void change_destination(struct foreign_rule *r, uint8_t op, struct bytes payload)
{
    const char *event = op == SERIES_PUT ? "ts.add:dest" : "ts.del";
    if (r->error == NULL) r->error = series_change(r->x, r->key, op, payload, NO_BYTES, event);
}

static void write_sample(struct foreign_rule *r, struct sample sample)
{
    if (sample.time >= series_floor(r->destination))
        change_destination(r, SERIES_PUT, PAYLOAD(sample));
}

static void remove_samples(struct foreign_rule *r, int64_t from, int64_t to)
{
    const int64_t range[] = {not_negative(from), not_negative(to)};
    if (range[0] <= range[1] && series_count(r->destination, range[0], range[1]) > 0)
        change_destination(r, SERIES_REMOVE, PAYLOAD(range));
}

/* Adds a sample to the summary of the bucket that begins at `start`. */
static void add_to_summary(struct rule_state *rule, struct sample sample, int64_t start)
{
    struct summary *s = &rule->summary;
    if (summary_awaits_edge(s) && !isnan(sample.value)) summary_extend(s, s->edge, sample, start);
    summary_add(s, sample, aggregator_work((uint8_t)rule->aggregator));
}

static void follow_append(struct foreign_rule *r, struct sample sample)
{
    struct rule_state *rule = &r->state;
    int64_t start = bucket_of(rule->buckets, sample.time);
    struct sample result;
    if (rule->is_open && start > rule->open) {
        struct summary closed = rule->summary;
        if (rule_result(rule, &sample, &result)) write_sample(r, result);
        rule->summary = closed.has_edge ? summary_after(closed.edge) : (struct summary){.count = 0};
    }
    if (!rule->is_open || start > rule->open) rule->open = start;
    rule->is_open = true;
    add_to_summary(rule, sample, not_negative(rule->open));
}

/* Replaces the rule's summary by that of the source's samples from `start` to `last`. Returns false
 * if there are none. */
static bool summarize(struct foreign_rule *r, int64_t start, int64_t last)
{
    struct summary *s = &r->state.summary;
    struct cursor c UNINITIALIZED;
    struct sample near;
    bool is_twa = r->state.aggregator == AGG_TWA;
    cursor_open(&c, r->source, NULL);
    *s = is_twa && start > 0 && cursor_number_until(&c, start - 1, &near)
             ? summary_after(near)
             : (struct summary){.count = 0};
    for (const struct sample *sample = cursor_from(&c, start);
         sample != NULL && sample->time <= last; sample = cursor_next(&c))
        add_to_summary(&r->state, *sample, start);
    /* If a later sample exists, Redis adds the area up to the bucket's end but keeps the edge. */
    if (s->has_edge && last < INT64_MAX && cursor_number_from(&c, last + 1, &near)) {
        struct sample edge = s->edge;
        summary_extend(s, edge, near, last + 1);
        s->edge = edge;
    }
    return s->count + s->nans > 0;
}

static bool summarize_bucket(struct foreign_rule *r, int64_t start)
{
    if (r->state.is_open && r->state.open == 0 && start < 0) r->state.open = start;
    return summarize(r, not_negative(start), bucket_last(r->state.buckets, start));
}

/* Recomputes the destination's sample for a closed bucket. Returns false if the bucket is empty. */
static bool rewrite(struct foreign_rule *r, int64_t start)
{
    struct sample result;
    if (!rule_recompute(r->source, &r->state, start, &result)) return false;
    write_sample(r, result);
    return true;
}

static void follow_late(struct foreign_rule *r, int64_t time)
{
    int64_t newest = bucket_of(r->state.buckets, series_last(r->source)->time);
    if (time >= newest)
        (void)summarize_bucket(r, newest);
    else
        (void)rewrite(r, bucket_of(r->state.buckets, time));
}

static void reopen(struct foreign_rule *r, int64_t last_before)
{
    const struct sample *last = last_before > 0 ? series_last(r->destination) : NULL;
    /* Redis takes the sample from a chunk that it finds by the source's last time. If a client has
     * written later samples to the destination, that depends on where Redis's chunks begin. */
    if (last != NULL && last->time >= last_before)
        r->error = ERR_TSDB "a rule's destination has samples beyond its source's, so Moon cannot "
                            "tell which of them Redis has deleted: sync again";
    /* Redis takes a bucket that begins before time 0 to begin at 0, with its full duration. */
    int64_t time = last != NULL ? last->time : 0,
            start = not_negative(bucket_of(r->state.buckets, time));
    if (last != NULL) remove_samples(r, time, time);
    r->state.is_open = summarize_bucket(r, start);
    r->state.open = r->state.is_open ? start : 0;
}

/* `last_before` is the time of the source's last sample before the deletion. */
static void follow_removal(struct foreign_rule *r, int64_t from, int64_t to, int64_t last_before)
{
    struct buckets b = r->state.buckets;
    int64_t newest = bucket_of(b, last_before), first = bucket_of(b, from), last = bucket_of(b, to);
    if (from < newest) {
        bool keeps_first = rewrite(r, first), keeps_last = to >= newest || rewrite(r, last);
        remove_samples(r, keeps_first ? first + b.duration : first,
                       keeps_last ? not_negative(last) - (last > 0 ? b.duration : 0) : last);
    }
    if ((from >= newest || to >= newest) && !summarize_bucket(r, newest)) reopen(r, last_before);
}

/* Returns true if both states will give the destination the same samples. */
static bool are_equivalent(const struct rule_state *a, const struct rule_state *b)
{
    const struct summary *s = &a->summary, *t = &b->summary;
    uint8_t kind = (uint8_t)a->aggregator;
    return a->is_open == b->is_open && a->open == b->open && s->count == t->count &&
           s->nans == t->nans && s->has_edge == t->has_edge && s->begin == t->begin &&
           s->edge.time == t->edge.time &&
           (s->count == 0 || summary_value(s, kind) == summary_value(t, kind));
}

const char *rules_change_foreign(struct exec *x, struct bytes key, const struct series *s,
                                 uint8_t op, struct bytes payload, const char *event)
{
    struct rule_state *before = arena_alloc(x->scratch, s->rules_count * sizeof *before);
    int64_t last_before = s->chunks_count > 0 ? series_last(s)->time : -1, range[2];
    struct sample sample;
    memcpy(op == SERIES_PUT ? (void *)&sample : range, payload.data, payload.len);
    for (uint32_t i = 0; i < s->rules_count; i++)
        before[i] = s->rules[i].state;
    const char *error = series_change(x, key, op, payload, NO_BYTES, event);
    for (uint32_t i = 0; error == NULL && i < s->rules_count; i++) {
        struct bytes name = s->rules[i].destination, other = linked_key(x->scratch, key, name);
        struct foreign_rule r = {x, s, series_peek(x, other), other, before[i], NULL};
        if (rule_between(s, key, r.destination, other) == NULL) continue;
        if (op == SERIES_REMOVE)
            follow_removal(&r, range[0], range[1], not_negative(last_before));
        else if (sample.time > last_before)
            follow_append(&r, sample);
        else
            follow_late(&r, sample.time);
        error = r.error;
        /* The change of the source has moved the open bucket by Moon's rules (compaction.c). */
        if (error == NULL && !are_equivalent(&r.state, &s->rules[i].state))
            error = series_change(x, key, SERIES_SAVED_RULE, PAYLOAD(r.state), name, NULL);
    }
    return error;
}
