#include "engines/sketch/cuckoo.h"

#include "engines/sketch/defaults.h"
#include "shard/base/murmur.h"
#include "shard/exec/meter.h"

#define NO_PLACE UINT64_MAX
#define FREE_MOVES 32u
#define SMALL_BUCKET 8u

static struct cuckoo *cuckoo_of(const struct sketch *s)
{
    return (struct cuckoo *)(uintptr_t)s;
}

/* ---- Bucket positions. The number of buckets is a power of two, so the low bits of a hash select
 * a bucket in every table. */

struct print {
    uint64_t hash;
    uint8_t byte; /* The fingerprint. Never 0, which marks a free position. */
};

static struct print print_of(struct bytes item)
{
    uint64_t hash = murmur64(item, 0);
    return (struct print){.hash = hash, .byte = (uint8_t)(hash % 255 + 1)};
}

static uint64_t other_hash(struct print p)
{
    return p.hash ^ p.byte * UINT64_C(0x5bd1e995);
}

static uint64_t bucket_start(const struct cuckoo *c, uint32_t table, uint64_t hash)
{
    return (hash & (c->sketch.planes[table].bytes / c->head.bucket_size - 1)) * c->head.bucket_size;
}

static uint64_t find_in_bucket(const struct cuckoo *c, uint32_t table, uint64_t hash, uint8_t byte)
{
    uint64_t start = bucket_start(c, table, hash);
    uint64_t end = start + c->head.bucket_size;
    if (unlikely(c->head.bucket_size > SMALL_BUCKET || c->sketch.fork != NULL)) {
        for (struct bytes run; start < end; start += run.len) {
            run = sketch_run_at(&c->sketch, table, start, end);
            const uint8_t *found = memchr(run.data, byte, run.len);
            if (found != NULL) return start + (uint64_t)(found - run.data);
        }
        return NO_PLACE;
    }
    for (uint64_t at = start; at < end; at++)
        if (*sketch_at(&c->sketch, table, at) == byte) return at;
    return NO_PLACE;
}

static uint64_t count_in_bucket(const struct cuckoo *c, uint32_t table, uint64_t start,
                                uint8_t byte)
{
    uint64_t count = 0, end = start + c->head.bucket_size;
    for (struct bytes run; start < end; start += run.len) {
        run = sketch_run_at(&c->sketch, table, start, end);
        for (size_t i = 0; i < run.len; i++)
            count += run.data[i] == byte;
    }
    return count;
}

/* Replaces the first fingerprint equal to `from` with `to`, in the item's two buckets of one
 * table. */
static bool change_in_table(struct cuckoo *c, uint32_t table, struct print p, uint8_t from,
                            uint8_t to)
{
    uint64_t at = find_in_bucket(c, table, p.hash, from);
    if (at == NO_PLACE) at = find_in_bucket(c, table, other_hash(p), from);
    if (at != NO_PLACE) *sketch_touch(&c->sketch, table, at) = to;
    return at != NO_PLACE;
}

/* Tries change_in_table() on the first `tables` tables, newest first, until it succeeds. */
static bool change(struct cuckoo *c, uint32_t tables, struct print p, uint8_t from, uint8_t to)
{
    while (tables-- > 0)
        if (change_in_table(c, tables, p, from, to)) return true;
    return false;
}

uint64_t cuckoo_count(const struct cuckoo *c, struct bytes item)
{
    struct print p = print_of(item);
    uint64_t count = 0;
    for (uint32_t table = 0; table < c->sketch.planes_count; table++) {
        uint64_t one = bucket_start(c, table, p.hash),
                 other = bucket_start(c, table, other_hash(p));
        count += count_in_bucket(c, table, one, p.byte);
        if (other != one) count += count_in_bucket(c, table, other, p.byte);
    }
    return count;
}

/* ---- changes */

static void swap_with_place(struct cuckoo *c, uint32_t table, struct print *p, uint32_t move)
{
    uint8_t *place = sketch_touch(&c->sketch, table,
                                  bucket_start(c, table, p->hash) + move % c->head.bucket_size);
    uint8_t was = *place;
    *place = p->byte;
    p->byte = was;
}

/* Cuckoo insertion: each displaced fingerprint moves to its other bucket. If the last one finds no
 * free position, all moves are undone. */
