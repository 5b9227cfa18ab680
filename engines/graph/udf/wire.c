/* engines/graph/udf/wire.c: values as text that JavaScript splits quickly. It runs on a query's stack.
 *
 * A value is a token, followed by the values of its members. A token is a letter, its text and the byte 1. In a string, the bytes 0
 * to 2 are written as the byte 2 and a digit.
 *
 *   n null   t true   f false   i integer   d float   s string   N node id   E edge id   D Unix milliseconds
 *   with a count: l list   m map (a key and a value for each)   P path (nodes and edges in turn)   p point   v vector */
#include <math.h>

#include "engines/graph/store/store.h"
#include "engines/graph/udf/udf_priv.h"
#include "engines/graph/value/temporal.h"
#include "shard/base/hash.h"
#include "shard/base/num.h"

#define END 1
#define ESCAPE 2
#define MILLISECOND_NANOS 1000000
#define DATE_MS_MAX INT64_C(8640000000000000) /* The range of JavaScript's Date. */
#define NUMBER_BYTES 64

/* ---- Encoding values. */

static void put_number(struct gtext *t, char tag, struct gvalue number)
{
    char text[NUMBER_BYTES] = {tag};
    size_t len = 1 + (number.type == GV_INT ? num_format_i64(text + 1, number.i)
                                            : num_format_double(text + 1, number.f));
    text[len++] = END;
    gtext_add(t, bytes_view(text, len));
}

static void put_string(struct gtext *t, struct bytes s)
{
    size_t from = 0;
    gtext_add(t, BYTES_LIT("s"));
    for (size_t i = 0; i < s.len; i++) {
        if (i % 4096 == 4095 && !gctx_work(t->c, 128)) return;
        if (s.data[i] > ESCAPE) continue;
        gtext_add(t, bytes_view(s.data + from, i - from));
        gtext_add(t, bytes_view((uint8_t[]){ESCAPE, (uint8_t)('0' + s.data[i])}, 2));
        from = i + 1;
    }
    if (from < s.len) gtext_add(t, bytes_view(s.data + from, s.len - from));
    gtext_add(t, BYTES_LIT("\1"));
}

static void put_date(struct gtext *t, struct gvalue v)
{
    __int128 nanos = temporal_instant(temporal_of(v));
    __int128 ms = nanos / MILLISECOND_NANOS - (nanos % MILLISECOND_NANOS < 0);
    if (ms > DATE_MS_MAX || ms < -DATE_MS_MAX)
        gctx_fail(t->c, UDF_ERROR "the date is outside the range of JavaScript's Date");
    put_number(t, 'D', gv_int((int64_t)ms));
}

static void put(struct udf_wire *w, struct gtext *t, struct gvalue v);

static void put_members(struct udf_wire *w, struct gtext *t, char tag, struct gvalue v)
{
    put_number(t, tag, gv_int(v.len));
    for (uint32_t i = 0; i < v.len && !w->c->failed; i++) {
        if (v.type == GV_MAP) put_string(t, v.entries[i].key);
        put(w, t,
            v.type == GV_MAP      ? v.entries[i].value
            : v.type == GV_LIST   ? v.items[i]
            : v.type == GV_VECTOR ? gv_float(v.floats[i])
            : i % 2 == 0          ? gv_node(v.ids[i])
                                  : gv_edge(v.ids[i]));
    }
}

