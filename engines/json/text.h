/* engines/json/text.h: JSON text (RFC 8259) to flat values and back. Pure functions. */
#ifndef MOON_JSON_TEXT_H
#define MOON_JSON_TEXT_H

#include "engines/json/value.h"
#include "shard/base/arena.h"

struct json_parsed {
    json_ref value; /* Allocated in the arena. NULL after an error. */
    uint32_t depth;
    size_t used;       /* The bytes of the text that were read. */
    const char *error; /* The error message, without a position. It may be json_no_memory. */
};
extern const char json_no_memory[];

/* Parses a complete JSON text. If a member name occurs twice, the member keeps its first position
 * and gets the last value. */
struct json_parsed json_parse(struct bytes text, struct arena *arena);
/* Like json_parse(), but other text may follow the value. */
struct json_parsed json_parse_first(struct bytes text, struct arena *arena);
/* Decodes the escape that begins with the backslash at *at, and advances both pointers. Returns false if JSON has no such escape. */
MUST_CHECK bool json_unescape(const uint8_t **at, const uint8_t *end, uint8_t **to);
/* Appends a message like "expected value at line 1 column 5". */
void json_say_error(struct buf *out, struct bytes text, const struct json_parsed *p);

struct json_layout {
    struct bytes indent, newline, space;
    /* Called to ask whether the output may grow to `bytes`, because indentation can make it
     * arbitrarily larger than the value. May be NULL. */
    bool (*may_grow)(void *ctx, size_t bytes);
    void *ctx;
};
/* Prints a value, without white space if `layout` is NULL. Returns false if `out` would exceed
 * JSON_TEXT_MAX, or memory runs out. */
#define JSON_TEXT_MAX (UINT64_C(2) << 30)
MUST_CHECK bool json_print(struct buf *out, json_ref v, const struct json_layout *layout,
                           uint32_t level);
/* Prints the next piece of a value without white space, until `out` has about `end` bytes. Returns
 * true if more remains. `at` has JSON_DEPTH_MAX + 1 numbers for the position, which start at zero. */
bool json_print_piece(struct buf *out, json_ref v, uint64_t *at, size_t end);
/* Prints a newline and the indentation for `level`. */
MUST_CHECK bool json_print_break(struct buf *out, const struct json_layout *layout, uint32_t level);
MUST_CHECK bool json_print_string(struct buf *out, struct bytes text);
#define JSON_NUMBER_TEXT_MAX 40u
size_t json_format_number(char out[static JSON_NUMBER_TEXT_MAX], json_ref number);

/* Tests eight bytes at once, and returns a flag bit in each byte that a JSON string must escape.
 * Only the lowest flag is reliable. */
HOT_INLINE uint64_t json_special_bytes(uint64_t word)
{
    const uint64_t ones = UINT64_C(0x0101010101010101);
    uint64_t quote = word ^ ones * '"', slash = word ^ ones * '\\';
    return ((word - ones * ' ') | (quote - ones) | (slash - ones)) & ~word & ones * 0x80;
}

#endif
