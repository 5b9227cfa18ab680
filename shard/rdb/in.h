/* shard/rdb/in.h: a sequential reader of untrusted bytes, either from a file through a window or
 * all in memory. No length is trusted before its bytes are available. Errors are sticky: after the
 * first, every read fails, and rc, bad and bad_at describe that first error. */
#ifndef MOON_RDB_IN_H
#define MOON_RDB_IN_H

#include "shard/base/attr.h"
#include "shard/base/buf.h"
#include "shard/base/rc.h"

/* Where a string that was read is kept. With RDB_PASSING it is valid only until the next read. Each
 * other place is a buffer that keeps it until the next string is read into that place. */
enum rdb_place { RDB_PASSING, RDB_KEPT, RDB_VALUE, RDB_NAME, RDB_REWRITTEN, RDB_PLACES };

struct rdb_in {
    const uint8_t *at, *end; /* the bytes that are buffered */
    uint64_t end_offset;     /* the offset of `end` in the input */
    uint64_t size;           /* the size of the whole input */
    /* Buffers at least `need` bytes from `at` on, and may move `at`. The caller has checked the
     * size. Returns false after setting `rc` and `bad`. It is NULL if the whole input is in
     * memory. */
    bool (*more)(struct rdb_in *in, size_t need);
    /* Skipped bytes need not be read from the file, because `more` can seek to end_offset. */
    bool may_seek;
    /* The bytes go to memory that is allocated already, so reading them takes no more. */
    bool fills;
    bool frees_input; /* `more` frees what was read, which takes memory until then. */
    bool sums;        /* Whether to compute `crc`, the crc64 of all bytes consumed. */
    /* Whether omitted data is reported in the server log. A file that is read several times sets
     * this for one pass only. */
    bool reports;
    const uint8_t *summed; /* `crc` covers the bytes before this pointer. */
    uint64_t crc;
    uint64_t tenant; /* The workspace whose command builds the value, or 0. */
    /* With a tenant, this returns false if its quota would refuse a value of `bytes`. */
    bool (*fits_quota)(void *quota_ctx, size_t bytes);
    void *quota_ctx;
    enum rc rc;
    uint64_t bad_at;
    char bad[200];
    struct buf text[RDB_PLACES];
    struct buf templates, template_offsets; /* the field names that hashes share; see templates.c */
};

void rdb_in_init(struct rdb_in *in, struct bytes all);
void rdb_in_free(struct rdb_in *in);
static inline uint64_t rdb_offset(const struct rdb_in *in)
{
    return in->end_offset - (uint64_t)(in->end - in->at);
}
/* These record an error and always return false, so callers can return their result. rdb_fail_at()
 * also takes the error's offset. */
COLD bool rdb_fail(struct rdb_in *in, enum rc rc, const char *fmt, ...) PRINTF_LIKE(3, 4);
COLD bool rdb_fail_at(struct rdb_in *in, uint64_t offset, enum rc rc, const char *fmt, ...)
    PRINTF_LIKE(4, 5);
/* Adds the consumed bytes to the checksum. `more` must call this before it discards them. */
void rdb_sum(struct rdb_in *in);

COLD bool rdb_need_more(struct rdb_in *in, uint64_t need);
MUST_CHECK static inline bool rdb_need(struct rdb_in *in, uint64_t need)
{
    return likely((uint64_t)(in->end - in->at) >= need) || rdb_need_more(in, need);
}
/* Reads `len` bytes. The view is valid until the next read. */
MUST_CHECK static inline bool rdb_take(struct rdb_in *in, uint64_t len, struct bytes *out)
{
    if (!rdb_need(in, len)) return false;
    *out = bytes_view(in->at, (size_t)len);
    in->at += len;
    return true;
}
MUST_CHECK static inline bool rdb_take_byte(struct rdb_in *in, uint8_t *out)
{
    if (!rdb_need(in, 1)) return false;
    *out = *in->at++;
    return true;
}
MUST_CHECK bool rdb_skip(struct rdb_in *in, uint64_t len);

/* ---- Numbers and strings in Redis's encodings. All are little-endian, except for lengths. */
MUST_CHECK bool rdb_take_u32(struct rdb_in *in, uint32_t *out);
MUST_CHECK bool rdb_take_u64(struct rdb_in *in, uint64_t *out);
/* Reads a binary double of 8 bytes. */
MUST_CHECK bool rdb_take_double(struct rdb_in *in, double *out);
/* The oldest sorted sets store scores as text. */
MUST_CHECK bool rdb_take_text_double(struct rdb_in *in, double *out);
MUST_CHECK bool rdb_take_length(struct rdb_in *in, uint64_t *out);
/* Reads a string in any encoding: plain, integer or compressed. */
MUST_CHECK bool rdb_take_text(struct rdb_in *in, enum rdb_place place, struct bytes *out);
MUST_CHECK bool rdb_skip_text(struct rdb_in *in);

/* A string that is read piece by piece, so that a long one is never in memory as a whole. */
struct rdb_text {
    struct bytes piece;   /* valid until the next read */
    uint64_t left;        /* how many bytes of the string follow the piece */
    uint64_t packed_left; /* the same in compressed form, or 0 if the string is plain */
};
/* Reads the first piece. That is the whole string if it is short, or if all input is in memory. */
MUST_CHECK bool rdb_text_begin(struct rdb_in *in, struct rdb_text *t);
MUST_CHECK bool rdb_text_next(struct rdb_in *in, struct rdb_text *t); /* `left` must not be 0. */
/* These enclose the allocation of what rdb_text_copy() will fill. If that memory only takes the place of
 * the input, the process's limit does not refuse it. */
void rdb_begin_text_room(const struct rdb_in *in);
void rdb_end_text_room(const struct rdb_in *in);
/* Copies the current piece and all later ones to `to`. */
MUST_CHECK bool rdb_text_copy(struct rdb_in *in, struct rdb_text *t, uint8_t *to);

/* Decompresses LZF, which Redis uses for strings. Returns false unless the input expands to exactly
 * out_len bytes. */
MUST_CHECK bool rdb_unpack(struct bytes packed, uint8_t *out, size_t out_len);
/* Decompresses the first runs of *packed, as far as they are whole and fit, and removes them from it.
 * `out` has `done` bytes of earlier output. Returns its new length. */
size_t rdb_unpack_some(struct bytes *packed, uint8_t *out, size_t done, size_t cap);
#define RDB_PACKED_REACH 8192u /* A run refers back by at most this many bytes. */
/* LZF's highest compression ratio: three bytes expand to at most 264. */
#define RDB_PACKED_RATIO_MAX 88u
/* Compresses with LZF. Returns the compressed length, or 0 if it exceeds `cap`. The text must be
 * below 4 GiB. */
size_t rdb_pack(struct bytes text, uint8_t *out, size_t cap);

#endif
