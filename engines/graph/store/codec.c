#include "engines/graph/store/codec.h"

#include "engines/graph/store/store_priv.h"
#include "shard/base/codec.h"

static_assert(GV_STRING == 4 && GV_POINT == 10 && GV_DURATION == 17, "types are logged by number");

void gcodec_put_number(struct buf *out, uint64_t n)
{
    uint8_t bytes[VARINT_BYTES_MAX];
    buf_add(out, bytes, (size_t)(varint_put(bytes, n) - bytes));
}

void gcodec_put_bytes(struct buf *out, struct bytes text)
{
    gcodec_put_number(out, text.len);
    buf_add_bytes(out, text);
}

static bool put_members(struct gctx *c, struct buf *out, struct gvalue v, bool is_options)
{
    gcodec_put_number(out, v.len);
    for (uint32_t i = 0; i < v.len; i++) {
        if (v.type == GV_MAP) gcodec_put_bytes(out, v.entries[i].key);
        struct gvalue member = v.type == GV_MAP ? v.entries[i].value : v.items[i];
        if (!gctx_work(c, 1) || !gcodec_put_value(c, out, member, is_options)) return false;
    }
    return true;
}

bool gcodec_put_value(struct gctx *c, struct buf *out, struct gvalue v, bool is_options)
{
    uint32_t refused = GV_BIT(GV_NODE) | GV_BIT(GV_EDGE) | GV_BIT(GV_PATH);
    if (!is_options) refused |= GV_BIT(GV_NULL) | GV_BIT(GV_MAP);
    if (GV_BIT(v.type) & refused)
        return gctx_fail(c,
                         "TypeError: InvalidPropertyType: Property values can only be of primitive "
                         "types or arrays of primitive types, not %s",
                         gv_type_name(v.type));
    size_t bytes = v.type == GV_VECTOR ? v.len * sizeof(float) : v.len;
    if (out->len + bytes > GCODEC_BYTES_MAX)
        return gctx_fail(
            c, "ArgumentError: the properties of a node or relationship take at most 512 MiB");
    /* A list can hold one value many times, so its encoding may be far larger than the list. */
    if (out->len + bytes > WORK_STEP_BYTES && !c->txn->replays &&
        !gctx_fits(c, out->len + bytes, "store smaller values"))
        return false;
    buf_add_byte(out, v.type);
    if (v.type == GV_LIST || v.type == GV_MAP) return put_members(c, out, v, is_options);
    if (v.type == GV_BOOL)
        buf_add_byte(out, v.b);
    else if (v.type == GV_INT)
        gcodec_put_number(out, (uint64_t)v.i << 1 ^ (uint64_t)(v.i >> 63));
    else if (v.type == GV_FLOAT)
        buf_add(out, &v.f, sizeof v.f);
    else if (v.type != GV_NULL)
        gcodec_put_bytes(out, bytes_view(v.blob, bytes));
    return true;
}

static uint32_t refuse(struct gcodec_reader *r)
{
    r->at = r->end;
    r->bad = true;
    return 0;
}

static uint64_t take_number(struct gcodec_reader *r)
{
    uint64_t n = 0;
    for (uint32_t shift = 0; shift < 64 && r->at < r->end; shift += 7) {
        n |= (uint64_t)(*r->at & 0x7F) << shift;
        if (*r->at++ < 0x80) return n;
    }
    return refuse(r);
}

uint32_t gcodec_below(struct gcodec_reader *r, uint64_t bound)
{
    uint64_t n = take_number(r);
    return n < bound && n <= UINT32_MAX ? (uint32_t)n : refuse(r);
}

static struct bytes take(struct gcodec_reader *r, size_t len)
{
    if (len > (size_t)(r->end - r->at)) len = refuse(r);
    r->at += len;
    return bytes_view(r->at - len, len);
}

struct bytes gcodec_bytes(struct gcodec_reader *r)
{
    return take(r, gcodec_below(r, UINT32_MAX));
}

static struct gvalue take_value(struct gctx *c, struct gcodec_reader *r, uint32_t depth);

static void take_members(struct gctx *c, struct gcodec_reader *r, struct gvalue *v, uint32_t depth)
{
    v->len = gcodec_below(r, (uint64_t)(r->end - r->at));
    void *members =
        gctx_alloc(c, v->len * (v->type == GV_MAP ? sizeof *v->entries : sizeof *v->items));
    if (members == NULL || depth > GV_DEPTH_MAX) v->len = refuse(r);
    v->blob = members;
    for (uint32_t i = 0; members != NULL && i < v->len && !r->bad; i++) {
        struct gvalue *member = (struct gvalue *)members + i;
        if (v->type == GV_MAP) {
            struct gv_entry *entry = (struct gv_entry *)members + i;
            entry->key = gcodec_bytes(r);
            member = &entry->value;
        }
        *member = take_value(c, r, depth + 1);
        if ((member->type == GV_LIST || member->type == GV_MAP) && member->depth >= v->depth)
            v->depth = (uint8_t)(member->depth + 1);
    }
}

/* Decodes a blob value. The bytes are copied, so that they are aligned. */
static void take_blob(struct gctx *c, struct gcodec_reader *r, struct gvalue *v)
{
    struct bytes bytes = gcodec_bytes(r);
    void *copy = gctx_alloc(c, bytes.len);
    if (copy != NULL) v->blob = memcpy(copy, bytes.data, bytes.len);
    v->len = (uint32_t)(v->type == GV_VECTOR ? bytes.len / sizeof(float) : bytes.len);
    if (copy == NULL || (v->type != GV_VECTOR && !gv_blob_valid(*v))) refuse(r);
}

static struct gvalue take_value(struct gctx *c, struct gcodec_reader *r, uint32_t depth)
{
    struct gvalue v = {.type = (uint8_t)gcodec_below(r, GV_TYPE_COUNT), .i = 0};
    if (v.type == GV_INT) {
        uint64_t n = take_number(r);
        v.i = (int64_t)(n >> 1 ^ (0 - (n & 1)));
    } else if (v.type == GV_STRING) {
        v = gv_string(gcodec_bytes(r));
    } else if (v.type == GV_FLOAT) {
        struct bytes bits = take(r, sizeof v.f);
        if (!r->bad) memcpy(&v.f, bits.data, sizeof v.f);
    } else if (v.type == GV_BOOL) {
        v.b = gcodec_below(r, 2);
    } else if (v.type == GV_LIST || v.type == GV_MAP) {
        take_members(c, r, &v, depth);
    } else if (v.type >= GV_POINT) {
        take_blob(c, r, &v);
    } else if (v.type != GV_NULL) {
        refuse(r);
    }
    return r->bad ? gv_null() : v;
}

struct gvalue gcodec_value(struct gctx *c, struct gcodec_reader *r)
{
    return take_value(c, r, 0);
}
