/* Vector sets in Redis's RDB files. Their vectors have the same encoding as Moon's. The graph links
 * are skipped and rebuilt.
 *
 *   dim | count | quantization and M | flags | [input dim | matrix] |
 *   for each element: name | [attributes] | vector | count | numbers
 *
 * An element's last number holds the bits of two floats: the quantization range in the high half,
 * and the vector's length in the low half. */
#include <math.h>

#include "engines/vset/effects.h"

enum { HAS_PROJECTION = 1, HAS_ATTRIBUTES = 2 };
#define DEFAULT_M 16u
#define DEFAULT_EF 200u

/* Moon does not store a projection matrix. It only checks that the saved one is the fixed
 * Hadamard-based matrix that Redis generates, and refuses any other. */
static bool load_projection(struct rdb_in *in, struct vset_shape *shape)
{
    uint64_t input_dim;
    struct bytes matrix;
    if (!rdb_module_take_unsigned(in, &input_dim) || input_dim == 0 || input_dim > VSET_DIM_MAX ||
        !rdb_module_take_text(in, RDB_PASSING, &matrix) ||
        matrix.len != input_dim * shape->dim * sizeof(float))
        return false;
    shape->input_dim = (uint32_t)input_dim;
    float scale = 1 / sqrtf((float)input_dim), number;
    for (size_t i = 0; i < matrix.len / sizeof number; i++) {
        memcpy(&number, matrix.data + i * sizeof number, sizeof number);
        float wanted = __builtin_parityll(i / input_dim & i % input_dim) ? -scale : scale;
        if (!(fabsf(number - wanted) < scale / 1000))
            return rdb_fail(
                in, RC_UNSUPPORTED,
                "a vector set whose REDUCE has a random matrix: add its elements again");
    }
    return true;
}

static bool load_shape(struct rdb_in *in, struct vset_shape *shape, uint64_t *count,
                       uint64_t *flags)
{
    uint64_t dim, settings;
    if (!rdb_module_take_unsigned(in, &dim) || !rdb_module_take_unsigned(in, count) ||
        !rdb_module_take_unsigned(in, &settings) || !rdb_module_take_unsigned(in, flags) ||
        dim == 0)
        return false;
    if (dim > VSET_DIM_MAX)
        return rdb_fail(in, RC_UNSUPPORTED, "a vector set of more than %u dimensions",
                        VSET_DIM_MAX);
    uint16_t m = (uint16_t)(settings >> 8);
    *shape =
        (struct vset_shape){(uint32_t)dim, 0, DEFAULT_EF, m != 0 ? m : DEFAULT_M, settings & 0xff};
    return shape->quant <= QUANT_BIN && (!(*flags & HAS_PROJECTION) || load_projection(in, shape));
}

static bool load_vector(struct rdb_in *in, const struct vset_shape *shape, struct buf *data,
                        struct embedding *out)
{
    struct bytes vector;
    uint64_t count, last = 0;
    if (!rdb_module_take_text(in, RDB_PASSING, &vector) || vector.len != embedding_bytes(shape))
        return false;
    data->len = 0;
    buf_add_bytes(data, vector);
    if (!rdb_module_take_unsigned(in, &count)) return false;
    for (; count > 0; count--)
        if (!rdb_module_take_unsigned(in, &last)) return false;
    uint32_t bits[] = {(uint32_t)last, (uint32_t)(last >> 32)};
    *out = (struct embedding){.data = data->data};
    memcpy(&out->norm, &bits[0], sizeof out->norm);
    memcpy(&out->range, &bits[1], sizeof out->range);
    if (out->norm == 0) out->norm = 1;
    /* Without int8, Redis saves an uninitialized range. */
    if (shape->quant != QUANT_INT8) out->range = 1;
    if (out->range > 1) out->range = 1; /* Rounding can make the range exceed 1. */
    float *numbers = (void *)data->data;
    for (uint32_t i = 0; shape->quant == QUANT_F32 && i < shape->dim; i++)
        if (fabsf(numbers[i]) > 1) numbers[i] = copysignf(1, numbers[i]);
    return true;
}

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    struct buf effect = {.tag = MEM_EXEC}, data = {.tag = MEM_EXEC};
    struct vset_shape shape;
    uint64_t count, flags;
    if (!load_shape(in, &shape, &count, &flags)) return false;
    vset_effect_shape(&effect, &shape);
    enum rc rc = vset_type.apply(l.value, buf_bytes(&effect));
    for (; rc == RC_OK && count > 0; count--) {
        struct bytes name, attributes = BYTES_LIT("");
        struct embedding vector;
        rc = RC_CORRUPT;
        if (!rdb_module_take_text(in, RDB_KEPT, &name) ||
            ((flags & HAS_ATTRIBUTES) && !rdb_module_take_text(in, RDB_VALUE, &attributes)) ||
            !load_vector(in, &shape, &data, &vector))
            break;
        effect.len = 0;
        vset_effect_put(&effect, &shape, name, &vector, attributes);
        rc = vset_type.apply(l.value, buf_bytes(&effect));
    }
    buf_free(&effect);
    buf_free(&data);
    return rc == RC_NOMEM ? rdb_fail(in, rc, "no memory for a value") : rc == RC_OK;
}

const struct rdb_form vset_form = {.module = "vectorset", .load = load};
