/* shard/base/bytes.h: a borrowed view of bytes. It never owns them; the function that returns one
 * says how long it is valid. */
#ifndef MOON_BASE_BYTES_H
#define MOON_BASE_BYTES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

struct bytes {
    const uint8_t *data; /* May be NULL only if len is 0. */
    size_t len;
};

static inline struct bytes bytes_view(const void *data, size_t len)
{
    return (struct bytes){.data = data, .len = len};
}
/* Returns a view of a C string, without its NUL. */
static inline struct bytes bytes_of(const char *text)
{
    return bytes_view(text, strlen(text));
}
#define BYTES_LIT(s) ((struct bytes){.data = (const uint8_t *)(s), .len = sizeof(s) - 1})

static inline bool bytes_equal(struct bytes a, struct bytes b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}
static inline bool bytes_has_prefix(struct bytes text, struct bytes prefix)
{
    return text.len >= prefix.len && bytes_equal(bytes_view(text.data, prefix.len), prefix);
}
static inline bool bytes_begins(struct bytes text, const char *start)
{
    return bytes_has_prefix(text, bytes_of(start));
}
/* ASCII case-insensitive, for command names and options. */
bool bytes_equal_nocase(struct bytes a, struct bytes b);
bool bytes_is(struct bytes a, const char *text_nocase);
/* Compares like memcmp, with the shorter first on a common prefix, as Redis orders its strings. */
int bytes_compare(struct bytes a, struct bytes b);
/* The same for qsort() and bsearch(), over elements that begin with a struct bytes. */
int bytes_order(const void *a, const void *b);

/* These two take `len` bytes off the start of *in, as a view or as a copy. They return false, and
 * change nothing, if it has fewer. */
static inline bool bytes_take(struct bytes *in, size_t len, struct bytes *out)
{
    if (in->len < len) return false;
    *out = bytes_view(in->data, len);
    *in = bytes_view(in->data + len, in->len - len);
    return true;
}
static inline bool bytes_take_into(struct bytes *in, void *out, size_t len)
{
    struct bytes taken;
    if (!bytes_take(in, len, &taken)) return false;
    memcpy(out, taken.data, len);
    return true;
}

static inline bool byte_is_space(uint8_t c) /* As isspace() in the C locale. */
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}
static inline int byte_hex_value(uint8_t c) /* Returns -1 unless it is a hexadecimal digit. */
{
    if (c >= '0' && c <= '9') return c - '0';
    c |= 0x20;
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

#endif
