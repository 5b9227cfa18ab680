/* engines/json/value.h: a JSON value as bytes, and how it is read. Any thread may read a value that nobody changes.
 *
 * A value is a tag and what follows it (docs/internals/formats/engine-values.md). A *flat* value has all of its content in place:
 * the parser makes such values, and the WAL holds them. In a document, a string or container of more than JSON_PACKED_MAX bytes
 * is *large*: its tag is followed by the root of a tree (tree.h). A flat value never holds a large one. */
#ifndef MOON_JSON_VALUE_H
#define MOON_JSON_VALUE_H

#include "shard/base/buf.h"
#include "shard/base/codec.h"

#define JSON_DEPTH_MAX 128u
#define JSON_PACKED_MAX 1024u
#define JSON_BYTES_MAX (512u << 20) /* of a document in memory, and of a text */

typedef const uint8_t *json_ref; /* points at a tag; borrowed until the document changes */

enum json_tag {
    TAG_SMALL = 0x40, /* Below it: a string of so many bytes. From it on: the integers 0 to 127. */
    TAG_NULL = 0xc0,
    TAG_FALSE,
    TAG_TRUE,
    TAG_INTEGER,  /* a zigzag varint */
    TAG_UNSIGNED, /* u64, above the largest i64 */
    TAG_DECIMAL,  /* a power of ten i8, and the digits as a zigzag varint */
    TAG_FLOAT,
    TAG_DOUBLE,
    TAG_STRING, /* length varint, bytes */
    TAG_ARRAY,  /* bytes behind this varint, count varint, elements */
    TAG_OBJECT, /* likewise, with a name (length varint, bytes) before each value */
    TAG_LARGE_STRING,
    TAG_LARGE_ARRAY,
    TAG_LARGE_OBJECT,
};
#define JSON_DECIMAL_POWER_MAX 22
#define JSON_DECIMAL_LIMIT INT64_C(1000000000000000) /* 15 digits survive in any double */

enum json_kind {
    KIND_NULL,
    KIND_BOOLEAN,
    KIND_INTEGER,
    KIND_NUMBER,
    KIND_STRING,
    KIND_ARRAY,
    KIND_OBJECT,
};

struct json_tree {
    struct json_node *root; /* NULL: it is empty */
    uint32_t count;         /* items, or the bytes of a string */
    uint32_t bytes;         /* of all memory below it */
};
/* What follows TAG_LARGE_OBJECT. The other large values have only `items`. */
struct json_large {
    struct json_tree items;
    struct json_tree names; /* finds members by name; empty while they are few */
    uint64_t next_serial;   /* members are numbered in their order */
};

HOT_INLINE uint64_t json_varint(const uint8_t **at)
{
    uint64_t v = *(*at)++;
    if (likely(v < 128)) return v;
    v &= 127;
    for (uint32_t shift = 7;; shift += 7) {
        uint8_t c = *(*at)++;
        v |= (uint64_t)(c & 127) << shift;
        if (c < 128) return v;
    }
}

/* Takes a length and so many bytes. */
HOT_INLINE struct bytes json_take_name(const uint8_t **at)
{
    size_t len = json_varint(at);
    *at += len;
    return bytes_view(*at - len, len);
}

json_ref json__skip(json_ref v);
/* The first byte behind the value. */
HOT_INLINE json_ref json_skip(json_ref v)
{
    if (*v < TAG_SMALL) return v + 1 + *v;
    return *v <= TAG_TRUE ? v + 1 : json__skip(v);
}
static inline struct bytes json_bytes(json_ref v)
{
    return bytes_view(v, (size_t)(json_skip(v) - v));
}

static inline enum json_kind json_kind(json_ref v)
{
    static const uint8_t kinds[] = {KIND_NULL,    KIND_BOOLEAN, KIND_BOOLEAN, KIND_INTEGER,
                                    KIND_INTEGER, KIND_NUMBER,  KIND_NUMBER,  KIND_NUMBER,
                                    KIND_STRING,  KIND_ARRAY,   KIND_OBJECT,  KIND_STRING,
                                    KIND_ARRAY,   KIND_OBJECT};
    if (*v < TAG_NULL) return *v < TAG_SMALL ? KIND_STRING : KIND_INTEGER;
    return (enum json_kind)kinds[*v - TAG_NULL];
}
static inline bool json_is_number(json_ref v)
{
    return json_kind(v) == KIND_INTEGER || json_kind(v) == KIND_NUMBER;
}
static inline bool json_is_container(json_ref v)
{
    return json_kind(v) >= KIND_ARRAY;
}
static inline bool json_is_large(json_ref v)
{
    return *v >= TAG_LARGE_STRING;
}
const char *json_kind_name(enum json_kind kind);
struct json_large json_large_of(json_ref v);
/* All memory of a value, in its place and in trees. Its flat form is never longer. */
size_t json_memory(json_ref v);

