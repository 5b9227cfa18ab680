/* A count-min sketch and its commands (CMS.*). One plane holds `depth` rows of `width` counters of 32 bits. An item adds to one
 * counter in each row, and its count is the least of them. Hashes are those of Redis. */
#include <math.h>
#include <stdlib.h>

#include "engines/sketch/commands.h"
#include "engines/sketch/edit.h"
#include "shard/base/murmur.h"

#define DEPTH_MAX 10000
#define ROW_STEPS 8u
#define ERR_MISSING "CMS: key does not exist"

struct counts_head { /* This is also the payload of SKETCH_CREATE, with a total of 0. */
    uint64_t width, depth, total;
};

struct counts {
    struct sketch sketch;
    struct counts_head head;
};

static struct counts *counts_of(const struct sketch *s)
{
    return (struct counts *)(uintptr_t)s;
}

static uint32_t *counters_of(const struct counts *c)
{
    return (uint32_t *)(void *)c->sketch.planes[0].data;
}

static uint64_t place_of(const struct counts *c, uint32_t row, struct bytes item)
{
    return row * c->head.width + murmur32(item, row) % c->head.width;
}

static uint32_t estimate(const struct counts *c, struct bytes item)
{
    uint32_t least = UINT32_MAX;
    for (uint32_t row = 0; row < c->head.depth; row++) {
        uint32_t count;
        memcpy(&count, sketch_at(&c->sketch, 0, place_of(c, row, item) * sizeof count),
               sizeof count);
        if (count < least) least = count;
    }
    return least;
}

/* Adds `by` to the item's counters, which saturate at their maximum. Returns the new estimate. */
static uint32_t increase(struct counts *c, struct bytes item, uint64_t by)
{
    uint32_t least = UINT32_MAX;
    for (uint32_t row = 0; row < c->head.depth; row++) {
        uint32_t *count =
            (uint32_t *)(void *)sketch_touch(&c->sketch, 0, place_of(c, row, item) * sizeof *count);
        *count = by < UINT32_MAX - *count ? *count + (uint32_t)by : UINT32_MAX;
        if (*count < least) least = *count;
    }
    c->head.total = by < INT64_MAX - c->head.total ? c->head.total + by : INT64_MAX;
    return least;
}

/* ---- The sketch_kind hooks. */

static enum rc check_head(const struct counts_head *h)
{
    if (h->width == 0 || h->depth == 0 || h->total > INT64_MAX) return RC_CORRUPT;
    return h->width > UINT32_MAX || h->depth > DEPTH_MAX ? RC_TOOBIG : RC_OK;
}

static uint64_t plane_bytes(const struct counts_head *h)
{
    return h->width * h->depth * sizeof(uint32_t);
}

static enum rc build(struct sketch *s, struct exec *x, uint8_t op, struct bytes in)
{
    struct counts_head *h = &counts_of(s)->head;
    (void)op;
    enum rc rc = payload_is(in, h, sizeof *h) ? check_head(h) : RC_CORRUPT;
    return rc == RC_OK ? sketch_add_plane(s, x, plane_bytes(h)) : rc;
}

static void add_head(const struct sketch *s, struct buf *out)
{
    buf_add(out, &counts_of(s)->head, sizeof(struct counts_head));
}

static struct sketch_footprint footprint(const struct sketch *s)
{
    return (struct sketch_footprint){sizeof counts_of(s)->head, counts_of(s)->head.depth};
}

static enum rc perform(struct sketch *s, uint8_t op, struct bytes in)
{
    uint64_t by;
    if (op != SKETCH_ADD || !bytes_take_into(&in, &by, sizeof by)) return RC_CORRUPT;
    (void)increase(counts_of(s), in, by);
    return RC_OK;
}

static const char *word(struct wording *w, uint8_t op, struct bytes in)
{
    struct counts_head head;
    uint64_t by;
    if (op == SKETCH_ADD && bytes_take_into(&in, &by, sizeof by)) {
        wording_add(w, in);
        wording_add_u64(w, by);
        return "CMS.INCRBY";
    }
    if (op != SKETCH_CREATE || !payload_is(in, &head, sizeof head)) return NULL;
    wording_add_u64(w, head.width);
    wording_add_u64(w, head.depth);
    return "CMS.INITBYDIM";
}

