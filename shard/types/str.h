/* shard/types/str.h: strings. Encodings: int (8 bytes inline), embstr (≤ 44 bytes, by SET), raw. */
#ifndef MOON_TYPES_STR_H
#define MOON_TYPES_STR_H

#include "shard/base/num.h"
#include "shard/types/record.h"

/* Stores a string as SET does: as an int if it is a canonical integer, as embstr up to 44 bytes, or
 * else raw. */
MUST_CHECK struct record *str_try_new(struct bytes key, struct bytes value, int64_t expire_ms);
/* Overwrites the value in place where it fits, as SET; the expiry becomes expire_ms (-1: none). */
MUST_CHECK bool str_try_set(struct record **r, struct bytes value, int64_t expire_ms);
/* Stores the text as it is, even if it reads as an integer, as INCRBYFLOAT does. Keeps the
 * expiry. */
MUST_CHECK bool str_try_set_text(struct record **r, struct bytes value);
MUST_CHECK bool str_try_set_int(struct record **r, int64_t v); /* Keeps the expiry. */
/* Returns the string, which is borrowed until the record changes. An integer is written into
 * tmp. */
struct bytes str_view(const struct record *r, char tmp[NUM_I64_TEXT_MAX]);
size_t str_len(const struct record *r);
/* Returns true if the value is an integer or, as in Redis, reads as one. */
MUST_CHECK bool str_get_int(const struct record *r, int64_t *out);
/* These run APPEND and SETRANGE, and leave a raw value. The caller has checked the size limit. */
MUST_CHECK bool str_try_append(struct record **r, struct bytes tail);
MUST_CHECK bool str_try_setrange(struct record **r, uint32_t offset,
                                 struct bytes part); /* A gap is filled with zeros. */
/* Returns the bytes for a change in place, or NULL if memory runs out. The value becomes raw, and
 * is padded with zeros to at least `len`. The caller has checked the size limit. */
MUST_CHECK uint8_t *str_try_edit(struct record **r, size_t len);

/* Makes the value raw and `len` bytes long. It begins with its former text, and the caller fills
 * the rest. */
MUST_CHECK bool str_try_resize(struct record **r, size_t len);

#endif
