#include "engines/sketch/topk.h"

#include <math.h>

#include "engines/sketch/edit.h"
#include "shard/base/compact.h"
#include "shard/base/murmur.h"

#define PRINT_SEED 1919u
/* Limits the total size of the item names, because the header that holds them must fit in one
 * operation. */
#define NAMES_BYTES_MAX (1u << 30)

struct bucket {
    uint32_t print, count;
};

static struct topk *topk_of(const struct sketch *s)
{
    return (struct topk *)(uintptr_t)s;
}

static uint64_t place_of(const struct topk *t, uint32_t row, struct bytes item)
{
    return ((uint64_t)row * t->shape.width + murmur32(item, row) % t->shape.width) *
           sizeof(struct bucket);
}

/* ---- Reading. */

static struct topk_leader *find(const struct topk *t, struct bytes item, uint32_t print)
{
    for (struct topk_leader *l = t->heap + t->shape.k; l-- > t->heap;)
        if (l->print == print && topk_is_taken(l) && bytes_equal(topk_name(l), item)) return l;
    return NULL;
}

const struct topk_leader *topk_find(const struct topk *t, struct bytes item)
{
    return find(t, item, murmur32(item, PRINT_SEED));
}

uint32_t topk_estimate(const struct topk *t, struct bytes item)
{
    uint32_t print = murmur32(item, PRINT_SEED), most = 0;
    uint32_t least = find(t, item, print) != NULL ? t->heap[0].count : 0;
    for (uint32_t row = 0; row < t->shape.depth; row++) {
        const struct bucket *b = (const void *)sketch_at(&t->sketch, 0, place_of(t, row, item));
        if (b->print == print && b->count >= least && b->count > most) most = b->count;
    }
    return most;
}

/* ---- Counting items. */

/* Returns a random number in [0, 1), by SplitMix64. A replay must get the same numbers, so this
 * does not use the shard's generator. */
static double draw(uint64_t *state)
{
    uint64_t z = *state += 0x9e3779b97f4a7c15u;
    z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9u;
    z = (z ^ z >> 27) * 0x94d049bb133111ebu;
    return (double)((z ^ z >> 31) >> 11) * 0x1p-53;
}

/* Applies `tries` decay attempts to a bucket. Each decrements the count with probability
 * decay^count, and one random number gives the length of a whole run of failures. If the count
 * reaches 0, returns the attempts that are left, including the last successful one. Otherwise
 * returns 0. */
static uint32_t wear_down(struct bucket *b, uint32_t tries, double decay, uint64_t *state)
{
    if (decay == 1) { /* Each try succeeds. */
        uint32_t left = tries < b->count ? 0 : tries - b->count + 1;
        b->count = left > 0 ? 0 : b->count - tries;
        return left;
    }
    for (; tries > 0; tries--) {
        double chance = pow(decay, b->count), drawn = draw(state);
        if (drawn >= chance) {
            double failures = tries == 1 ? 1 : floor(log1p(-drawn) / log1p(-chance));
            if (!(failures < tries)) return 0;
            tries -= (uint32_t)failures;
        }
        if (--b->count == 0) return tries;
    }
    return 0;
}

/* A count decays one by one, but practically never when it is so high that an attempt succeeds with
 * a probability below e^-25. That bounds the steps. */
uint64_t topk_steps(const struct topk *t, uint32_t by)
{
    double worn = t->shape.decay == 1 || by <= 1 ? 0 : fmin(by, -25 / log(t->shape.decay));
    return t->shape.depth * (4 + (uint64_t)worn) + t->shape.k / 8;
}

