#include "shard/base/base64.h"

static const char alphabet[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

void base64_encode(struct buf *out, struct bytes data)
{
    for (size_t at = 0; at < data.len; at += 3) {
        size_t left = data.len - at;
        uint32_t bits = 0;
        for (size_t i = 0; i < 3; i++)
            bits = bits << 8 | (i < left ? data.data[at + i] : 0u);
        for (size_t i = 0; i < 4; i++)
            buf_add_byte(out, (uint8_t)(i <= left ? alphabet[bits >> (18 - 6 * i) & 63] : '='));
    }
}

bool base64_decode(struct buf *out, struct bytes text)
{
    uint32_t bits = 0, count = 0;
    bool padded = false;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        padded |= c == '=';
        if (c == '=' || c == '\r' || c == '\n') continue;
        const char *digit = memchr(alphabet, c, 64);
        if (digit == NULL || padded) return false;
        bits = bits << 6 | (uint32_t)(digit - alphabet);
        count += 6;
        if (count < 8) continue;
        count -= 8;
        buf_add_byte(out, (uint8_t)(bits >> count));
    }
    return count != 6;
}
