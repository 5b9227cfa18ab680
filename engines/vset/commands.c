/* The engine, its command table, and the commands that need no search. */
#include "engines/vset/commands.h"

#include "engines/engines.h"
#include "engines/vset/vset.h"
#include "shard/base/xxh3.h"
#include "shard/exec/meter.h"

/* VRANDMEMBER with a negative count needs a limit, since the set does not bound its reply. */
#define REPEATS_MAX 1000000

static const char *const quant_names[] = {
    [QUANT_F32] = "f32", [QUANT_INT8] = "int8", [QUANT_BIN] = "bin"};

bool vset__read(struct exec *x, struct vset **out)
{
    struct engine_value *v;
    if (!engine_key_read(x, x->argv[1], &vset_type, &v)) return false;
    /* A set without elements is still being loaded, so treat it as missing. */
    *out = v != NULL && vset_of(v)->names.count > 0 ? vset_of(v) : NULL;
    return true;
}

bool vset__change(struct exec *x, struct engine_key *k, struct buf *effect, const char *event,
                  bool answer)
{
    bool changed = engine_key_apply(x, k, buf_bytes(effect), event);
    buf_free(effect);
    if (changed) reply_bool(x->reply, answer);
    return changed;
}

void vset__reply_attributes(struct exec *x, const struct vset_element *e)
{
    if (e != NULL && e->attributes != NULL)
        reply_bulk(x->reply, vset_attributes(e));
    else
        reply_null(x->reply);
}

static bool check_argc(struct exec *x, uint32_t max)
{
    if (x->argc > max) exec_reply_arity(x);
    return x->argc <= max;
}

/* ---- Commands on one element. */

/* Opens the key and checks that the element exists. Returns false if it has already replied, with
 * an error or because the element is missing. */
static bool open_element(struct exec *x, struct engine_key *k)
{
    if (!engine_key_open(x, x->argv[1], &vset_type, k)) return false;
    if (vset_find(vset_of(k->value), x->argv[2]) != NULL) return true;
    reply_bool(x->reply, false);
    return false;
}

static void run_vrem(struct exec *x)
{
    struct engine_key k;
    struct buf effect;
    if (!open_element(x, &k)) return;
    if (vset_of(k.value)->names.count == 1) {
        engine_key_delete(x, &k, "vrem");
        reply_bool(x->reply, true);
        return;
    }
    buf_init(&effect, MEM_EXEC);
    vset_effect_remove(&effect, x->argv[2]);
    vset__change(x, &k, &effect, "vrem", true);
}

static void run_vsetattr(struct exec *x)
{
    struct engine_key k;
    struct buf effect;
    if (!open_element(x, &k)) return;
    buf_init(&effect, MEM_EXEC);
    vset_effect_attributes(&effect, x->argv[2], x->argv[3]);
    vset__change(x, &k, &effect, "vsetattr", true);
}

static void run_vgetattr(struct exec *x)
{
    struct vset *s;
    if (vset__read(x, &s)) vset__reply_attributes(x, vset_find(s, x->argv[2]));
}

static void run_vismember(struct exec *x)
{
    struct vset *s;
    if (vset__read(x, &s)) reply_bool(x->reply, vset_find(s, x->argv[2]) != NULL);
}

static void reply_stored(struct reply *r, const struct vset_shape *shape, const struct embedding *v)
{
    reply_array(r, shape->quant == QUANT_INT8 ? 4 : 3);
    reply_status(r, quant_names[shape->quant]);
    reply_bulk(r, bytes_view(v->data, embedding_bytes(shape)));
    reply_double(r, (double)v->norm);
    if (shape->quant == QUANT_INT8) reply_double(r, (double)v->range);
}