static uint32_t count_in_rows(struct topk *t, struct bytes item, uint32_t print,
                              struct topk_increment inc)
{
    uint64_t state = inc.seed;
    uint32_t most = 0;
    for (uint32_t row = 0; row < t->shape.depth; row++) {
        struct bucket *b = (void *)sketch_touch(&t->sketch, 0, place_of(t, row, item));
        uint32_t by = inc.by;
        if (b->count > 0 && b->print != print) by = wear_down(b, by, t->shape.decay, &state);
        if (b->count == 0) b->print = print;
        if (b->print != print) continue;
        b->count = by < UINT32_MAX - b->count ? b->count + by : UINT32_MAX;
        if (b->count > most) most = b->count;
    }
    return most;
}

/* Sifts a heap entry down. As in Redis, the first swap also happens between equal counts, which
 * determines the item that is expelled next. */
static void sink(struct topk *t, uint32_t at)
{
    struct topk_leader *heap = t->heap, moved = heap[at];
    for (uint32_t start = at, child; (child = 2 * at + 1) < t->shape.k; at = child) {
        child += child + 1 < t->shape.k && heap[child + 1].count < heap[child].count;
        if (heap[child].count > moved.count || (heap[child].count == moved.count && at != start))
            break;
        heap[at] = heap[child];
    }
    heap[at] = moved;
}

static enum rc copy_name(struct topk *t, struct topk_leader *l, struct bytes name)
{
    if (name.len == 0) return RC_OK;
    if (name.len > TOPK_NAME_BYTES_MAX) return RC_TOOBIG;
    if (t->names_bytes > NAMES_BYTES_MAX) return RC_NOMEM;
    l->name = sketch_try_resize(&t->sketch, NULL, 0, name.len);
    if (l->name == NULL) return RC_NOMEM;
    memcpy(l->name, name.data, name.len);
    l->len = (uint32_t)name.len;
    t->names_bytes += name.len;
    return RC_OK;
}

static void drop_name(struct topk *t, const struct topk_leader *l)
{
    t->names_bytes -= l->len;
    if (l->borrowed == 0) sketch_release(&t->sketch, l->name, l->len);
}

enum rc topk_increase(struct topk *t, struct bytes item, struct topk_increment inc,
                      struct arena *scratch, struct bytes *expelled_out)
{
    /* Copy the name first: that can fail, and the changes to the counts cannot be undone. */
    struct topk_leader fresh = {.print = murmur32(item, PRINT_SEED)}, *first = t->heap;
    enum rc rc = copy_name(t, &fresh, item);
    if (rc != RC_OK) return rc;
    fresh.count = count_in_rows(t, item, fresh.print, inc);
    if (fresh.count < first->count) {
        drop_name(t, &fresh);
        return RC_OK;
    }
    struct topk_leader *place = find(t, item, fresh.print);
    if (place == NULL && scratch != NULL && topk_is_taken(first)) {
        *expelled_out = bytes_view(arena_alloc(scratch, first->len + 1), first->len);
        if (first->len > 0) memcpy((void *)(uintptr_t)expelled_out->data, first->name, first->len);
    }
    if (place == NULL) place = first;
    drop_name(t, place);
    *place = fresh;
    sink(t, (uint32_t)(place - first));
    return RC_OK;
}

/* ---- The sketch_kind hooks. */

static enum rc check_shape(const struct topk_shape *s)
{
    if (s->k == 0 || s->width == 0 || s->depth == 0 || !(s->decay > 0 && s->decay <= 1))
        return RC_CORRUPT;
    return s->k > TOPK_K_MAX || s->depth > TOPK_DEPTH_MAX ? RC_TOOBIG : RC_OK;
}

static uint64_t plane_bytes(const struct topk_shape *s)
{
    return (uint64_t)s->width * s->depth * sizeof(struct bucket);
}

static enum rc make_heap(struct topk *t, struct exec *x)
{
    size_t bytes = t->shape.k * sizeof *t->heap;
    if (x != NULL && !edit_has_room(x, t->sketch.bytes + bytes)) return RC_NOMEM;
    t->heap = sketch_try_resize(&t->sketch, NULL, 0, bytes);
    if (t->heap == NULL) return RC_NOMEM;
    memset(t->heap, 0, bytes);
    return RC_OK;
}

