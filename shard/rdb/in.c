#include "shard/rdb/in.h"

#include <stdarg.h>
#include <stdio.h>

#include "shard/base/crc.h"
#include "shard/base/limits.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/base/num.h"

#define PIECE_BYTES (256u << 10)

void rdb_in_init(struct rdb_in *in, struct bytes all)
{
    /* Use a non-NULL empty input, because C allows no arithmetic on NULL, not even adding 0. */
    if (all.data == NULL) all = BYTES_LIT("");
    *in = (struct rdb_in){
        .at = all.data, .end = all.data + all.len, .end_offset = all.len, .size = all.len};
    in->summed = in->at;
    for (size_t i = 0; i < COUNT_OF(in->text); i++)
        buf_init(&in->text[i], MEM_EXEC);
    in->templates.tag = in->template_offsets.tag = MEM_EXEC;
}

void rdb_in_free(struct rdb_in *in)
{
    for (size_t i = 0; i < COUNT_OF(in->text); i++)
        buf_free(&in->text[i]);
    buf_free(&in->templates);
    buf_free(&in->template_offsets);
}

PRINTF_LIKE(4, 0)
static void note(struct rdb_in *in, uint64_t offset, enum rc rc, const char *fmt, va_list args)
{
    if (in->rc != RC_OK) return;
    in->rc = rc;
    in->bad_at = offset;
    (void)vsnprintf(in->bad, sizeof in->bad, fmt, args);
    in->at = in->end; /* No further read succeeds, because rdb_need_more() checks rc. */
}

bool rdb_fail_at(struct rdb_in *in, uint64_t offset, enum rc rc, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    note(in, offset, rc, fmt, args);
    va_end(args);
    return false;
}

bool rdb_fail(struct rdb_in *in, enum rc rc, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    note(in, rdb_offset(in), rc, fmt, args);
    va_end(args);
    return false;
}

void rdb_sum(struct rdb_in *in)
{
    if (!in->sums) return;
    in->crc = crc64(in->crc, in->summed, (size_t)(in->at - in->summed));
    in->summed = in->at;
}

bool rdb_need_more(struct rdb_in *in, uint64_t need)
{
    if (in->rc != RC_OK) return false;
    uint64_t there = in->size - rdb_offset(in);
    if (need > there)
        return rdb_fail(in, RC_CORRUPT, "%llu bytes are to follow, but only %llu do",
                        (unsigned long long)need, (unsigned long long)there);
    return in->more(in, (size_t)need);
}

bool rdb_skip(struct rdb_in *in, uint64_t len)
{
    uint64_t have = (uint64_t)(in->end - in->at);
    if (likely(have >= len)) {
        in->at += len;
        return true;
    }
    if (in->rc != RC_OK || in->size - rdb_offset(in) < len) return rdb_need_more(in, len);
    if (in->may_seek) {
        in->at = in->end;
        in->end_offset += len - have;
        return true;
    }
    for (; len > 0; len -= have) {
        if (!rdb_need(in, 1)) return false;
        have = (uint64_t)(in->end - in->at);
        if (have > len) have = len;
        in->at += have;
    }
    return true;
}

/* ---- numbers */

bool rdb_take_u32(struct rdb_in *in, uint32_t *out)
{
    struct bytes b;
    if (!rdb_take(in, sizeof *out, &b)) return false;
    memcpy(out, b.data, sizeof *out);
    return true;
}

bool rdb_take_u64(struct rdb_in *in, uint64_t *out)
{
    struct bytes b;
    if (!rdb_take(in, sizeof *out, &b)) return false;
    memcpy(out, b.data, sizeof *out);
    return true;
}

bool rdb_take_double(struct rdb_in *in, double *out)
{
    struct bytes b;
    if (!rdb_take(in, sizeof *out, &b)) return false;
    memcpy(out, b.data, sizeof *out);
    return true;
}

bool rdb_take_text_double(struct rdb_in *in, double *out)
{
    uint8_t len;
    struct bytes text;
    if (!rdb_take_byte(in, &len)) return false;
    if (len == 254 || len == 255) {
        *out = len == 254 ? __builtin_inf() : -__builtin_inf();
        return true;
    }
    if (len == 253) return rdb_fail(in, RC_CORRUPT, "a score that is not a number");
    if (!rdb_take(in, len, &text)) return false;
    return num_parse_double(text, out) || rdb_fail(in, RC_CORRUPT, "a score that is not a number");
}