static bool push_in(struct cuckoo *c, struct exec *x, uint32_t table, struct print p)
{
    for (uint32_t move = 0; move < c->head.max_moves; move++) {
        /* If the step budget runs out, finish this item anyway. The command then stops before the
         * next item. */
        if (x != NULL && move >= FREE_MOVES &&
            !exec_spend(x, sketch_steps(&c->sketch, 4) + c->head.bucket_size / 2u))
            x = NULL;
        swap_with_place(c, table, &p, move);
        p.hash = other_hash(p);
        uint64_t at = find_in_bucket(c, table, p.hash, 0);
        if (at == NO_PLACE) continue;
        *sketch_touch(&c->sketch, table, at) = p.byte;
        return true;
    }
    for (uint32_t move = c->head.max_moves; move-- > 0;) {
        p.hash = other_hash(p);
        swap_with_place(c, table, &p, move);
    }
    return false;
}

static enum rc add_table(struct cuckoo *c, struct exec *x)
{
    uint32_t count = c->sketch.planes_count;
    uint64_t unit = count == 0 ? c->head.buckets : c->sketch.planes[count - 1].bytes, bytes;
    if (__builtin_mul_overflow(unit, count == 0 ? c->head.bucket_size : c->head.expansion, &bytes))
        return RC_TOOBIG;
    return sketch_add_plane(&c->sketch, x, bytes);
}

enum rc cuckoo_add(struct cuckoo *c, struct exec *x, struct bytes item)
{
    struct print p = print_of(item);
    uint32_t tables = c->sketch.planes_count;
    sketch_will_change(&c->sketch);
    if (!change(c, tables, p, 0, p.byte) && !push_in(c, x, tables - 1, p)) {
        /* The table limit applies only to client requests. An effect from the WAL (x is NULL) was
         * already accepted under the setting of the node that logged it. */
        if (c->head.expansion == 0 || (x != NULL && tables >= filter_defaults.cuckoo_tables_max))
            return RC_NOSPACE;
        enum rc rc = add_table(c, x);
        if (rc != RC_OK) return rc;
        c->head.tables++;
        (void)change_in_table(c, tables, p, 0, p.byte);
    }
    c->head.items++;
    return RC_OK;
}

bool cuckoo_remove(struct cuckoo *c, struct bytes item)
{
    struct print p = print_of(item);
    if (!change(c, c->sketch.planes_count, p, p.byte, 0)) return false;
    c->head.items -= c->head.items > 0;
    c->head.deletes++;
    return true;
}

/* Moves a table's fingerprints into older tables. Returns true if that empties the table. */
static bool move_to_older(struct cuckoo *c, uint32_t table)
{
    const struct plane *plane = &c->sketch.planes[table];
    bool emptied = true;
    for (uint64_t at = 0; at < plane->bytes; at++) {
        struct print p = {.hash = at / c->head.bucket_size, .byte = plane->data[at]};
        if (p.byte == 0) continue;
        if (change(c, table, p, 0, p.byte))
            plane->data[at] = 0;
        else
            emptied = false;
    }
    return emptied;
}

void cuckoo_compact(struct cuckoo *c)
{
    sketch_save_all_early(&c->sketch);
    while (c->head.tables > 1 && move_to_older(c, (uint32_t)c->head.tables - 1)) {
        sketch_drop_last_plane(&c->sketch);
        c->head.tables--;
    }
    c->head.deletes = 0;
}

/* ---- The sketch_kind hooks. */

static uint64_t next_power_of_two(uint64_t n)
{
    return n <= 1 ? n : UINT64_C(2) << (63 - __builtin_clzll(n - 1));
}

static bool is_sound(const struct cuckoo_head *h)
{
    return h->buckets > 0 && h->buckets == next_power_of_two(h->buckets) && h->tables > 0 &&
           h->bucket_size > 0 && h->bucket_size <= UINT8_MAX && h->max_moves > 0 &&
           h->expansion == next_power_of_two(h->expansion) && (h->expansion > 0 || h->tables == 1);
}

static enum rc build(struct sketch *s, struct exec *x, uint8_t op, struct bytes in)
{
    struct cuckoo *c = cuckoo_of(s);
    struct cuckoo_shape shape;
    if (op == SKETCH_CREATE && payload_is(in, &shape, sizeof shape) && shape.bucket_size > 0)
        c->head =
            (struct cuckoo_head){.buckets = next_power_of_two(shape.capacity / shape.bucket_size),
                                 .tables = 1,
                                 .bucket_size = shape.bucket_size,
                                 .max_moves = shape.max_moves,
                                 .expansion = (uint16_t)next_power_of_two(shape.expansion)};
    else if (op != SKETCH_HEAD || !payload_is(in, &c->head, sizeof c->head))
        return RC_CORRUPT;
    enum rc rc = is_sound(&c->head) ? RC_OK : RC_CORRUPT;
    while (rc == RC_OK && s->planes_count < c->head.tables)
        rc = add_table(c, x);
    return rc;
}

