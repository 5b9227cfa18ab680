/* shard/offload/codec.h: serializes a value to a byte stream and back, one chunk at a time. The
 * value comes back in the encoding that it had. Only the process that wrote the bytes reads them,
 * so the format has no version. */
#ifndef MOON_OFFLOAD_CODEC_H
#define MOON_OFFLOAD_CODEC_H

#include "shard/base/buf.h"
#include "shard/offload/stream_codec.h"
#include "shard/types/engine_value.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/zset.h"

/* Larger engine values are not offloaded: such a value may be serialized or rebuilt in a single
 * step, which must stay short. */
#define CODEC_ENGINE_BYTES_MAX (4 << 20)

/* True if the value can be offloaded: a string, list, set, sorted set or stream, a hash without
 * expiring fields, or an engine type that allows it. */
static inline bool codec_takes(const struct record *r)
{
    if (r->flags & (RECORD_COLD | RECORD_TIMED)) return false;
    if (!record_is_engine(r)) return true;
    const struct engine_value *v = engine_value_of(r);
    return v->type->may_be_offloaded && v->counted <= CODEC_ENGINE_BYTES_MAX;
}

/* The state of serializing one value. It starts zeroed, must not be moved in memory, and is valid
 * only while the value does not change. */
struct encoder {
    const struct record *record;
    uint64_t left;        /* The number of elements not yet started. */
    struct bytes part[3]; /* The rest of the current element: its lengths, name and value. */
    uint32_t head[2];
    double score;
    char digits[2][NUM_I64_TEXT_MAX];
    union {
        struct list_iter list;
        struct set_iter set;
        struct hash_iter hash;
        struct zset_iter zset;
        struct stream_encoder stream;
        struct engine_cursor engine;
    } at;
    struct buf effects; /* The current element of an engine's value. */
};
void encoder_begin(struct encoder *e, const struct record *r);
/* Appends until `out` has `max` bytes (at least 8), or enough elements for one slice. Returns true
 * if there is more. */
bool encoder_next(struct encoder *e, struct buf *out, size_t max);
void encoder_end(struct encoder *e); /* Call it even if the encoding is abandoned. */

/* The state of rebuilding one value. It starts zeroed. If memory runs out, the process exits, as
 * with mem_alloc(). */
struct decoder {
    struct record *record;
    uint32_t filled;  /* The number of bytes of the blob filled so far. */
    struct buf carry; /* The start of an element that continues in the next chunk. */
    struct stream_decoder stream;
};
/* Decodes the next chunk. The new record gets the key, type, expiry and LRU/LFU stamp of `like`. */
void decoder_feed(struct decoder *d, const struct record *like, struct bytes chunk);
/* Returns the finished record. Its value is always allocated separately (RECORD_OUT). */
struct record *decoder_end(struct decoder *d);

#endif
