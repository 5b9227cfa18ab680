#include "engines/sketch/tdigest.h"

#include <float.h>
#include <math.h>

#include "shard/base/compact.h"
#include "shard/base/minmax.h"

#define WAITING_MAX 512u

static struct tdigest *tdigest_of(const struct sketch *s)
{
    return (struct tdigest *)(uintptr_t)s;
}

/* The point at `share` of the way from a to b, where a <= b. It does not overflow for values near DBL_MAX. */
static double between(double a, double b, double share)
{
    return fmin(fmax(a * (1 - share) + b * share, a), b);
}

static double share_of(double a, double b, double value)
{
    double share = (value / 2 - a / 2) / (b / 2 - a / 2);
    return share >= 0 && share <= 1 ? share : 0.5;
}

/* ---- Changing a digest. */

/* Returns the position after all centroids whose mean is not larger. */
static uint32_t place_of(const struct centroid *all, uint32_t count, double value)
{
    uint32_t at = 0;
    for (uint32_t end = count; at < end;) {
        uint32_t middle = (at + end) / 2;
        if (all[middle].mean <= value)
            at = middle + 1;
        else
            end = middle;
    }
    return at;
}

/* Merges the recently added centroids at the end of the array into sorted order. */
static void settle(const struct tdigest *digest)
{
    struct tdigest *t = tdigest_of(&digest->sketch);
    struct centroid waiting[WAITING_MAX] UNINITIALIZED;
    uint32_t end = t->count - t->waiting;
    if (t->waiting == 0) return;
    memcpy(waiting, t->centroids + end, t->waiting * sizeof *waiting);
    for (; t->waiting > 0; t->waiting--) {
        uint32_t at = place_of(t->centroids, end, waiting[t->waiting - 1].mean);
        memmove(t->centroids + at + t->waiting, t->centroids + at, (end - at) * sizeof *waiting);
        t->centroids[at + t->waiting - 1] = waiting[t->waiting - 1];
        end = at;
    }
}

static uint64_t room_for(const struct tdigest *t, uint64_t count)
{
    if (count <= t->room) return t->room;
    return max_u64(min_u64(2 * (uint64_t)t->room, tdigest_capacity(t)), count);
}

static enum rc make_room(struct tdigest *t, uint64_t count)
{
    if (count <= t->room) return RC_OK;
    uint64_t room = room_for(t, count);
    struct centroid *all =
        sketch_try_resize(&t->sketch, t->centroids, t->room * sizeof *all, room * sizeof *all);
    if (all == NULL) return RC_NOMEM;
    t->centroids = all;
    t->room = (uint32_t)room;
    return RC_OK;
}

static void join(struct centroid *to, const struct centroid *next)
{
    to->weight += next->weight;
    to->mean = between(to->mean, next->mean, next->weight / to->weight);
}

/* Merges neighbouring centroids. A merged centroid's weight may be at most q * (1 - q) / scale at
 * both of its ends, where q is the quantile at that end. */
static void merge_within(struct tdigest *t, double scale)
{
    double before = 0;
    struct centroid *last = t->centroids;
    for (const struct centroid *c = last + 1; c < t->centroids + t->count; c++) {
        double weight = last->weight + c->weight, from = before / t->weight,
               to = (before + weight) / t->weight;
        if (weight * scale <= fmin(from * (1 - from), to * (1 - to))) {
            join(last, c);
        } else {
            before += last->weight;
            *++last = *c;
        }
    }
    t->count = (uint32_t)(last - t->centroids) + 1;
}

/* The initial scale leaves about 1.5 centroids per unit of compression, so one round usually frees
 * most of the array. More rounds are needed only for a tiny compression or unusual weights from an
 * RDB file. */
static void merge_if_full(struct tdigest *t)
{
    double scale = (double)t->head.compression / (2 * t->weight * log(fmax(t->weight, 2)));
    t->head.merges += t->count + 1 >= tdigest_capacity(t);
    while (t->count + 1 >= tdigest_capacity(t)) {
        merge_within(t, scale);
        scale /= 2;
    }
}

static uint64_t count_after(const struct tdigest *t, uint64_t values)
{
    return min_u64(t->count + values, tdigest_capacity(t));
}

uint64_t tdigest_growth_bytes(const struct tdigest *t, uint64_t values)
{
    return (room_for(t, count_after(t, values)) - t->room) * sizeof *t->centroids;
}

enum rc tdigest_prepare(struct tdigest *t, uint64_t values)
{
    if ((double)values > TDIGEST_WEIGHT_MAX - t->weight) return RC_TOOBIG;
    return make_room(t, count_after(t, values));
}