static void add_head(const struct sketch *s, struct buf *out)
{
    buf_add(out, &cuckoo_of(s)->head, sizeof(struct cuckoo_head));
}

static struct sketch_footprint footprint(const struct sketch *s)
{
    const struct cuckoo_head *head = &cuckoo_of(s)->head;
    return (struct sketch_footprint){sizeof *head, 2 * (uint64_t)head->max_moves + 1};
}

static enum rc perform(struct sketch *s, uint8_t op, struct bytes in)
{
    if (op == SKETCH_ADD) return cuckoo_add(cuckoo_of(s), NULL, in);
    if (op == SKETCH_REMOVE) return cuckoo_remove(cuckoo_of(s), in) ? RC_OK : RC_CORRUPT;
    if (op != SKETCH_TIDY) return RC_CORRUPT;
    cuckoo_compact(cuckoo_of(s));
    return RC_OK;
}

static const char *word(struct wording *w, uint8_t op, struct bytes in)
{
    struct cuckoo_shape shape;
    if (wording_add_chunk(w, op, in)) return "CF.LOADCHUNK";
    if (op == SKETCH_TIDY) return "CF.COMPACT";
    if (op == SKETCH_ADD || op == SKETCH_REMOVE) {
        wording_add(w, in);
        return op == SKETCH_ADD ? "CF.ADD" : "CF.DEL";
    }
    if (op != SKETCH_CREATE || !payload_is(in, &shape, sizeof shape)) return NULL;
    wording_add_u64(w, shape.capacity);
    wording_add(w, BYTES_LIT("BUCKETSIZE"));
    wording_add_u64(w, shape.bucket_size);
    wording_add(w, BYTES_LIT("MAXITERATIONS"));
    wording_add_u64(w, shape.max_moves);
    wording_add(w, BYTES_LIT("EXPANSION"));
    wording_add_u64(w, shape.expansion);
    return "CF.RESERVE";
}

const struct sketch_kind cuckoo_kind = {.size = sizeof(struct cuckoo),
                                        .build = build,
                                        .add_head = add_head,
                                        .footprint = footprint,
                                        .perform = perform,
                                        .word = word};

/* ---- Redis's RDB format. */

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    enum { TABLES, BUCKETS, ITEMS, DELETES, BUCKET_SIZE, MAX_MOVES, EXPANSION, NUMBERS };
    struct cuckoo *c = cuckoo_of(sketch_of(l.value));
    uint64_t n[NUMBERS], buckets;
    for (uint32_t i = 0; i < NUMBERS; i++)
        if (!rdb_module_take_unsigned(in, &n[i]) || (i >= BUCKET_SIZE && n[i] > UINT16_MAX))
            return false;
    c->head = (struct cuckoo_head){n[ITEMS],
                                   n[BUCKETS],
                                   n[DELETES],
                                   n[TABLES],
                                   (uint16_t)n[BUCKET_SIZE],
                                   (uint16_t)n[MAX_MOVES],
                                   (uint16_t)n[EXPANSION]};
    if (!is_sound(&c->head)) return false;
    for (uint64_t i = 0, expected = n[BUCKETS]; i < n[TABLES]; i++, expected *= n[EXPANSION])
        if (!rdb_module_take_unsigned(in, &buckets) || buckets != expected ||
            buckets > SKETCH_PLANE_BYTES_MAX || !sketch_load_plane(in, &c->sketch) ||
            c->sketch.planes[i].bytes != buckets * n[BUCKET_SIZE])
            return false;
    c->sketch.has_head = true;
    return true;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    const struct cuckoo *c = cuckoo_of(sketch_of(v));
    const struct cuckoo_head *h = &c->head;
    const uint64_t numbers[] = {h->tables,      h->buckets,   h->items,    h->deletes,
                                h->bucket_size, h->max_moves, h->expansion};
    (void)key;
    for (size_t i = 0; i < COUNT_OF(numbers); i++)
        rdb_module_add_unsigned(out, numbers[i]);
    for (uint32_t i = 0; i < c->sketch.planes_count; i++) {
        rdb_module_add_unsigned(out, c->sketch.planes[i].bytes / h->bucket_size);
        rdb_module_add_own_text(out, sketch_plane(&c->sketch, i));
    }
}

const struct rdb_form cuckoo_form = {.module = "MBbloomCF",
                                     .oldest = 4,
                                     .newest = 4,
                                     .written = 4,
                                     .load = load,
                                     .save = save,
                                     .fits = sketch_fits_form};