static void run_vemb(struct exec *x)
{
    struct vset *s;
    for (uint32_t i = 3; i < x->argc; i++) {
        if (bytes_is(x->argv[i], "RAW")) continue;
        reply_error(x->reply, "ERR invalid option");
        return;
    }
    if (!vset__read(x, &s)) return;
    const struct vset_element *e = vset_find(s, x->argv[2]);
    if (e == NULL) {
        reply_null(x->reply);
    } else if (x->argc > 3) {
        reply_stored(x->reply, &s->shape, &e->vector);
    } else {
        reply_array(x->reply, s->shape.dim);
        for (uint32_t i = 0; i < s->shape.dim; i++)
            reply_double(x->reply, (double)embedding_at(&s->shape, &e->vector, i));
    }
}

/* ---- Commands on the whole set. */

static void run_vcard(struct exec *x)
{
    struct vset *s;
    if (vset__read(x, &s)) reply_i64(x->reply, s != NULL ? (int64_t)s->names.count : 0);
}

static void run_vdim(struct exec *x)
{
    struct vset *s;
    if (!vset__read(x, &s)) return;
    if (s != NULL)
        reply_i64(x->reply, s->shape.dim);
    else
        reply_error(x->reply, "ERR key does not exist");
}

static void run_vinfo(struct exec *x)
{
    struct vset *s;
    if (!vset__read(x, &s)) return;
    if (s == NULL) {
        reply_null_array(x->reply);
        return;
    }
    const struct {
        const char *name;
        uint64_t value;
    } fields[] = {
        {"hnsw-m", s->shape.m},
        {"vector-dim", s->shape.dim},
        {"projection-input-dim", s->shape.input_dim},
        {"size", s->names.count},
        {"max-level", s->index != NULL ? vectors_top_level(s->index) : 0},
        {"attributes-count", s->with_attributes},
        {"vset-uid", (uint32_t)xxh3(x->argv[1])},
        {"hnsw-max-node-uid", s->slots_count},
        {"indexed", s->index != NULL ? vectors_count(s->index) : 0},
    };
    reply_map(x->reply, 1 + COUNT_OF(fields));
    reply_status(x->reply, "quant-type");
    reply_status(x->reply, quant_names[s->shape.quant]);
    for (size_t i = 0; i < COUNT_OF(fields); i++) {
        reply_status(x->reply, fields[i].name);
        reply_i64(x->reply, (int64_t)fields[i].value);
    }
}

/* ---- Commands on several elements. */

static void reply_rank(struct exec *x, const struct vset *s, uint64_t rank)
{
    reply_bulk(x->reply, vset_name(vset_by_rank(s, rank)));
}

/* Adds a rank to a hash set with linear probing. Returns false if it was there. */
static bool add_rank(uint32_t *places, uint64_t size, uint64_t rank)
{
    uint64_t at = (rank * UINT64_C(0x9e3779b97f4a7c15) >> 32) % size;
    for (; places[at] != 0; at = (at + 1) % size)
        if (places[at] == rank + 1) return false;
    places[at] = (uint32_t)rank + 1;
    return true;
}

/* Replies with distinct random elements, by Floyd's sampling: one random number for each
 * element. */
static void reply_distinct(struct exec *x, const struct vset *s, uint64_t wanted)
{
    uint64_t all = s->names.count, count = wanted < all ? wanted : all, size = 2 * count + 1;
    uint32_t *taken =
        memset(arena_alloc(x->scratch, size * sizeof *taken), 0, size * sizeof *taken);
    reply_array(x->reply, (int64_t)count);
    for (uint64_t last = all - count; last < all; last++) {
        uint64_t rank = rng_below(x->rng, last + 1);
        while (!add_rank(taken, size, rank))
            rank = last;
        reply_rank(x, s, rank);
    }
}

