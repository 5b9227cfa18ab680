/* shard/resp/value.h: parser of replies (RESP2 and RESP3), for moonctl, links and tests. */
#ifndef MOON_RESP_VALUE_H
#define MOON_RESP_VALUE_H

#include "shard/base/arena.h"
#include "shard/base/bytes.h"

enum resp_type {
    RESP_SIMPLE = '+',
    RESP_ERROR = '-',
    RESP_INTEGER = ':',
    RESP_BULK = '$',
    RESP_ARRAY = '*',
    RESP_NULL = '_',
    RESP_BOOL = '#',
    RESP_DOUBLE = ',',
    RESP_BIGNUM = '(',
    RESP_BLOB_ERROR = '!',
    RESP_VERBATIM = '=',
    RESP_MAP = '%',
    RESP_SET = '~',
    RESP_PUSH = '>',
    RESP_ATTRIBUTE = '|'
};
struct resp_value {
    enum resp_type type;
    bool null;       /* set for "$-1", "*-1" and "_" */
    int64_t integer; /* A boolean is stored here too. */
    double number;
    /* Points into the input. For a verbatim string, the "txt:" prefix is removed. */
    struct bytes text;
    struct resp_value *items; /* The elements, in the arena. A map has 2 × count items. */
    uint32_t count;
};
#define RESP_VALUE_DEPTH_MAX 64
#define RESP_VALUE_LINE_MAX (64u << 10) /* the longest status, error or number */
#define RESP_VALUE_BULK_MAX (1LL << 32) /* This exceeds any string that a server can hold. */
#define RESP_VALUE_COUNT_MAX INT32_MAX

/* Returns 1 if a reply of *used_out bytes was parsed, and 0 if it is incomplete. Returns -1 if it
 * is not RESP, is nested over 64 deep, or exceeds the limits above. After 0 and -1 nothing is
 * allocated and *out is untouched. A top-level push or attribute is returned as a separate value,
 * and the reply follows it. Inside a reply, attributes are skipped and pushes are errors. It
 * allocates at most 20 bytes per byte of input. */
int resp_value_parse(struct arena *a, const uint8_t *in, size_t len, struct resp_value *out,
                     size_t *used_out);
/* Length of one complete reply at the start of `in`, 0 if incomplete, -1 if malformed. No allocation. */
int64_t resp_value_skip(const uint8_t *in, size_t len);

#endif
