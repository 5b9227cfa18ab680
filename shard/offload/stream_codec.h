/* shard/offload/stream_codec.h: a stream as a sequence of elements for codec.c, on the thread that
 * holds the shard. Each element has a fixed head and one variable part. The order is: blocks,
 * then each group with its consumers and pending entries, then each producer with its IDs, and
 * last the counters. */
#ifndef MOON_OFFLOAD_STREAM_CODEC_H
#define MOON_OFFLOAD_STREAM_CODEC_H

#include "shard/types/stream.h"

/* Only as many numbers are stored as the kind of element has. */
struct stream_head {
    uint64_t kind, n[13];
};

struct stream_encoder {
    const struct stream *stream;
    uint32_t stage;
    uint64_t outer, inner; /* The ranks of the group or producer, and of the consumer. */
    struct idtree_cursor at;
    const struct stream_iid *iid;
    struct stream_head head;
};
void stream_encoder_begin(struct stream_encoder *e, const struct stream *s);
/* Sets the next element, which is valid until the next call. Returns false if it is the last. */
bool stream_encoder_next(struct stream_encoder *e, struct bytes *head, struct bytes *text);

/* It starts zeroed, and owns nothing after the last element. */
struct stream_decoder {
    struct stream_group *group;
    struct buf producer;
};
/* Returns false if memory ran out. */
MUST_CHECK bool stream_decoder_add(struct stream_decoder *d, struct stream *s, struct bytes head,
                                   struct bytes text);

#endif