static void run_vrandmember(struct exec *x)
{
    struct vset *s;
    int64_t count = -1;
    bool counted = x->argc == 3;
    if (!check_argc(x, 3)) return;
    if (counted &&
        !exec_arg_range(x, 2, INT64_MIN, INT64_MAX, "ERR COUNT value is not an integer", &count))
        return;
    if (!vset__read(x, &s)) return;
    if (s == NULL && counted) {
        reply_array(x->reply, 0);
    } else if (s == NULL) {
        reply_null(x->reply);
    } else if (count >= 0) {
        reply_distinct(x, s, (uint64_t)count);
    } else if (count < -REPEATS_MAX) {
        reply_errorf(x->reply, "ERR COUNT must not be below -%d", REPEATS_MAX);
    } else {
        if (counted) reply_array(x->reply, -count);
        for (; exec_draws_on(x, (uint64_t)-count); count++)
            reply_rank(x, s, rng_below(x->rng, s->names.count));
    }
}

static bool is_bound(struct bytes bound, const char *open_end)
{
    return bytes_is(bound, open_end) ||
           (bound.len > 0 && (bound.data[0] == '[' || bound.data[0] == '('));
}

/* Returns the rank of a range bound: the number of names that sort before a start bound, or up to
 * and including an end bound. */
static uint64_t rank_of_bound(const struct vset *s, struct bytes bound, bool is_end)
{
    if (s == NULL || bound.data[0] == '-') return 0;
    if (bound.data[0] == '+') return s->names.count;
    return bptree_count_keys(&s->names, bytes_view(bound.data + 1, bound.len - 1),
                             (bound.data[0] == '[') == is_end, vset_name);
}

static bool parse_range(struct exec *x, int64_t *limit_out)
{
    if (!check_argc(x, 5)) return false;
    if (!is_bound(x->argv[2], "-"))
        return exec_refuse(x, "ERR invalid start range format: use [name, (name or -");
    if (!is_bound(x->argv[3], "+"))
        return exec_refuse(x, "ERR invalid end range format: use [name, (name or +");
    return x->argc == 4 ||
           exec_arg_range(x, 4, INT64_MIN, INT64_MAX, "ERR invalid COUNT value", limit_out);
}

static void run_vrange(struct exec *x)
{
    struct vset *s;
    int64_t limit = -1;
    if (!parse_range(x, &limit) || !vset__read(x, &s)) return;
    uint64_t first = rank_of_bound(s, x->argv[2], false), end = rank_of_bound(s, x->argv[3], true);
    uint64_t count = end > first ? end - first : 0;
    if (limit >= 0 && (uint64_t)limit < count) count = (uint64_t)limit;
    reply_array(x->reply, (int64_t)count);
    for (uint64_t i = 0; i < count; i++)
        reply_rank(x, s, first + i);
}

