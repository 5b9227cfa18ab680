/* Heads and entries, all little endian but the lengths in ziplists:
 *
 *   zipmap    count u8 (254: unknown) | length, field, length, slack u8, value, slack bytes … | ff
 *             length: u8 below 254, or 254 and u32
 *   ziplist   bytes u32 | offset of the last entry u32 | count u16 (65535: unknown) | entries | ff
 *             entry: size of the one before (u8 below 254, or 254 and u32) | kind | text or integer
 *   intset    width u32 | count u32 | integers, rising
 *   listpack  bytes u32 | count u16 (65535: unknown) | entries | ff
 *             entry: kind | text or integer | its size so far, to be read from its end, 7 bits a byte */
#include "shard/rdb/packed.h"

#include "shard/base/assert.h"
#include "shard/base/codec.h"

#define END_MARK 0xffu

/* Reads a little-endian signed integer of `width` bytes. */
static int64_t get_int(const uint8_t *p, uint32_t width)
{
    uint64_t v = 0;
    for (uint32_t i = width; i-- > 0;)
        v = v << 8 | p[i];
    uint32_t spare = 64 - width * 8;
    return (int64_t)(v << spare) >> spare;
}

static size_t left(const struct rdb_packed *p)
{
    return (size_t)(p->end - p->at);
}

/* ---- Reading headers. */

static bool start_listed(struct rdb_packed *p, size_t blob_len, size_t head)
{
    if (blob_len < head + 1 || load32(p->at) != blob_len || p->end[-1] != END_MARK) return false;
    p->count = load16(p->at + head - 2);
    if (p->count == UINT16_MAX) p->count = UINT32_MAX;
    p->at += head;
    p->end--;
    return true;
}

bool rdb_packed_start(struct rdb_packed *p, enum rdb_packing packing, struct bytes blob)
{
    *p = (struct rdb_packed){
        .at = blob.data, .end = blob.data + blob.len, .packing = packing, .count = UINT32_MAX};
    switch (packing) {
    case RDB_ZIPMAP:
        if (blob.len < 2 || p->end[-1] != END_MARK) return false;
        if (p->at[0] < 254) p->count = p->at[0] * 2u;
        p->at++;
        p->end--;
        return true;
    case RDB_ZIPLIST:
        return start_listed(p, blob.len, 10);
    case RDB_LISTPACK:
        return start_listed(p, blob.len, 6);
    case RDB_INTSET:
        if (blob.len < 8) return false;
        p->before = load32(p->at);
        p->count = load32(p->at + 4);
        p->at += 8;
        return (p->before == 2 || p->before == 4 || p->before == 8) &&
               left(p) == (uint64_t)p->count * p->before;
    }
    return false;
}

/* ---- Reading entries. Each function advances `at` past one entry. */

static enum rdb_packed_next text(struct rdb_packed *p, size_t head, size_t len, struct bytes *out)
{
    if (left(p) < head || left(p) - head < len) return RDB_PACKED_BAD;
    *out = bytes_view(p->at + head, len);
    p->at += head + len;
    return RDB_PACKED_ONE;
}

static enum rdb_packed_next number(struct rdb_packed *p, int64_t v, struct bytes *out)
{
    char *tmp = p->tmp[p->seen % COUNT_OF(p->tmp)];
    *out = bytes_view(tmp, num_format_i64(tmp, v));
    return RDB_PACKED_ONE;
}

static enum rdb_packed_next integer(struct rdb_packed *p, size_t head, uint32_t width,
                                    struct bytes *out)
{
    if (left(p) < head + width) return RDB_PACKED_BAD;
    int64_t v = get_int(p->at + head, width);
    p->at += head + width;
    return number(p, v, out);
}

static enum rdb_packed_next next_zipmap(struct rdb_packed *p, struct bytes *out)
{
    size_t len = p->at[0], head = 1, slack = 0;
    if (len == 255) return RDB_PACKED_BAD;
    if (len == 254) {
        if (left(p) < 5) return RDB_PACKED_BAD;
        len = load32(p->at + 1);
        head = 5;
    }
    if (p->value) {
        if (left(p) <= head) return RDB_PACKED_BAD;
        slack = p->at[head++];
    }
    p->value = !p->value;
    if (text(p, head, len, out) == RDB_PACKED_BAD || left(p) < slack) return RDB_PACKED_BAD;
    p->at += slack;
    return RDB_PACKED_ONE;
}

static enum rdb_packed_next ziplist_value(struct rdb_packed *p, struct bytes *out)
{
    uint8_t kind = p->at[0];
    switch (kind >> 6) {
    case 0:
        return text(p, 1, kind & 63, out);
    case 1:
        return left(p) < 2 ? RDB_PACKED_BAD : text(p, 2, (kind & 63u) << 8 | p->at[1], out);
    case 2:
        return left(p) < 5 ? RDB_PACKED_BAD : text(p, 5, __builtin_bswap32(load32(p->at + 1)), out);
    default:
        break;
    }
    if (kind == 0xc0) return integer(p, 1, 2, out);
    if (kind == 0xd0) return integer(p, 1, 4, out);
    if (kind == 0xe0) return integer(p, 1, 8, out);
    if (kind == 0xf0) return integer(p, 1, 3, out);
    if (kind == 0xfe) return integer(p, 1, 1, out);
    if (kind < 0xf1 || kind > 0xfd) return RDB_PACKED_BAD;
    p->at++;
    return number(p, (kind & 15) - 1, out);
}

