/* Reading, comparing, making and checking values. */
#include "engines/json/value.h"

#include <math.h>

#include "engines/json/tree.h"
#include "shard/base/hash.h"
#include "shard/base/utf8.h"

#define SERIAL_BITS 40u
#define FEW_NAMES 48u

/* ---- Reading values. */

json_ref json__skip(json_ref v)
{
    const uint8_t *at = v + 1;
    switch (*v) {
    case TAG_DECIMAL:
    case TAG_INTEGER:
        at += *v == TAG_DECIMAL;
        while (*at++ >= 128)
            continue;
        return at;
    case TAG_FLOAT:
        return at + sizeof(float);
    case TAG_UNSIGNED:
    case TAG_DOUBLE:
        return at + sizeof(double);
    case TAG_LARGE_STRING:
    case TAG_LARGE_ARRAY:
        return at + sizeof(struct json_tree);
    case TAG_LARGE_OBJECT:
        return at + sizeof(struct json_large);
    default:
        (void)json_take_name(&at);
        return at;
    }
}

const char *json_kind_name(enum json_kind kind)
{
    static const char *const names[] = {"null",   "boolean", "integer", "number",
                                        "string", "array",   "object"};
    return names[kind];
}

struct json_large json_large_of(json_ref v)
{
    struct json_large large = {.next_serial = 0};
    if (*v == TAG_LARGE_OBJECT)
        memcpy(&large, v + 1, sizeof large);
    else
        memcpy(&large.items, v + 1, sizeof large.items);
    return large;
}

size_t json_memory(json_ref v)
{
    return json_bytes(v).len + tree_bytes_below(v);
}

static int64_t take_zigzag(const uint8_t *at)
{
    uint64_t v = json_varint(&at);
    return (int64_t)(v >> 1) ^ -(int64_t)(v & 1);
}

bool json_integer_of(json_ref v, int64_t *out)
{
    if (*v == TAG_INTEGER)
        *out = take_zigzag(v + 1);
    else if (*v >= TAG_SMALL && *v < TAG_NULL)
        *out = *v - TAG_SMALL;
    else
        return false;
    return true;
}

int64_t json_decimal(json_ref v, int *power_out)
{
    *power_out = v[1] < 128 ? v[1] : v[1] - 256;
    return take_zigzag(v + 2);
}

/* Returns v * 10^power. Powers of ten up to 1e22 are exact in a double, so the result is rounded
 * only once. */
double json_scale(double v, int power)
{
    static const double tens[] = {1e0,  1e1,  1e2,  1e3,  1e4,  1e5,  1e6,  1e7,
                                  1e8,  1e9,  1e10, 1e11, 1e12, 1e13, 1e14, 1e15,
                                  1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22};
    return power < 0 ? v / tens[-power] : v * tens[power];
}

double json_number(json_ref v)
{
    int64_t integer = 0;
    int power;
    float single;
    double wide;
    switch (*v) {
    case TAG_UNSIGNED:
        return (double)load64(v + 1);
    case TAG_DECIMAL:
        integer = json_decimal(v, &power);
        return json_scale((double)integer, power);
    case TAG_FLOAT:
        memcpy(&single, v + 1, sizeof single);
        return (double)single;
    case TAG_DOUBLE:
        memcpy(&wide, v + 1, sizeof wide);
        return wide;
    default:
        (void)json_integer_of(v, &integer);
        return (double)integer;
    }
}

struct bytes json_string_of(json_ref v)
{
    const uint8_t *at = v + 1;
    if (*v < TAG_SMALL) return bytes_view(at, *v);
    return *v == TAG_STRING ? json_take_name(&at) : tree_text(json_large_of(v).items);
}

uint32_t json_count(json_ref container)
{
    const uint8_t *at = container + 1;
    if (json_is_large(container)) return json_large_of(container).items.count;
    (void)json_varint(&at);
    return (uint32_t)json_varint(&at);
}

void json_begin(struct json_iter *it, json_ref container, uint32_t from)
{
    *it = (struct json_iter){.container = container, .index = from - 1};
    if (json_is_large(container)) {
        it->count = json_count(container);
        return;
    }
    it->at = container + 1;
    (void)json_varint(&it->at);
    it->count = (uint32_t)json_varint(&it->at);
    for (uint32_t i = 0; i < from && i < it->count; i++) {
        if (*container == TAG_OBJECT) (void)json_take_name(&it->at);
        it->at = json_skip(it->at);
    }
}

