/* engines/graph/value/value.c: making and copying values. */
#include "engines/graph/value/value_priv.h"

#include <stdio.h>

#include "engines/graph/value/temporal.h"

#define FILL_STEP_BYTES 16384

const char *gv_type_name(enum gv_type type)
{
    static const char *const names[GV_TYPE_COUNT] = {
        "Null", "Boolean",   "Integer", "Float",         "String",   "List",
        "Map",  "Node",      "Edge",    "Path",          "Point",    "Vectorf32",
        "Date", "LocalTime", "Time",    "LocalDateTime", "DateTime", "Duration"};
    return names[type];
}

const char *gv_type_names(uint32_t types, char out[static GV_TYPE_NAMES_BYTES])
{
    static const uint8_t order[GV_TYPE_COUNT] = {
        GV_MAP,   GV_NODE, GV_EDGE,       GV_LIST,     GV_PATH,   GV_DATETIME, GV_LOCAL_DATETIME,
        GV_DATE,  GV_TIME, GV_LOCAL_TIME, GV_DURATION, GV_STRING, GV_BOOL,     GV_INT,
        GV_FLOAT, GV_NULL, GV_POINT,      GV_VECTOR};
    /* If the set has a type both with and without a zone, one name covers both. */
    bool any_datetime = type_in(GV_DATETIME, types) && type_in(GV_LOCAL_DATETIME, types);
    if (any_datetime) types &= ~GV_BIT(GV_LOCAL_DATETIME);
    if (type_in(GV_TIME, types)) types &= ~GV_BIT(GV_LOCAL_TIME);
    const char *last_joint = __builtin_popcount(types) > 2 ? ", or " : " or ";
    size_t len = 0;
    *out = '\0';
    for (size_t i = 0; i < COUNT_OF(order); i++) {
        if (!type_in(order[i], types)) continue;
        types &= ~GV_BIT(order[i]);
        const char *joint = len == 0 ? "" : types != 0 ? ", " : last_joint;
        const char *name =
            order[i] == GV_DATETIME && any_datetime ? "Datetime" : gv_type_name(order[i]);
        len += (size_t)snprintf(out + len, GV_TYPE_NAMES_BYTES - len, "%s%s", joint, name);
    }
    return out;
}

bool gv__mismatch(struct gctx *c, const char *where, uint32_t expected, struct gvalue got)
{
    char names[GV_TYPE_NAMES_BYTES];
    return gctx_fail(c, "TypeError: Type mismatch: expected %s but was %s (%s)",
                     gv_type_names(expected, names), gv_type_name(got.type), where);
}

bool gv__overflow(struct gctx *c)
{
    return gctx_fail(c, "ArithmeticError: Integer overflow: the result does not fit in 64 bits");
}

void *gv__alloc(struct gctx *c, size_t count, size_t size)
{
    if (count <= GV_LENGTH_MAX) return gctx_alloc(c, count * size);
    gctx_fail(c, "ArgumentError: a string or list would be longer than the limit of %zu",
              GV_LENGTH_MAX);
    return NULL;
}

bool gv__fill(struct gctx *c, void *target, const void *source, size_t bytes)
{
    for (size_t at = 0; at < bytes; at += FILL_STEP_BYTES) {
        size_t step = bytes - at < FILL_STEP_BYTES ? bytes - at : FILL_STEP_BYTES;
        memcpy((uint8_t *)target + at, (const uint8_t *)source + at, step);
        if (!gctx_work(c, 1 + step / 32)) return false;
    }
    return true;
}

bool gv__make(struct gctx *c, uint8_t type, struct bytes content, struct gvalue *out)
{
    void *copy = gv__alloc(c, content.len, 1);
    return copy != NULL && gv__fill(c, copy, content.data, content.len) &&
           result(out, (struct gvalue){.type = type, .len = (uint32_t)content.len, .blob = copy});
}

bool gv_nest(struct gctx *c, struct gvalue *v)
{
    unsigned depth = 0;
    for (uint32_t i = 0; i < v->len; i++) {
        const struct gvalue *member = v->type == GV_LIST ? &v->items[i] : &v->entries[i].value;
        if (type_in(member->type, T_LIST | T_MAP) && member->depth >= depth)
            depth = member->depth + 1u;
        if (i % 1024 == 1023 && !gctx_work(c, 128)) return false;
    }
    if (depth > GV_DEPTH_MAX)
        return gctx_fail(c, "ArgumentError: lists and maps are nested deeper than the limit of %d",
                         GV_DEPTH_MAX);
    v->depth = (uint8_t)depth;
    return true;
}

static size_t member_bytes(uint8_t type)
{
    if (type == GV_LIST) return sizeof(struct gvalue);
    if (type == GV_MAP) return sizeof(struct gv_entry);
    return type == GV_PATH || type == GV_VECTOR ? 4 : 1;
}

bool gv_copy(struct gctx *c, struct gpool *pool, struct gvalue *v)
{
    if (v->type < GV_STRING || type_in(v->type, T_NODE | T_EDGE)) return true;
    size_t bytes = v->len * member_bytes(v->type);
    void *copy = gpool_alloc(c, pool, bytes);
    if (copy == NULL || !gv__fill(c, copy, v->blob, bytes)) return false;
    v->blob = copy;
    for (uint32_t i = 0; v->type == GV_LIST && i < v->len; i++)
        if (!gctx_work(c, 1) || !gv_copy(c, pool, (struct gvalue *)copy + i)) return false;
    for (uint32_t i = 0; v->type == GV_MAP && i < v->len; i++) {
        struct gv_entry *entry = (struct gv_entry *)copy + i;
        struct gvalue key = gv_string(entry->key);
        if (!gv_copy(c, pool, &key) || !gv_copy(c, pool, &entry->value)) return false;
        entry->key = gv_bytes(key);
    }
    return true;
}

const struct gvalue *gv_map_find(struct gvalue map, struct bytes key)
{
    for (uint32_t i = 0; map.type == GV_MAP && i < map.len; i++)
        if (bytes_equal(map.entries[i].key, key)) return &map.entries[i].value;
    return NULL;
}

bool gv_blob_valid(struct gvalue v)
{
    if (v.type == GV_POINT)
        return v.len == sizeof(struct gv_point) && gv__point_valid(gv__point(v));
    if (v.type == GV_DURATION) return duration_valid(v);
    return v.type < GV_TYPE_COUNT && type_in(v.type, T_TEMPORAL) && temporal_valid(v);
}

void gtext_add(struct gtext *t, struct bytes more)
{
    size_t len = t->len + more.len;
    if (t->c->failed || more.len == 0 || !gctx_work(t->c, 1)) return;
    if (len > t->room) {
        size_t room = len < GV_LENGTH_MAX / 4 ? 2 * len + 64
                      : len < GV_LENGTH_MAX   ? GV_LENGTH_MAX
                                              : len;
        uint8_t *data = gv__alloc(t->c, room, 1);
        if (data == NULL || (t->len > 0 && !gv__fill(t->c, data, t->data, t->len))) return;
        t->data = data;
        t->room = room;
    }
    if (gv__fill(t->c, t->data + t->len, more.data, more.len)) t->len = len;
}
