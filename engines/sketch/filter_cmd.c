/* The commands of Bloom filters (BF.*) and cuckoo filters (CF.*). Error texts are the same as
 * Redis's, because clients match on them. */
#include <inttypes.h>

#include "engines/sketch/bloom.h"
#include "engines/sketch/commands.h"
#include "engines/sketch/cuckoo.h"
#include "engines/sketch/defaults.h"
#include "engines/sketch/edit.h"
#include "shard/exec/foreign.h"
#include "shard/exec/meter.h"

#define ERR_NOT_FOUND "ERR not found"
#define ERR_EXISTS "ERR item exists"
#define EXPANSION_MAX 32768
#define CHUNK_BYTES (1u << 20)

struct filter_defaults filter_defaults = {.bloom_error = 0.01,
                                          .bloom_capacity = 100,
                                          .bloom_expansion = 2,
                                          .cuckoo_capacity = 1024,
                                          .cuckoo_bucket_size = 2,
                                          .cuckoo_max_moves = 20,
                                          .cuckoo_expansion = 1,
                                          .cuckoo_tables_max = 32};

/* ---- arguments */

static bool take_number(struct exec *x, uint32_t i, int64_t min, int64_t max, const char *what,
                        int64_t *out)
{
    if (i < x->argc && num_parse_i64(x->argv[i], out) && *out >= min && *out <= max) return true;
    reply_errorf(x->reply, "ERR bad %s: give an integer from %lld to %lld", what, (long long)min,
                 (long long)max);
    return false;
}

static bool take_capacity(struct exec *x, uint32_t i, int64_t min, int64_t *out)
{
    return take_number(x, i, min, INT64_C(1) << 40, "capacity", out);
}

static bool take_error_rate(struct exec *x, uint32_t i, struct bloom_shape *shape)
{
    double rate = 0;
    bool ok = i < x->argc && num_parse_double(x->argv[i], &rate) && rate > 0 && rate < 1;
    shape->error = rate;
    return ok || exec_refuse(x, "ERR bad error rate: give a number between 0 and 1, such as 0.01");
}

static bool refuse_option(struct exec *x)
{
    reply_errorf(x->reply, ERR_SYNTAX ": use %s %s", x->spec->name, x->spec->syntax);
    return false;
}

/* The parsed options of a command that inserts items. The filter parameters (`bloom`, `cuckoo`) are
 * used only if the key has to be created. */
struct insertion {
    struct bloom_shape bloom;
    struct cuckoo_shape cuckoo;
    uint32_t first; /* The index in argv of the first item. */
    bool no_create, fixed, expands;
    bool single; /* The reply is not an array. */
    bool if_new; /* For a cuckoo filter: skip an item that appears to be present already. */
};

static struct insertion plain_insertion(void)
{
    const struct filter_defaults *d = &filter_defaults;
    uint32_t least = 2 * d->cuckoo_bucket_size;
    return (struct insertion){
        .bloom = {.error = d->bloom_error,
                  .capacity = d->bloom_capacity,
                  .expansion = d->bloom_expansion},
        .cuckoo = {.capacity = d->cuckoo_capacity > least ? d->cuckoo_capacity : least,
                   .bucket_size = (uint16_t)d->cuckoo_bucket_size,
                   .max_moves = (uint16_t)d->cuckoo_max_moves,
                   .expansion = (uint16_t)d->cuckoo_expansion},
        .first = 2};
}

/* Takes EXPANSION or NONSCALING at *i. */
static bool take_growth(struct exec *x, uint32_t *i, struct insertion *in)
{
    int64_t expansion = 0;
    if (bytes_is(x->argv[*i], "EXPANSION")) {
        if (!take_number(x, ++*i, 0, EXPANSION_MAX, "expansion", &expansion)) return false;
    } else if (!bytes_is(x->argv[*i], "NONSCALING")) {
        return refuse_option(x);
    }
    in->fixed |= expansion == 0;
    in->expands |= expansion > 0;
    in->bloom.expansion = in->fixed ? 0 : (uint32_t)expansion;
    return true;
}

