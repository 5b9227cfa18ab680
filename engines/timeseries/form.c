/* A time series in Redis's RDB format (the module type TSDB-TYPE). Loading uses the same operations
 * as the WAL, so the same checks apply. For a rule's open bucket, Redis stores only the state that
 * the rule's aggregator needs. */
#include <float.h>
#include <math.h>

#include "engines/timeseries/series.h"
#include "shard/base/scope.h"

#define FIRST_FORM_WITH_IGNORE 8u
enum { STORED_RAW = 1, STORED_COMPRESSED = 2 };

/* One field of the RDB format. The same list of fields is used for reading and writing. */
struct field {
    char kind; /* 'u' for a 64-bit integer, or 'd' for a double. */
    void *value;
};
#define WHOLE(v) {'u', &(v)}
#define REAL(v) {'d', &(v)}

static bool take_fields(struct rdb_in *in, const struct field *f, size_t count)
{
    for (uint64_t bits; count > 0; count--, f++) {
        if (f->kind == 'u' ? !rdb_module_take_unsigned(in, &bits)
                           : !rdb_module_take_double(in, f->value))
            return false;
        if (f->kind == 'u') memcpy(f->value, &bits, sizeof bits);
    }
    return true;
}

static void add_fields(struct buf *out, const struct field *f, size_t count)
{
    for (uint64_t bits; count > 0; count--, f++) {
        memcpy(&bits, f->value, sizeof bits);
        if (f->kind == 'u')
            rdb_module_add_unsigned(out, bits);
        else
            rdb_module_add_double(out, *(const double *)f->value);
    }
}

/* ---- the open bucket of a rule */

struct stored_bucket {
    struct summary s;
    double count, sum_of_squares;
    uint64_t flag, start, end, last_time, unused;
};
#define BUCKET_FIELDS_MAX 10u

static size_t bucket_fields(struct stored_bucket *b, uint32_t aggregator,
                            struct field out[static BUCKET_FIELDS_MAX])
{
    struct summary *s = &b->s;
    const struct field extremes[] = {REAL(s->max), REAL(s->min)},
                       sum[] = {REAL(s->sum), REAL(b->count), WHOLE(b->flag)},
                       count[] = {REAL(b->count)}, first[] = {REAL(s->first), WHOLE(b->flag)},
                       last[] = {REAL(s->last)},
                       spread[] = {REAL(s->sum), REAL(b->sum_of_squares), WHOLE(s->count)},
                       area[] = {REAL(s->area),       WHOLE(s->edge.time), REAL(s->edge.value),
                                 WHOLE(b->start),     WHOLE(b->end),       WHOLE(s->begin),
                                 WHOLE(b->last_time), WHOLE(b->flag),      WHOLE(s->count),
                                 WHOLE(b->unused)};
#define PICK(list, n) (memcpy(out, list, (n) * sizeof *out), (n))
    if (aggregator == AGG_MIN || aggregator == AGG_MAX || aggregator == AGG_RANGE)
        return PICK(extremes, 2u);
    if (aggregator == AGG_SUM || aggregator == AGG_AVG)
        return PICK(sum, aggregator == AGG_SUM ? 1u : 3u);
    if (aggregator == AGG_FIRST) return PICK(first, 2u);
    if (aggregator == AGG_LAST) return PICK(last, 1u);
    if (aggregator == AGG_TWA) return PICK(area, BUCKET_FIELDS_MAX);
    return aggregator_work((uint8_t)aggregator) == WORK_SPREAD ? PICK(spread, 3u) : PICK(count, 1u);
}

static bool load_bucket(struct rdb_in *in, struct rule_state *r)
{
    struct stored_bucket b = {.s.count = 1, .count = 1};
    struct summary *s = &b.s;
    struct field fields[BUCKET_FIELDS_MAX];
    if (!take_fields(in, fields, bucket_fields(&b, r->aggregator, fields)) ||
        !(b.count >= 0 && b.count < 0x1p62))
        return false;
    if (r->aggregator == AGG_AVG && b.flag)
        s->sum *= b.count; /* After an overflow, Redis stores the mean instead of the sum. */
    if (r->aggregator == AGG_COUNT_NAN) s->nans = (uint64_t)b.count;
    if (b.count != 1) s->count = (uint64_t)b.count;
    if (r->aggregator == AGG_FIRST && b.flag) s->count = 0;
    if (s->min == DBL_MAX && s->max == -DBL_MAX) s->count = 0;
    if (s->count > 0) s->mean = s->sum / (double)s->count;
    s->squares = fmax(b.sum_of_squares - s->sum * s->mean, 0);
    s->has_edge = r->aggregator == AGG_TWA && s->count > 0;
    if (r->aggregator == AGG_TWA && !s->has_edge)
        *s = b.flag ? (struct summary){.count = 0} : summary_after(s->edge);
    r->summary = *s;
    return true;
}

