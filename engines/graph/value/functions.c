/* engines/graph/value/functions.c: finds a scalar function and checks its arguments. */
#include "engines/graph/value/value_priv.h"

static const struct gfunction *const tables[] = {
    gv__entity_functions, gv__list_functions,    gv__convert_functions,  gv__string_functions,
    gv__number_functions, gv__spatial_functions, gv__temporal_functions, gv__list_edit_functions,
    gv__regex_functions,  gv__json_functions};

const struct gfunction *gfunction_at(uint32_t index)
{
    for (size_t i = 0; i < COUNT_OF(tables); i++)
        for (const struct gfunction *f = tables[i]; f->name != NULL; f++)
            if (index-- == 0) return f;
    return NULL;
}

uint32_t gfunction_takes(const struct gfunction *f, uint32_t index)
{
    uint32_t takes = f->takes[index < 2 ? index : 2];
    if (takes == 0) return GV_ANY;
    bool is_count = (takes & (T_STRING | T_LIST)) == 0,
         is_labels = takes == T_LIST && f->takes[0] == T_NODE;
    return index > 0 && (is_count || is_labels) ? takes : takes | GV_BIT(GV_NULL);
}

const struct gfunction *gfunction_find(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(tables); i++)
        for (const struct gfunction *f = tables[i]; f->name != NULL; f++)
            if (bytes_is(name, f->name)) return f;
    return NULL;
}

bool gfunction_call(struct gctx *c, const struct gfunction *f, const struct gvalue *args,
                    uint32_t count, struct gvalue *out)
{
    bool has_null = false;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t takes = f->takes[i < 2 ? i : 2];
        if (args[i].type == GV_NULL)
            has_null = true;
        else if (takes != 0 && !type_in(args[i].type, takes))
            return gv__mismatch(c, f->name, gfunction_takes(f, i), args[i]);
    }
    /* Use a temporary, because `out` may point to one of the arguments. */
    struct gvalue v = gv_null();
    if ((!has_null || f->takes_null) && !f->run(c, args, count, &v)) return false;
    return result(out, v);
}