enum rc tdigest_add(struct tdigest *t, double value)
{
    enum rc rc = tdigest_prepare(t, 1);
    if (rc != RC_OK) return rc;
    sketch_will_change(&t->sketch);
    if (unlikely(&t->sketch == sketch__noted)) sketch__note_value(value);
    bool is_full = t->count + 1 >= tdigest_capacity(t);
    if (is_full || t->waiting == WAITING_MAX) settle(t);
    if (is_full) merge_if_full(t);
    uint32_t first = t->count - t->waiting,
             at = first + place_of(t->centroids + first, t->waiting, value);
    t->waiting++;
    memmove(t->centroids + at + 1, t->centroids + at, (t->count++ - at) * sizeof *t->centroids);
    t->centroids[at] = (struct centroid){.mean = value, .weight = 1};
    t->weight++;
    t->head.min = value < t->head.min ? value : t->head.min;
    t->head.max = value > t->head.max ? value : t->head.max;
    return RC_OK;
}

bool tdigest_take_back(struct tdigest *t, double value)
{
    uint32_t at = 0;
    settle(t);
    /* Among equal means, newer centroids come later, and those that were taken back come last. */
    for (uint32_t end = t->count; at < end;) {
        const struct centroid *middle = &t->centroids[(at + end) / 2];
        if (middle->mean < value || (middle->mean == value && middle->weight > 0))
            at = (at + end) / 2 + 1;
        else
            end = (at + end) / 2;
    }
    if (at == 0 || t->centroids[at - 1].mean != value || t->centroids[at - 1].weight != 1)
        return false;
    t->centroids[at - 1].weight = 0;
    t->weight--;
    return true;
}

void tdigest_rewind(struct tdigest *t, const struct tdigest_head *head)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < t->count; i++)
        if (t->centroids[i].weight > 0) t->centroids[kept++] = t->centroids[i];
    t->count = kept;
    t->head = *head;
}

enum rc tdigest_absorb(struct tdigest *t, const struct tdigest *other)
{
    if (other->count == 0) return RC_OK;
    settle(t);
    settle(other);
    if (other->weight > TDIGEST_WEIGHT_MAX - t->weight) return RC_TOOBIG;
    enum rc rc = make_room(t, (uint64_t)t->count + other->count);
    if (rc != RC_OK) return rc;
    for (uint32_t own = t->count, others = other->count; others > 0;) {
        struct centroid *to = &t->centroids[own + others - 1];
        bool own_is_last =
            own > 0 && t->centroids[own - 1].mean > other->centroids[others - 1].mean;
        *to = own_is_last ? t->centroids[--own] : other->centroids[--others];
    }
    t->count += other->count;
    t->weight += other->weight;
    t->head.min = fmin(t->head.min, other->head.min);
    t->head.max = fmax(t->head.max, other->head.max);
    merge_if_full(t);
    return RC_OK;
}

/* ---- Estimates. Rank-to-value and value-to-rank both interpolate along the same line. A centroid
 * of one value covers a whole rank, and a larger centroid is a point at its middle. The minimum and
 * the maximum cover the first and the last rank. */

struct span {
    double value, from, to;
};

/* Span 0 is the minimum, span i the centroid i - 1, and the last the maximum. `before` is the weight of the earlier centroids. */
static struct span span_at(const struct tdigest *t, uint32_t i, double before)
{
    if (i == 0) return (struct span){t->head.min, 0, t->centroids[0].weight > 1};
    if (i > t->count)
        return (struct span){t->head.max, t->weight - (t->centroids[t->count - 1].weight > 1),
                             t->weight};
    const struct centroid *c = &t->centroids[i - 1];
    if (c->weight == 1) return (struct span){c->mean, before, before + 1};
    return (struct span){c->mean, before + c->weight / 2, before + c->weight / 2};
}

double tdigest_value_at(const struct tdigest *t, double rank)
{
    settle(t);
    struct span last = span_at(t, 0, 0);
    double before = 0;
    if (rank < 1) return t->head.min;
    for (uint32_t i = 1; i <= t->count + 1 && rank < t->weight - 1; i++) {
        struct span s = span_at(t, i, before);
        if (rank < s.from) return between(last.value, s.value, share_of(last.to, s.from, rank));
        if (rank < s.to) return s.value;
        if (i <= t->count) before += t->centroids[i - 1].weight;
        last = s;
    }
    return t->head.max;
}

