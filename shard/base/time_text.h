/* shard/base/time_text.h: converts between RFC 3339 timestamps and microseconds since 1970. The
 * functions are pure. */
#ifndef MOON_BASE_TIME_TEXT_H
#define MOON_BASE_TIME_TEXT_H

#include <stdint.h>

/* Parses a time like "2026-12-24T21:45:10Z". It may have a fraction of a second, and an offset in
 * place of Z. Returns -1 for any other text. */
int64_t time_text_parse(const char *text);

struct time_text {
    char text[40];
};
struct time_text time_text_of(int64_t us); /* The text is in UTC, with milliseconds. */

#endif
