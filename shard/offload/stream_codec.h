/* shard/offload/stream_codec.h: a stream as a sequence of elements for codec.c, on the thread that
 * holds the shard. Each element has a fixed head and one variable part. The order is: blocks,
 * then each group with its consumers and pending entries, then each producer with its IDs, and
 * last the counters. */
#ifndef MOON_OFFLOAD_STREAM_CODEC_H
#define MOON_OFFLOAD_STREAM_CODEC_H

#include "shard/types/stream.h"

/* The fixed head of an element. Only as many of `n` are stored as its kind needs. */
struct stream_head {
    uint64_t kind, n[13];
};

struct stream_encoder {
    const struct stream *stream;
    uint32_t stage;
    /* The index of the current group or producer, and of the current consumer. */
    uint64_t outer, inner;
    struct idtree_cursor at;
    const struct stream_iid *iid;
    struct stream_head head;
};
void stream_encoder_begin(struct stream_encoder *e, const struct stream *s);
/* Produces the next element, which is valid until the next call. Returns false if that element is
 * the last. */
bool stream_encoder_next(struct stream_encoder *e, struct bytes *head, struct bytes *text);

/* The state of rebuilding a stream. It starts zeroed, and needs no cleanup after the last
 * element. */
struct stream_decoder {
    struct stream_group *group;
    struct buf producer;
};
/* Returns false if memory ran out. */
MUST_CHECK bool stream_decoder_add(struct stream_decoder *d, struct stream *s, struct bytes head,
                                   struct bytes text);

#endif