static void save_bucket(struct buf *out, const struct rule_state *r)
{
    struct stored_bucket b = {.s = r->summary, .count = (double)r->summary.count};
    struct field fields[BUCKET_FIELDS_MAX];
    b.sum_of_squares = b.s.squares + b.s.sum * b.s.mean;
    if (b.s.count == 0 || r->aggregator == AGG_MIN) b.s.max = -DBL_MAX;
    if (b.s.count == 0 || r->aggregator == AGG_MAX) b.s.min = DBL_MAX;
    if (r->aggregator == AGG_FIRST) b.flag = b.s.count == 0;
    if (r->aggregator == AGG_TWA)
        b.flag = b.s.has_edge ? b.s.begin != r->open : !summary_awaits_edge(&b.s);
    b.start = r->open > 0 ? (uint64_t)r->open : 0;
    b.end = r->is_open ? (uint64_t)bucket_last(r->buckets, r->open) + 1 : 0;
    b.last_time = (uint64_t)b.s.edge.time;
    add_fields(out, fields, bucket_fields(&b, r->aggregator, fields));
}

/* ---- chunks */

struct stored_chunk {
    uint64_t size, count, bits, distance, leading, trailing;
    struct sample first, last;
};

/* Values are stored as their bits. */
#define CHUNK_FIELDS(c)                                                                            \
    {WHOLE((c).size),       WHOLE((c).count),     WHOLE((c).bits),     WHOLE((c).first.value),     \
     WHOLE((c).first.time), WHOLE((c).last.time), WHOLE((c).distance), WHOLE((c).last.value),      \
     WHOLE((c).leading),    WHOLE((c).trailing)}
#define RAW_CHUNK_FIELDS(c) {WHOLE((c).first.time), WHOLE((c).count), WHOLE((c).size)}

static bool loaded(struct rdb_in *in, enum rc rc)
{
    return rc == RC_NOMEM ? rdb_fail(in, rc, "no memory for a time series") : rc == RC_OK;
}

static bool load_chunk(struct rdb_in *in, struct series *s)
{
    struct stored_chunk c = {.size = 0};
    const struct field compressed[] = CHUNK_FIELDS(c), raw[] = RAW_CHUNK_FIELDS(c);
    struct sample samples[CHUNK_SAMPLES_MAX];
    struct bytes data;
    if (!(s->settings.raw ? take_fields(in, raw, COUNT_OF(raw))
                          : take_fields(in, compressed, COUNT_OF(compressed))) ||
        !rdb_module_take_text(in, RDB_PASSING, &data))
        return false;
    struct decoder d = decoder_new(c.first, s->settings.raw, data);
    while (c.count > 0) {
        uint32_t count = c.count < CHUNK_SAMPLES_MAX ? (uint32_t)c.count : CHUNK_SAMPLES_MAX;
        if (!decoder_take(&d, samples, count) || !loaded(in, series_put_run(s, samples, count)))
            return false;
        c.count -= count;
    }
    return true;
}

static void save_chunk(struct buf *out, struct sample first, const struct coder *coder,
                       const uint8_t *data, struct buf *text)
{
    uint32_t used = coder_bytes(coder),
             size = used < CHUNK_SIZE_MIN ? CHUNK_SIZE_MIN : (used + 15) & ~15u;
    struct stored_chunk c = {
        size,           coder->count,    coder->bits, (uint64_t)coder->distance,
        coder->leading, coder->trailing, first,       coder->last};
    const struct field compressed[] = CHUNK_FIELDS(c), raw[] = RAW_CHUNK_FIELDS(c);
    add_fields(out, coder->raw ? raw : compressed,
               coder->raw ? COUNT_OF(raw) : COUNT_OF(compressed));
    uint8_t *padded = memset(buf_room(text, size), 0, size);
    if (used > 0) memcpy(padded, data, used);
    rdb_module_add_text(out, bytes_view(padded, size));
}

