#include "shard/ds/bits.h"

#include <endian.h>

#include "shard/base/assert.h"

static uint64_t load_word(const uint8_t *p)
{
    uint64_t word;
    memcpy(&word, p, sizeof word);
    return word;
}

/* ---- Counting bits. */

static uint64_t count_bytes(const uint8_t *p, size_t len)
{
    uint64_t a = 0, b = 0;
    /* With two sums, neither addition waits for the other. */
    for (; len >= 16; p += 16, len -= 16) {
        a += (uint64_t)__builtin_popcountll(load_word(p));
        b += (uint64_t)__builtin_popcountll(load_word(p + 8));
    }
    for (; len > 0; p++, len--)
        a += (uint64_t)__builtin_popcount(*p);
    return a + b;
}

uint64_t bits_count(struct bytes s, uint64_t from, uint64_t to)
{
    if (from >= to) return 0;
    assert(to <= (uint64_t)s.len * 8);
    size_t first = from / 8, last = (to - 1) / 8;
    unsigned head = 0xffu >> (from & 7), tail = 0xffu << (7 - ((to - 1) & 7)) & 0xffu;
    if (first == last) return (uint64_t)__builtin_popcount(s.data[first] & head & tail);
    return (uint64_t)__builtin_popcount(s.data[first] & head) +
           (uint64_t)__builtin_popcount(s.data[last] & tail) +
           count_bytes(s.data + first + 1, last - first - 1);
}

/* ---- Finding a bit. */

uint64_t bits_find(struct bytes s, bool bit, uint64_t from, uint64_t to)
{
    assert(to <= (uint64_t)s.len * 8);
    uint64_t flip = bit ? 0 : UINT64_MAX; /* After the flip, the search is always for a 1. */
    uint64_t at = from;
    while (at < to) {
        if ((at & 7) == 0 && to - at >= 64) {
            uint64_t word = be64toh(load_word(s.data + at / 8)) ^ flip;
            if (word != 0) return at + (uint64_t)__builtin_clzll(word);
            at += 64;
            continue;
        }
        uint64_t rest = ((s.data[at / 8] ^ flip) & 0xff) << 56 << (at & 7);
        if (rest != 0) {
            at += (uint64_t)__builtin_clzll(rest);
            return at < to ? at : BITS_NONE;
        }
        at = (at | 7) + 1;
    }
    return BITS_NONE;
}

/* ---- Reading and writing numbers. */

uint64_t bits_get(struct bytes s, uint64_t at, uint32_t width)
{
    assert(width >= 1);
    assert(width <= 64);
    uint8_t near[9] = {0}; /* 64 bits that start within a byte span nine bytes. */
    size_t first = at / 8;
    if (first < s.len)
        memcpy(near, s.data + first, s.len - first < sizeof near ? s.len - first : sizeof near);
    unsigned skip = at & 7;
    uint64_t word = be64toh(load_word(near)) << skip | (uint64_t)(near[8] >> (8 - skip));
    return word >> (64 - width);
}

void bits_put(uint8_t *s, uint64_t at, uint32_t width, uint64_t value)
{
    while (width > 0) {
        uint32_t room = 8 - (uint32_t)(at & 7), n = width < room ? width : room;
        uint32_t shift = room - n, mask = ((1u << n) - 1) << shift;
        uint32_t part = (uint32_t)(value >> (width - n)) << shift & mask;
        s[at / 8] = (uint8_t)((s[at / 8] & ~mask) | part);
        at += n;
        width -= n;
    }
}

/* ---- Combining strings, in blocks that stay in the cache while all sources are applied. */

#define BLOCK_BYTES_MAX 4096u

struct block {
    size_t at, len;
    uint8_t any[BLOCK_BYTES_MAX];   /* The bits that are set in any source so far. */
    uint8_t twice[BLOCK_BYTES_MAX]; /* The bits that are set in more than one. */
};

/* Returns the bytes of a source string that fall into the block. */
static struct bytes part_of(struct bytes s, const struct block *b)
{
    if (s.len <= b->at) return bytes_view("", 0);
    size_t len = s.len - b->at;
    return bytes_view(s.data + b->at, len < b->len ? len : b->len);
}

