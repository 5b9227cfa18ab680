#include "engines/sketch/bloom.h"

#include <math.h>

#include "shard/base/compact.h"
#include "shard/base/murmur.h"

#define LN2 0.693147180559945
#define LN2_SQUARED 0.480453013918201
/* A limit on the number of hash functions. The smallest error rate that a double can hold needs
 * 1075. */
#define HASHES_MAX 1100u
#define FIRST_FORM_WITH_OPTIONS 2u
#define FIRST_FORM_WITH_EXPANSION 4u

static struct bloom *bloom_of(const struct sketch *s)
{
    return (struct bloom *)(uintptr_t)s;
}

/* ---- Items. Double hashing: an item's i-th bit position is first + i * step. */

struct probe {
    uint64_t first, step;
};

static struct probe probe_of(const struct bloom *b, struct bytes item)
{
    if (b->chain.options & BLOOM_WIDE_HASH) {
        uint64_t first = murmur64(item, 0xc6a4a7935bd1e995u);
        return (struct probe){first, murmur64(item, first)};
    }
    uint32_t first = murmur32(item, 0x9747b28cu);
    return (struct probe){first, murmur32(item, first)};
}

static uint64_t bits_of(const struct bloom_layer *l)
{
    return l->log2_bits > 0 ? UINT64_C(1) << l->log2_bits : l->bits;
}

static bool has_probe(const struct bloom *b, struct probe p)
{
    for (uint32_t layer = b->chain.layers; layer-- > 0;) {
        uint64_t bits = bits_of(&b->layers[layer]), hash = p.first;
        uint32_t left = b->layers[layer].hashes;
        for (; left > 0 && (*sketch_at(&b->sketch, layer, hash % bits / 8) >> hash % bits % 8 & 1);
             left--)
            hash += p.step;
        if (left == 0) return true;
    }
    return false;
}

bool bloom_has(const struct bloom *b, struct bytes item)
{
    return has_probe(b, probe_of(b, item));
}

/* ---- layers */

static bool is_sound(const struct bloom_layer *l)
{
    return l->error > 0 && l->error < 1 && l->hashes > 0 && l->hashes <= HASHES_MAX &&
           l->capacity > 0 && l->log2_bits < 63 && bits_of(l) > 0 &&
           (bits_of(l) - 1) / 8 < l->bytes;
}

/* Appends the descriptor of one more layer. The layer's bit array (plane) is added separately, so
 * `clear` uses chain.layers, not the number of planes, to free the descriptors. */
static enum rc append_layer(struct bloom *b, const struct bloom_layer *l)
{
    size_t bytes = b->chain.layers * sizeof *l;
    struct bloom_layer *layers = sketch_try_resize(&b->sketch, b->layers, bytes, bytes + sizeof *l);
    if (layers == NULL) return RC_NOMEM;
    b->layers = layers;
    layers[b->chain.layers++] = *l;
    return RC_OK;
}

static enum rc add_layer(struct bloom *b, struct exec *x, const struct bloom_layer *l)
{
    if (!is_sound(l)) return RC_CORRUPT;
    enum rc rc = sketch_add_plane(&b->sketch, x, l->bytes);
    if (rc != RC_OK) return rc;
    rc = append_layer(b, l);
    if (rc != RC_OK && b->sketch.has_head) sketch_drop_last_plane(&b->sketch);
    return rc;
}

static enum rc add_sized_layer(struct bloom *b, struct exec *x, double capacity, double error)
{
    double bits_per_item = -log(error) / LN2_SQUARED,
           bits = fmax(floor(capacity * bits_per_item), 1);
    if (error <= 0 || capacity > 0x1p62 || bits > 8.0 * SKETCH_PLANE_BYTES_MAX) return RC_TOOBIG;
    uint64_t words = ((uint64_t)bits + 63) / 64;
    const struct bloom_layer layer = {.bytes = words * 8,
                                      .bits = words * 64,
                                      .error = error,
                                      .bits_per_item = bits_per_item,
                                      .hashes = (uint32_t)ceil(LN2 * bits_per_item),
                                      .capacity = (uint64_t)capacity};
    return add_layer(b, x, &layer);
}