void json__next_leaf(struct json_iter *it)
{
    struct bytes rest = tree_from(json_large_of(it->container).items, it->index);
    it->at = rest.data;
    it->end = rest.data + rest.len;
}

json_ref json_element(json_ref array, uint32_t index)
{
    struct json_iter it;
    json_begin(&it, array, index);
    return json_next(&it) ? it.value : NULL;
}

uint64_t json_name_key(struct bytes name, uint64_t serial)
{
    return hash_bytes(name) << SERIAL_BITS | serial;
}

static json_ref find_by_hash(const struct json_large *object, struct bytes name, uint32_t *rank_out)
{
    uint64_t first = json_name_key(name, 0);
    for (uint32_t i = tree_rank(object->names, first); i < object->names.count; i++) {
        uint64_t serial = load64(tree_from(object->names, i).data) - first;
        if (serial >> SERIAL_BITS != 0) break;
        *rank_out = tree_rank(object->items, serial);
        const uint8_t *at = tree_from(object->items, *rank_out).data;
        (void)json_varint(&at);
        if (bytes_equal(json_take_name(&at), name)) return at;
    }
    return NULL;
}

json_ref json_member(json_ref object, struct bytes name, uint32_t *rank_out)
{
    uint32_t unused;
    if (rank_out == NULL) rank_out = &unused;
    if (json_is_large(object)) {
        struct json_large large = json_large_of(object);
        if (large.names.count > 0) return find_by_hash(&large, name, rank_out);
    }
    JSON_EACH (it, object) {
        if (!bytes_equal(it.name, name)) continue;
        *rank_out = it.index;
        return it.value;
    }
    return NULL;
}

/* ---- Comparing values. */

/* Returns the number as a long double, which represents every 64-bit integer exactly. */
static long double exactly(json_ref v)
{
    int64_t integer;
    if (json_integer_of(v, &integer)) return (long double)integer;
    return *v == TAG_UNSIGNED ? (long double)load64(v + 1) : (long double)json_number(v);
}

int json_compare_numbers(json_ref a, json_ref b)
{
    long double x = exactly(a), y = exactly(b);
    return (x > y) - (x < y);
}

static bool containers_equal(json_ref a, json_ref b, bool strict)
{
    struct json_iter other;
    if (json_count(a) != json_count(b)) return false;
    json_begin(&other, b, 0);
    JSON_EACH (it, a) {
        bool in_step = json_next(&other) && bytes_equal(it.name, other.name);
        json_ref twin = in_step ? other.value : json_member(b, it.name, NULL);
        if (twin == NULL || !json_same(it.value, twin, strict)) return false;
    }
    return true;
}

bool json_same(json_ref a, json_ref b, bool strict)
{
    if (strict && json_kind(a) != json_kind(b)) return false;
    if (json_is_number(a) && json_is_number(b)) return json_compare_numbers(a, b) == 0;
    if (json_kind(a) != json_kind(b)) return false;
    if (json_kind(a) == KIND_STRING) return bytes_equal(json_string_of(a), json_string_of(b));
    return json_is_container(a) ? containers_equal(a, b, strict) : *a == *b;
}

uint32_t json_depth(json_ref v)
{
    uint32_t most = 0;
    if (!json_is_container(v)) return 0;
    JSON_EACH (it, v) {
        uint32_t depth = json_depth(it.value);
        if (depth > most) most = depth;
    }
    return most + 1;
}

/* ---- Building values. */

static uint8_t *put_zigzag(uint8_t *to, int64_t v)
{
    return varint_put(to, (uint64_t)v << 1 ^ (uint64_t)(v >> 63));
}

uint8_t *json_put_integer(uint8_t *to, int64_t v)
{
    bool small = v >= 0 && v < TAG_NULL - TAG_SMALL;
    *to = small ? (uint8_t)(TAG_SMALL + v) : TAG_INTEGER;
    return small ? to + 1 : put_zigzag(to + 1, v);
}