double tdigest_rank_of(const struct tdigest *t, double value)
{
    if (value < t->head.min || value > t->head.max) return value < t->head.min ? 0 : t->weight;
    settle(t);
    struct span last = span_at(t, 0, 0);
    double before = 0, equal = 0;
    uint32_t i = 0;
    for (; i < t->count && t->centroids[i].mean < value; i++) {
        last = span_at(t, i + 1, before);
        before += t->centroids[i].weight;
    }
    for (uint32_t j = i; j < t->count && t->centroids[j].mean == value; j++)
        equal += t->centroids[j].weight;
    if (equal > 0) return before + equal / 2;
    if (value == t->head.min || value == t->head.max)
        return value == t->head.min ? 0.5 : t->weight - 0.5;
    struct span next = span_at(t, i + 1, before);
    return between(last.to, fmax(next.from, last.to), share_of(last.value, next.value, value));
}

double tdigest_mean_between(const struct tdigest *t, double low_rank, double high_rank)
{
    settle(t);
    long double sum = 0;
    double before = 0;
    for (const struct centroid *c = t->centroids; c < t->centroids + t->count; c++) {
        sum += (long double)c->mean *
               fmax(fmin(before + c->weight, high_rank) - fmax(before, low_rank), 0);
        before += c->weight;
    }
    return (double)(sum / (high_rank - low_rank));
}

/* ---- The sketch_kind hooks. */

static enum rc begin(struct tdigest *t, uint64_t compression)
{
    t->head = (struct tdigest_head){.compression = compression, .min = DBL_MAX, .max = -DBL_MAX};
    return compression == 0                        ? RC_CORRUPT
           : compression > TDIGEST_COMPRESSION_MAX ? RC_TOOBIG
                                                   : RC_OK;
}

/* Checks centroids that were read, and adds up their weights. */
static bool is_sound(struct tdigest *t)
{
    double last = t->head.min;
    t->weight = 0;
    for (const struct centroid *c = t->centroids; c != NULL && c < t->centroids + t->count; c++) {
        if (!(c->mean >= last && c->mean <= t->head.max && c->weight >= 1 &&
              c->weight == floor(c->weight)))
            return false;
        t->weight += c->weight;
        last = c->mean;
    }
    if (t->count == 0) return t->head.min == DBL_MAX && t->head.max == -DBL_MAX;
    return isfinite(t->head.min) && isfinite(t->head.max) && t->weight <= TDIGEST_WEIGHT_MAX;
}

static enum rc build(struct sketch *s, struct exec *x, uint8_t op, struct bytes in)
{
    struct tdigest *t = tdigest_of(s);
    struct tdigest_head head;
    (void)x;
    if (op == SKETCH_CREATE)
        return payload_is(in, &head.compression, sizeof head.compression)
                   ? begin(t, head.compression)
                   : RC_CORRUPT;
    enum rc rc = bytes_take_into(&in, &head, sizeof head) ? begin(t, head.compression) : RC_CORRUPT;
    if (rc != RC_OK) return rc;
    size_t count = in.len / sizeof *t->centroids;
    if (in.len % sizeof *t->centroids != 0 || count >= tdigest_capacity(t)) return RC_CORRUPT;
    if (make_room(t, count) != RC_OK) return RC_NOMEM;
    if (count > 0) memcpy(t->centroids, in.data, in.len);
    t->head = head;
    t->count = (uint32_t)count;
    return is_sound(t) ? RC_OK : RC_CORRUPT;
}

static void add_head(const struct sketch *s, struct buf *out)
{
    const struct tdigest *t = tdigest_of(s);
    settle(t);
    buf_add(out, &t->head, sizeof t->head);
    buf_add(out, t->centroids, t->count * sizeof *t->centroids);
}

static struct sketch_footprint footprint(const struct sketch *s)
{
    (void)s;
    return (struct sketch_footprint){sizeof(struct tdigest_head), 1};
}

static enum rc perform(struct sketch *s, uint8_t op, struct bytes in)
{
    struct tdigest *t = tdigest_of(s);
    double value;
    if (op == SKETCH_ADD && payload_is(in, &value, sizeof value) && isfinite(value))
        return tdigest_add(t, value);
    if (op != SKETCH_TIDY) return RC_CORRUPT;
    sketch_will_change(s);
    t->count = t->waiting = 0;
    t->weight = 0;
    return begin(t, t->head.compression);
}

static void clear(struct sketch *s)
{
    sketch_release(s, tdigest_of(s)->centroids, tdigest_of(s)->room * sizeof(struct centroid));
}

