/* shard/resp/scan.h: finds the end of a RESP value that may arrive in pieces. Unlike resp_value_skip(),
 * it takes any depth and any length of line, as a script's reply can have them. */
#ifndef MOON_SHARD_RESP_SCAN_H
#define MOON_SHARD_RESP_SCAN_H

#include "shard/base/bytes.h"

struct resp_scan {
    uint64_t values_due,
        text_due;    /* The values, and the bytes of a string, that are still missing. */
    bool is_in_line; /* A status or an error has begun. */
};
#define RESP_SCAN_ONE ((struct resp_scan){.values_due = 1})

/* Returns how many bytes at the start of `in` belong to the value, or -1 if it is malformed. Apart from
 * a status or an error, it takes whole lines only, so the next call must begin with the rest. */
int64_t resp_scan(struct resp_scan *s, struct bytes in);
static inline bool resp_scan_is_done(const struct resp_scan *s)
{
    return s->values_due == 0 && s->text_due == 0;
}

#endif
