#include "shard/ds/hll.h"

#include <endian.h>
#include <math.h>

#include "shard/base/assert.h"
#include "shard/base/murmur.h"
#include "shard/ds/hll_priv.h"

#define INDEX_BITS 14u
#define REST_BITS (64u - INDEX_BITS)
#define VALUE_MASK 63u /* The bits of a dense register. */

enum { FORM_AT = 4, FORM_DENSE = 0, FORM_SPARSE = 1 };
#define OUTDATED (UINT64_C(1) << 63)

/* ---- The header. */

bool hll_is_dense(struct bytes s)
{
    return s.data[FORM_AT] == FORM_DENSE;
}

bool hll_is_one(struct bytes s)
{
    if (s.len < HLL_HEAD_BYTES || memcmp(s.data, "HYLL", 4) != 0) return false;
    return hll_is_dense(s) ? s.len == HLL_DENSE_BYTES : s.data[FORM_AT] == FORM_SPARSE;
}

size_t hll_room_bytes(size_t len, uint32_t raises)
{
    size_t bytes = len + 3 * (size_t)raises; /* Raising a register can split one run into three. */
    if (bytes > HLL_SPARSE_BYTES_MAX) bytes = HLL_SPARSE_BYTES_MAX + 3;
    return bytes < HLL_DENSE_BYTES ? HLL_DENSE_BYTES : bytes;
}

void hll_clear(struct hll *h)
{
    memset(h->bytes, 0, HLL_HEAD_BYTES);
    memcpy(h->bytes, "HYLL\1", 5);
    memcpy(h->bytes + HLL_HEAD_BYTES, "\x7f\xff", 2); /* This encodes 16,384 zeros. */
    h->len = HLL_HEAD_BYTES + 2;
}

bool hll_estimated(struct bytes s, uint64_t *count_out)
{
    memcpy(count_out, s.data + HLL_ESTIMATE_AT, sizeof *count_out);
    *count_out = le64toh(*count_out);
    return !(*count_out & OUTDATED);
}

void hll_outdate(struct hll *h)
{
    h->bytes[HLL_ESTIMATE_AT + HLL_ESTIMATE_BYTES - 1] |= 0x80;
}

/* ---- one register */

static enum hll_done raise_dense(struct hll *h, uint32_t index, uint8_t value)
{
    uint8_t *p = h->bytes + HLL_HEAD_BYTES + index * 6 / 8;
    uint32_t skip = index * 6 & 7, pair = p[0];
    bool in_two = skip > 2;
    if (in_two) pair |= (uint32_t)p[1] << 8;
    if ((pair >> skip & VALUE_MASK) >= value) return HLL_SAME;
    pair = (pair & ~(VALUE_MASK << skip)) | (uint32_t)value << skip;
    p[0] = (uint8_t)pair;
    if (in_two) p[1] = (uint8_t)(pair >> 8);
    return HLL_CHANGED;
}

enum hll_done hll_raise(struct hll *h, uint32_t index, uint8_t value)
{
    assert(index < HLL_REGISTERS);
    if (!hll_is_dense(bytes_view(h->bytes, h->len))) {
        bool full = value > HLL_SPARSE_VALUE_MAX;
        enum hll_done done = full ? HLL_SAME : hll__raise_sparse(h, index, value, &full);
        if (!full) return done;
        if (!hll_make_dense(h)) return HLL_CORRUPT;
    }
    return raise_dense(h, index, value);
}

enum hll_done hll_add(struct hll *h, struct bytes element)
{
    uint64_t hash = murmur64(element, 0xadc83b19u);
    /* The extra bit ends the run of zeros even if the rest of the hash is 0. */
    uint64_t rest = hash >> INDEX_BITS | UINT64_C(1) << REST_BITS;
    return hll_raise(h, hash & (HLL_REGISTERS - 1), (uint8_t)(__builtin_ctzll(rest) + 1));
}

/* ---- all registers */

/* Unpacks eight 6-bit registers from six bytes into one byte each. It shifts the halves apart, then
 * the quarters, then single registers. The load also reads the two bytes before `p`. */
static inline uint64_t spread_eight(const uint8_t *p)
{
    uint64_t x;
    memcpy(&x, p - 2, sizeof x);
    x = le64toh(x) >> 16;
    x = (x & 0x0000000000ffffff) | (x & 0x0000ffffff000000) << 8;
    x = (x & 0x00000fff00000fff) | (x & 0x00fff00000fff000) << 4;
    return htole64((x & 0x003f003f003f003f) | (x & 0x0fc00fc00fc00fc0) << 2);
}

static void pack_eight(uint64_t x, uint8_t *p)
{
    x = le64toh(x);
    x = (x & 0x003f003f003f003f) | (x & 0x3f003f003f003f00) >> 2;
    x = (x & 0x00000fff00000fff) | (x & 0x0fff00000fff0000) >> 4;
    x = htole64((x & 0x0000000000ffffff) | (x & 0x00ffffff00000000) >> 8);
    memcpy(p, &x, 6);
}

/* This many registers are unpacked at a time, so that they stay in the cache until they are
 * compared. */