static enum rc take_leader(struct topk *t, struct topk_leader *l, struct bytes *in)
{
    struct bytes name;
    if (!bytes_take_into(in, &l->count, sizeof l->count) || !payload_take_text(in, &name))
        return RC_CORRUPT;
    enum rc rc = copy_name(t, l, name);
    l->print = murmur32(name, PRINT_SEED);
    return rc;
}

static enum rc build(struct sketch *s, struct exec *x, uint8_t op, struct bytes in)
{
    struct topk *t = topk_of(s);
    enum rc rc =
        bytes_take_into(&in, &t->shape, sizeof t->shape) ? check_shape(&t->shape) : RC_CORRUPT;
    if (rc == RC_OK) rc = sketch_add_plane(s, x, plane_bytes(&t->shape));
    if (rc == RC_OK) rc = make_heap(t, x);
    for (uint32_t i = 0; rc == RC_OK && op == SKETCH_HEAD && i < t->shape.k; i++)
        rc = take_leader(t, &t->heap[i], &in);
    return rc == RC_OK && in.len > 0 ? RC_CORRUPT : rc;
}

static void add_head(const struct sketch *s, struct buf *out)
{
    const struct topk *t = topk_of(s);
    buf_add(out, &t->shape, sizeof t->shape);
    for (const struct topk_leader *l = t->heap; l < t->heap + t->shape.k; l++) {
        buf_add(out, &l->count, sizeof l->count);
        payload_add_text(out, topk_name(l));
    }
}

static struct sketch_footprint footprint(const struct sketch *s)
{
    const struct topk *t = topk_of(s);
    return (struct sketch_footprint){
        sizeof t->shape + t->shape.k * sizeof *t->heap + t->names_bytes, t->shape.depth};
}

static enum rc perform(struct sketch *s, uint8_t op, struct bytes in)
{
    struct topk_increment inc;
    if (op != SKETCH_ADD || !bytes_take_into(&in, &inc, sizeof inc) || inc.by > TOPK_INCREMENT_MAX)
        return RC_CORRUPT;
    return topk_increase(topk_of(s), in, inc, NULL, NULL);
}

static void clear(struct sketch *s)
{
    struct topk *t = topk_of(s);
    for (uint32_t i = 0; t->heap != NULL && i < t->shape.k; i++)
        drop_name(t, &t->heap[i]);
    sketch_release(s, t->heap, t->shape.k * sizeof *t->heap);
}

/* A fork has its own heap and borrows the names. Like the search for one item, that takes one pass
 * over the heap. */
static bool fork_head(struct sketch *s, const struct sketch *origin, bool is_new)
{
    struct topk *t = topk_of(s);
    const struct topk_leader *from = topk_of(origin)->heap;
    if (is_new) t->heap = sketch_try_resize(s, NULL, 0, t->shape.k * sizeof *t->heap);
    for (uint32_t i = 0; t->heap != NULL && i < t->shape.k; i++) {
        if (is_new) t->heap[i] = from[i];
        if (is_new) t->heap[i].borrowed = i + 1;
        if (t->heap[i].borrowed != 0) t->heap[i].name = from[t->heap[i].borrowed - 1].name;
    }
    return t->heap != NULL;
}

static bool move_block(struct sketch *s, uint64_t number)
{
    struct topk *t = topk_of(s);
    if (number >= t->shape.k) return false;
    if (number == 0) t->heap = mem_move(t->heap, t->shape.k * sizeof *t->heap);
    struct topk_leader *l = &t->heap[number];
    if (l->len > 0 && l->borrowed == 0) l->name = mem_move(l->name, l->len);
    return true;
}