/* ---- Reading the RDB form. */

/* Performs an operation, and empties the buffer of its payload. */
static bool perform(struct rdb_in *in, struct series *s, uint8_t op, struct buf *payload)
{
    bool ok = loaded(in, series_perform(&s->value, op, buf_bytes(payload)));
    payload->len = 0;
    return ok;
}

static bool load_rule(struct rdb_in *in, struct series *s, struct buf *payload)
{
    struct rule_state r = {.is_open = 0};
    struct bytes name;
    uint64_t aggregator;
    const struct field fields[] = {WHOLE(r.buckets.duration), WHOLE(r.buckets.align),
                                   WHOLE(aggregator), WHOLE(r.open)};
    if (!rdb_module_take_text(in, RDB_PASSING, &name)) return false;
    buf_add(payload, &r, sizeof r);
    buf_add_bytes(payload, name);
    if (!take_fields(in, fields, COUNT_OF(fields)) || r.buckets.duration <= 0 ||
        r.buckets.align < 0 || aggregator >= AGG_PERCENTILE)
        return false;
    r.aggregator = (uint32_t)aggregator;
    r.is_open = r.open >= 0;
    r.open = r.is_open ? bucket_of(r.buckets, r.open) : 0;
    if (!load_bucket(in, &r)) return false;
    memcpy(payload->data, &r, sizeof r);
    return perform(in, s, SERIES_SAVED_RULE, payload);
}

static bool load_labels(struct rdb_in *in, struct buf *payload)
{
    uint64_t count;
    struct bytes text;
    if (!rdb_module_take_unsigned(in, &count)) return false;
    if (count > SERIES_LABELS_MAX)
        return rdb_fail(in, RC_UNSUPPORTED, "a time series with more than %u labels",
                        SERIES_LABELS_MAX);
    for (count *= 2; count > 0; count--) {
        if (!rdb_module_take_text(in, RDB_PASSING, &text) || text.len > UINT32_MAX) return false;
        payload_add_text(payload, text);
    }
    return true;
}

static bool load_head(struct rdb_in *in, struct rdb_loading l, struct buf *payload,
                      struct buf *source)
{
    struct series_settings settings = {.retention = 0};
    struct sample last;
    struct bytes text;
    uint64_t size, options, total, policy, has_source;
    const struct field fields[] =
        {WHOLE(settings.retention), WHOLE(size),  WHOLE(options), WHOLE(last.time),
         REAL(last.value),          WHOLE(total), WHOLE(policy),  WHOLE(has_source)},
                       ignore[] = {WHOLE(settings.ignore_time), REAL(settings.ignore_value)};
    if (!rdb_module_take_text(in, RDB_PASSING, &text) ||
        !take_fields(in, fields, COUNT_OF(fields)) || policy > KEEP_SUM || size > CHUNK_SIZE_MAX ||
        (has_source && !rdb_module_take_text(in, RDB_PASSING, &text)))
        return false;
    if (has_source) buf_add_bytes(source, text);
    if (l.version >= FIRST_FORM_WITH_IGNORE && !take_fields(in, ignore, COUNT_OF(ignore)))
        return false;
    settings.chunk_size = size < CHUNK_SIZE_MIN ? CHUNK_SIZE_MIN : (uint32_t)size;
    settings.policy = policy == 0 ? KEEP_BLOCK : (uint16_t)policy;
    settings.raw = (options & STORED_RAW) != 0;
    buf_add(payload, &settings, sizeof settings);
    return load_labels(in, payload) && perform(in, series_of(l.value), SERIES_CREATE, payload) &&
           (!has_source || perform(in, series_of(l.value), SERIES_SAVED_SOURCE, source));
}

/* Resets the summaries of open buckets that have only NaN samples. For some aggregators, the RDB
 * format does not record that. */
