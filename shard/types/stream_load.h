/* shard/types/stream_load.h: builds a group's pending entries in the order of an RDB file, which names
 * their owners last. Until each has an owner, the stream may only be freed. It runs on the thread
 * that builds the stream. */
#ifndef MOON_TYPES_STREAM_LOAD_H
#define MOON_TYPES_STREAM_LOAD_H

#include "shard/types/stream.h"

/* Adds an entry that is not pending yet, without a consumer. Returns NULL if memory runs out. */
struct stream_nack *stream_try_list_pending(struct stream *s, struct stream_group *g,
                                            struct stream_id id, int64_t when_ms);
MUST_CHECK bool stream_try_own_pending(struct stream *s, struct stream_group *g,
                                       struct stream_consumer *c, struct stream_nack *n);

#endif
