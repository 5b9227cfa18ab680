/* engines/graph/value/functions.c: finds a scalar function and checks its arguments. */
#include "engines/graph/value/value_priv.h"

const struct gfunction *gfunction_find(struct bytes name)
{
    static const struct gfunction *const tables[] = {
        gv__entity_functions,   gv__list_functions,      gv__convert_functions,
        gv__string_functions,   gv__number_functions,    gv__spatial_functions,
        gv__temporal_functions, gv__list_edit_functions, gv__regex_functions,
        gv__json_functions};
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
            return gv__mismatch(c, f->name, takes, args[i]);
    }
    struct gvalue v = gv_null(); /* `out` may be one of the arguments */
    if ((!has_null || f->takes_null) && !f->run(c, args, count, &v)) return false;
    return result(out, v);
}