static void find_empty_buckets(struct series *s)
{
    struct cursor c;
    cursor_open(&c, s, NULL);
    for (uint32_t i = 0; i < s->rules_count; i++) {
        struct rule_state *r = &s->rules[i].state;
        if (!r->is_open || r->aggregator >= AGG_TWA || !series_is_whole_from(s, r->open)) continue;
        const struct sample *sample = cursor_from(&c, r->open);
        while (sample != NULL && isnan(sample->value))
            sample = cursor_next(&c);
        if (sample == NULL) r->summary = (struct summary){.count = 0};
    }
}

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    struct buf payload = {.tag = MEM_EXEC}, source = {.tag = MEM_EXEC};
    uint64_t left = 0;
    bool ok = load_head(in, l, &payload, &source) && rdb_module_take_unsigned(in, &left);
    for (; ok && left > 0; left--)
        ok = load_rule(in, series_of(l.value), &payload);
    ok = ok && rdb_module_take_unsigned(in, &left);
    for (; ok && left > 0; left--)
        ok = load_chunk(in, series_of(l.value));
    if (ok) find_empty_buckets(series_of(l.value));
    buf_free(&payload);
    buf_free(&source);
    return ok;
}

/* ---- Writing the RDB form. */

static void save_head(struct buf *out, const struct series *s, struct bytes key)
{
    struct series_settings settings = s->settings;
    struct sample last = s->chunks_count > 0 ? *series_last(s) : (struct sample){.time = 0};
    struct bytes labels = s->labels, text;
    uint64_t size = settings.chunk_size, options = settings.raw ? STORED_RAW : STORED_COMPRESSED,
             total = s->samples, policy = settings.policy, has_source = s->has_source,
             count = s->labels_count;
    const struct field
        fields[] = {WHOLE(settings.retention), WHOLE(size),  WHOLE(options), WHOLE(last.time),
                    REAL(last.value),          WHOLE(total), WHOLE(policy),  WHOLE(has_source)},
        rest[] = {WHOLE(settings.ignore_time), REAL(settings.ignore_value), WHOLE(count)};
    rdb_module_add_text(out, scope_strip(key));
    add_fields(out, fields, COUNT_OF(fields));
    if (s->has_source) rdb_module_add_text(out, s->source);
    add_fields(out, rest, COUNT_OF(rest));
    while (payload_take_text(&labels, &text))
        rdb_module_add_text(out, text);
}

static void save_rules(struct buf *out, const struct series *s)
{
    rdb_module_add_unsigned(out, s->rules_count);
    for (uint32_t i = 0; i < s->rules_count; i++) {
        const struct rule_state *r = &s->rules[i].state;
        rdb_module_add_text(out, s->rules[i].destination);
        rdb_module_add_signed(out, r->buckets.duration);
        rdb_module_add_signed(out, r->buckets.align);
        rdb_module_add_unsigned(out, r->aggregator);
        rdb_module_add_signed(out, !r->is_open ? -1 : r->open > 0 ? r->open : 0);
        save_bucket(out, r);
    }
}

/* `at` counts the chunks that are saved. */
static bool save_piece(struct buf *out, const struct engine_value *v, struct bytes key,
                       uint64_t *at, size_t end)
{
    const struct series *s = series_of(v);
    const struct coder none = coder_new(s->settings.raw);
    struct buf text = {.tag = MEM_EXEC};
    if (*at == 0) {
        save_head(out, s, key);
        save_rules(out, s);
        /* Redis always has at least one chunk. */
        rdb_module_add_unsigned(out, s->chunks_count > 0 ? s->chunks_count : 1);
        if (s->chunks_count == 0) save_chunk(out, none.last, &none, NULL, &text);
    }
    while (*at < s->chunks_count) {
        uint64_t i = (*at)++;
        save_chunk(out, s->chunks[i]->first, &s->chunks[i]->coder, s->chunks[i]->data, &text);
        if (out->len >= end) break;
    }
    buf_free(&text);
    return *at < s->chunks_count;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    (void)save_piece(out, v, key, &(uint64_t){0}, SIZE_MAX);
}

/* Returns true if the series can be saved in Redis's format. The format version that Moon writes
 * has no aggregators that count NaN. */
static bool fits(const struct engine_value *v)
{
    const struct series *s = series_of(v);
    for (uint32_t i = 0; i < s->rules_count; i++)
        if (s->rules[i].state.aggregator > AGG_TWA) return false;
    return s->made;
}

const struct rdb_form series_form = {.module = "TSDB-TYPE",
                                     .oldest = 7,
                                     .newest = 9,
                                     .written = 8,
                                     .load = load,
                                     .save = save,
                                     .save_piece = save_piece,
                                     .fits = fits};