static bool take_insert_options(struct exec *x, enum sketch_type type, struct insertion *in)
{
    uint32_t i = 2;
    for (int64_t capacity; i < x->argc && !bytes_is(x->argv[i], "ITEMS"); i++) {
        if (bytes_is(x->argv[i], "NOCREATE")) {
            in->no_create = true;
        } else if (bytes_is(x->argv[i], "CAPACITY")) {
            if (!take_capacity(x, ++i, type == TYPE_BLOOM ? 1 : 2 * in->cuckoo.bucket_size,
                               &capacity))
                return false;
            in->bloom.capacity = in->cuckoo.capacity = (uint64_t)capacity;
        } else if (type != TYPE_BLOOM) {
            return refuse_option(x);
        } else if (bytes_is(x->argv[i], "ERROR") ? !take_error_rate(x, ++i, &in->bloom)
                                                 : !take_growth(x, &i, in)) {
            return false;
        }
    }
    in->first = i + 1;
    if (in->first >= x->argc) exec_reply_arity(x);
    return in->first < x->argc;
}

/* ---- Charging the command's step budget. */

#define LAYER_STEPS 12u

/* Charges for looking up each item in every layer or table. A Bloom filter with expansion 1 may
 * gain many layers during the command, so those are estimated too. */
static bool afford_items(struct exec *x, enum sketch_type type, const struct sketch *s,
                         uint32_t items, bool adds)
{
    uint64_t planes = s->planes_count;
    if (type == TYPE_CUCKOO)
        return sketch_afford(
            x, items,
            planes * (sketch_steps(s, LAYER_STEPS) + ((const struct cuckoo *)s)->head.bucket_size));
    const struct bloom *b = (const struct bloom *)s;
    const struct bloom_layer *last = &b->layers[b->chain.layers - 1];
    if (adds && b->chain.expansion == 1 && !(b->chain.options & BLOOM_FIXED))
        planes += items / last->capacity / 2;
    return sketch_afford(x, items,
                         sketch_steps(s, LAYER_STEPS) *
                                 (planes < SKETCH_PLANES_MAX ? planes : SKETCH_PLANES_MAX) +
                             2 * (uint64_t)last->hashes);
}

/* ---- Adding items. */

static enum rc add_item(struct edit *e, enum sketch_type type, const struct insertion *in,
                        struct bytes item)
{
    if (type == TYPE_BLOOM) return bloom_add((struct bloom *)e->s, e->x, item);
    if (!in->single && !exec_spend(e->x, 0)) return RC_AGAIN;
    if (in->if_new && cuckoo_count((struct cuckoo *)e->s, item) > 0) return RC_EXISTS;
    return cuckoo_add((struct cuckoo *)e->s, e->x, item);
}

static void reply_added(struct exec *x, enum sketch_type type, const struct insertion *in,
                        enum rc rc)
{
    bool in_cuckoo_array = type == TYPE_CUCKOO && !in->single;
    if (rc == RC_NOSPACE && in_cuckoo_array) reply_i64(x->reply, -1);
    /* Commands imported from Redis include adds that a full filter refused there, so this is not an
     * error. */
    else if (rc == RC_NOSPACE && exec_is_foreign(x))
        reply_bool(x->reply, false);
    else if (rc == RC_NOSPACE)
        reply_error(x->reply,
                    type == TYPE_BLOOM ? "ERR non scaling filter is full" : "ERR Filter is full");
    else if (rc != RC_OK && rc != RC_EXISTS)
        reply_error(x->reply, sketch_error(rc));
    else if (in_cuckoo_array && in->if_new)
        reply_i64(x->reply, rc == RC_OK);
    else
        reply_bool(x->reply, rc == RC_OK);
}

/* An error ends the reply, and later items are not added. A full cuckoo filter may still have room
 * for other items. */
static void insert(struct exec *x, enum sketch_type type, const struct insertion *in,
                   const char *event)
{
    struct edit e;
    if (!edit_open(&e, x, type)) return;
    if (e.s == NULL && in->no_create) {
        reply_error(x->reply, ERR_NOT_FOUND);
        return;
    }
    if (e.s == NULL && !edit_build(&e, SKETCH_CREATE,
                                   type == TYPE_BLOOM ? PAYLOAD(in->bloom) : PAYLOAD(in->cuckoo)))
        return;
    if (!in->single && !afford_items(x, type, e.s, x->argc - in->first, true)) {
        engine_key_put_back(x, &e.key);
        return;
    }
    enum rc *results = arena_alloc(x->scratch, x->argc * sizeof *results), rc = RC_OK;
    uint32_t count = 0;
    for (uint32_t i = in->first; i < x->argc; i++) {
        rc = results[count++] = add_item(&e, type, in, x->argv[i]);
        if (rc == RC_OK) edit_note(&e, SKETCH_ADD, NO_BYTES, x->argv[i]);
        if (rc != RC_OK && rc != RC_EXISTS && (rc != RC_NOSPACE || type == TYPE_BLOOM)) break;
    }
    if (!edit_close(&e, event)) return;
    if (!in->single) reply_array(x->reply, count);
    for (uint32_t i = 0; i < count; i++)
        reply_added(x, type, in, results[i]);
    /* An error for one item in the reply does not count as a failed command. */
    if (!in->single) x->reply->errored = false;
}

