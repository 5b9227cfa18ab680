/* engines/graph/store/codec.h: the encoding of values, which is the same in memory and in the WAL
 * (engines/graph/FORMAT.md). */
#ifndef MOON_GRAPH_CODEC_H
#define MOON_GRAPH_CODEC_H

#include "engines/graph/value/value.h"
#include "shard/base/buf.h"

/* The most encoded bytes of all properties of one entity. */
#define GCODEC_BYTES_MAX (512u << 20)

void gcodec_put_number(struct buf *out, uint64_t n);
void gcodec_put_bytes(struct buf *out, struct bytes text);
/* Encodes a value, and rejects types that a property cannot hold. With `is_options`, for an index's
 * options, maps and null are allowed too. */
MUST_CHECK bool gcodec_put_value(struct gctx *c, struct buf *out, struct gvalue v, bool is_options);

/* A decoder of untrusted bytes. After a failure `bad` stays set, and all reads give zero. */
struct gcodec_reader {
    const uint8_t *at, *end;
    bool bad;
};
static inline struct gcodec_reader gcodec_reader(struct bytes b)
{
    return (struct gcodec_reader){.at = b.data, .end = b.len > 0 ? b.data + b.len : b.data};
}
uint32_t gcodec_below(struct gcodec_reader *r, uint64_t bound);
struct bytes gcodec_bytes(struct gcodec_reader *r);
/* Decodes a value, and never suspends. Strings are borrowed from the bytes; everything else comes
 * from gctx_alloc(). */
struct gvalue gcodec_value(struct gctx *c, struct gcodec_reader *r);

#endif