static void copy_in(uint8_t *restrict to, struct bytes s, const struct block *b)
{
    struct bytes p = part_of(s, b);
    if (p.len > 0) memcpy(to, p.data, p.len);
    memset(to + p.len, 0, b->len - p.len);
}

static void and_in(uint8_t *restrict to, struct bytes s, const struct block *b)
{
    struct bytes p = part_of(s, b);
    for (size_t i = 0; i < p.len; i++)
        to[i] &= p.data[i];
}

static void or_in(uint8_t *restrict to, struct bytes s, const struct block *b)
{
    struct bytes p = part_of(s, b);
    for (size_t i = 0; i < p.len; i++)
        to[i] |= p.data[i];
}

static void xor_in(uint8_t *restrict to, struct bytes s, const struct block *b)
{
    struct bytes p = part_of(s, b);
    for (size_t i = 0; i < p.len; i++)
        to[i] ^= p.data[i];
}

/* Computes `any` and `twice` for these sources. */
static void gather(struct block *b, const struct bytes *from, uint32_t count)
{
    memset(b->any, 0, b->len);
    memset(b->twice, 0, b->len);
    for (uint32_t k = 0; k < count; k++) {
        struct bytes p = part_of(from[k], b);
        for (size_t i = 0; i < p.len; i++) {
            b->twice[i] |= b->any[i] & p.data[i];
            b->any[i] |= p.data[i];
        }
    }
}

/* Combines the first source, which is in `to`, with the others. */
static void against_others(enum bits_op op, uint8_t *restrict to, const struct block *b)
{
    for (size_t i = 0; i < b->len; i++) {
        uint8_t first = to[i], others = b->any[i];
        to[i] = op == BITS_DIFF    ? (uint8_t)(first & ~others)
                : op == BITS_DIFF1 ? (uint8_t)(others & ~first)
                                   : (uint8_t)(first & others);
    }
}

static void combine_block(enum bits_op op, const struct bytes *from, uint32_t count,
                          uint8_t *restrict to, struct block *b)
{
    copy_in(to, from[0], b);
    switch (op) {
    case BITS_AND:
        for (uint32_t k = 1; k < count; k++)
            and_in(to, from[k], b);
        break;
    case BITS_OR:
        for (uint32_t k = 1; k < count; k++)
            or_in(to, from[k], b);
        break;
    case BITS_XOR:
        for (uint32_t k = 1; k < count; k++)
            xor_in(to, from[k], b);
        break;
    case BITS_NOT:
        for (size_t i = 0; i < b->len; i++)
            to[i] = (uint8_t)~to[i];
        break;
    case BITS_DIFF:
    case BITS_DIFF1:
    case BITS_ANDOR:
        gather(b, from + 1, count - 1);
        against_others(op, to, b);
        break;
    case BITS_ONE:
        gather(b, from, count);
        for (size_t i = 0; i < b->len; i++)
            to[i] = (uint8_t)(b->any[i] & ~b->twice[i]);
        break;
    }
}

static size_t shortest_of(const struct bytes *from, uint32_t count)
{
    size_t shortest = from[0].len;
    for (uint32_t k = 1; k < count; k++)
        if (from[k].len < shortest) shortest = from[k].len;
    return shortest;
}

/* Removes the sources that end before byte `at`, except the first, and returns how many are left. */
static uint32_t drop_ended(struct bytes *from, uint32_t count, size_t at)
{
    uint32_t kept = 1;
    for (uint32_t k = 1; k < count; k++)
        if (from[k].len > at) from[kept++] = from[k];
    return kept;
}

void bits_combine(enum bits_op op, struct bytes *from, uint32_t count, uint8_t *out, size_t len)
{
    assert(count > 0);
    /* Past its end a source is all zeros. That decides an AND, and changes no other result. */
    size_t end = op == BITS_AND ? shortest_of(from, count) : len;
    memset(out + end, 0, len - end);
    struct block b;
    for (b.at = 0; b.at < end; b.at += b.len) {
        b.len = end - b.at < BLOCK_BYTES_MAX ? end - b.at : BLOCK_BYTES_MAX;
        count = drop_ended(from, count, b.at);
        combine_block(op, from, count, out + b.at, &b);
    }
}