enum rc bloom_add(struct bloom *b, struct exec *x, struct bytes item)
{
    struct probe p = probe_of(b, item);
    if (has_probe(b, p)) return RC_EXISTS;
    sketch_will_change(&b->sketch);
    const struct bloom_layer *full = &b->layers[b->chain.layers - 1];
    if (full->items >= full->capacity) {
        if (b->chain.options & BLOOM_FIXED) return RC_NOSPACE;
        enum rc rc =
            add_sized_layer(b, x, (double)full->capacity * b->chain.expansion, full->error / 2);
        if (rc != RC_OK) return rc;
    }
    uint32_t last = b->chain.layers - 1;
    uint64_t bits = bits_of(&b->layers[last]);
    for (uint32_t left = b->layers[last].hashes; left > 0; left--, p.first += p.step)
        *sketch_touch(&b->sketch, last, p.first % bits / 8) |= (uint8_t)(1u << p.first % bits % 8);
    b->layers[last].items++;
    b->chain.items++;
    return RC_OK;
}

/* ---- The sketch_kind hooks. */

static bool begin_chain(struct bloom *b, struct bloom_chain chain)
{
    b->chain = chain;
    b->chain.layers = 0;
    return chain.layers > 0 && (chain.expansion > 0 || (chain.options & BLOOM_FIXED));
}

/* The layers of a filter that grows have half, a quarter, an eighth … of its error rate, which add up to that rate. */
static enum rc create(struct bloom *b, struct exec *x, struct bytes in)
{
    struct bloom_shape shape;
    if (!payload_is(in, &shape, sizeof shape) || !(shape.error > 0 && shape.error < 1))
        return RC_CORRUPT;
    bool grows = shape.expansion > 0;
    b->chain = (struct bloom_chain){.options = BLOOM_EXACT_BITS | BLOOM_WIDE_HASH |
                                               (grows ? 0 : BLOOM_FIXED),
                                    .expansion = grows ? shape.expansion : 2};
    return add_sized_layer(b, x, (double)shape.capacity, grows ? shape.error / 2 : shape.error);
}

static enum rc build(struct sketch *s, struct exec *x, uint8_t op, struct bytes in)
{
    struct bloom_chain chain;
    struct bloom_layer layer;
    if (op == SKETCH_CREATE) return create(bloom_of(s), x, in);
    if (!bytes_take_into(&in, &chain, sizeof chain) || in.len != chain.layers * sizeof layer ||
        !begin_chain(bloom_of(s), chain))
        return RC_CORRUPT;
    enum rc rc = RC_OK;
    while (rc == RC_OK && bytes_take_into(&in, &layer, sizeof layer))
        rc = add_layer(bloom_of(s), x, &layer);
    return rc;
}

static void add_head(const struct sketch *s, struct buf *out)
{
    const struct bloom *b = bloom_of(s);
    buf_add(out, &b->chain, sizeof b->chain);
    buf_add(out, b->layers, b->chain.layers * sizeof *b->layers);
}

static struct sketch_footprint footprint(const struct sketch *s)
{
    const struct bloom *b = bloom_of(s);
    return (struct sketch_footprint){sizeof b->chain + b->chain.layers * sizeof *b->layers,
                                     b->layers[b->chain.layers - 1].hashes};
}

static enum rc perform(struct sketch *s, uint8_t op, struct bytes in)
{
    enum rc rc = op == SKETCH_ADD ? bloom_add(bloom_of(s), NULL, in) : RC_CORRUPT;
    return rc == RC_EXISTS ? RC_OK : rc;
}

static void clear(struct sketch *s)
{
    sketch_release(s, bloom_of(s)->layers, bloom_of(s)->chain.layers * sizeof(struct bloom_layer));
}

static bool move_block(struct sketch *s, uint64_t number)
{
    struct bloom *b = bloom_of(s);
    (void)number;
    if (b->layers != NULL) b->layers = mem_move(b->layers, b->chain.layers * sizeof *b->layers);
    return false;
}

static const char *word(struct wording *w, uint8_t op, struct bytes in)
{
    struct bloom_shape shape;
    if (wording_add_chunk(w, op, in)) return "BF.LOADCHUNK";
    if (op == SKETCH_ADD) {
        wording_add(w, in);
        return "BF.ADD";
    }
    if (op != SKETCH_CREATE || !payload_is(in, &shape, sizeof shape)) return NULL;
    wording_add_double(w, shape.error);
    wording_add_u64(w, shape.capacity);
    wording_add(w, bytes_of(shape.expansion > 0 ? "EXPANSION" : "NONSCALING"));
    if (shape.expansion > 0) wording_add_u64(w, shape.expansion);
    return "BF.RESERVE";
}