static enum rdb_packed_next next_ziplist(struct rdb_packed *p, struct bytes *out)
{
    const uint8_t *from = p->at;
    uint32_t before = p->at[0];
    size_t head = 1;
    if (before == 254) {
        if (left(p) < 6) return RDB_PACKED_BAD;
        before = load32(p->at + 1);
        head = 5;
    }
    if (before != p->before || left(p) <= head) return RDB_PACKED_BAD;
    p->at += head;
    if (ziplist_value(p, out) == RDB_PACKED_BAD) return RDB_PACKED_BAD;
    p->before = (uint32_t)(p->at - from);
    return RDB_PACKED_ONE;
}

/* Returns the size of a listpack entry's back length. The upper three limits are one too low,
 * exactly as in Redis. */
static size_t back_bytes(size_t size)
{
    if (size <= 127) return 1;
    if (size < 16383) return 2;
    if (size < 2097151) return 3;
    return size < 268435455 ? 4 : 5;
}

static bool back_is(const uint8_t *back, size_t bytes, size_t size)
{
    for (size_t i = bytes; i-- > 0; size >>= 7)
        if (back[i] != ((size & 127) | (i > 0 ? 128u : 0u))) return false;
    return size == 0;
}

static enum rdb_packed_next listpack_value(struct rdb_packed *p, struct bytes *out)
{
    uint8_t kind = p->at[0];
    if (kind < 0x80) {
        p->at++;
        return number(p, kind, out);
    }
    if (kind < 0xc0) return text(p, 1, kind & 63, out);
    if (kind < 0xf0 && left(p) < 2) return RDB_PACKED_BAD;
    if (kind < 0xe0) {
        int64_t v = (kind & 31) << 8 | p->at[1];
        p->at += 2;
        return number(p, v < 4096 ? v : v - 8192, out);
    }
    if (kind < 0xf0) return text(p, 2, (kind & 15u) << 8 | p->at[1], out);
    if (kind == 0xf0) return left(p) < 5 ? RDB_PACKED_BAD : text(p, 5, load32(p->at + 1), out);
    if (kind > 0xf4) return RDB_PACKED_BAD;
    static const uint8_t widths[] = {2, 3, 4, 8};
    return integer(p, 1, widths[kind - 0xf1], out);
}

static enum rdb_packed_next next_listpack(struct rdb_packed *p, struct bytes *out)
{
    const uint8_t *from = p->at;
    if (listpack_value(p, out) == RDB_PACKED_BAD) return RDB_PACKED_BAD;
    size_t size = (size_t)(p->at - from), back = back_bytes(size);
    if (left(p) < back || !back_is(p->at, back, size)) return RDB_PACKED_BAD;
    p->at += back;
    return RDB_PACKED_ONE;
}

enum rdb_packed_next rdb_packed_next(struct rdb_packed *p, struct bytes *out)
{
    if (p->at == p->end) {
        bool whole = p->count == UINT32_MAX || p->count == p->seen;
        return whole && !p->value ? RDB_PACKED_END : RDB_PACKED_BAD;
    }
    p->seen++;
    switch (p->packing) {
    case RDB_ZIPMAP:
        return next_zipmap(p, out);
    case RDB_ZIPLIST:
        return next_ziplist(p, out);
    case RDB_LISTPACK:
        return next_listpack(p, out);
    case RDB_INTSET:
        return integer(p, 0, p->before, out);
    }
    return RDB_PACKED_BAD;
}

/* ---- Writing listpacks. */

/* Converts elements from Moon's listpack format to Redis's. The heads and payloads are the same,
 * and only the back lengths differ. */
static uint32_t add_elements(struct buf *out, struct bytes elements)
{
    uint32_t count = 0;
    for (const uint8_t *at = elements.data, *end = at + elements.len; at < end; at = lp_next(at)) {
        struct rdb_packed p = {.at = at, .end = end, .packing = RDB_LISTPACK};
        struct bytes unused;
        enum rdb_packed_next next = listpack_value(&p, &unused);
        assert(next == RDB_PACKED_ONE);
        size_t size = (size_t)(p.at - at), bytes = back_bytes(size);
        buf_add(out, at, size);
        uint8_t *back = buf_room(out, bytes);
        out->len += bytes;
        for (size_t i = bytes; i-- > 0; size >>= 7)
            back[i] = (uint8_t)((size & 127) | (i > 0 ? 128u : 0u));
        count++;
    }
    return count;
}

void rdb_add_listpack(struct buf *out, const int64_t *numbers, size_t count, struct bytes elements)
{
    size_t from = out->len;
    uint32_t all = 0;
    buf_add(out, "\0\0\0\0\0", 6);
    for (size_t i = 0; i < count; i++) {
        struct lp_item item;
        uint8_t one[LP_ENTRY_OVERHEAD_MAX + 8];
        lp_item_int(numbers[i], &item);
        (void)lp_write(one, &item);
        all += add_elements(out, bytes_view(one, item.size));
    }
    all += add_elements(out, elements);
    buf_add_byte(out, END_MARK);
    uint32_t size = (uint32_t)(out->len - from);
    uint16_t declared = all < UINT16_MAX ? (uint16_t)all : UINT16_MAX;
    memcpy(out->data + from, &size, sizeof size);
    memcpy(out->data + from + 4, &declared, sizeof declared);
}
