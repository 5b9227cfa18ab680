#include "engines/timeseries/chunk.h"

#include "shard/base/assert.h"

/* A timestamp's non-zero delta-of-delta is encoded as i + 1 one bits, a zero bit, and widths[i]
 * value bits. The last width omits the zero bit. */
static const uint8_t widths[] = {5, 8, 11, 15, 32, 64};
#define WIDTHS 6u

static uint64_t low_bits(uint64_t word, uint32_t count)
{
    return count == 64 ? word : word & ((UINT64_C(1) << count) - 1);
}

static uint64_t bits_of(double value)
{
    uint64_t bits;
    memcpy(&bits, &value, sizeof bits);
    return bits;
}

/* ---- Writing. Bits fill each byte from its low end. Bits after the last one are zeroed. */

static void put_short(struct coder *c, uint8_t *data, uint64_t bits, uint32_t count)
{
    uint32_t shift = c->bits % 8;
    uint64_t word = (shift > 0 ? low_bits(data[c->bits / 8], shift) : 0) | low_bits(bits, count)
                                                                               << shift;
    memcpy(data + c->bits / 8, &word, sizeof word);
    c->bits += count;
}

static void put(struct coder *c, uint8_t *data, uint64_t bits, uint32_t count)
{
    if (count > 32) put_short(c, data, bits, 32);
    put_short(c, data, count > 32 ? bits >> 32 : bits, count > 32 ? count - 32 : count);
}

static void put_time(struct coder *c, uint8_t *data, int64_t time)
{
    int64_t distance = time - c->last.time, change = distance - c->distance;
    c->distance = distance;
    if (change == 0) {
        put_short(c, data, 0, 1);
        return;
    }
    uint32_t i = 0;
    while (i + 1 < WIDTHS && (change < 0 ? ~change : change) >> (widths[i] - 1) != 0)
        i++;
    put_short(c, data, (2u << i) - 1, i + 1 < WIDTHS ? i + 2 : WIDTHS);
    put(c, data, (uint64_t)change, widths[i]);
}

/* Encodes a value as its XOR with the previous one. It reuses the previous window of significant
 * bits, unless the XOR does not fit it or a new window saves more than its 11 header bits. */
static void put_value(struct coder *c, uint8_t *data, double value)
{
    uint64_t differs = bits_of(value) ^ bits_of(c->last.value);
    if (differs == 0) {
        put_short(c, data, 0, 1);
        return;
    }
    uint32_t leading = (uint32_t)__builtin_clzll(differs),
             trailing = (uint32_t)__builtin_ctzll(differs);
    if (leading > 31) leading = 31;
    if (leading >= c->leading && trailing >= c->trailing &&
        leading + trailing < 11u + c->leading + c->trailing) {
        put_short(c, data, 1, 2);
    } else {
        put_short(c, data, 3 | leading << 2 | (63 - leading - trailing) << 7, 13);
        c->leading = (uint8_t)leading;
        c->trailing = (uint8_t)trailing;
    }
    put(c, data, differs >> c->trailing, 64u - c->leading - c->trailing);
}

void coder_add(struct coder *c, uint8_t *data, struct sample s)
{
    assert(s.time >= 0 && (c->count == 0 || s.time > c->last.time));
    if (c->raw) {
        memcpy(data + c->bits / 8, &s, sizeof s);
        c->bits += 8 * sizeof s;
    } else if (c->count > 0) {
        put_time(c, data, s.time);
        put_value(c, data, s.value);
    }
    c->last = s;
    c->count++;
}

/* ---- Reading. Reads past the end return zeros; the position then shows the overrun. */

/* Returns at least the next 57 bits. */
HOT_INLINE uint64_t peek(const struct decoder *d)
{
    size_t at = d->coder.bits / 8;
    uint64_t word = 0;
    if (likely(at + sizeof word <= d->data.len))
        memcpy(&word, d->data.data + at, sizeof word);
    else
        for (size_t i = d->data.len; i > at; i--)
            word = word << 8 | d->data.data[i - 1];
    return word >> d->coder.bits % 8;
}

HOT_INLINE uint64_t take(struct decoder *d, uint32_t count)
{
    uint64_t bits = peek(d);
    if (count > 56) {
        d->coder.bits += 32;
        bits = low_bits(bits, 32) | peek(d) << 32;
        d->coder.bits -= 32;
    }
    d->coder.bits += count;
    return low_bits(bits, count);
}

HOT_INLINE bool take_time(struct decoder *d)
{
    struct coder *c = &d->coder;
    uint32_t ones = (uint32_t)__builtin_ctzll(~peek(d) | 1u << WIDTHS);
    c->bits += ones + (ones < WIDTHS);
    if (ones > 0) {
        uint32_t width = widths[ones - 1];
        int64_t change = (int64_t)(take(d, width) << (64 - width)) >> (64 - width);
        if (__builtin_add_overflow(c->distance, change, &c->distance)) return false;
    }
    return c->distance > 0 && !__builtin_add_overflow(c->last.time, c->distance, &c->last.time);
}

HOT_INLINE bool take_value(struct decoder *d)
{
    struct coder *c = &d->coder;
    uint64_t control = peek(d);
    c->bits += !(control & 1) ? 1 : control & 2 ? 13 : 2;
    if (!(control & 1)) return true;
    if (control & 2) {
        uint32_t leading = control >> 2 & 31, width = (control >> 7 & 63) + 1;
        if (leading + width > 64) return false;
        c->leading = (uint8_t)leading;
        c->trailing = (uint8_t)(64 - leading - width);
    }
    uint64_t bits = bits_of(c->last.value) ^ take(d, 64u - c->leading - c->trailing) << c->trailing;
    memcpy(&c->last.value, &bits, sizeof bits);
    return true;
}

