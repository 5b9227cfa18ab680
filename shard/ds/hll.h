/* shard/ds/hll.h: HyperLogLog, stored byte for byte as in Redis. Each of 16,384 registers holds the
 * longest run of zeros that it has seen in a hash, and the cardinality is estimated from them.
 *
 *   "HYLL" | form u8: 0 dense, 1 sparse | 3 bytes unused | cached estimate u64 | registers
 *
 *   dense    6 bits each, the lowest bits of a byte first
 *   sparse   runs of equal registers:    00llllll            l + 1 zeros
 *                                        01llllll llllllll   l + 1 zeros
 *                                        1vvvvvll            l + 1 times v + 1
 *
 * The estimate is outdated if its highest bit is set. The bytes may come from a client, so any
 * content is read safely, and functions can report it as corrupt. */
#ifndef MOON_DS_HLL_H
#define MOON_DS_HLL_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

#define HLL_REGISTERS 16384u
#define HLL_HEAD_BYTES 16u
#define HLL_DENSE_BYTES (HLL_HEAD_BYTES + HLL_REGISTERS * 6 / 8)
/* A longer sparse value is corrupt. */
#define HLL_SPARSE_BYTES_MAX (HLL_HEAD_BYTES + HLL_REGISTERS * 2)
#define HLL_ESTIMATE_AT 8u
#define HLL_ESTIMATE_BYTES 8u

/* A HyperLogLog that is being changed. The caller owns its buffer, of HLL_DENSE_BYTES for a dense
 * one or hll_room_bytes() for a sparse one. */
struct hll {
    uint8_t *bytes;
    size_t len, cap;
    uint64_t sparse_max; /* Beyond this size it becomes dense (hll-sparse-max-bytes). */
};
enum hll_done { HLL_SAME, HLL_CHANGED, HLL_CORRUPT };

/* Returns the space needed to raise this many registers. */
size_t hll_room_bytes(size_t len, uint32_t raises);
/* Checks the header, and the length of a dense value. */
bool hll_is_one(struct bytes s);
bool hll_is_dense(struct bytes s);
void hll_clear(struct hll *h); /* Makes the value empty and sparse. */
MUST_CHECK enum hll_done hll_add(struct hll *h, struct bytes element);
/* Raises a register to `value`, if it is lower. */
MUST_CHECK enum hll_done hll_raise(struct hll *h, uint32_t index, uint8_t value);
MUST_CHECK bool hll_make_dense(struct hll *h); /* Returns false if the value is corrupt. */

/* Reads the cached estimate. Returns false if it is outdated. */
MUST_CHECK bool hll_estimated(struct bytes s, uint64_t *count_out);
void hll_outdate(struct hll *h);
/* Raises each of `registers` to its value in s. Returns false if s is corrupt. */
MUST_CHECK bool hll_merge(struct bytes s, uint8_t registers[static HLL_REGISTERS]);
/* Sets all registers of a dense value. Each must be below 64. */
void hll_set_dense(struct hll *h, const uint8_t registers[static HLL_REGISTERS]);
uint64_t hll_estimate(const uint8_t registers[static HLL_REGISTERS]);

/* One run of a sparse value, for PFDEBUG and tests. */
struct hll_run {
    uint32_t count;
    uint8_t value, bytes; /* `bytes` is the length of the run's code. */
};
/* The count is 0 if the code is truncated. */
struct hll_run hll_run_at(const uint8_t *p, const uint8_t *end);

#endif