static void put(struct udf_wire *w, struct gtext *t, struct gvalue v)
{
    static const char tags[GV_TYPE_COUNT] = {
        [GV_LIST] = 'l', [GV_MAP] = 'm', [GV_PATH] = 'P', [GV_VECTOR] = 'v'};
    struct gv_point p;
    if (v.type == GV_NULL || v.type == GV_BOOL) {
        gtext_add(t, bytes_of(v.type == GV_NULL ? "n\1" : v.b ? "t\1" : "f\1"));
    } else if (gv_is_number(v)) {
        put_number(t, v.type == GV_INT ? 'i' : 'd', v);
    } else if (v.type == GV_STRING) {
        put_string(t, gv_bytes(v));
    } else if (tags[v.type] != 0) {
        put_members(w, t, tags[v.type], v);
    } else if (v.type == GV_NODE || v.type == GV_EDGE) {
        if (!graph_exists(w->c->txn, v)) gidset_add(w->c, &w->deleted[v.type == GV_EDGE], v.id);
        put_number(t, v.type == GV_NODE ? 'N' : 'E', gv_int(v.id));
    } else if (v.type == GV_POINT) {
        memcpy(&p, v.blob, sizeof p);
        put_members(w, t, 'p',
                    gv_list((struct gvalue[]){gv_float(p.latitude), gv_float(p.longitude)}, 2));
    } else if (v.type == GV_DATE || v.type == GV_LOCAL_DATETIME || v.type == GV_DATETIME) {
        put_date(t, v);
    } else {
        gctx_fail(w->c, UDF_ERROR "JavaScript has no type for a %s: pass toString() of it",
                  gv_type_name(v.type));
    }
}

bool udf__encode(struct udf_wire *w, struct gvalue v, struct bytes *out)
{
    struct gtext t = {.c = w->c};
    put(w, &t, v);
    gtext_add(&t, bytes_view("", 1));
    *out = bytes_view(t.data, t.len);
    return !w->c->failed;
}

/* ---- Decoding values. */

struct reader {
    struct udf_wire *w;
    struct gctx *c;
    struct bytes rest;
    uint32_t depth;
};

static bool malformed(struct reader *r)
{
    return gctx_fail(r->c, UDF_ERROR "the function returned what is no value of this graph");
}

static bool take_string(struct reader *r, struct bytes text, struct gvalue *out)
{
    uint8_t *s = gctx_alloc(r->c, text.len);
    size_t len = 0;
    for (size_t i = 0; s != NULL && i < text.len; i++) {
        if (i % 4096 == 4095 && !gctx_work(r->c, 128)) return false;
        bool is_escape = text.data[i] == ESCAPE && i + 1 < text.len;
        s[len++] = is_escape ? (uint8_t)(text.data[++i] - '0') : text.data[i];
    }
    *out = gv_string(bytes_view(s, len));
    return s != NULL;
}

static bool take_float(struct reader *r, struct bytes text, struct gvalue *out)
{
    *out = gv_float(NAN);
    return bytes_is(text, "nan") || num_parse_double(text, &out->f) || malformed(r);
}

static bool take_entity(struct reader *r, bool is_edge, int64_t id, struct gvalue *out)
{
    *out = is_edge ? gv_edge((uint32_t)id) : gv_node((uint32_t)id);
    return (id == out->id && r->c->txn != NULL &&
            (graph_exists(r->c->txn, *out) ||
             gidset_find(&r->w->deleted[is_edge], out->id) != NULL)) ||
           malformed(r);
}

static bool take_date(struct reader *r, int64_t ms, struct gvalue *out)
{
    struct temporal t = {.type = GV_LOCAL_DATETIME};
    if (ms > DATE_MS_MAX || ms < -DATE_MS_MAX) return malformed(r);
    return temporal_set_instant(r->c, &t, (__int128)ms * MILLISECOND_NANOS) &&
           temporal_value(r->c, t, out);
}

/* Builds a map from `list`, in which keys and values alternate. */
static bool make_map(struct reader *r, struct gvalue list, struct gvalue *out)
{
    struct gv_entry *entries = gctx_alloc(r->c, list.len / 2 * sizeof *entries);
    struct gidset hashes = {0};
    for (uint32_t i = 0; entries != NULL && i < list.len / 2; i++) {
        const struct gvalue *pair = list.items + 2 * (size_t)i;
        if (pair[0].type != GV_STRING) return malformed(r);
        entries[i] = (struct gv_entry){gv_bytes(pair[0]), pair[1]};
        uint32_t before = hashes.count;
        if (gidset_add(r->c, &hashes, (uint32_t)hash_bytes(entries[i].key)) == NULL) return false;
        if (hashes.count == before && gv_map_find(gv_map(entries, i), entries[i].key) != NULL)
            return malformed(r);
    }
    *out = gv_map(entries, list.len / 2);
    return entries != NULL && gv_nest(r->c, out);
}