static void add_one(struct exec *x, enum sketch_type type, bool if_new, const char *event)
{
    struct insertion in = plain_insertion();
    in.single = true;
    in.if_new = if_new;
    insert(x, type, &in, event);
}

static void add_with_options(struct exec *x, enum sketch_type type, bool if_new, const char *event)
{
    struct insertion in = plain_insertion();
    in.if_new = if_new;
    if (take_insert_options(x, type, &in)) insert(x, type, &in, event);
}

void bf_add(struct exec *x)
{
    add_one(x, TYPE_BLOOM, false, "bf.add");
}

void bf_madd(struct exec *x)
{
    struct insertion in = plain_insertion();
    insert(x, TYPE_BLOOM, &in, "bf.madd");
}

void bf_insert(struct exec *x)
{
    add_with_options(x, TYPE_BLOOM, false, "bf.insert");
}

void cf_add(struct exec *x)
{
    add_one(x, TYPE_CUCKOO, false, "cf.add");
}

void cf_addnx(struct exec *x)
{
    add_one(x, TYPE_CUCKOO, true, "cf.addnx");
}

void cf_insert(struct exec *x)
{
    add_with_options(x, TYPE_CUCKOO, false, "cf.insert");
}

void cf_insertnx(struct exec *x)
{
    add_with_options(x, TYPE_CUCKOO, true, "cf.insertnx");
}

/* ---- Creating filters. */

void bf_reserve(struct exec *x)
{
    struct insertion in = plain_insertion();
    int64_t capacity;
    if (!take_error_rate(x, 2, &in.bloom) || !take_capacity(x, 3, 1, &capacity)) return;
    in.bloom.capacity = (uint64_t)capacity;
    for (uint32_t i = 4; i < x->argc; i++)
        if (!take_growth(x, &i, &in)) return;
    if (in.fixed && in.expands)
        reply_error(x->reply,
                    "ERR Nonscaling filters cannot expand: leave out EXPANSION or NONSCALING");
    else
        edit_create(x, TYPE_BLOOM, PAYLOAD(in.bloom), ERR_EXISTS, "bf.reserve");
}

void cf_reserve(struct exec *x)
{
    const struct cuckoo_shape usual = plain_insertion().cuckoo;
    int64_t capacity, size = usual.bucket_size, moves = usual.max_moves,
                      expansion = usual.expansion;
    for (uint32_t i = 3; i < x->argc; i += 2) {
        struct bytes name = x->argv[i];
        bool ok = bytes_is(name, "BUCKETSIZE")
                      ? take_number(x, i + 1, 1, UINT8_MAX, "BUCKETSIZE", &size)
                  : bytes_is(name, "MAXITERATIONS")
                      ? take_number(x, i + 1, 1, UINT16_MAX, "MAXITERATIONS", &moves)
                  : bytes_is(name, "EXPANSION")
                      ? take_number(x, i + 1, 0, EXPANSION_MAX, "EXPANSION", &expansion)
                      : refuse_option(x);
        if (!ok) return;
    }
    if (!take_capacity(x, 2, 2 * size, &capacity)) return;
    const struct cuckoo_shape shape = {(uint64_t)capacity, (uint16_t)size, (uint16_t)moves,
                                       (uint16_t)expansion};
    edit_create(x, TYPE_CUCKOO, PAYLOAD(shape), ERR_EXISTS, "cf.reserve");
}

/* ---- Membership tests. As in Redis, a key of another type contains no items. */

static void reply_members(struct exec *x, enum sketch_type type, bool single)
{
    const struct sketch *s = sketch_look(x, type);
    if (!single && s != NULL && !afford_items(x, type, s, x->argc - 2, false)) return;
    if (!single) reply_array(x->reply, x->argc - 2);
    for (uint32_t i = 2; i < x->argc; i++)
        reply_bool(x->reply,
                   s != NULL && (type == TYPE_BLOOM
                                     ? bloom_has((const struct bloom *)s, x->argv[i])
                                     : cuckoo_count((const struct cuckoo *)s, x->argv[i]) > 0));
}

void bf_exists(struct exec *x)
{
    reply_members(x, TYPE_BLOOM, true);
}

void bf_mexists(struct exec *x)
{
    reply_members(x, TYPE_BLOOM, false);
}

