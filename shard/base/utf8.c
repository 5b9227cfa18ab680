#include "shard/base/utf8.h"

size_t utf8_char_len(const uint8_t *p, size_t left)
{
    size_t n = p[0] < 0x80 ? 1 : p[0] < 0xc2 ? 0 : p[0] < 0xe0 ? 2 : p[0] < 0xf0 ? 3 : 4;
    if (n == 0 || n > left || p[0] > 0xf4) return 0;
    for (size_t i = 1; i < n; i++) {
        if ((p[i] & 0xc0) != 0x80) return 0;
    }
    if (p[0] == 0xe0 && p[1] < 0xa0) return 0; /* The encoding is overlong. */
    if (p[0] == 0xed && p[1] > 0x9f) return 0; /* The code point is a surrogate. */
    if (p[0] == 0xf0 && p[1] < 0x90) return 0; /* The encoding is overlong. */
    if (p[0] == 0xf4 && p[1] > 0x8f) return 0; /* The code point is above U+10FFFF. */
    return n;
}

bool utf8_is_valid(struct bytes text)
{
    for (size_t at = 0, len; at < text.len; at += len) {
        uint64_t eight = UINT64_MAX;
        if (text.len - at >= sizeof eight) memcpy(&eight, text.data + at, sizeof eight);
        bool is_ascii = (eight & UINT64_C(0x8080808080808080)) == 0;
        len = is_ascii ? sizeof eight : utf8_char_len(text.data + at, text.len - at);
        if (len == 0) return false;
    }
    return true;
}
