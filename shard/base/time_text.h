/* shard/base/time_text.h: moments as people write them (RFC 3339), in µs since 1970. Pure. */
#ifndef MOON_BASE_TIME_TEXT_H
#define MOON_BASE_TIME_TEXT_H

#include <stdint.h>

/* "2026-12-24T21:45:10Z", with a fraction of the second or an offset in place of Z. Returns -1 for any other text. */
int64_t time_text_parse(const char *text);

struct time_text {
    char text[40];
};
struct time_text time_text_of(int64_t us); /* The text is in UTC, with milliseconds. */

#endif