/* ---- lengths and strings
 *
 *   00llllll   01llllll l8   10000000 l32   10000001 l64 (big endian)
 *   11000000 i8   11000001 i16   11000010 i32: a string that reads as this integer
 *   11000011 packed length, length, LZF */

enum { INT8, INT16, INT32, PACKED };

static bool take_length(struct rdb_in *in, uint64_t *out, bool *special_out)
{
    uint8_t first, second;
    struct bytes b;
    if (!rdb_take_byte(in, &first)) return false;
    *special_out = first >> 6 == 3;
    *out = first & 63;
    if (first >> 6 == 0 || *special_out) return true;
    if (first >> 6 == 1) {
        if (!rdb_take_byte(in, &second)) return false;
        *out = *out << 8 | second;
        return true;
    }
    if (first != 0x80 && first != 0x81)
        return rdb_fail_at(in, rdb_offset(in) - 1, RC_CORRUPT, "no length begins with 0x%02x",
                           first);
    if (!rdb_take(in, first == 0x80 ? 4 : 8, &b)) return false;
    *out = 0;
    for (size_t i = 0; i < b.len; i++)
        *out = *out << 8 | b.data[i];
    return true;
}

bool rdb_take_length(struct rdb_in *in, uint64_t *out)
{
    bool special;
    uint64_t from = rdb_offset(in);
    if (!take_length(in, out, &special)) return false;
    return !special || rdb_fail_at(in, from, RC_CORRUPT, "a length is to be here, not a string");
}

static bool take_int(struct rdb_in *in, uint64_t form, enum rdb_place place, struct bytes *out)
{
    struct bytes b;
    int64_t v;
    if (!rdb_take(in, UINT64_C(1) << form, &b)) return false;
    if (form == INT8) {
        v = b.data[0] < 128 ? b.data[0] : b.data[0] - 256;
    } else if (form == INT16) {
        int16_t v16;
        memcpy(&v16, b.data, sizeof v16);
        v = v16;
    } else {
        int32_t v32;
        memcpy(&v32, b.data, sizeof v32);
        v = v32;
    }
    struct buf *text = &in->text[place];
    text->len = 0;
    char *to = buf_room(text, NUM_I64_TEXT_MAX);
    *out = bytes_view(to, num_format_i64(to, v));
    return true;
}

static size_t least(uint64_t a, uint64_t b)
{
    return (size_t)(a < b ? a : b);
}

/* Returns true if a string is read in pieces. One with impossible lengths is left to be refused. */
static bool is_long(const struct rdb_in *in, uint64_t len, uint64_t stored_len)
{
    return len > PIECE_BYTES && in->more != NULL && len <= STRING_BYTES_MAX &&
           stored_len <= in->size - rdb_offset(in) && len <= stored_len * RDB_PACKED_RATIO_MAX;
}

static bool next_packed(struct rdb_in *in, struct rdb_text *t)
{
    struct buf *text = &in->text[RDB_PASSING];
    size_t kept = least(text->len, RDB_PACKED_REACH),
           offered = least(t->packed_left, PIECE_BYTES / 8);
    if (!rdb_need(in, offered)) return false;
    if (text->len > kept) buf_consume(text, text->len - kept);
    if (!buf_try_room(text, PIECE_BYTES)) return rdb_fail(in, RC_NOMEM, "no memory for a string");
    struct bytes packed = bytes_view(in->at, offered);
    text->len = rdb_unpack_some(&packed, text->data, kept, kept + least(t->left, PIECE_BYTES));
    in->at = packed.data;
    t->piece = bytes_view(text->data + kept, text->len - kept);
    t->left -= t->piece.len;
    t->packed_left -= offered - packed.len;
    return (t->piece.len > 0 && (t->left == 0) == (t->packed_left == 0)) ||
           rdb_fail(in, RC_CORRUPT, "a packed string is damaged");
}

bool rdb_text_next(struct rdb_in *in, struct rdb_text *t)
{
    if (t->packed_left > 0) return next_packed(in, t);
    size_t len = least(t->left, PIECE_BYTES);
    t->left -= len;
    return rdb_take(in, len, &t->piece);
}

static bool begin_pieces(struct rdb_in *in, struct rdb_text *t, uint64_t len, uint64_t packed_len)
{
    *t = (struct rdb_text){.left = len, .packed_left = packed_len};
    in->text[RDB_PASSING].len = 0;
    return rdb_text_next(in, t);
}