static bool fork_head(struct sketch *s, const struct sketch *origin, bool is_new)
{
    struct bloom *b = (struct bloom *)s;
    size_t bytes = b->chain.layers * sizeof *b->layers;
    if (!is_new) return true;
    b->layers = sketch_try_resize(s, NULL, 0, bytes);
    if (b->layers != NULL) memcpy(b->layers, ((const struct bloom *)origin)->layers, bytes);
    return b->layers != NULL;
}

const struct sketch_kind bloom_kind = {.size = sizeof(struct bloom),
                                       .build = build,
                                       .add_head = add_head,
                                       .footprint = footprint,
                                       .perform = perform,
                                       .clear = clear,
                                       .fork_head = fork_head,
                                       .move_block = move_block,
                                       .word = word};

/* ---- Redis's RDB format. */

static bool load_layer(struct rdb_in *in, struct bloom *b)
{
    uint64_t capacity, hashes, bits, log2_bits, items;
    double error, bits_per_item;
    if (!rdb_module_take_unsigned(in, &capacity) || !rdb_module_take_double(in, &error) ||
        !rdb_module_take_unsigned(in, &hashes) || !rdb_module_take_double(in, &bits_per_item) ||
        !rdb_module_take_unsigned(in, &bits) || !rdb_module_take_unsigned(in, &log2_bits) ||
        !sketch_load_plane(in, &b->sketch) || !rdb_module_take_unsigned(in, &items) ||
        hashes > UINT32_MAX || log2_bits > UINT8_MAX)
        return false;
    const struct bloom_layer layer = {.bytes = b->sketch.planes[b->chain.layers].bytes,
                                      .bits = bits,
                                      .items = items,
                                      .error = error,
                                      .bits_per_item = bits_per_item,
                                      .hashes = (uint32_t)hashes,
                                      .capacity = capacity,
                                      .log2_bits = (uint8_t)log2_bits};
    return is_sound(&layer) && sketch_loaded(in, append_layer(b, &layer));
}

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    struct bloom *b = bloom_of(sketch_of(l.value));
    uint64_t items, layers, options = 0, expansion = 2;
    if (!rdb_module_take_unsigned(in, &items) || !rdb_module_take_unsigned(in, &layers) ||
        (l.version >= FIRST_FORM_WITH_OPTIONS && !rdb_module_take_unsigned(in, &options)) ||
        (l.version >= FIRST_FORM_WITH_EXPANSION && !rdb_module_take_unsigned(in, &expansion)) ||
        (layers | options | expansion) > UINT32_MAX ||
        !begin_chain(b, (struct bloom_chain){items, (uint32_t)layers, (uint32_t)options,
                                             (uint32_t)expansion}))
        return false;
    while (b->chain.layers < layers)
        if (!load_layer(in, b)) return false;
    b->sketch.has_head = true;
    return true;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    const struct bloom *b = bloom_of(sketch_of(v));
    (void)key;
    rdb_module_add_unsigned(out, b->chain.items);
    rdb_module_add_unsigned(out, b->chain.layers);
    rdb_module_add_unsigned(out, b->chain.options);
    rdb_module_add_unsigned(out, b->chain.expansion);
    for (uint32_t i = 0; i < b->chain.layers; i++) {
        const struct bloom_layer *l = &b->layers[i];
        rdb_module_add_unsigned(out, l->capacity);
        rdb_module_add_double(out, l->error);
        rdb_module_add_unsigned(out, l->hashes);
        rdb_module_add_double(out, l->bits_per_item);
        rdb_module_add_unsigned(out, l->bits);
        rdb_module_add_unsigned(out, l->log2_bits);
        rdb_module_add_own_text(out, sketch_plane(&b->sketch, i));
        rdb_module_add_unsigned(out, l->items);
    }
}

const struct rdb_form bloom_form = {.module = "MBbloom--",
                                    .oldest = 1,
                                    .newest = 4,
                                    .written = 4,
                                    .load = load,
                                    .save = save,
                                    .fits = sketch_fits_form};
