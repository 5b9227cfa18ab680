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
/* ASCII case-insensitive, for command names and options. */
bool bytes_equal_nocase(struct bytes a, struct bytes b);
bool bytes_is(struct bytes a, const char *text_nocase);
/* Compares like memcmp, with the shorter first on a common prefix, as Redis orders its strings. */
int bytes_compare(struct bytes a, struct bytes b);

#endif