uint8_t *json_put_double(uint8_t *to, double v)
{
    float single = fabs(v) < 0x1p127 ? (float)v : 0;
    if ((double)single == v) {
        *to = TAG_FLOAT;
        memcpy(to + 1, &single, sizeof single);
        return to + 1 + sizeof single;
    }
    *to = TAG_DOUBLE;
    memcpy(to + 1, &v, sizeof v);
    return to + 1 + sizeof v;
}

uint8_t *json_put_decimal(uint8_t *to, int64_t digits, int power)
{
    to[0] = TAG_DECIMAL;
    to[1] = (uint8_t)power;
    return put_zigzag(to + 2, digits);
}

uint8_t *json_put_single(uint8_t *to, float v)
{
    int leading = v != 0 ? (int)floor(log10(fabs((double)v))) : 0;
    for (int power = leading - 5; v != 0 && power > leading - 9; power--) {
        if (power < -JSON_DECIMAL_POWER_MAX || power > JSON_DECIMAL_POWER_MAX) break;
        double digits = round(json_scale((double)v, -power));
        if ((float)json_scale(digits, power) == v)
            return json_put_decimal(to, (int64_t)digits, power);
    }
    return json_put_double(to, (double)v);
}

uint8_t *json_put_string_head(uint8_t *to, size_t len)
{
    *to = len < TAG_SMALL ? (uint8_t)len : TAG_STRING;
    return len < TAG_SMALL ? to + 1 : varint_put(to + 1, len);
}

uint8_t *json_put_container_head(uint8_t *to, uint8_t tag, size_t content_bytes, uint32_t count)
{
    *to = tag;
    return varint_put(varint_put(to + 1, varint_len(count) + content_bytes), count);
}

void json_add_name(struct buf *out, struct bytes name)
{
    uint8_t *to = buf_room(out, VARINT_BYTES_MAX + name.len);
    out->len += (size_t)(varint_put(to, name.len) - to);
    buf_add_bytes(out, name);
}

#define SHORT_HEAD 3u

size_t json_open(struct buf *out)
{
    (void)buf_room(out, SHORT_HEAD);
    out->len += SHORT_HEAD;
    return out->len - SHORT_HEAD;
}

void json_close(struct buf *out, size_t opened, uint8_t tag, uint32_t count)
{
    uint8_t head[JSON_HEAD_MAX];
    size_t content = out->len - opened - SHORT_HEAD;
    size_t len = (size_t)(json_put_container_head(head, tag, content, count) - head);
    (void)buf_room(out, len - SHORT_HEAD);
    if (len > SHORT_HEAD)
        memmove(out->data + opened + len, out->data + opened + SHORT_HEAD, content);
    memcpy(out->data + opened, head, len);
    out->len += len - SHORT_HEAD;
}

void json_flatten(struct buf *out, json_ref v)
{
    if (!json_is_large(v)) {
        buf_add_bytes(out, json_bytes(v));
    } else if (*v == TAG_LARGE_STRING) {
        buf_add_byte(out, TAG_STRING);
        json_add_name(out, json_string_of(v));
    } else {
        size_t opened = json_open(out);
        JSON_EACH (it, v) {
            if (it.name.data != NULL) json_add_name(out, it.name);
            json_flatten(out, it.value);
        }
        json_close(out, opened, *v == TAG_LARGE_ARRAY ? TAG_ARRAY : TAG_OBJECT, json_count(v));
    }
}

/* ---- Validating values. */

static bool few_repeat(const uint8_t *at, uint32_t count)
{
    struct bytes names[FEW_NAMES];
    uint64_t seen = 0;
    for (uint32_t i = 0; i < count; i++, at = json_skip(at)) {
        struct bytes name = names[i] = json_take_name(&at);
        size_t mix = name.len > 0 ? name.len + 7u * name.data[0] + 3u * name.data[name.len - 1] : 0;
        for (uint32_t k = 0; (seen >> mix % 64 & 1) && k < i; k++)
            if (bytes_equal(names[k], name)) return true;
        seen |= UINT64_C(1) << mix % 64;
    }
    return false;
}