HOT_INLINE bool take_raw(struct decoder *d)
{
    struct coder *c = &d->coder;
    int64_t before = c->count > 0 ? c->last.time : -1;
    if (c->bits / 8 + sizeof c->last > d->data.len) return false;
    memcpy(&c->last, d->data.data + c->bits / 8, sizeof c->last);
    c->bits += 8 * sizeof c->last;
    return c->last.time > before;
}

struct decoder decoder_new(struct sample first, bool raw, struct bytes data)
{
    struct decoder d = {.coder = coder_new(raw), .data = data};
    d.coder.last = first;
    /* Cap the length, so that the bit position cannot overflow. */
    if (data.len > UINT32_MAX / 16) d.data.len = UINT32_MAX / 16;
    return d;
}

bool decoder_take(struct decoder *d, struct sample *out, uint32_t count)
{
    struct decoder own = *d; /* Work on a local copy, which the compiler can keep in registers. */
    for (uint32_t i = 0; i < count; i++, own.coder.count++) {
        bool ok = own.coder.raw          ? take_raw(&own)
                  : own.coder.count == 0 ? own.coder.last.time >= 0
                                         : take_time(&own) && take_value(&own);
        if (unlikely(!ok)) return false;
        out[i] = own.coder.last;
    }
    *d = own;
    return coder_bytes(&d->coder) <= d->data.len;
}

/* ---- Fast decoding of in-memory chunks, which are trusted and not validated. Range queries spend
 * most of their time here. */

HOT_INLINE uint64_t word_at(const uint8_t *data, size_t bit)
{
    uint64_t word;
    memcpy(&word, data + bit / 8, sizeof word);
    return word >> bit % 8;
}

/* Returns all 64 bits from that position. */
HOT_INLINE uint64_t whole_word_at(const uint8_t *data, size_t bit)
{
    return word_at(data, bit) | (uint64_t)data[(bit + 63) / 8] << 1 << (63 - bit % 8);
}

struct reader {
    size_t bit;
    int64_t distance;
    uint64_t value, width, trailing;
    /* The mask for the XOR window, or 0 if the window and its three prefix bits do not fit in one
     * word read. */
    uint64_t short_mask;
};
#define SHORT_WIDTH_MAX 54u

HOT_INLINE void read_any(struct reader *r, const uint8_t *data)
{
    uint64_t word = word_at(data, r->bit++);
    if (word & 1) {
        uint32_t ones = (uint32_t)__builtin_ctzll(~word | 1u << WIDTHS), size = widths[ones - 1];
        r->bit += ones - (ones == WIDTHS);
        r->distance += (int64_t)(whole_word_at(data, r->bit) << (64 - size)) >> (64 - size);
        r->bit += size;
        word = word_at(data, r->bit) << 1;
    }
    r->bit += 1 + (word >> 1 & 1);
    if (!(word & 2)) return;
    if (word & 4) {
        r->width = (word >> 8 & 63) + 1;
        r->trailing = 64 - r->width - (word >> 3 & 31);
        r->short_mask = r->width <= SHORT_WIDTH_MAX ? low_bits(UINT64_MAX, (uint32_t)r->width) : 0;
        r->bit += 11;
    }
    r->value ^= low_bits(whole_word_at(data, r->bit), (uint32_t)r->width) << r->trailing;
    r->bit += r->width;
}

/* The prefix bits of the two common cases: an unchanged time delta with the same value, or with the
 * same XOR window. Branches are faster than masks here, even for random data, because the CPU can
 * start on the next sample before this one's length is known. */
enum { SAME_VALUE = 0, SAME_WINDOW = 2 };

static uint32_t decode_compressed(const struct chunk *c, const uint8_t *data, int64_t until,
                                  struct sample *out)
{
    const struct sample *first = out, *end = out + c->coder.count;
    struct reader r = {.value = bits_of(c->first.value)};
    int64_t time = c->first.time;
    for (*out++ = c->first; out < end && time <= until; out++) {
        uint64_t word = word_at(data, r.bit);
        if (likely((word & 7) == SAME_WINDOW && r.short_mask != 0)) {
            r.value ^= (word >> 3 & r.short_mask) << r.trailing;
            r.bit += 3 + r.width;
        } else if ((word & 3) == SAME_VALUE) {
            r.bit += 2;
        } else {
            read_any(&r, data);
        }
        out->time = time += r.distance;
        memcpy(&out->value, &r.value, sizeof r.value);
    }
    return (uint32_t)(out - first);
}

uint32_t chunk_decode(const struct chunk *c, int64_t until,
                      struct sample out[static CHUNK_SAMPLES_MAX])
{
    uint8_t data[CHUNK_SAMPLES_MAX * SAMPLE_BYTES_MAX + CHUNK_SLACK_BYTES] UNINITIALIZED;
    uint32_t bytes = coder_bytes(&c->coder);
    assert(c->coder.count > 0 && c->coder.count <= CHUNK_SAMPLES_MAX &&
           bytes + CHUNK_SLACK_BYTES <= sizeof data);
    if (c->coder.raw) {
        memcpy(out, c->data, c->coder.count * sizeof *out);
        return c->coder.count;
    }
    /* The reader loads whole words and a full chunk has no spare bytes, so decode from a padded
     * copy. */
    memset((uint8_t *)memcpy(data, c->data, bytes) + bytes, 0, CHUNK_SLACK_BYTES);
    return decode_compressed(c, data, until, out);
}