const struct sketch_kind counts_kind = {.size = sizeof(struct counts),
                                        .build = build,
                                        .add_head = add_head,
                                        .footprint = footprint,
                                        .perform = perform,
                                        .word = word};

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    struct sketch *s = sketch_of(l.value);
    struct counts_head *h = &counts_of(s)->head;
    s->has_head = rdb_module_take_unsigned(in, &h->width) &&
                  rdb_module_take_unsigned(in, &h->depth) &&
                  rdb_module_take_unsigned(in, &h->total) && sketch_loaded(in, check_head(h)) &&
                  sketch_load_plane(in, s) && s->planes[0].bytes == plane_bytes(h);
    return s->has_head;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    const struct counts *c = counts_of(sketch_of(v));
    (void)key;
    rdb_module_add_unsigned(out, c->head.width);
    rdb_module_add_unsigned(out, c->head.depth);
    rdb_module_add_unsigned(out, c->head.total);
    rdb_module_add_own_text(out, sketch_plane(&c->sketch, 0));
}

const struct rdb_form counts_form = {
    .module = "CMSk-TYPE", .load = load, .save = save, .fits = sketch_fits_form};

/* ---- commands */

static void create(struct exec *x, uint64_t width, uint64_t depth, const char *event)
{
    const struct counts_head head = {.width = width, .depth = depth};
    edit_create(x, TYPE_COUNTS, PAYLOAD(head), "CMS: key already exists", event);
}

void cms_initbydim(struct exec *x)
{
    int64_t width, depth;
    if (exec_arg_range(x, 2, 1, UINT32_MAX, "CMS: invalid width", &width) &&
        exec_arg_range(x, 3, 1, DEPTH_MAX, "CMS: invalid depth", &depth))
        create(x, (uint64_t)width, (uint64_t)depth, "cms.initbydim");
}

void cms_initbyprob(struct exec *x)
{
    double error, probability;
    if (!num_parse_double(x->argv[2], &error) || error <= 2.0 / UINT32_MAX || error >= 1)
        reply_error(x->reply, "CMS: invalid overestimation value");
    else if (!num_parse_double(x->argv[3], &probability) || probability <= 0 || probability >= 1)
        reply_error(x->reply, "CMS: invalid prob value");
    else
        create(x, (uint64_t)ceil(2 / error), (uint64_t)ceil(-log2(probability)), "cms.initbyprob");
}

void cms_incrby(struct exec *x)
{
    struct edit e;
    uint32_t count = (x->argc - 2) / 2;
    int64_t *numbers = arena_alloc(x->scratch, count * sizeof *numbers);
    if (x->argc % 2 != 0) {
        exec_reply_arity(x);
        return;
    }
    if (!edit_open_existing(&e, x, TYPE_COUNTS, ERR_MISSING) ||
        !sketch_afford(x, count, sketch_steps(e.s, ROW_STEPS) * counts_of(e.s)->head.depth) ||
        !sketch_afford_hashes(x, counts_of(e.s)->head.depth))
        return;
    for (uint32_t i = 0; i < count; i++)
        if (!exec_arg_range(x, 3 + 2 * i, INT64_MIN, INT64_MAX, "CMS: Cannot parse number",
                            &numbers[i]) ||
            (numbers[i] < 0 && !exec_refuse(x, "CMS: Number cannot be negative")))
            return;
    for (uint32_t i = 0; i < count; i++) {
        edit_note(&e, SKETCH_ADD, PAYLOAD(numbers[i]), x->argv[2 + 2 * i]);
        numbers[i] = increase(counts_of(e.s), x->argv[2 + 2 * i], (uint64_t)numbers[i]);
    }
    if (!edit_close(&e, "cms.incrby")) return;
    reply_array(x->reply, count);
    for (uint32_t i = 0; i < count; i++) {
        if (numbers[i] < UINT32_MAX)
            reply_i64(x->reply, numbers[i]);
        else
            reply_error(x->reply, "CMS: INCRBY overflow");
    }
    /* An error for one item in the reply does not count as a failed command. */
    x->reply->errored = false;
}

void cms_query(struct exec *x)
{
    const struct sketch *s = sketch_read_existing(x, x->argv[1], TYPE_COUNTS, ERR_MISSING);
    if (s == NULL ||
        !sketch_afford(x, x->argc - 2, sketch_steps(s, ROW_STEPS) * counts_of(s)->head.depth) ||
        !sketch_afford_hashes(x, counts_of(s)->head.depth))
        return;
    reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++)
        reply_i64(x->reply, estimate(counts_of(s), x->argv[i]));
}

void cms_info(struct exec *x)
{
    const struct counts *c =
        counts_of(sketch_read_existing(x, x->argv[1], TYPE_COUNTS, ERR_MISSING));
    if (c == NULL) return;
    reply_map(x->reply, 3);
    sketch_reply_field(x, "width", c->head.width);
    sketch_reply_field(x, "depth", c->head.depth);
    sketch_reply_field(x, "count", c->head.total);
}

