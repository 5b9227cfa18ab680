/* The commands of t-digests (TDIGEST.*). */
#include <math.h>

#include "engines/sketch/commands.h"
#include "engines/sketch/edit.h"
#include "engines/sketch/tdigest.h"
#include "shard/exec/foreign.h"
#include "shard/exec/meter.h"

#define ERR_TD "ERR T-Digest: "
#define ERR_MISSING ERR_TD "key does not exist"
#define USUAL_COMPRESSION 100u

static const struct tdigest *read_digest(struct exec *x, struct bytes key)
{
    return (const struct tdigest *)sketch_read_existing(x, key, TYPE_TDIGEST, ERR_MISSING);
}

static bool succeeded(struct exec *x, enum rc rc)
{
    return rc == RC_OK || exec_refuse(x, rc == RC_TOOBIG ? ERR_TD
                                             "overflow detected: a digest counts up to 2^53 values"
                                                         : sketch_error(rc));
}

/* Returns all arguments after the key, as numbers. */
static double *take_numbers(struct exec *x, const char *error)
{
    double *numbers = arena_alloc(x->scratch, (x->argc - 2) * sizeof *numbers);
    for (uint32_t i = 2; i < x->argc; i++)
        if (!num_parse_double(x->argv[i], &numbers[i - 2]) && !exec_refuse(x, error)) return NULL;
    return numbers;
}

static bool take_compression(struct exec *x, uint32_t i, uint64_t *out)
{
    int64_t compression;
    if (!bytes_is(x->argv[i], "COMPRESSION") || i + 1 == x->argc)
        return exec_refuse(x, ERR_TD "wrong keyword");
    if (!exec_arg_range(x, i + 1, 1, TDIGEST_COMPRESSION_MAX,
                        ERR_TD "compression parameter needs to be a positive integer, up to 100000",
                        &compression))
        return false;
    *out = (uint64_t)compression;
    return true;
}

/* ---- Commands that change a digest. */

void td_create(struct exec *x)
{
    uint64_t compression = USUAL_COMPRESSION;
    if (x->argc != 2 && x->argc != 4)
        exec_reply_arity(x);
    else if (x->argc == 2 || take_compression(x, 2, &compression))
        edit_create(x, TYPE_TDIGEST, PAYLOAD(compression), ERR_TD "key already exists",
                    "tdigest.create");
}

void td_reset(struct exec *x)
{
    struct edit e;
    if (!edit_open_existing(&e, x, TYPE_TDIGEST, ERR_MISSING)) return;
    (void)tdigest_kind.perform(e.s, SKETCH_TIDY, NO_BYTES);
    edit_note(&e, SKETCH_TIDY, NO_BYTES, NO_BYTES);
    if (edit_close(&e, "tdigest.reset")) reply_ok(x->reply);
}

void td_add(struct exec *x)
{
    struct edit e;
    uint32_t count = x->argc - 2;
    if (!edit_open_existing(&e, x, TYPE_TDIGEST, ERR_MISSING)) return;
    const double *values = take_numbers(x, ERR_TD "error parsing val parameter");
    if (values == NULL) return;
    for (uint32_t i = 0; i < count; i++)
        if (!isfinite(values[i]) &&
            !exec_refuse(x, ERR_TD "val parameter needs to be a finite number"))
            return;
    struct tdigest *t = (struct tdigest *)e.s;
    bool has_room = edit_has_room(x, tdigest_growth_bytes(t, count));
    if (!succeeded(x, has_room ? tdigest_prepare(t, count) : RC_NOMEM)) return;
    for (uint32_t i = 0; i < count; i++) {
        (void)tdigest_add(t, values[i]);
        edit_note(&e, SKETCH_ADD, PAYLOAD(values[i]), NO_BYTES);
    }
    if (edit_close(&e, "tdigest.add")) reply_ok(x->reply);
}

struct merge {
    const struct tdigest **sources;
    uint32_t count, keys;
    uint64_t compression;
};

/* Parses TDIGEST.MERGE. Unless OVERRIDE is given, an existing destination is also a source and
 * keeps its compression. Otherwise the default is the largest compression of the sources. */