bool json_integer_of(json_ref v,
                     int64_t *out); /* False: it is no integer of 64 bits with a sign. */
double json_number(json_ref v);
int64_t json_decimal(json_ref v, int *power_out); /* of TAG_DECIMAL */
double json_scale(double v, int power);           /* |power| <= JSON_DECIMAL_POWER_MAX */
struct bytes json_string_of(json_ref v);
uint32_t json_count(json_ref container);
json_ref json_element(json_ref array, uint32_t index); /* index < count */
/* NULL: it has none. rank_out may be NULL. */
json_ref json_member(json_ref object, struct bytes name, uint32_t *rank_out);
/* These three are for requests and answers of unknown shape: `v` may be NULL or of any kind. */
static inline bool json_is(json_ref v, enum json_kind kind)
{
    return v != NULL && json_kind(v) == kind;
}
static inline json_ref json_get(json_ref v, const char *name)
{
    return json_is(v, KIND_OBJECT) ? json_member(v, bytes_of(name), NULL) : NULL;
}
static inline struct bytes json_text_or(json_ref v, const char *preset)
{
    return json_is(v, KIND_STRING) ? json_string_of(v) : bytes_of(preset);
}
uint64_t json_name_key(struct bytes name, uint64_t serial); /* an item of json_large.names */

struct json_iter {
    json_ref value;    /* these three: after json_next() */
    struct bytes name; /* data NULL: the container is an array */
    uint32_t index;
    uint32_t count;
    const uint8_t *at, *end;
    json_ref container;
};
void json_begin(struct json_iter *it, json_ref container, uint32_t from);
void json__next_leaf(struct json_iter *it);
HOT_INLINE bool json_next(struct json_iter *it)
{
    if (++it->index >= it->count) return false;
    if (unlikely(it->at == it->end)) json__next_leaf(it);
    if (*it->container == TAG_LARGE_OBJECT) (void)json_varint(&it->at);
    if (*it->container == TAG_OBJECT || *it->container == TAG_LARGE_OBJECT)
        it->name = json_take_name(&it->at);
    it->value = it->at;
    it->at = json_skip(it->at);
    return true;
}
#define JSON_EACH(it, container)                                                                   \
    for (struct json_iter it, *once_ = (json_begin(&(it), container, 0), &(it)); json_next(once_);)

/* Of two numbers: below, at or above zero. */
int json_compare_numbers(json_ref a, json_ref b);
/* The order of members does not count. `strict`: 1 is not 1.0. */
bool json_same(json_ref a, json_ref b, bool strict);
uint32_t json_depth(json_ref v); /* 0: it is no container */

/* ---- making flat values. Each function returns the first byte behind what it wrote. */

#define JSON_HEAD_MAX 16u /* a number, or what stands before the content of anything else */
uint8_t *json_put_integer(uint8_t *to, int64_t v);
uint8_t *json_put_double(uint8_t *to, double v); /* finite */
uint8_t *json_put_decimal(uint8_t *to, int64_t digits, int power);
/* The shortest number that gives v as a float. */
uint8_t *json_put_single(uint8_t *to, float v);
uint8_t *json_put_string_head(uint8_t *to, size_t len);
uint8_t *json_put_container_head(uint8_t *to, uint8_t tag, size_t content_bytes, uint32_t count);

void json_add_name(struct buf *out, struct bytes name);
/* The content of a container is appended between these two. */
size_t json_open(struct buf *out);
void json_close(struct buf *out, size_t opened, uint8_t tag, uint32_t count);
void json_flatten(struct buf *out, json_ref v);

/* Of members laid end to end: does a name occur twice? */
bool json_repeats_names(const uint8_t *members, uint32_t count);
/* Takes a flat value of at most that depth off bytes from outside. NULL: they begin with none. */
json_ref json_take_checked(struct bytes *in, uint32_t depth_max);
/* Asks before work that allocates about so much in small blocks, which cannot fail. */
bool json_can_allocate(size_t bytes);

#endif
