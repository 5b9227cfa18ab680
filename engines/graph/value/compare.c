/* engines/graph/value/compare.c: Cypher's two ways to compare. `=` and `<` may answer null; ORDER BY and DISTINCT use a
 * total order over all values. */
#include "engines/graph/value/value_priv.h"

#include <math.h>

#include "engines/graph/value/temporal.h"
#include "shard/base/hash.h"

/* Besides -1, 0 and 1, a comparison can be null (UNKNOWN), or have a NaN on one side
 * (UNORDERED). */
enum { UNKNOWN = 2, UNORDERED = 3 };

static bool spend(struct gctx *c, size_t units)
{
    return c == NULL || (!c->failed && gctx_work(c, units));
}

static bool is_nan(struct gvalue v)
{
    return v.type == GV_FLOAT && isnan(v.f);
}

/* Orders two numbers exactly, even if a double cannot hold the integer, by comparing them as long
 * double. NaN is the greatest. */
static int order_numbers(struct gvalue a, struct gvalue b)
{
    if (is_nan(a) || is_nan(b)) return is_nan(a) - is_nan(b);
    if (a.type == b.type) return a.type == GV_INT ? ORDER_OF(a.i, b.i) : ORDER_OF(a.f, b.f);
    long double x = a.type == GV_INT ? (long double)a.i : (long double)a.f;
    long double y = b.type == GV_INT ? (long double)b.i : (long double)b.f;
    return ORDER_OF(x, y);
}

/* Lists, paths, vectors and points compare as sequences. */
static uint32_t member_count(struct gvalue v)
{
    return v.type == GV_POINT ? 2 : v.len;
}

static struct gvalue member(struct gvalue v, uint32_t i)
{
    if (v.type == GV_LIST) return v.items[i];
    if (v.type == GV_PATH) return gv_int(v.ids[i]);
    if (v.type == GV_VECTOR) return gv_float((double)v.floats[i]);
    return gv_float(i == 0 ? gv__point(v).longitude : gv__point(v).latitude);
}

static int compare_members(struct gctx *c, struct gvalue a, struct gvalue b,
                           int (*compare)(struct gctx *, struct gvalue, struct gvalue))
{
    for (uint32_t i = 0; i < member_count(a) && i < member_count(b) && spend(c, 1); i++) {
        int order = compare(c, member(a, i), member(b, i));
        if (order != 0) return order;
    }
    return ORDER_OF(a.len, b.len);
}

/* Returns the value in map b for the i-th key of map a. The maps have the same size, and usually
 * the same key order. */
static const struct gvalue *counterpart(struct gctx *c, struct gvalue a, uint32_t i,
                                        struct gvalue b)
{
    if (bytes_equal(a.entries[i].key, b.entries[i].key)) return &b.entries[i].value;
    return spend(c, b.len / 4) ? gv_map_find(b, a.entries[i].key) : NULL;
}

/* Orders maps by size, and then by the least key under which they differ. */
static int order_maps(struct gctx *c, struct gvalue a, struct gvalue b)
{
    if (a.len != b.len) return ORDER_OF(a.len, b.len);
    int order = 0;
    struct bytes least = {0};
    for (uint32_t i = 0; i < a.len && spend(c, 1); i++) {
        const struct gvalue *other = counterpart(c, a, i, b);
        int here = other == NULL ? -1 : gv_order(c, a.entries[i].value, *other);
        if (here == 0 || (order != 0 && bytes_compare(least, a.entries[i].key) < 0)) continue;
        order = here;
        least = a.entries[i].key;
    }
    for (uint32_t i = 0; order != 0 && i < b.len && spend(c, 1); i++)
        if (bytes_compare(b.entries[i].key, least) < 0 && counterpart(c, b, i, a) == NULL) return 1;
    return order;
}

