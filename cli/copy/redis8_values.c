/* Rewrites suggestions and vector sets as Redis stores them (for_redis8.h). Moon keeps suggestions in a sorted set
 * (engines/search/query/suggest.c), and writes a vector set as its effects (engines/FORMAT.md).
 * engines/vset/foreign.c shows Redis's layout of a vector set. */
#include <ctype.h>
#include <math.h>

#include "cli/backup/store.h"
#include "cli/copy/for_redis8.h"
#include "shard/base/glob.h"
#include "shard/base/utf8.h"
#include "shard/rdb/module.h"
#include "shard/rdb/types.h"

/* ---- Suggestions */

static bool cut_at_zero(struct bytes *member, struct bytes *out)
{
    const uint8_t *zero = member->len > 0 ? memchr(member->data, 0, member->len) : NULL;
    if (zero == NULL) return false;
    *out = bytes_view(member->data, (size_t)(zero - member->data));
    *member = bytes_view(zero + 1, member->len - out->len - 1);
    return true;
}

/* True if `folded` looks like the case-folded form of `text`. This rules out most ordinary sorted
 * sets that the pattern matches. */
static bool is_folded(struct bytes folded, struct bytes text)
{
    size_t same = 0;
    while (same < text.len && same < folded.len && text.data[same] < 128 &&
           folded.data[same] == tolower(text.data[same]))
        same++;
    if (same == text.len) return same == folded.len && same > 0;
    return text.data[same] >= 128 && utf8_is_valid(text) && utf8_is_valid(folded);
}

static bool rewrite_suggestions(struct rdb_in *in, struct buf *out)
{
    struct bytes member, folded, text;
    uint64_t count;
    double score, weight;
    if (!rdb_take_length(in, &count)) return false;
    rdb_module_add_name(out, "trietype0", 1);
    rdb_module_add_unsigned(out, count);
    for (; count > 0; count--) {
        if (!rdb_take_text(in, RDB_KEPT, &member) || !rdb_take_double(in, &score) || score != 0 ||
            !cut_at_zero(&member, &folded) || !cut_at_zero(&member, &text) ||
            member.len < sizeof weight || !is_folded(folded, text))
            return false;
        memcpy(&weight, member.data, sizeof weight);
        rdb_module_add_c_text(out, text);
        rdb_module_add_double(out, weight);
        rdb_module_add_c_text(out,
                              bytes_view(member.data + sizeof weight, member.len - sizeof weight));
    }
    return true;
}

/* ---- Vector sets */

enum { EFFECT_SHAPE = 1, EFFECT_PUT, EFFECT_ATTRIBUTES };
enum { QUANT_F32, QUANT_INT8, QUANT_BIN };
enum { HAS_PROJECTION = 1, HAS_ATTRIBUTES = 2 };
#define DIM_MAX 32768u
#define M_MIN 4u

struct element {
    struct bytes name, attributes, vector;
    uint64_t length_and_range; /* Two floats, packed into one integer. */
};
struct vector_set {
    struct {
        uint32_t dim, input_dim, ef;
        uint16_t m, quant;
    } shape;
    bool has_attributes;
    struct buf effects, elements, rounded;
};

static bool take_bytes(struct rdb_in *in, void *out, size_t len)
{
    struct bytes taken;
    return rdb_take(in, len, &taken) && memcpy(out, taken.data, len) != NULL;
}

static bool take_element(struct rdb_in *in, struct vector_set *s)
{
    uint32_t dim = s->shape.dim, len;
    size_t bytes = s->shape.quant == QUANT_BIN   ? (dim + 63) / 64 * 8
                   : s->shape.quant == QUANT_F32 ? dim * 4
                                                 : dim;
    struct element e;
    if (!rdb_take_u32(in, &len) || !rdb_take(in, len, &e.name) || !rdb_take_u32(in, &len) ||
        !rdb_take(in, len, &e.attributes) || !rdb_take_u64(in, &e.length_and_range) ||
        !rdb_take(in, bytes, &e.vector))
        return false;
    s->has_attributes |= e.attributes.len > 0;
    buf_add(&s->elements, &e, sizeof e);
    return true;
}

/* Skips an attributes effect. In a snapshot, separate attribute effects hold only the links of
 * Moon's own graph. */
static bool skip_links(struct rdb_in *in)
{
    struct bytes text;
    uint32_t len;
    return rdb_take_u32(in, &len) && rdb_take(in, len, &text) && rdb_take_u32(in, &len) &&
           rdb_take(in, len, &text);
}

/* Decodes a vector set's effects, in which each element appears once. Returns false on an effect
 * that this moonctl does not know. */
static bool take_effects(struct vector_set *s)
{
    struct rdb_in in;
    bool ok = true;
    rdb_in_init(&in, buf_bytes(&s->effects));
    for (uint8_t kind; ok && in.at < in.end && rdb_take_byte(&in, &kind);)
        ok = kind == EFFECT_SHAPE        ? take_bytes(&in, &s->shape, sizeof s->shape)
             : kind == EFFECT_ATTRIBUTES ? skip_links(&in)
                                         : kind == EFFECT_PUT && take_element(&in, s);
    rdb_in_free(&in);
    return ok && s->shape.dim > 0 && s->shape.dim <= DIM_MAX && s->shape.input_dim <= DIM_MAX &&
           s->shape.m >= M_MIN;
}

static float float_at(struct bytes vector, size_t i)
{
    float number;
    memcpy(&number, vector.data + i * sizeof number, sizeof number);
    return number;
}