/* ---- CMS.MERGE */

struct source {
    const struct counts *counts;
    int64_t weight;
};

static struct source *take_sources(struct exec *x, const struct counts_head *shape,
                                   uint32_t *count_out)
{
    int64_t count;
    if (!exec_arg_range(x, 2, INT64_MIN, INT64_MAX, "CMS: invalid numkeys", &count)) return NULL;
    bool weighs =
        count > 0 && count < (int64_t)x->argc - 3 && bytes_is(x->argv[3 + count], "WEIGHTS");
    if (count <= 0 || count > x->argc || x->argc != (weighs ? 4 + 2 * count : 3 + count)) {
        reply_error(x->reply, count <= 0 ? "CMS: Number of keys must be positive"
                              : weighs   ? "CMS: wrong number of keys/weights"
                                         : "CMS: wrong number of keys");
        return NULL;
    }
    *count_out = (uint32_t)count;
    struct source *sources = arena_alloc(x->scratch, *count_out * sizeof *sources);
    for (uint32_t i = 0; i < *count_out; i++) {
        struct source *s = &sources[i];
        s->weight = 1;
        if (weighs && !exec_arg_range(x, 4 + *count_out + i, INT64_MIN, INT64_MAX,
                                      "CMS: invalid weight value", &s->weight))
            return NULL;
        s->counts = counts_of(sketch_read_existing(x, x->argv[3 + i], TYPE_COUNTS, ERR_MISSING));
        if (s->counts == NULL) return NULL;
        if (s->counts->head.width == shape->width && s->counts->head.depth == shape->depth)
            continue;
        reply_error(x->reply, "CMS: width/depth is not equal");
        return NULL;
    }
    return sources;
}

static bool add_weighted(int64_t *sum, int64_t value, int64_t weight)
{
    return !__builtin_mul_overflow(value, weight, &value) &&
           !__builtin_add_overflow(*sum, value, sum);
}

static int by_address(const void *a, const void *b)
{
    uintptr_t left = (uintptr_t)((const struct source *)a)->counts,
              right = (uintptr_t)((const struct source *)b)->counts;
    return (left > right) - (left < right);
}

/* Merges repeated keys by adding their weights. Returns false if that overflows. */
static bool join_repeated(struct source *sources, uint32_t *count)
{
    struct source *last = sources;
    qsort(sources, *count, sizeof *sources, by_address);
    for (uint32_t i = 1; i < *count; i++) {
        if (sources[i].counts != last->counts)
            *++last = sources[i];
        else if (!add_weighted(&last->weight, 1, sources[i].weight))
            return false;
    }
    *count = (uint32_t)(last - sources) + 1;
    return true;
}

/* Returns false if a sum does not fit its counter. */
static bool sum_up(struct counts *to, const struct source *sources, uint32_t count)
{
    int64_t total = 0;
    for (uint64_t at = 0; at < to->head.width * to->head.depth; at++) {
        int64_t sum = 0;
        for (uint32_t i = 0; i < count; i++)
            if (!add_weighted(&sum, counters_of(sources[i].counts)[at], sources[i].weight))
                return false;
        if (sum < 0 || sum > UINT32_MAX) return false;
        counters_of(to)[at] = (uint32_t)sum;
    }
    for (uint32_t i = 0; i < count; i++)
        if (!add_weighted(&total, (int64_t)sources[i].counts->head.total, sources[i].weight))
            return false;
    to->head.total = (uint64_t)total;
    return total >= 0;
}

void cms_merge(struct exec *x)
{
    struct edit e;
    uint32_t count;
    const struct counts *old =
        counts_of(sketch_read_existing(x, x->argv[1], TYPE_COUNTS, ERR_MISSING));
    struct source *sources = old != NULL ? take_sources(x, &old->head, &count) : NULL;
    if (sources == NULL) return;
    struct sketch *fresh = sketch_new(&counts_kind);
    enum rc rc = build(fresh, NULL, SKETCH_HEAD, PAYLOAD(old->head));
    if (rc != RC_OK)
        reply_error(x->reply, sketch_error(rc));
    else if (!join_repeated(sources, &count) || !sum_up(counts_of(fresh), sources, count))
        reply_error(x->reply, "CMS: MERGE overflow");
    else if (edit_open(&e, x, TYPE_COUNTS)) {
        edit_replace(&e, fresh, "cms.merge");
        return;
    }
    sketch_free(fresh);
}
