/* VADD, and the parsing of vectors in requests. Error texts are the same as Redis's. */
#include <float.h>
#include <math.h>

#include "engines/vset/commands.h"

#define ERR_VECTOR "ERR invalid vector specification"
#define DEFAULT_M 16
#define DEFAULT_EF 200

static bool check_dim(struct exec *x, int64_t dim)
{
    if (dim <= VSET_DIM_MAX) return true;
    reply_errorf(x->reply, ERR_VECTOR ": at most %u dimensions are supported", VSET_DIM_MAX);
    return false;
}

static bool refuse_dim(struct exec *x, uint32_t got, const struct vset_shape *shape)
{
    reply_errorf(x->reply, "ERR Vector dimension mismatch - got %u but set has %u", got,
                 shape->dim);
    return false;
}

bool vset__arg_vector(struct exec *x, uint32_t *at, struct vset_numbers *out)
{
    if (*at + 2 > x->argc) return exec_refuse(x, ERR_VECTOR);
    struct bytes form = x->argv[*at], arg = x->argv[*at + 1];
    bool is_blob = bytes_is(form, "FP32");
    int64_t count = (int64_t)(arg.len / sizeof(float));
    *at += 2;
    bool valid =
        is_blob ? arg.len % sizeof(float) == 0
                : bytes_is(form, "VALUES") && num_parse_i64(arg, &count) && count <= x->argc - *at;
    if (!valid || count < 1) return exec_refuse(x, ERR_VECTOR);
    if (!check_dim(x, count)) return false;
    float *numbers = arena_alloc(x->scratch, (size_t)count * sizeof *numbers);
    if (is_blob) memcpy(numbers, arg.data, arg.len);
    for (int64_t i = 0; !is_blob && i < count; i++) {
        double number;
        if (!num_parse_double(x->argv[(*at)++], &number)) return exec_refuse(x, ERR_VECTOR);
        numbers[i] = fabs(number) <= (double)FLT_MAX ? (float)number : INFINITY;
    }
    *out = (struct vset_numbers){.at = numbers, .count = (uint32_t)count};
    return true;
}

bool vset__embed(struct exec *x, const struct vset_shape *shape, struct vset_numbers numbers,
                 bool project, struct embedding *out)
{
    if (!project && numbers.count != shape->dim) return refuse_dim(x, numbers.count, shape);
    if (project && numbers.count != shape->input_dim) {
        reply_errorf(
            x->reply,
            "ERR Input dimension mismatch for projection - got %u but projection expects %u",
            numbers.count, shape->input_dim);
        return false;
    }
    return embedding_make(shape, numbers.at, project, x->scratch, out) ||
           exec_refuse(x, ERR_VECTOR ": its numbers and its length must be finite 32-bit floats");
}

struct vadd {
    struct vset_shape shape; /* The shape that the request asks for. */
    struct vset_numbers numbers;
    struct bytes name;
    const struct bytes *attributes; /* If NULL, the element keeps its attributes. */
};

static bool parse_options(struct exec *x, uint32_t first, struct vadd *a)
{
    int64_t m = DEFAULT_M, ef = DEFAULT_EF;
    bool ok = true;
    for (uint32_t i = first; ok && i < x->argc; i++) {
        struct bytes word = x->argv[i];
        bool more = i + 1 < x->argc;
        if (bytes_is(word, "NOQUANT"))
            a->shape.quant = QUANT_F32;
        else if (bytes_is(word, "Q8"))
            a->shape.quant = QUANT_INT8;
        else if (bytes_is(word, "BIN"))
            a->shape.quant = QUANT_BIN;
        else if (more && bytes_is(word, "SETATTR"))
            a->attributes = &x->argv[++i];
        else if (more && bytes_is(word, "EF"))
            ok = exec_arg_range(x, ++i, 1, VSET_EF_MAX, "ERR invalid EF", &ef);
        else if (more && bytes_is(word, "M"))
            ok = exec_arg_range(x, ++i, VSET_M_MIN, VSET_M_MAX, "ERR invalid M", &m);
        /* CAS is ignored, since links are made in the background anyway. */
        else if (!bytes_is(word, "CAS"))
            ok = exec_refuse(x, "ERR invalid option after element");
    }
    a->shape.m = (uint16_t)m;
    a->shape.ef = (uint32_t)ef;
    return ok;
}

static bool parse(struct exec *x, struct vadd *a)
{
    int64_t reduced = 0;
    uint32_t at = 2;
    if (bytes_is(x->argv[at], "REDUCE")) {
        if (!exec_arg_range(x, at + 1, 1, INT64_MAX, ERR_VECTOR, &reduced) ||
            !check_dim(x, reduced))
            return false;
        at += 2;
    }
    if (!vset__arg_vector(x, &at, &a->numbers)) return false;
    if (at == x->argc) {
        exec_reply_arity(x);
        return false;
    }
    a->shape.dim = reduced > 0 ? (uint32_t)reduced : a->numbers.count;
    a->shape.input_dim = reduced > 0 ? a->numbers.count : 0;
    a->name = x->argv[at];
    return parse_options(x, at + 1, a);
}

static bool check_shape(struct exec *x, const struct vadd *a, const struct vset_shape *has)
{
    if (a->shape.quant != has->quant)
        return exec_refuse(x, "ERR asked quantization mismatch with existing vector set");
    if (a->shape.m != has->m)
        return exec_refuse(x, "ERR asked M value mismatch with existing vector set");
    if (a->shape.dim != has->dim || (a->shape.input_dim == 0) != (has->input_dim == 0))
        return refuse_dim(x, a->numbers.count, has);
    return true;
}

void vset__run_vadd(struct exec *x)
{
    struct vadd a = {.shape.quant = QUANT_INT8};
    struct engine_key k;
    struct embedding vector;
    if (!parse(x, &a) || !engine_key_open(x, x->argv[1], &vset_type, &k)) return;
    const struct vset *s = vset_of(k.value);
    const struct vset_shape *shape = s != NULL ? &s->shape : &a.shape;
    if (!check_shape(x, &a, shape)) return;
    if (!vset__embed(x, shape, a.numbers, shape->input_dim != 0, &vector)) return;
    const struct vset_element *old = vset_find(s, a.name);
    struct bytes kept = old != NULL ? vset_attributes(old) : BYTES_LIT("");
    struct buf effect;
    buf_init(&effect, MEM_EXEC);
    vset_effect_shape(&effect, shape);
    vset_effect_put(&effect, shape, a.name, &vector, a.attributes != NULL ? *a.attributes : kept);
    /* Each VADD also indexes one element. Otherwise a fast writer would outrun the index, and
     * searches would have ever more to scan. */
    if (vset__change(x, &k, &effect, "vadd", old == NULL)) vset_index_next(vset_of(k.value));
}