int gv_order(struct gctx *c, struct gvalue a, struct gvalue b)
{
    static const uint8_t rank[GV_TYPE_COUNT] = {
        [GV_MAP] = 0,       [GV_NODE] = 1,     [GV_EDGE] = 2,
        [GV_LIST] = 3,      [GV_PATH] = 4,     [GV_VECTOR] = 5,
        [GV_POINT] = 6,     [GV_DATETIME] = 7, [GV_LOCAL_DATETIME] = 8,
        [GV_DATE] = 9,      [GV_TIME] = 10,    [GV_LOCAL_TIME] = 11,
        [GV_DURATION] = 12, [GV_STRING] = 13,  [GV_BOOL] = 14,
        [GV_INT] = 15,      [GV_FLOAT] = 15,   [GV_NULL] = 16};
    if (gv_is_number(a) && gv_is_number(b)) return order_numbers(a, b);
    if (a.type != b.type) return ORDER_OF(rank[a.type], rank[b.type]);
    if (a.type == GV_STRING) {
        if (a.len > 256 && b.len > 256 && !spend(c, a.len / 256)) return 0;
        int order = bytes_compare(gv_bytes(a), gv_bytes(b));
        return ORDER_OF(order, 0);
    }
    if (type_in(a.type, T_NODE | T_EDGE)) return ORDER_OF(a.id, b.id);
    if (a.type == GV_NULL) return 0;
    if (a.type == GV_BOOL) return a.b - b.b;
    if (a.type == GV_MAP) return order_maps(c, a, b);
    if (a.type == GV_DURATION) return duration_order(duration_of(a), duration_of(b));
    if (type_in(a.type, T_TEMPORAL)) return temporal_order(temporal_of(a), temporal_of(b));
    return compare_members(c, a, b, gv_order);
}

/* Returns 0 if the values are equal, 1 if not, or UNKNOWN. */
static int differ(struct gctx *c, struct gvalue a, struct gvalue b)
{
    if (a.type == GV_NULL || b.type == GV_NULL) return UNKNOWN;
    if (a.type != b.type || !type_in(a.type, T_LIST | T_MAP))
        return is_nan(a) || gv_order(c, a, b) != 0;
    if (a.len != b.len) return 1;
    int answer = 0;
    for (uint32_t i = 0; i < a.len && spend(c, 1); i++) {
        const struct gvalue *other = a.type == GV_LIST ? &b.items[i] : counterpart(c, a, i, b);
        if (other == NULL) return 1;
        int here = differ(c, a.type == GV_LIST ? a.items[i] : a.entries[i].value, *other);
        if (here == 1) return 1;
        answer |= here;
    }
    return answer;
}

static int partial_order(struct gctx *c, struct gvalue a, struct gvalue b)
{
    if (gv_is_number(a) && gv_is_number(b))
        return is_nan(a) || is_nan(b) ? UNORDERED : order_numbers(a, b);
    if (a.type != b.type) return UNKNOWN;
    if (a.type == GV_LIST) return compare_members(c, a, b, partial_order);
    return type_in(a.type, T_BOOL | T_STRING | T_TEMPORAL | T_NODE | T_EDGE) ? gv_order(c, a, b)
                                                                             : UNKNOWN;
}

struct gvalue gv_compare(struct gctx *c, enum gv_comparison op, struct gvalue a, struct gvalue b)
{
    int order = op == GV_EQ || op == GV_NE ? differ(c, a, b) : partial_order(c, a, b);
    if (order == UNKNOWN) return gv_null();
    if (order == UNORDERED) return gv_bool(false);
    if (order == 0) return gv_bool(op == GV_EQ || op == GV_LE || op == GV_GE);
    return gv_bool(order < 0 ? op == GV_LT || op == GV_LE
                             : op == GV_NE || op == GV_GT || op == GV_GE);
}

static uint64_t mix(uint64_t x)
{
    x = (x ^ (x >> 30)) * 0xbf58476d1ce4e5b9u;
    x = (x ^ (x >> 27)) * 0x94d049bb133111ebu;
    return x ^ (x >> 31);
}

uint64_t gv_hash(struct gctx *c, struct gvalue v)
{
    uint64_t hash = (v.type + 1u) * 0x9e3779b97f4a7c15u;
    if (v.type == GV_NULL || is_nan(v)) return hash;
    if (v.type == GV_FLOAT && v.f >= -0x1p63 && v.f < 0x1p63 && v.f == trunc(v.f))
        return gv_hash(c, gv_int((int64_t)v.f));
    if (gv_is_number(v)) return mix(hash + (uint64_t)v.i);
    if (type_in(v.type, T_NODE | T_EDGE)) return mix(hash + v.id);
    if (v.type == GV_BOOL) return mix(hash + v.b);
    if (type_in(v.type, T_STRING | T_TEMPORAL | T_DURATION))
        return v.len <= 256 || spend(c, v.len / 32) ? hash_bytes(gv_bytes(v)) : 0;
    for (uint32_t i = 0; i < member_count(v) && spend(c, 1); i++) {
        if (v.type == GV_MAP) /* A map's hash is a sum, so that the order of keys does not count. */
            hash += mix(hash_bytes(v.entries[i].key) + gv_hash(c, v.entries[i].value));
        else
            hash = mix(hash + gv_hash(c, member(v, i)));
    }
    return hash;
}