// clang-format off
#define OF_VSET(version) .keys = {1, 1, 1}, .spread = SPREAD_KEY, .group = "vector_set", .since = version
#define READS(more) .flags = CMD_READONLY | (more), .key_flags = KEY_RO | KEY_ACCESS
static const struct cmd_spec rows[] = {
    {.name = "VADD", .run = vset__run_vadd, .arity = -5, .flags = CMD_WRITE | CMD_DENYOOM, .key_flags = KEY_RW | KEY_UPDATE, OF_VSET("8.0.0"), .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .traits = TRAIT_ONE_ELEMENT, .complexity = "O(log N), N the elements", .summary = "Adds an element to a vector set, or gives it another vector.",
     .syntax = "key [REDUCE dim] <FP32 blob | VALUES count value [value ...]> element [CAS] [NOQUANT | Q8 | BIN] [EF effort] [SETATTR attributes] [M links]"},
    {.name = "VCARD", .run = run_vcard, .arity = 2, READS(CMD_FAST), OF_VSET("8.0.0"), .preset = PRESET_DATA, .copy = COPIES_LENGTH,
     .complexity = "O(1)", .summary = "Returns the number of elements of a vector set.", .syntax = "key"},
    {.name = "VDIM", .run = run_vdim, .arity = 2, READS(CMD_FAST), OF_VSET("8.0.0"), .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .complexity = "O(1)", .summary = "Returns the dimension of the vectors of a vector set.", .syntax = "key"},
    {.name = "VEMB", .run = run_vemb, .arity = -3, READS(CMD_FAST), OF_VSET("8.0.0"), .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .complexity = "O(log N), N the elements", .summary = "Returns the vector of an element.", .syntax = "key element [RAW]"},
    {.name = "VGETATTR", .run = run_vgetattr, .arity = 3, READS(CMD_FAST), OF_VSET("8.0.0"), .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .complexity = "O(log N), N the elements", .summary = "Returns the JSON attributes of an element.", .syntax = "key element"},
    {.name = "VINFO", .run = run_vinfo, .arity = 2, READS(CMD_FAST), OF_VSET("8.0.0"), .preset = PRESET_DATA,
     .complexity = "O(1)", .summary = "Describes a vector set.", .syntax = "key"},
    {.name = "VISMEMBER", .run = run_vismember, .arity = 3, READS(CMD_FAST), OF_VSET("8.2.0"), .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .complexity = "O(log N), N the elements", .summary = "Tells whether a vector set has an element.", .syntax = "key element"},
    {.name = "VLINKS", .run = vset__run_vlinks, .arity = -3, READS(0), OF_VSET("8.0.0"), .preset = PRESET_DATA,
     .complexity = "O(log N), N the elements", .summary = "Returns the neighbours of an element on each level of the graph.", .syntax = "key element [WITHSCORES]"},
    {.name = "VRANDMEMBER", .run = run_vrandmember, .arity = -2, READS(0), OF_VSET("8.0.0"), .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .complexity = "O(M log N), M the count", .summary = "Returns random elements of a vector set.", .syntax = "key [count]"},
    {.name = "VRANGE", .run = run_vrange, .arity = -4, READS(0), OF_VSET("8.4.0"), .preset = PRESET_DATA,
     .complexity = "O(M log N), M the elements returned", .summary = "Returns elements of a vector set in the order of their names.", .syntax = "key start end [count]"},
    {.name = "VREM", .run = run_vrem, .arity = 3, .flags = CMD_WRITE | CMD_SHRINKS, .key_flags = KEY_RW | KEY_DELETE, OF_VSET("8.0.0"), .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_ELEMENTS,
     .complexity = "O(log N), N the elements", .summary = "Removes an element from a vector set.", .syntax = "key element"},
    {.name = "VSETATTR", .run = run_vsetattr, .arity = 4, .flags = CMD_WRITE | CMD_DENYOOM | CMD_FAST, .key_flags = KEY_RW | KEY_UPDATE, OF_VSET("8.0.0"), .preset = PRESET_DATA, .copy = COPIES_ELEMENTS,
     .traits = TRAIT_ONE_ELEMENT, .complexity = "O(log N), N the elements", .summary = "Sets or removes the JSON attributes of an element.", .syntax = "key element attributes"},
    {.name = "VSIM", .run = vset__run_vsim, .arity = -4, READS(0), .keys = {1, 1, 1}, .spread = SPREAD_JOB, .group = "vector_set", .since = "8.0.0", .preset = PRESET_DATA,
     .complexity = "O(log N), N the elements; O(N) with TRUTH or a filter that few pass", .summary = "Returns the elements that are most similar to a vector or an element.",
     .syntax = "key <ELE element | FP32 blob | VALUES count value [value ...]> [WITHSCORES] [WITHATTRIBS] [COUNT count] [EPSILON distance] "
               "[EF effort] [FILTER expression] [FILTER-EF effort] [TRUTH] [NOTHREAD] [TRACE]"},
};
// clang-format on
static const struct cmd_table cmds = {.rows = rows, .count = COUNT_OF(rows)};

const struct engine vset_engine = {
    .name = "vectorset",
    .id = ENGINE_ID(vset),
    .cmds = &cmds,
    .types = &vset_type,
    .types_count = 1,
};
