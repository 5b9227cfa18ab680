/* Reads the positions of terms for part_ops.spans, on the thread of the shard. */
#ifndef MOON_SEARCH_TEXT_SPANS_H
#define MOON_SEARCH_TEXT_SPANS_H

#include "engines/search/text/text_priv.h"
#include "shard/base/assert.h"
#include "shard/base/codec.h"

/* Decodes the next position of a posting. *place holds the previous one, as field · 2^32 +
 * position. */
static inline bool places_next(struct bytes *places, uint64_t *place)
{
    if (places->len == 0) return false;
    uint64_t v;
    const uint8_t *end = places->data + places->len, *at = varint_get(places->data, end, &v);
    assert(at != NULL);
    *place = (v & 1) != 0 ? (uint64_t)*at++ << 32 | v >> 1 : *place + (v >> 1);
    *places = bytes_view(at, (size_t)(end - at));
    return true;
}

static inline bool place_is_in(uint64_t place, field_bits fields) /* 0 means any field. */
{
    return fields == 0 || (fields >> (place >> 32) & 1) != 0;
}

void text__spans_of_posting(uint32_t doc, struct bytes places, field_bits fields,
                            struct spans *out);
void text__spans_of_block(const struct postings *in, uint32_t block, field_bits fields,
                          struct spans *out);
/* Reports the positions of the terms. For a stem, those of all its words are reported. */
void text__spans_of_legs(const struct text *t, const struct leg *legs, uint32_t count,
                         field_bits fields, struct spans *out);

#endif