static void add_rounded(struct vector_set *s, struct bytes vector)
{
    int8_t *to = buf_room(&s->rounded, s->shape.dim);
    float largest = 1e-30f;
    for (size_t i = 0; s->shape.quant == QUANT_F32 && i < s->shape.dim; i++)
        largest = fmaxf(largest, fabsf(float_at(vector, i)));
    for (size_t i = 0; i < s->shape.dim; i++)
        to[i] =
            (int8_t)(s->shape.quant == QUANT_F32    ? lrintf(float_at(vector, i) / largest * 127)
                     : s->shape.quant == QUANT_INT8 ? (int8_t)vector.data[i]
                                                    : (vector.data[i / 8] >> i % 8 & 1) * 2 - 1);
    s->rounded.len += s->shape.dim;
}

/* Writes the projection matrix for REDUCE, whose signs are those of a Hadamard matrix. */
static void add_projection(const struct vector_set *s, struct buf *out)
{
    struct buf matrix = {.tag = MEM_CONN};
    float scale = 1 / sqrtf((float)s->shape.input_dim);
    for (uint32_t row = 0; row < s->shape.dim; row++)
        for (uint32_t column = 0; column < s->shape.input_dim; column++)
            buf_add(&matrix, &(float){__builtin_parity(row & column) ? -scale : scale},
                    sizeof scale);
    rdb_module_add_unsigned(out, s->shape.input_dim);
    rdb_module_add_text(out, buf_bytes(&matrix));
    buf_free(&matrix);
}

/* Writes one element and its graph node. The node is its id (from 1), its top level, then for each
 * level the link count, capacity and linked ids, and last the vector's length and range. */
static void add_node(const struct vector_set *s, const struct mutual_graph *g, uint32_t node,
                     struct buf *out)
{
    const struct element *e = (const struct element *)(const void *)s->elements.data + node;
    uint32_t top = mutual_graph_top_level(g, node), numbers = 3;
    rdb_module_add_text(out, e->name);
    if (s->has_attributes) rdb_module_add_text(out, e->attributes);
    rdb_module_add_text(out, e->vector);
    for (uint32_t level = 0; level <= top; level++)
        numbers += 2 + mutual_graph_links(g, node, level)->count;
    rdb_module_add_unsigned(out, numbers);
    rdb_module_add_unsigned(out, node + 1);
    rdb_module_add_unsigned(out, top);
    for (uint32_t level = 0; level <= top; level++) {
        const struct mutual_links *links = mutual_graph_links(g, node, level);
        rdb_module_add_unsigned(out, links->count);
        rdb_module_add_unsigned(out, level == 0 ? 2u * s->shape.m : s->shape.m);
        for (uint32_t i = 0; i < links->count; i++)
            rdb_module_add_unsigned(out, links->link[i].to + 1);
    }
    rdb_module_add_unsigned(out, e->length_and_range);
}

static void add_vector_set(struct vector_set *s, struct buf *out)
{
    uint32_t count = (uint32_t)(s->elements.len / sizeof(struct element));
    EACH_IN (const struct element, e, &s->elements)
        add_rounded(s, e->vector);
    struct mutual_graph *g =
        mutual_graph_build((const int8_t *)s->rounded.data, count, s->shape.dim, s->shape.m);
    rdb_module_add_name(out, "vectorset", 0);
    rdb_module_add_unsigned(out, s->shape.dim);
    rdb_module_add_unsigned(out, count);
    rdb_module_add_unsigned(out, s->shape.quant | (uint32_t)s->shape.m << 8);
    rdb_module_add_unsigned(out, (s->shape.input_dim > 0 ? HAS_PROJECTION : 0) |
                                     (s->has_attributes ? HAS_ATTRIBUTES : 0));
    if (s->shape.input_dim > 0) add_projection(s, out);
    for (uint32_t node = 0; node < count; node++)
        add_node(s, g, node, out);
    mutual_graph_free(g);
}

static bool rewrite_vector_set(struct rdb_in *in, struct buf *out)
{
    struct vector_set s = {
        .effects.tag = MEM_CONN, .elements.tag = MEM_CONN, .rounded.tag = MEM_CONN};
    struct bytes piece;
    uint64_t module;
    bool ok = rdb_take_length(in, &module);
    while (ok && rdb_module_peek(in) == RDB_FIELD_TEXT &&
           (ok = rdb_module_take_text(in, RDB_PASSING, &piece)))
        buf_add_bytes(&s.effects, piece);
    ok = ok && s.effects.len > 0 && take_effects(&s);
    if (ok) add_vector_set(&s, out);
    buf_free(&s.effects);
    buf_free(&s.elements);
    buf_free(&s.rounded);
    return ok;
}

void rewrite_for_redis8(struct snapshot *s, const char *suggestions, struct buf *out)
{
    struct rdb_in in;
    bool is_sorted_set = s->type == RDB_ZSET && suggestions != NULL &&
                         glob_match(bytes_of(suggestions), s->file.key, false);
    if (!is_sorted_set && strcmp(s->module, VECTOR_SET) != 0) return;
    out->len = 0;
    rdb_in_init(&in, s->value);
    if (is_sorted_set ? rewrite_suggestions(&in, out) : rewrite_vector_set(&in, out)) {
        rdb_save_module_end(out);
        s->type = RDB_MODULE;
        s->value = buf_bytes(out);
        memcpy(s->module, is_sorted_set ? "trietype0" : "vectorset", sizeof s->module);
    }
    rdb_in_free(&in);
}
