/* engines/graph/value/value_priv.h: what operators and functions share. */
#ifndef MOON_GRAPH_VALUE_PRIV_H
#define MOON_GRAPH_VALUE_PRIV_H

#include "engines/graph/value/value.h"

#define GV_LENGTH_MAX ((size_t)512 << 20) /* The most bytes of a string, or items of a list. */
#define ORDER_OF(a, b) (((a) > (b)) - ((a) < (b)))
/* Expands to the "%.*s" arguments for the first 60 bytes of a user's text. */
#define QUOTED(bytes)                                                                              \
    (int)((bytes).len < 60 ? (bytes).len : 60), (bytes).len > 0 ? (const char *)(bytes).data : ""

#define T_BOOL GV_BIT(GV_BOOL)
#define T_INT GV_BIT(GV_INT)
#define T_FLOAT GV_BIT(GV_FLOAT)
#define T_STRING GV_BIT(GV_STRING)
#define T_LIST GV_BIT(GV_LIST)
#define T_MAP GV_BIT(GV_MAP)
#define T_NODE GV_BIT(GV_NODE)
#define T_EDGE GV_BIT(GV_EDGE)
#define T_PATH GV_BIT(GV_PATH)
#define T_POINT GV_BIT(GV_POINT)
#define T_VECTOR GV_BIT(GV_VECTOR)
#define T_DURATION GV_BIT(GV_DURATION)
#define T_ZONED (GV_BIT(GV_TIME) | GV_BIT(GV_DATETIME))
#define T_WITH_DATE (GV_BIT(GV_DATE) | GV_BIT(GV_LOCAL_DATETIME) | GV_BIT(GV_DATETIME))
#define T_WITH_TIME (T_ZONED | GV_BIT(GV_LOCAL_TIME) | GV_BIT(GV_LOCAL_DATETIME))
#define T_TEMPORAL (T_WITH_DATE | T_WITH_TIME)
#define T_PRINTABLE (T_BOOL | GV_NUMBER | T_STRING | T_POINT | T_TEMPORAL | T_DURATION)

static inline bool type_in(uint8_t type, uint32_t set)
{
    return (GV_BIT(type) & set) != 0;
}
static inline bool result(struct gvalue *out, struct gvalue v)
{
    *out = v;
    return true;
}

/* Declares a function with the signature of gfunction.run. */
#define GFUNCTION(name)                                                                            \
    static bool name(struct gctx *c __attribute__((unused)),                                       \
                     const struct gvalue *args __attribute__((unused)),                            \
                     uint32_t count __attribute__((unused)), struct gvalue *out)

/* Each table ends with an entry without a name. */
extern const struct gfunction gv__number_functions[], gv__string_functions[], gv__list_functions[],
    gv__entity_functions[], gv__convert_functions[], gv__spatial_functions[],
    gv__temporal_functions[], gv__list_edit_functions[], gv__regex_functions[],
    gv__json_functions[];

/* Fails the query with a type mismatch: `where` expected one of these types. */
bool gv__mismatch(struct gctx *c, const char *where, uint32_t expected, struct gvalue got);
bool gv__overflow(struct gctx *c);
/* Allocates a new string or list. It fails beyond GV_LENGTH_MAX. */
void *gv__alloc(struct gctx *c, size_t count, size_t size);
/* memcpy() that counts its work. */
bool gv__fill(struct gctx *c, void *target, const void *source, size_t bytes);
/* Makes a string or blob value from a copy of these bytes. */
bool gv__make(struct gctx *c, uint8_t type, struct bytes content, struct gvalue *out);
/* Returns the offset of the next `part` from `from` on, or SIZE_MAX if there is none or the query
 * has failed. */
size_t gv__search(struct gctx *c, struct bytes text, size_t from, struct bytes part);
bool gv__matches(struct gctx *c, struct bytes text, struct bytes pattern, struct gvalue *out);
struct gv_point gv__point(struct gvalue v);
bool gv__point_valid(struct gv_point p);

#endif