void cf_exists(struct exec *x)
{
    reply_members(x, TYPE_CUCKOO, true);
}

void cf_mexists(struct exec *x)
{
    reply_members(x, TYPE_CUCKOO, false);
}

void cf_count(struct exec *x)
{
    const struct cuckoo *c = (const struct cuckoo *)sketch_look(x, TYPE_CUCKOO);
    reply_i64(x->reply, c != NULL ? (int64_t)cuckoo_count(c, x->argv[2]) : 0);
}

void bf_card(struct exec *x)
{
    struct sketch *s;
    if (sketch_read(x, x->argv[1], TYPE_BLOOM, &s))
        reply_i64(x->reply, s != NULL ? (int64_t)((const struct bloom *)s)->chain.items : 0);
}

/* ---- Info commands. Sizes are computed as in Redis (arrays plus descriptors), so that the two can
 * be compared. */

static uint64_t planes_bytes(const struct sketch *s, uint64_t more_each)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < s->planes_count; i++)
        bytes += s->planes[i].bytes + more_each;
    return bytes;
}

void bf_info(struct exec *x)
{
    if (x->argc > 3) {
        exec_reply_arity(x);
        return;
    }
    const struct bloom *b =
        (const struct bloom *)sketch_read_existing(x, x->argv[1], TYPE_BLOOM, ERR_NOT_FOUND);
    if (b == NULL) return;
    uint64_t capacity = 0;
    for (uint32_t i = 0; i < b->chain.layers; i++)
        capacity += b->layers[i].capacity;
    const struct {
        const char *option, *name;
        uint64_t value;
    } fields[] = {{"CAPACITY", "Capacity", capacity},
                  {"SIZE", "Size", 32 + planes_bytes(&b->sketch, 64)},
                  {"FILTERS", "Number of filters", b->chain.layers},
                  {"ITEMS", "Number of items inserted", b->chain.items},
                  {"EXPANSION", "Expansion rate", b->chain.expansion}};
    size_t first = 0, end = COUNT_OF(fields);
    while (x->argc == 3 && first < end && !bytes_is(x->argv[2], fields[first].option))
        first++;
    if (first == end) {
        (void)refuse_option(x);
        return;
    }
    bool bare = x->argc == 3 && x->reply->proto == 2;
    if (x->argc == 3) end = first + 1;
    (bare ? reply_array : reply_map)(x->reply, (int64_t)(end - first));
    for (size_t i = first; i < end; i++) {
        if (!bare) reply_status(x->reply, fields[i].name);
        if (i + 1 == COUNT_OF(fields) && (b->chain.options & BLOOM_FIXED))
            reply_null(x->reply);
        else
            reply_i64(x->reply, (int64_t)fields[i].value);
    }
}

void bf_debug(struct exec *x)
{
    const struct bloom *b =
        (const struct bloom *)sketch_read_existing(x, x->argv[1], TYPE_BLOOM, ERR_NOT_FOUND);
    struct buf line = {.tag = MEM_EXEC};
    if (b == NULL) return;
    reply_array(x->reply, 1 + b->chain.layers);
    buf_addf(&line, "size:%" PRIu64, b->chain.items);
    reply_bulk(x->reply, buf_bytes(&line));
    for (const struct bloom_layer *l = b->layers; l < b->layers + b->chain.layers; l++) {
        line.len = 0;
        buf_addf(&line,
                 "bytes:%" PRIu64 " bits:%" PRIu64 " hashes:%u hashwidth:%d capacity:%" PRIu64
                 " size:%" PRIu64 " ratio:%g",
                 l->bytes, l->bits, l->hashes, b->chain.options & BLOOM_WIDE_HASH ? 64 : 32,
                 l->capacity, l->items, l->error);
        reply_bulk(x->reply, buf_bytes(&line));
    }
    buf_free(&line);
}

void cf_info(struct exec *x)
{
    const struct cuckoo *c =
        (const struct cuckoo *)sketch_read_existing(x, x->argv[1], TYPE_CUCKOO, ERR_NOT_FOUND);
    if (c == NULL) return;
    reply_map(x->reply, 8);
    sketch_reply_field(x, "Size", 40 + planes_bytes(&c->sketch, 16));
    sketch_reply_field(x, "Number of buckets", c->head.buckets);
    sketch_reply_field(x, "Number of filters", c->head.tables);
    sketch_reply_field(x, "Number of items inserted", c->head.items);
    sketch_reply_field(x, "Number of items deleted", c->head.deletes);
    sketch_reply_field(x, "Bucket size", c->head.bucket_size);
    sketch_reply_field(x, "Expansion rate", c->head.expansion);
    sketch_reply_field(x, "Max iterations", c->head.max_moves);
}