static bool take_merge(struct exec *x, struct merge *m)
{
    struct sketch *old;
    int64_t keys;
    bool overrides = false;
    if (!sketch_read(x, x->argv[1], TYPE_TDIGEST, &old) ||
        !exec_arg_range(
            x, 2, 1, (int64_t)x->argc - 3,
            ERR_TD "numkeys needs to be a positive integer, with so many keys behind it", &keys))
        return false;
    for (uint32_t i = 3 + (uint32_t)keys; i < x->argc; i++) {
        if (bytes_is(x->argv[i], "OVERRIDE"))
            overrides = true;
        else if (!take_compression(x, i++, &m->compression))
            return false;
    }
    m->sources = arena_alloc(x->scratch, x->argc * sizeof(const struct tdigest *));
    if (old != NULL && !overrides) m->sources[m->count++] = (const struct tdigest *)old;
    if (m->count > 0 && m->compression == 0) m->compression = m->sources[0]->head.compression;
    uint64_t largest = 0;
    m->keys = (uint32_t)keys;
    for (uint32_t i = 0; i < keys; i++) {
        const struct tdigest *t = m->sources[m->count++] = read_digest(x, x->argv[3 + i]);
        if (t == NULL) return false;
        if (t->head.compression > largest) largest = t->head.compression;
    }
    if (m->compression == 0) m->compression = largest;
    return true;
}

/* Returns the steps charged for a source that is named more than once. Merging each source moves
 * all centroids of the result. */
static uint64_t cost_of_source(struct exec *x, struct bytes key, const void *merge)
{
    const struct merge *m = merge;
    return 4 * (exec_cost_of_key(x, key, NULL) / 32 + 6 * (uint64_t)m->compression);
}

static bool afford_merge(struct exec *x, const struct merge *m)
{
    return exec_afford_repeats(x, x->argv + 3, m->keys, cost_of_source, m);
}

/* Removes the destination's TTL. In Redis a merge replaces the destination's value, which clears
 * its TTL. */
static void persist(struct exec *x)
{
    struct change c;
    exec_open(x, x->argv[1], &c);
    if (record_expire_ms(c.e.record) == -1 || !record_try_set_expire(&c.e.record, -1))
        exec_put_back(x, &c);
    else if (exec_commit(x, &c, NOTIFY_GENERIC, NULL))
        exec_log(x, &c, OP_PERSIST, &x->argv[1], 1);
}

void td_merge(struct exec *x)
{
    struct edit e;
    struct merge m = {.count = 0};
    if (!take_merge(x, &m) || !afford_merge(x, &m)) return;
    struct sketch *fresh = sketch_new(&tdigest_kind);
    enum rc rc = tdigest_kind.build(fresh, x, SKETCH_CREATE, PAYLOAD(m.compression));
    for (uint32_t i = 0; rc == RC_OK && i < m.count; i++)
        rc = tdigest_absorb((struct tdigest *)fresh, m.sources[i]);
    if (!succeeded(x, rc) || !edit_open(&e, x, TYPE_TDIGEST)) {
        sketch_free(fresh);
        return;
    }
    exec_log_group_begin(x);
    edit_replace(&e, fresh, "tdigest.merge");
    if (exec_is_foreign(x) && !x->reply->errored) persist(x);
    exec_log_group_end(x);
}

/* ---- Reading. An empty digest answers nan, and -2 for a rank. */

/* Opens the digest for a command that scans all centroids once per argument, and charges that work
 * to the step budget. */
static const struct tdigest *read_for_walks(struct exec *x)
{
    const struct tdigest *t = read_digest(x, x->argv[1]);
    return t != NULL && sketch_afford(x, x->argc - 2, t->count) ? t : NULL;
}

void td_min(struct exec *x)
{
    const struct tdigest *t = read_digest(x, x->argv[1]);
    if (t != NULL) reply_double(x->reply, t->count > 0 ? t->head.min : (double)NAN);
}

void td_max(struct exec *x)
{
    const struct tdigest *t = read_digest(x, x->argv[1]);
    if (t != NULL) reply_double(x->reply, t->count > 0 ? t->head.max : (double)NAN);
}

void td_quantile(struct exec *x)
{
    const struct tdigest *t = read_for_walks(x);
    const double *shares = t != NULL ? take_numbers(x, ERR_TD "error parsing quantile") : NULL;
    if (shares == NULL) return;
    for (uint32_t i = 0; i < x->argc - 2; i++)
        if ((shares[i] < 0 || shares[i] > 1) &&
            !exec_refuse(x, ERR_TD "quantile should be in [0,1]"))
            return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 0; i < x->argc - 2; i++)
        reply_double(x->reply,
                     t->count > 0 ? tdigest_value_at(t, shares[i] * t->weight) : (double)NAN);
}

