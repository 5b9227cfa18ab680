/* shard/base/utf8.h: validates UTF-8. */
#ifndef MOON_BASE_UTF8_H
#define MOON_BASE_UTF8_H

#include "shard/base/bytes.h"

/* Length of the well-formed UTF-8 sequence at p, 0 if there is none. left > 0. */
size_t utf8_char_len(const uint8_t *p, size_t left);
bool utf8_is_valid(struct bytes text);

#endif