/* A fork can only add values. For that it needs the total weight, but none of the centroids. */
static bool fork_head(struct sketch *s, const struct sketch *origin, bool is_new)
{
    struct tdigest *t = tdigest_of(s);
    (void)origin;
    if (is_new) t->centroids = NULL;
    if (is_new) t->count = t->room = t->waiting = 0;
    return true;
}

static bool move_block(struct sketch *s, uint64_t number)
{
    struct tdigest *t = tdigest_of(s);
    (void)number;
    if (t->room > 0) t->centroids = mem_move(t->centroids, t->room * sizeof *t->centroids);
    return false;
}

static const char *word(struct wording *w, uint8_t op, struct bytes in)
{
    uint64_t compression;
    double value;
    if (op == SKETCH_TIDY) return "TDIGEST.RESET";
    if (op == SKETCH_ADD && payload_is(in, &value, sizeof value)) {
        wording_add_double(w, value);
        return "TDIGEST.ADD";
    }
    if (op != SKETCH_CREATE || !payload_is(in, &compression, sizeof compression)) return NULL;
    wording_add(w, BYTES_LIT("COMPRESSION"));
    wording_add_u64(w, compression);
    return "TDIGEST.CREATE";
}

const struct sketch_kind tdigest_kind = {.size = sizeof(struct tdigest),
                                         .build = build,
                                         .add_head = add_head,
                                         .footprint = footprint,
                                         .perform = perform,
                                         .clear = clear,
                                         .fork_head = fork_head,
                                         .move_block = move_block,
                                         .word = word};

/* ---- Redis's RDB format. Redis merges a digest's buffered values before it saves it. */

/* Redis's arithmetic can leave a mean a rounding error outside its neighbours. */
static bool load_centroids(struct rdb_in *in, struct tdigest *t)
{
    double last = t->head.min, mean;
    for (uint32_t i = 0; i < t->count; i++) {
        if (!rdb_module_take_double(in, &mean) || !isfinite(mean)) return false;
        last = t->centroids[i].mean = mean < last ? last : mean > t->head.max ? t->head.max : mean;
    }
    for (uint32_t i = 0; i < t->count; i++)
        if (!rdb_module_take_double(in, &t->centroids[i].weight)) return false;
    return true;
}

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    struct tdigest *t = tdigest_of(sketch_of(l.value));
    uint64_t capacity, merged, unmerged;
    double compression, weight;
    if (!rdb_module_take_double(in, &compression) || !(compression >= 1 && compression < 0x1p62) ||
        !sketch_loaded(in, begin(t, (uint64_t)compression)) ||
        !rdb_module_take_double(in, &t->head.min) || !rdb_module_take_double(in, &t->head.max) ||
        !rdb_module_take_unsigned(in, &capacity) || !rdb_module_take_unsigned(in, &merged) ||
        !rdb_module_take_unsigned(in, &unmerged) ||
        !rdb_module_take_unsigned(in, &t->head.merges) || !rdb_module_take_double(in, &weight) ||
        !rdb_module_take_double(in, &weight) || merged >= tdigest_capacity(t) ||
        (unmerged != 0 && (unmerged != 1 || merged != 0)) ||
        !sketch_loaded(in, make_room(t, merged + unmerged)))
        return false;
    t->count = (uint32_t)merged;
    if (!load_centroids(in, t)) return false;
    /* Redis does not merge a single value, and so saves it only as the minimum and the maximum. */
    if (unmerged == 1)
        t->centroids[t->count++] = (struct centroid){.mean = t->head.min, .weight = weight};
    t->sketch.has_head = is_sound(t);
    return t->sketch.has_head;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    const struct tdigest *t = tdigest_of(sketch_of(v));
    (void)key;
    settle(t);
    rdb_module_add_double(out, (double)t->head.compression);
    rdb_module_add_double(out, t->head.min);
    rdb_module_add_double(out, t->head.max);
    rdb_module_add_unsigned(out, tdigest_capacity(t));
    rdb_module_add_unsigned(out, t->count);
    rdb_module_add_unsigned(out, 0);
    rdb_module_add_unsigned(out, t->head.merges);
    rdb_module_add_double(out, t->weight);
    rdb_module_add_double(out, 0);
    for (uint32_t i = 0; i < t->count; i++)
        rdb_module_add_double(out, t->centroids[i].mean);
    for (uint32_t i = 0; i < t->count; i++)
        rdb_module_add_double(out, t->centroids[i].weight);
}

const struct rdb_form tdigest_form = {
    .module = "TDIS-TYPE", .load = load, .save = save, .fits = sketch_fits_form};