static bool take_packed(struct rdb_in *in, enum rdb_place place, struct bytes *out,
                        struct rdb_text *pieces)
{
    uint64_t packed_len, len, from = rdb_offset(in);
    struct bytes packed;
    if (!rdb_take_length(in, &packed_len) || !rdb_take_length(in, &len)) return false;
    if (is_long(in, len, packed_len)) {
        if (len > packed_len && !headroom_has((pieces != NULL ? len : 2 * len) - packed_len))
            return rdb_fail_at(in, from, RC_NOMEM, "no memory for a string");
        if (pieces != NULL) return begin_pieces(in, pieces, len, packed_len);
    }
    if (!rdb_take(in, packed_len, &packed)) return false;
    struct buf *text = &in->text[place];
    text->len = 0;
    if (len > packed_len * RDB_PACKED_RATIO_MAX || len > STRING_BYTES_MAX)
        return rdb_fail_at(in, from, RC_CORRUPT, "%llu packed bytes cannot hold %llu",
                           (unsigned long long)packed_len, (unsigned long long)len);
    if (!buf_try_room(text, (size_t)len + 1))
        return rdb_fail_at(in, from, RC_NOMEM, "no memory for a string");
    if (!rdb_unpack(packed, text->data, (size_t)len))
        return rdb_fail_at(in, from, RC_CORRUPT, "a packed string is damaged");
    *out = bytes_view(text->data, (size_t)len);
    return true;
}

static bool take_raw(struct rdb_in *in, uint64_t len, enum rdb_place place, struct bytes *out)
{
    if (len > STRING_BYTES_MAX)
        return rdb_fail(in, RC_CORRUPT, "a string of %llu bytes", (unsigned long long)len);
    if (!rdb_take(in, len, out)) return false;
    if (place == RDB_PASSING) return true;
    struct buf *text = &in->text[place];
    text->len = 0;
    if (!buf_try_room(text, out->len + 1)) return rdb_fail(in, RC_NOMEM, "no memory for a string");
    if (out->len > 0) memcpy(text->data, out->data, out->len);
    out->data = text->data;
    return true;
}

/* `pieces` is NULL if the caller needs the whole string. */
HOT_INLINE bool take_text(struct rdb_in *in, enum rdb_place place, struct bytes *out,
                          struct rdb_text *pieces)
{
    bool special;
    uint64_t len, from = rdb_offset(in);
    if (!take_length(in, &len, &special)) return false;
    if (pieces != NULL && is_long(in, len, len)) return begin_pieces(in, pieces, len, 0);
    if (likely(!special)) return take_raw(in, len, place, out);
    if (len <= INT32) return take_int(in, len, place, out);
    if (len == PACKED) return take_packed(in, place, out, pieces);
    return rdb_fail_at(in, from, RC_CORRUPT, "no string is of form %llu", (unsigned long long)len);
}

bool rdb_take_text(struct rdb_in *in, enum rdb_place place, struct bytes *out)
{
    return take_text(in, place, out, NULL);
}

bool rdb_text_begin(struct rdb_in *in, struct rdb_text *t)
{
    *t = (struct rdb_text){.left = 0};
    return take_text(in, RDB_PASSING, &t->piece, t);
}

void rdb_begin_text_room(const struct rdb_in *in)
{
    if (in->frees_input) veto_begin_exemption();
}

void rdb_end_text_room(const struct rdb_in *in)
{
    if (in->frees_input) veto_end_exemption();
}

bool rdb_text_copy(struct rdb_in *in, struct rdb_text *t, uint8_t *to)
{
    in->fills = true;
    do {
        memcpy(to, t->piece.data, t->piece.len);
        to += t->piece.len;
    } while (t->left > 0 && rdb_text_next(in, t));
    in->fills = false;
    return in->rc == RC_OK;
}

bool rdb_skip_text(struct rdb_in *in)
{
    bool special;
    uint64_t len, from = rdb_offset(in), unpacked;
    if (!take_length(in, &len, &special)) return false;
    if (likely(!special)) return rdb_skip(in, len);
    if (len <= INT32) return rdb_skip(in, UINT64_C(1) << len);
    if (len == PACKED)
        return rdb_take_length(in, &len) && rdb_take_length(in, &unpacked) && rdb_skip(in, len);
    return rdb_fail_at(in, from, RC_CORRUPT, "no string is of form %llu", (unsigned long long)len);
}