#define AT_ONCE 512u

static void raise_all(uint8_t *restrict registers, const uint8_t *restrict to)
{
    for (uint32_t i = 0; i < AT_ONCE; i++)
        registers[i] = registers[i] < to[i] ? to[i] : registers[i];
}

static void merge_dense(const uint8_t *p, uint8_t *registers)
{
    uint64_t spread[AT_ONCE / 8];
    for (uint32_t at = 0; at < HLL_REGISTERS; at += AT_ONCE) {
        for (uint32_t i = 0; i < AT_ONCE / 8; i++, p += 6)
            spread[i] = spread_eight(p);
        raise_all(registers + at, (const uint8_t *)spread);
    }
}

void hll_set_dense(struct hll *h, const uint8_t registers[static HLL_REGISTERS])
{
    assert(hll_is_dense(bytes_view(h->bytes, h->len)));
    uint8_t *p = h->bytes + HLL_HEAD_BYTES;
    for (uint32_t i = 0; i < HLL_REGISTERS; i += 8, p += 6) {
        uint64_t eight;
        memcpy(&eight, registers + i, sizeof eight);
        pack_eight(eight, p);
    }
}

bool hll_merge(struct bytes s, uint8_t registers[static HLL_REGISTERS])
{
    if (hll_is_dense(s)) {
        merge_dense(s.data + HLL_HEAD_BYTES, registers);
        return true;
    }
    const uint8_t *p = s.data + HLL_HEAD_BYTES, *end = s.data + s.len;
    uint32_t at = 0;
    while (p < end) {
        struct hll_run run = hll_run_at(p, end);
        if (run.count == 0 || run.count > HLL_REGISTERS - at) return false;
        for (uint32_t i = 0; run.value > 0 && i < run.count; i++)
            if (registers[at + i] < run.value) registers[at + i] = run.value;
        at += run.count;
        p += run.bytes;
    }
    return at == HLL_REGISTERS;
}

bool hll_make_dense(struct hll *h)
{
    if (hll_is_dense(bytes_view(h->bytes, h->len))) return true;
    uint8_t room[HLL_DENSE_BYTES] = {0};
    struct hll dense = {.bytes = room, .len = sizeof room};
    const uint8_t *p = h->bytes + HLL_HEAD_BYTES, *end = h->bytes + h->len;
    uint32_t at = 0;
    for (struct hll_run run; p < end; p += run.bytes, at += run.count) {
        run = hll_run_at(p, end);
        if (run.count == 0 || run.count > HLL_REGISTERS - at) return false;
        for (uint32_t i = 0; run.value > 0 && i < run.count; i++)
            (void)raise_dense(&dense, at + i, run.value);
    }
    if (at != HLL_REGISTERS) return false;
    memcpy(room, h->bytes, HLL_HEAD_BYTES);
    room[FORM_AT] = FORM_DENSE;
    assert(h->cap >= sizeof room);
    memcpy(h->bytes, room, sizeof room);
    h->len = sizeof room;
    return true;
}

/* ---- the estimate: Otmar Ertl, New cardinality estimation algorithms for HyperLogLog sketches (2017), algorithm 6 */

/* Returns the correction for registers that are zero. x is their share. */
static double sigma(double x)
{
    if (x == 1.0) return INFINITY;
    double sum = x, before, weight = 1;
    do {
        x *= x;
        before = sum;
        sum += x * weight;
        weight += weight;
    } while (sum != before);
    return sum;
}

/* Returns the correction for saturated registers. */
static double tau(double x)
{
    if (x == 0.0 || x == 1.0) return 0;
    double sum = 1 - x, before, weight = 1;
    do {
        x = sqrt(x);
        before = sum;
        weight *= 0.5;
        sum -= (1 - x) * (1 - x) * weight;
    } while (sum != before);
    return sum / 3;
}

uint64_t hll_estimate(const uint8_t registers[static HLL_REGISTERS])
{
    /* Four histograms avoid pipeline stalls, since neighbouring registers often increment the same
     * counter. */
    uint32_t with[4][VALUE_MASK + 1] = {{0}};
    for (uint32_t i = 0; i < HLL_REGISTERS; i += 4) {
        with[0][registers[i] & VALUE_MASK]++;
        with[1][registers[i + 1] & VALUE_MASK]++;
        with[2][registers[i + 2] & VALUE_MASK]++;
        with[3][registers[i + 3] & VALUE_MASK]++;
    }
    for (uint32_t i = 0; i <= VALUE_MASK; i++)
        with[0][i] += with[1][i] + with[2][i] + with[3][i];
    const double m = HLL_REGISTERS;
    double z = m * tau((m - with[0][REST_BITS + 1]) / m);
    for (uint32_t i = REST_BITS; i >= 1; i--)
        z = (z + with[0][i]) * 0.5;
    z += m * sigma(with[0][0] / m);
    double count = 0.721347520444481703680 * m * m / z; /* 1 / (2 ln 2) */
    /* An estimate of 2^63 or more cannot come from real elements. Return what Redis does on x86. */
    return count < 0x1p63 ? (uint64_t)llround(count) : UINT64_C(1) << 63;
}
