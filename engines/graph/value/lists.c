/* engines/graph/value/lists.c: list functions, and functions that choose among their arguments. */
#include "engines/graph/value/value_priv.h"

GFUNCTION(fn_head)
{
    return gv_operate(c, GV_SUBSCRIPT, args[0], gv_int(0), out);
}

GFUNCTION(fn_last)
{
    return gv_operate(c, GV_SUBSCRIPT, args[0], gv_int(-1), out);
}

GFUNCTION(fn_tail)
{
    return gv_slice(c, args[0], gv_int(1), gv_int(INT64_MAX), out);
}

GFUNCTION(fn_is_empty)
{
    return result(out, gv_bool(args[0].len == 0));
}

GFUNCTION(fn_range)
{
    for (uint32_t i = 0; i < count; i++)
        if (args[i].type != GV_INT)
            return gctx_fail(c, "ArgumentError: range expected Integer but was %s",
                             gv_type_name(args[i].type));
    __int128 step = count > 2 ? args[2].i : 1, span = (__int128)args[1].i - args[0].i;
    if (step == 0) return gctx_fail(c, "ArgumentError: the step of a range must not be 0");
    __int128 len = span != 0 && (span < 0) != (step < 0) ? 0 : span / step + 1;
    struct gvalue *items = gv__alloc(c, len > UINT32_MAX ? UINT32_MAX : (size_t)len, sizeof *items);
    if (items == NULL) return false;
    for (uint32_t i = 0; i < len; i++) {
        if (!gctx_work(c, 1)) return false;
        items[i] = gv_int((int64_t)(args[0].i + i * step));
    }
    return result(out, gv_list(items, (uint32_t)len));
}

GFUNCTION(fn_coalesce)
{
    uint32_t i = 0;
    while (i + 1 < count && args[i].type == GV_NULL)
        i++;
    return result(out, args[i]);
}

GFUNCTION(fn_null_if)
{
    struct gvalue same = gv_compare(c, GV_EQ, args[0], args[1]);
    return !c->failed && result(out, same.type == GV_BOOL && same.b ? gv_null() : args[0]);
}

const struct gfunction gv__list_functions[] = {
    {"head", 1, 1, {T_LIST}, 0, .run = fn_head},
    {"last", 1, 1, {T_LIST}, 0, .run = fn_last},
    {"tail", 1, 1, {T_LIST}, T_LIST, .run = fn_tail},
    {"isEmpty", 1, 1, {T_LIST | T_MAP | T_STRING}, T_BOOL, .run = fn_is_empty},
    {"range", 2, 3, {0}, T_LIST, .run = fn_range},
    {"coalesce", 1, 255, {0}, 0, .takes_null = true, .run = fn_coalesce},
    {"nullIf", 2, 2, {0}, 0, .takes_null = true, .run = fn_null_if},
    {0},
};