bool json_repeats_names(const uint8_t *members, uint32_t count)
{
    if (count <= FEW_NAMES) return few_repeat(members, count);
    size_t size = 2 * (size_t)count;
    /* A hash table of the names. Each entry is a member's offset plus one; 0 is an empty entry. */
    uint32_t *places = mem_zalloc(MEM_EXEC, size * sizeof *places);
    const uint8_t *at = members;
    bool repeats = false;
    for (uint32_t i = 0; i < count && !repeats; i++, at = json_skip(at)) {
        uint32_t own = (uint32_t)(at - members) + 1;
        struct bytes name = json_take_name(&at);
        size_t place = hash_bytes(name) % size;
        for (; places[place] != 0 && !repeats; place = (place + 1) % size) {
            const uint8_t *other = members + places[place] - 1;
            repeats = bytes_equal(json_take_name(&other), name);
        }
        places[place] = own;
    }
    mem_free(MEM_EXEC, places, size * sizeof *places);
    return repeats;
}

/* The check_*() functions return a pointer past the bytes that they validated, or NULL if those are
 * malformed. */
static const uint8_t *check_value(const uint8_t *at, const uint8_t *end, uint32_t depth);

static const uint8_t *check_text(const uint8_t *at, const uint8_t *end, uint64_t len)
{
    bool whole = at != NULL && len <= (size_t)(end - at) && utf8_is_valid(bytes_view(at, len));
    return whole ? at + len : NULL;
}

static const uint8_t *check_name(const uint8_t *at, const uint8_t *end)
{
    uint64_t len = 0;
    at = varint_get(at, end, &len);
    return check_text(at, end, len);
}

static const uint8_t *check_container(json_ref v, const uint8_t *end, uint32_t depth)
{
    uint64_t len = 0, count = 0;
    const uint8_t *at = varint_get(v + 1, end, &len);
    if (depth == 0 || at == NULL || len > (size_t)(end - at)) return NULL;
    end = at + len;
    const uint8_t *first = at = varint_get(at, end, &count);
    for (uint64_t i = 0; i < count && at != NULL; i++) {
        if (*v == TAG_OBJECT) at = check_name(at, end);
        if (at != NULL) at = check_value(at, end, depth - 1);
    }
    if (at != end || (*v == TAG_OBJECT && json_repeats_names(first, (uint32_t)count))) return NULL;
    return end;
}

static const uint8_t *check_decimal(json_ref v, const uint8_t *end)
{
    uint64_t unused;
    int power;
    const uint8_t *behind = end - v > 2 ? varint_get(v + 2, end, &unused) : NULL;
    if (behind == NULL) return NULL;
    int64_t digits = json_decimal(v, &power);
    bool fits = digits > -JSON_DECIMAL_LIMIT && digits < JSON_DECIMAL_LIMIT &&
                power >= -JSON_DECIMAL_POWER_MAX && power <= JSON_DECIMAL_POWER_MAX;
    return fits ? behind : NULL;
}

static const uint8_t *check_value(const uint8_t *at, const uint8_t *end, uint32_t depth)
{
    uint64_t unused;
    if (at == end) return NULL;
    if (*at < TAG_SMALL) return check_text(at + 1, end, *at);
    switch (*at) {
    case TAG_INTEGER:
        return varint_get(at + 1, end, &unused);
    case TAG_DECIMAL:
        return check_decimal(at, end);
    case TAG_UNSIGNED:
        return end - at > 8 && load64(at + 1) > INT64_MAX ? at + 9 : NULL;
    case TAG_FLOAT:
    case TAG_DOUBLE:
        if (end - at <= (*at == TAG_FLOAT ? 4 : 8) || !isfinite(json_number(at))) return NULL;
        return json_skip(at);
    case TAG_STRING:
        return check_name(at + 1, end);
    case TAG_ARRAY:
    case TAG_OBJECT:
        return check_container(at, end, depth);
    default:
        return *at <= TAG_TRUE ? at + 1 : NULL;
    }
}

json_ref json_take_checked(struct bytes *in, uint32_t depth_max)
{
    json_ref v = in->data;
    const uint8_t *behind = in->len > 0 ? check_value(v, v + in->len, depth_max) : NULL;
    if (behind == NULL) return NULL;
    *in = bytes_view(behind, in->len - (size_t)(behind - v));
    return v;
}

bool json_can_allocate(size_t bytes)
{
    if (bytes < 64u << 10) return true;
    void *probe = mem_try_alloc(MEM_EXEC, bytes);
    if (probe != NULL) mem_free(MEM_EXEC, probe, bytes);
    return probe != NULL;
}
