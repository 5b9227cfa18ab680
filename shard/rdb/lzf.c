/* LZF compression. Each run begins with a control byte. A byte below 32 means that this number + 1
 * literal bytes follow. Any other byte begins a back-reference. Its high 3 bits are the length - 2,
 * and if they are 7, the next byte is added. Its low 5 bits and the following byte are the distance
 * - 1. The referenced bytes may overlap the output. */
#include "shard/rdb/in.h"

size_t rdb_unpack_some(struct bytes *packed, uint8_t *out, size_t done, size_t cap)
{
    const uint8_t *p = packed->data, *run = p, *end = p + packed->len;
    uint8_t *to = out + done, *out_end = out + cap;
    for (; p < end; run = p) {
        size_t head = *p++, len = head + 1;
        if (head < 32) {
            if ((size_t)(end - p) < len || (size_t)(out_end - to) < len) break;
            memcpy(to, p, len);
            p += len;
            to += len;
            continue;
        }
        len = head >> 5;
        if (len == 7) {
            if (p == end) break;
            len += *p++;
        }
        len += 2;
        if (p == end) break;
        size_t back = ((head & 31) << 8 | *p++) + 1;
        if ((size_t)(to - out) < back || (size_t)(out_end - to) < len) break;
        for (const uint8_t *from = to - back; len > 0; len--)
            *to++ = *from++;
    }
    *packed = bytes_view(run, (size_t)(end - run));
    return (size_t)(to - out);
}

bool rdb_unpack(struct bytes packed, uint8_t *out, size_t out_len)
{
    return rdb_unpack_some(&packed, out, 0, out_len) == out_len && packed.len == 0;
}

#define SLOTS_LOG2 11
#define SAME_MIN 3u
#define SAME_MAX 264u
#define LITERALS_MAX 32u

static uint32_t slot_of(const uint8_t *p)
{
    uint32_t three = p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16;
    return three * 2654435761u >> (32 - SLOTS_LOG2);
}

/* Returns NULL if the output has no room. */
static uint8_t *put_literals(uint8_t *to, const uint8_t *end, const uint8_t *from, size_t len)
{
    while (len > 0 && to != NULL) {
        size_t run = len < LITERALS_MAX ? len : LITERALS_MAX;
        if ((size_t)(end - to) < run + 1) return NULL;
        *to++ = (uint8_t)(run - 1);
        memcpy(to, from, run);
        to += run;
        from += run;
        len -= run;
    }
    return to;
}

static uint8_t *put_same(uint8_t *to, const uint8_t *end, size_t back, size_t len)
{
    if (to == NULL || end - to < 3) return NULL;
    back--;
    len -= 2;
    *to++ = (uint8_t)((len < 7 ? len : 7) << 5 | back >> 8);
    if (len >= 7) *to++ = (uint8_t)(len - 7);
    *to++ = (uint8_t)back;
    return to;
}

size_t rdb_pack(struct bytes text, uint8_t *out, size_t cap)
{
    /* the last position of each hash of three bytes, plus 1 */
    uint32_t last[1 << SLOTS_LOG2] = {0};
    const uint8_t *from = text.data, *end = out + cap;
    uint8_t *to = out;
    size_t at = 0, literals = 0;
    while (at + SAME_MIN <= text.len && to != NULL) {
        uint32_t slot = slot_of(from + at);
        size_t was = last[slot], back = at + 1 - was, len = SAME_MIN;
        last[slot] = (uint32_t)at + 1;
        if (was == 0 || back > RDB_PACKED_REACH ||
            memcmp(from + was - 1, from + at, SAME_MIN) != 0) {
            at++;
            continue;
        }
        size_t most = text.len - at < SAME_MAX ? text.len - at : SAME_MAX;
        while (len < most && from[was - 1 + len] == from[at + len])
            len++;
        to = put_same(put_literals(to, end, from + literals, at - literals), end, back, len);
        at += len;
        literals = at;
    }
    to = put_literals(to, end, from + literals, text.len - literals);
    return to == NULL ? 0 : (size_t)(to - out);
}
