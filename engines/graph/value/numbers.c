/* engines/graph/value/numbers.c: mathematical and random functions. */
#include "engines/graph/value/value_priv.h"

#include <math.h>

#include "engines/graph/store/ids.h"
#include "shard/base/rng.h"

#define OF_FLOAT(name, formula)                                                                    \
    GFUNCTION(name)                                                                                \
    {                                                                                              \
        double x = gv_double(args[0]);                                                             \
        return result(out, gv_float(formula));                                                     \
    }
OF_FLOAT(fn_sqrt, sqrt(x))
OF_FLOAT(fn_exp, exp(x))
OF_FLOAT(fn_log, log(x))
OF_FLOAT(fn_log10, log10(x))
OF_FLOAT(fn_sin, sin(x))
OF_FLOAT(fn_cos, cos(x))
OF_FLOAT(fn_tan, tan(x))
OF_FLOAT(fn_asin, asin(x))
OF_FLOAT(fn_acos, acos(x))
OF_FLOAT(fn_atan, atan(x))
OF_FLOAT(fn_ceil, ceil(x))
OF_FLOAT(fn_floor, floor(x))
OF_FLOAT(fn_cot, 1 / tan(x))
OF_FLOAT(fn_degrees, (x * 180) / M_PI)
OF_FLOAT(fn_radians, x / 180 * M_PI)
OF_FLOAT(fn_haversin, (1 - cos(x)) / 2)

GFUNCTION(fn_abs)
{
    if (args[0].type == GV_FLOAT) return result(out, gv_float(fabs(args[0].f)));
    return args[0].i < 0 ? gv_negate(c, args[0], out) : result(out, args[0]);
}

GFUNCTION(fn_sign)
{
    return result(out, gv_int(ORDER_OF(gv_double(args[0]), 0)));
}

/* Halves are rounded away from zero. */
GFUNCTION(fn_round)
{
    double x = gv_double(args[0]), scale = count > 1 ? pow(10, (double)args[1].i) : 1;
    if (scale == 0) return result(out, gv_float(0));
    return result(out, gv_float(fabs(x * scale) < 0x1p52 ? round(x * scale) / scale : x));
}

GFUNCTION(fn_atan2)
{
    return result(out, gv_float(atan2(gv_double(args[0]), gv_double(args[1]))));
}

GFUNCTION(fn_pow)
{
    return gv_operate(c, GV_POWER, args[0], args[1], out);
}

GFUNCTION(fn_is_nan)
{
    return result(out, gv_bool(isnan(gv_double(args[0]))));
}

GFUNCTION(fn_e)
{
    return result(out, gv_float(M_E));
}

GFUNCTION(fn_pi)
{
    return result(out, gv_float(M_PI));
}

GFUNCTION(fn_rand)
{
    struct rng rng;
    rng_seed(&rng, c->random);
    c->random = rng_next(&rng);
    return result(out, gv_float((double)(rng_next(&rng) >> 11) * 0x1p-53));
}

/* The random bytes come from the kernel, because applications use UUIDs as keys that must not
 * collide or be guessed. */
GFUNCTION(fn_random_uuid)
{
    uint8_t text[36];
    graph_draw_uuid(c->txn, text, sizeof text);
    text[14] = 4;                  /* The UUID's version. */
    text[19] = (text[19] & 3) | 8; /* The UUID's variant. */
    for (size_t i = 0; i < sizeof text; i++)
        text[i] = (uint8_t)"0123456789abcdef"[text[i] & 15];
    text[8] = text[13] = text[18] = text[23] = '-';
    return gctx_work(c, 30) && gv__make(c, GV_STRING, bytes_view(text, sizeof text), out);
}

const struct gfunction gv__number_functions[] = {
    {"abs", 1, 1, {GV_NUMBER}, GV_NUMBER, .run = fn_abs},
    {"sign", 1, 1, {GV_NUMBER}, T_INT, .run = fn_sign},
    {"round", 1, 2, {GV_NUMBER, T_INT}, T_FLOAT, .run = fn_round},
    {"sqrt", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_sqrt},
    {"exp", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_exp},
    {"log", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_log},
    {"log10", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_log10},
    {"sin", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_sin},
    {"cos", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_cos},
    {"tan", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_tan},
    {"asin", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_asin},
    {"acos", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_acos},
    {"atan", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_atan},
    {"ceil", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_ceil},
    {"floor", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_floor},
    {"cot", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_cot},
    {"degrees", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_degrees},
    {"radians", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_radians},
    {"haversin", 1, 1, {GV_NUMBER}, T_FLOAT, .run = fn_haversin},
    {"atan2", 2, 2, {GV_NUMBER, GV_NUMBER}, T_FLOAT, .run = fn_atan2},
    {"pow", 2, 2, {GV_NUMBER, GV_NUMBER}, T_FLOAT, .run = fn_pow},
    {"isNaN", 1, 1, {GV_NUMBER}, T_BOOL, .run = fn_is_nan},
    {"e", 0, 0, {0}, T_FLOAT, .run = fn_e},
    {"pi", 0, 0, {0}, T_FLOAT, .run = fn_pi},
    {"rand", 0, 0, {0}, T_FLOAT, .random = true, .run = fn_rand},
    {"randomUUID", 0, 0, {0}, T_STRING, .random = true, .run = fn_random_uuid},
    {0},
};