void td_cdf(struct exec *x)
{
    const struct tdigest *t = read_for_walks(x);
    const double *values = t != NULL ? take_numbers(x, ERR_TD "error parsing cdf") : NULL;
    if (values == NULL) return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 0; i < x->argc - 2; i++)
        reply_double(x->reply,
                     t->count > 0 ? tdigest_rank_of(t, values[i]) / t->weight : (double)NAN);
}

/* Returns the value's rank as an integer. A half is rounded towards the end from which ranks are
 * counted. */
static double whole_rank(const struct tdigest *t, double value, bool reversed)
{
    if (t->count == 0) return -2;
    if (reversed ? value > t->head.max : value < t->head.min) return -1;
    double rank = tdigest_rank_of(t, value);
    return ceil((reversed ? t->weight - rank : rank) - 0.5);
}

static void reply_ranks(struct exec *x, bool reversed)
{
    const struct tdigest *t = read_for_walks(x);
    const double *values = t != NULL ? take_numbers(x, ERR_TD "error parsing value") : NULL;
    if (values == NULL) return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 0; i < x->argc - 2; i++)
        reply_i64(x->reply, (int64_t)whole_rank(t, values[i], reversed));
}

void td_rank(struct exec *x)
{
    reply_ranks(x, false);
}

void td_revrank(struct exec *x)
{
    reply_ranks(x, true);
}

static double value_by_rank(const struct tdigest *t, double rank, bool reversed)
{
    if (t->count == 0) return (double)NAN;
    if (rank >= t->weight) return reversed ? -HUGE_VAL : HUGE_VAL;
    return tdigest_value_at(t, reversed ? t->weight - 1 - rank : rank);
}

static void reply_values(struct exec *x, bool reversed)
{
    const struct tdigest *t = read_for_walks(x);
    if (t == NULL) return;
    int64_t *ranks = arena_alloc(x->scratch, x->argc * sizeof *ranks);
    for (uint32_t i = 2; i < x->argc; i++)
        if (!exec_arg_range(x, i, INT64_MIN, INT64_MAX, ERR_TD "error parsing rank", &ranks[i]) ||
            (ranks[i] < 0 && !exec_refuse(x, ERR_TD "rank needs to be non negative")))
            return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++)
        reply_double(x->reply, value_by_rank(t, (double)ranks[i], reversed));
}

void td_byrank(struct exec *x)
{
    reply_values(x, false);
}

void td_byrevrank(struct exec *x)
{
    reply_values(x, true);
}

void td_trimmed_mean(struct exec *x)
{
    const struct tdigest *t = read_digest(x, x->argv[1]);
    double low, high;
    if (t == NULL) return;
    if (!num_parse_double(x->argv[2], &low))
        reply_error(x->reply, ERR_TD "error parsing low_cut_percentile");
    else if (!num_parse_double(x->argv[3], &high))
        reply_error(x->reply, ERR_TD "error parsing high_cut_percentile");
    else if (fmin(low, high) < 0 || fmax(low, high) > 1)
        reply_error(x->reply,
                    ERR_TD "low_cut_percentile and high_cut_percentile should be in [0,1]");
    else if (low >= high)
        reply_error(x->reply, ERR_TD "low_cut_percentile should be lower than high_cut_percentile");
    else
        reply_double(x->reply, t->count > 0 ? tdigest_mean_between(t, floor(low * t->weight),
                                                                   ceil(high * t->weight))
                                            : (double)NAN);
}

void td_info(struct exec *x)
{
    const struct tdigest *t = read_digest(x, x->argv[1]);
    if (t == NULL) return;
    reply_map(x->reply, 9);
    sketch_reply_field(x, "Compression", t->head.compression);
    sketch_reply_field(x, "Capacity", tdigest_capacity(t));
    sketch_reply_field(x, "Merged nodes", t->count);
    sketch_reply_field(x, "Unmerged nodes", 0);
    sketch_reply_field(x, "Merged weight", (uint64_t)t->weight);
    sketch_reply_field(x, "Unmerged weight", 0);
    sketch_reply_field(x, "Observations", (uint64_t)t->weight);
    sketch_reply_field(x, "Total compressions", t->head.merges);
    sketch_reply_field(x, "Memory usage", sizeof *t + t->sketch.bytes);
}