static bool make_path(struct reader *r, struct gvalue list, struct gvalue *out)
{
    uint32_t *ids = gctx_alloc(r->c, list.len * sizeof *ids);
    for (uint32_t i = 0; ids != NULL && i < list.len; i++) {
        if (list.items[i].type != (i % 2 == 0 ? GV_NODE : GV_EDGE)) return malformed(r);
        ids[i] = list.items[i].id;
    }
    *out = (struct gvalue){.type = GV_PATH, .len = list.len, .ids = ids};
    return ids != NULL && (list.len % 2 == 1 || malformed(r));
}

static bool make_point(struct reader *r, struct gvalue list, struct gvalue *out)
{
    if (list.len != 2) return malformed(r);
    const struct gv_entry entries[] = {{BYTES_LIT("latitude"), list.items[0]},
                                       {BYTES_LIT("longitude"), list.items[1]}};
    *out = gv_map(entries, 2);
    return gfunction_call(r->c, gfunction_find(BYTES_LIT("point")), out, 1, out);
}

static bool take(struct reader *r, struct gvalue *out);

static bool take_members(struct reader *r, uint8_t tag, int64_t count, struct gvalue *out)
{
    if ((uint64_t)count > r->rest.len / 2) return malformed(r);
    if (++r->depth > GV_DEPTH_MAX)
        return gctx_fail(r->c, UDF_ERROR "the result is nested more than %d deep", GV_DEPTH_MAX);
    uint32_t len = (uint32_t)count * (tag == 'm' ? 2 : 1);
    struct gvalue *items = gctx_alloc(r->c, len * sizeof *items), list = gv_list(items, len);
    if (items == NULL) return false;
    for (uint32_t i = 0; i < len; i++)
        if (!take(r, &items[i])) return false;
    r->depth--;
    *out = list;
    return tag == 'm'   ? make_map(r, list, out)
           : tag == 'P' ? make_path(r, list, out)
           : tag == 'p' ? make_point(r, list, out)
           : tag == 'v' ? gv_to_vector(r->c, list, out)
           : tag == 'l' ? gv_nest(r->c, out)
                        : malformed(r);
}

static bool take(struct reader *r, struct gvalue *out)
{
    const uint8_t *end = r->rest.len > 1 ? memchr(r->rest.data + 1, END, r->rest.len - 1) : NULL;
    *out = gv_null();
    if (end == NULL) return malformed(r);
    uint8_t tag = r->rest.data[0];
    struct bytes text = bytes_view(r->rest.data + 1, (size_t)(end - r->rest.data) - 1);
    int64_t n;
    r->rest = bytes_view(end + 1, r->rest.len - text.len - 2);
    if (!gctx_work(r->c, 2)) return false;
    if (tag == 't' || tag == 'f') *out = gv_bool(tag == 't');
    if (tag == 't' || tag == 'f' || tag == 'n') return true;
    if (tag == 's') return take_string(r, text, out);
    if (tag == 'd') return take_float(r, text, out);
    if (!num_parse_i64(text, &n)) return malformed(r);
    if (tag == 'N' || tag == 'E') return take_entity(r, tag == 'E', n, out);
    if (tag == 'D') return take_date(r, n, out);
    *out = gv_int(n);
    return tag == 'i' || take_members(r, tag, n, out);
}

bool udf__decode(struct udf_wire *w, struct bytes message, struct gvalue *out)
{
    struct reader r = {.w = w, .c = w->c, .rest = message};
    return take(&r, out) && (r.rest.len == 0 || malformed(&r));
}
