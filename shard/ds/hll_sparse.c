/* Sparse HyperLogLogs. A register is raised by splitting its run. Equal neighbours are then joined
 * exactly as Redis joins them, so that the bytes are the same. */
#include "shard/base/assert.h"
#include "shard/ds/hll_priv.h"

#define SHORT_ZEROS_MAX 64u
#define VALUES_MAX 4u /* The most non-zero registers in one run. */
/* After a change, this many runs are checked for joining, starting with the run before the changed
 * one. */
#define JOIN_STEPS 5u

struct hll_run hll_run_at(const uint8_t *p, const uint8_t *end)
{
    unsigned head = *p;
    if (head & 0x80) return (struct hll_run){(head & 3) + 1, (uint8_t)((head >> 2 & 31) + 1), 1};
    if (!(head & 0x40)) return (struct hll_run){(head & 63) + 1, 0, 1};
    if (end - p < 2) return (struct hll_run){0, 0, 1};
    return (struct hll_run){((head & 63) << 8 | p[1]) + 1, 0, 2};
}

static uint8_t value_code(uint32_t count, uint32_t value)
{
    return (uint8_t)(0x80 | (value - 1) << 2 | (count - 1));
}

static uint8_t *put_zeros(uint8_t *out, uint32_t count)
{
    if (count == 0) return out;
    if (count > SHORT_ZEROS_MAX) *out++ = (uint8_t)(0x40 | (count - 1) >> 8);
    *out++ = (uint8_t)(count - 1);
    return out;
}

static uint8_t *put_run(uint8_t *out, uint32_t count, uint32_t value)
{
    if (value == 0) return put_zeros(out, count);
    if (count > 0) *out++ = value_code(count, value);
    return out;
}

/* Returns the number of registers in eight one-byte codes, or 0 if one of them has a second
 * byte. */
static uint32_t count_eight(const uint8_t *p)
{
    const uint64_t each = 0x0101010101010101u, low = 0x00ff00ff00ff00ffu;
    uint64_t w;
    memcpy(&w, p, sizeof w);
    if (~w >> 1 & w & each * 0x40) return 0;
    /* In the code of a non-zero run, only the low two bits are the count. Mask out the others. */
    uint64_t values = (w >> 7 & each) * 0x3c;
    uint64_t counts = (w & each * 0x3f & ~values) + each;
    return (uint32_t)(((counts & low) + (counts >> 8 & low)) * 0x0001000100010001u >> 48);
}

struct place {
    uint8_t *at, *before; /* `before` is the previous run, or NULL. */
    uint32_t first;       /* The index of the run's first register. */
    struct hll_run run;
};

/* Finds a register's run. Returns false if the runs end before it, which means corruption. */
static bool find(const struct hll *h, uint32_t index, struct place *place)
{
    uint8_t *p = h->bytes + HLL_HEAD_BYTES, *end = h->bytes + h->len, *before = NULL;
    uint32_t first = 0;
    while (p < end) {
        uint32_t eight = end - p >= 8 ? count_eight(p) : 0;
        if (eight != 0 && first + eight <= index) {
            p += 8;
            first += eight;
            before = p - 1;
            continue;
        }
        struct hll_run run = hll_run_at(p, end);
        if (run.count == 0) return false;
        if (index < first + run.count) {
            *place = (struct place){.at = p, .before = before, .first = first, .run = run};
            return true;
        }
        first += run.count;
        before = p;
        p += run.bytes;
    }
    return false;
}

/* Joins adjacent runs of one value if they fit in one code. */
static void join(struct hll *h, uint8_t *p)
{
    const uint8_t *end = h->bytes + h->len;
    for (uint32_t step = 0; step < JOIN_STEPS && p < end; step++) {
        struct hll_run run = hll_run_at(p, end);
        if (run.value > 0 && p + 1 < end && (p[1] & 0x80)) {
            struct hll_run next = hll_run_at(p + 1, end);
            if (next.value == run.value && next.count + run.count <= VALUES_MAX) {
                p[1] = value_code(next.count + run.count, run.value);
                memmove(p, p + 1, (size_t)(end - p - 1));
                h->len--;
                end--;
                continue;
            }
        }
        p += run.bytes;
    }
}

enum hll_done hll__raise_sparse(struct hll *h, uint32_t index, uint8_t value, bool *full_out)
{
    struct place place;
    uint8_t codes[5];
    assert(value <= HLL_SPARSE_VALUE_MAX);
    if (!find(h, index, &place)) return HLL_CORRUPT;
    if (place.run.value >= value) return HLL_SAME;
    uint32_t ahead = index - place.first;
    uint8_t *out = put_run(codes, ahead, place.run.value);
    *out++ = value_code(1, value);
    out = put_run(out, place.run.count - ahead - 1, place.run.value);
    size_t bytes = (size_t)(out - codes), len = h->len + bytes - place.run.bytes;
    if (bytes > place.run.bytes && len > h->sparse_max) {
        *full_out = true;
        return HLL_SAME;
    }
    /* Only a value with more runs than registers gets this long. */
    if (len > h->cap) return HLL_CORRUPT;
    uint8_t *rest = place.at + place.run.bytes;
    memmove(place.at + bytes, rest, (size_t)(h->bytes + h->len - rest));
    memcpy(place.at, codes, bytes);
    h->len = len;
    join(h, place.before != NULL ? place.before : h->bytes + HLL_HEAD_BYTES);
    return HLL_CHANGED;
}