static const char *word(struct wording *w, uint8_t op, struct bytes in)
{
    struct topk_shape shape;
    struct topk_increment inc;
    if (op == SKETCH_ADD && bytes_take_into(&in, &inc, sizeof inc)) {
        wording_add(w, in);
        wording_add_u64(w, inc.by);
        if (!w->to->exact) return "TOPK.INCRBY";
        wording_add(w, BYTES_LIT("SEED"));
        wording_add_u64(w, inc.seed);
        return "TOPK.REPLAY";
    }
    if (op != SKETCH_CREATE || !payload_is(in, &shape, sizeof shape)) return NULL;
    wording_add_u64(w, shape.k);
    wording_add_u64(w, shape.width);
    wording_add_u64(w, shape.depth);
    wording_add_double(w, shape.decay);
    return "TOPK.RESERVE";
}

const struct sketch_kind topk_kind = {.size = sizeof(struct topk),
                                      .build = build,
                                      .add_head = add_head,
                                      .footprint = footprint,
                                      .perform = perform,
                                      .clear = clear,
                                      .fork_head = fork_head,
                                      .move_block = move_block,
                                      .word = word};

/* ---- Redis's RDB format: the heap as it is in memory, then each name followed by a NUL. */

struct stored_leader {
    uint32_t print, len;
    uint64_t pointer;
    uint32_t count, padding;
};

static bool load_leaders(struct rdb_in *in, struct topk *t)
{
    struct bytes text;
    struct stored_leader stored;
    if (!rdb_module_take_text(in, RDB_PASSING, &text) || text.len != t->shape.k * sizeof stored ||
        !sketch_loaded(in, make_heap(t, NULL)))
        return false;
    for (uint32_t i = 0; bytes_take_into(&text, &stored, sizeof stored); i++)
        t->heap[i].count = stored.count;
    for (uint32_t i = 0; i < t->shape.k; i++) {
        if (!rdb_module_take_text(in, RDB_PASSING, &text) || text.len-- == 0 ||
            !sketch_loaded(in, copy_name(t, &t->heap[i], text)))
            return false;
        t->heap[i].print = murmur32(text, PRINT_SEED);
    }
    return true;
}

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    struct sketch *s = sketch_of(l.value);
    struct topk *t = topk_of(s);
    uint64_t k, width, depth;
    double decay;
    if (!rdb_module_take_unsigned(in, &k) || !rdb_module_take_unsigned(in, &width) ||
        !rdb_module_take_unsigned(in, &depth) || !rdb_module_take_double(in, &decay) ||
        (k | width | depth) > UINT32_MAX)
        return false;
    t->shape = (struct topk_shape){(uint32_t)k, (uint32_t)width, (uint32_t)depth, decay};
    s->has_head = sketch_loaded(in, check_shape(&t->shape)) && sketch_load_plane(in, s) &&
                  s->planes[0].bytes == plane_bytes(&t->shape) && load_leaders(in, t);
    return s->has_head;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    const struct topk *t = topk_of(sketch_of(v));
    const struct topk_leader *end = t->heap + t->shape.k;
    struct buf text = {.tag = MEM_EXEC};
    (void)key;
    rdb_module_add_unsigned(out, t->shape.k);
    rdb_module_add_unsigned(out, t->shape.width);
    rdb_module_add_unsigned(out, t->shape.depth);
    rdb_module_add_double(out, t->shape.decay);
    rdb_module_add_own_text(out, sketch_plane(&t->sketch, 0));
    for (const struct topk_leader *l = t->heap; l < end; l++) {
        const struct stored_leader stored = {
            .print = topk_is_taken(l) ? l->print : 0, .len = l->len, .count = l->count};
        buf_add(&text, &stored, sizeof stored);
    }
    rdb_module_add_text(out, buf_bytes(&text));
    for (const struct topk_leader *l = t->heap; l < end; l++) {
        text.len = 0;
        buf_add_bytes(&text, topk_name(l));
        buf_add_byte(&text, 0);
        rdb_module_add_text(out, buf_bytes(&text));
    }
    buf_free(&text);
}

const struct rdb_form topk_form = {
    .module = "TopK-TYPE", .load = load, .save = save, .fits = sketch_fits_form};