void cf_debug(struct exec *x)
{
    const struct cuckoo *c =
        (const struct cuckoo *)sketch_read_existing(x, x->argv[1], TYPE_CUCKOO, ERR_NOT_FOUND);
    struct buf line = {.tag = MEM_EXEC};
    if (c == NULL) return;
    const struct cuckoo_head *h = &c->head;
    buf_addf(&line,
             "bktsize:%u buckets:%" PRIu64 " items:%" PRIu64 " deletes:%" PRIu64
             " filters:%u max_iterations:%u expansion:%u",
             h->bucket_size, h->buckets, h->items, h->deletes, (uint32_t)h->tables, h->max_moves,
             h->expansion);
    reply_bulk(x->reply, buf_bytes(&line));
    buf_free(&line);
}

/* ---- Deleting items. */

void cf_del(struct exec *x)
{
    struct edit e;
    if (!edit_open_existing(&e, x, TYPE_CUCKOO, "ERR Not found")) return;
    bool removed = cuckoo_remove((struct cuckoo *)e.s, x->argv[2]);
    if (removed) edit_note(&e, SKETCH_REMOVE, NO_BYTES, x->argv[2]);
    if (edit_close(&e, "cf.del")) reply_bool(x->reply, removed);
}

void cf_compact(struct exec *x)
{
    struct edit e;
    if (!edit_open_existing(&e, x, TYPE_CUCKOO, ERR_NOT_FOUND)) return;
    cuckoo_compact((struct cuckoo *)e.s);
    edit_note(&e, SKETCH_TIDY, NO_BYTES, NO_BYTES);
    if (edit_close(&e, "cf.compact")) reply_ok(x->reply);
}

/* ---- SCANDUMP and LOADCHUNK. Position 1 means the header, and 1 + n the end of the first n bytes
 * of the arrays. */

static void scan_dump(struct exec *x, enum sketch_type type)
{
    int64_t position;
    const struct sketch *s = sketch_read_existing(x, x->argv[1], type, ERR_NOT_FOUND);
    if (s == NULL || !take_number(x, 2, 0, INT64_MAX, "position", &position)) return;
    struct buf head = {.tag = MEM_EXEC};
    if (position == 0) s->kind->add_head(s, &head);
    struct bytes chunk =
        position == 0 ? buf_bytes(&head) : sketch_bytes_at(s, (uint64_t)position - 1);
    if (chunk.len > CHUNK_BYTES) chunk.len = CHUNK_BYTES;
    reply_array(x->reply, 2);
    reply_i64(x->reply, position == 0 ? 1 : chunk.len == 0 ? 0 : position + (int64_t)chunk.len);
    if (chunk.len == 0 && type == TYPE_CUCKOO)
        reply_null(x->reply);
    else
        reply_bulk(x->reply, chunk);
    buf_free(&head);
}

static bool load_piece(struct edit *e, uint64_t position, struct bytes chunk)
{
    uint64_t offset = position - 1 - chunk.len;
    if (e->s == NULL) return exec_refuse(e->x, ERR_NOT_FOUND);
    if (position <= chunk.len || sketch_put_piece(e->s, offset, chunk) != RC_OK)
        return exec_refuse(e->x, "ERR the chunk does not fit the filter: send positions and "
                                 "chunks as SCANDUMP gave them");
    edit_note(e, SKETCH_PIECE, PAYLOAD(offset), chunk);
    return true;
}

static void load_chunk(struct exec *x, enum sketch_type type, const char *event)
{
    struct edit e;
    int64_t position;
    if (!take_number(x, 2, 1, INT64_MAX, "position", &position) || !edit_open(&e, x, type)) return;
    bool ok = position > 1  ? load_piece(&e, (uint64_t)position, x->argv[3])
              : e.s != NULL ? exec_refuse(x, ERR_EXISTS)
                            : edit_build(&e, SKETCH_HEAD, x->argv[3]);
    if (ok && edit_close(&e, event)) reply_ok(x->reply);
}

void bf_scandump(struct exec *x)
{
    scan_dump(x, TYPE_BLOOM);
}

void cf_scandump(struct exec *x)
{
    scan_dump(x, TYPE_CUCKOO);
}

void bf_loadchunk(struct exec *x)
{
    load_chunk(x, TYPE_BLOOM, "bf.loadchunk");
}

void cf_loadchunk(struct exec *x)
{
    load_chunk(x, TYPE_CUCKOO, "cf.loadchunk");
}
