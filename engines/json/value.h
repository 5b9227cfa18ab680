/* engines/json/value.h: the binary encoding of a JSON value, and functions that read it. Any thread
 * may read a value while no thread changes it.
 *
 * A value is a tag and a payload (engines/FORMAT.md). A *flat* value has all
 * of its content inline: the parser makes such values, and the WAL holds them. In a document, a
 * string or container of more than JSON_PACKED_MAX bytes is *large*: its tag is followed by the
 * root of a tree (tree.h). A flat value never contains a large one. */
#ifndef MOON_JSON_VALUE_H
#define MOON_JSON_VALUE_H

#include "shard/base/buf.h"
#include "shard/base/codec.h"

#define JSON_DEPTH_MAX 128u
#define JSON_PACKED_MAX 1024u
/* The maximum size of a document in memory, and of a JSON text. */
#define JSON_BYTES_MAX (512u << 20)

/* Points at a value's tag. Valid until the document changes. */
typedef const uint8_t *json_ref;

enum json_tag {
    /* A tag below TAG_SMALL is the length of a short string. The 128 tags from TAG_SMALL on are the
     * integers 0 to 127. */
    TAG_SMALL = 0x40,
    TAG_NULL = 0xc0,
    TAG_FALSE,
    TAG_TRUE,
    TAG_INTEGER,  /* A zigzag varint follows. */
    TAG_UNSIGNED, /* A u64 above the largest i64 follows. */
    TAG_DECIMAL,  /* A power of ten (i8) and the digits (a zigzag varint) follow. */
    TAG_FLOAT,
    TAG_DOUBLE,
    TAG_STRING, /* A varint length and the bytes follow. */
    /* Followed by a varint with the remaining size, a varint count, and the elements. */
    TAG_ARRAY,
    TAG_OBJECT, /* Like TAG_ARRAY, with a name (varint length, bytes) before each value. */
    TAG_LARGE_STRING,
    TAG_LARGE_ARRAY,
    TAG_LARGE_OBJECT,
};
#define JSON_DECIMAL_POWER_MAX 22
#define JSON_DECIMAL_LIMIT INT64_C(1000000000000000) /* Any double preserves 15 digits. */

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
    struct json_node *root; /* NULL if the tree is empty. */
    uint32_t count;         /* The number of items, or of a string's bytes. */
    uint32_t bytes;         /* The memory of all its nodes. */
};
/* The payload of TAG_LARGE_OBJECT. Large arrays and strings have only `items`. */
struct json_large {
    struct json_tree items;
    /* The index of members by name. Empty while the object has few members. */
    struct json_tree names;
    uint64_t next_serial; /* The serial for the next new member. Serials rise in member order. */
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

/* Reads a length and that many bytes. */
HOT_INLINE struct bytes json_take_name(const uint8_t **at)
{
    size_t len = json_varint(at);
    *at += len;
    return bytes_view(*at - len, len);
}

json_ref json__skip(json_ref v);
/* Returns the first byte after the value. */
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
/* Returns the memory that a value takes, inline and in trees. Its flat form is never larger. */
size_t json_memory(json_ref v);

bool json_integer_of(json_ref v,
                     int64_t *out); /* Returns false if the value is not a signed 64-bit integer. */
double json_number(json_ref v);
int64_t json_decimal(json_ref v, int *power_out); /* The value must be a TAG_DECIMAL. */
double json_scale(double v, int power);           /* |power| <= JSON_DECIMAL_POWER_MAX */
struct bytes json_string_of(json_ref v);
uint32_t json_count(json_ref container);
json_ref json_element(json_ref array, uint32_t index); /* The index must exist. */
/* Returns NULL if the object has no such member. rank_out may be NULL. */
json_ref json_member(json_ref object, struct bytes name, uint32_t *rank_out);
/* json_is() and the two functions after it are for JSON of unknown shape: `v` may be NULL or of any
 * kind. */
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
/* Returns a member's entry for the name index (json_large.names). */
uint64_t json_name_key(struct bytes name, uint64_t serial);

struct json_iter {
    json_ref value;    /* json_next() sets these three fields. */
    struct bytes name; /* Its data is NULL if the container is an array. */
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

/* Compares two numbers, and returns a negative number, zero or a positive number. */
int json_compare_numbers(json_ref a, json_ref b);
/* Compares two values, ignoring the order of members. With `strict`, 1 differs from 1.0. */
bool json_same(json_ref a, json_ref b, bool strict);
uint32_t json_depth(json_ref v); /* Returns 0 for a value that is not a container. */

/* ---- Writing flat values. Each function returns the first byte after what it wrote. */

#define JSON_HEAD_MAX 16u /* Enough bytes for a number, or for the header of any other value. */
uint8_t *json_put_integer(uint8_t *to, int64_t v);
uint8_t *json_put_double(uint8_t *to, double v); /* The number must be finite. */
uint8_t *json_put_decimal(uint8_t *to, int64_t digits, int power);
/* Writes the shortest number that reads back as the float v. */
uint8_t *json_put_single(uint8_t *to, float v);
uint8_t *json_put_string_head(uint8_t *to, size_t len);
uint8_t *json_put_container_head(uint8_t *to, uint8_t tag, size_t content_bytes, uint32_t count);

void json_add_name(struct buf *out, struct bytes name);
/* To build a container, call json_open(), append its content, and call json_close(). */
size_t json_open(struct buf *out);
void json_close(struct buf *out, size_t opened, uint8_t tag, uint32_t count);
void json_flatten(struct buf *out, json_ref v);

/* Returns true if a name occurs twice among these consecutive members. */
bool json_repeats_names(const uint8_t *members, uint32_t count);
/* Validates and consumes one flat value, nested at most depth_max deep, from untrusted bytes.
 * Returns NULL if the bytes do not begin with such a value. */
json_ref json_take_checked(struct bytes *in, uint32_t depth_max);
/* Returns true if about this much memory is available. Call it before work that allocates many
 * small blocks, because those allocations have no way to fail. */
bool json_can_allocate(size_t bytes);

#endif
