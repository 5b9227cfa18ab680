/* shard/cmd/stream_deliver.h: delivers entries to a consumer of a group. This is what XREADGROUP
 * does for one stream, including its WAL record. */
#ifndef MOON_CMD_STREAM_DELIVER_H
#define MOON_CMD_STREAM_DELIVER_H

#include "shard/exec/exec.h"
#include "shard/types/stream.h"

/* What remains of MAXCOUNT and MAXSIZE for the streams of one reply. The first entry is always
 * delivered. */
struct stream_budget {
    uint64_t entries;
    size_t until; /* The length of the reply buffer at which MAXSIZE is reached. */
    bool begun;
};
static inline bool stream_budget_allows(const struct stream_budget *b, const struct reply *r)
{
    return b == NULL || !b->begun || (b->entries > 0 && (r->muted || r->out->len < b->until));
}
static inline void stream_budget_spend(struct stream_budget *b)
{
    if (b == NULL) return;
    b->entries--;
    b->begun = true;
}

struct stream_delivery {
    struct exec *x;
    struct change c; /* The stream's key, which is open. */
    struct stream_group *group;
    struct stream_consumer *consumer;
    int64_t when_ms;
    uint64_t max;                 /* The most entries to deliver, or 0 for all. */
    struct stream_budget *budget; /* What remains of MAXCOUNT and MAXSIZE, or NULL without them. */
    bool noack;                   /* NOACK: the entries do not become pending. */
};
/* Delivers new entries: replies with them as an array, commits and logs. Unless idle_ms is
 * negative, they are preceded by the entries that have been pending that long, each with its idle
 * time and delivery count. */
void stream_deliver_new(struct stream_delivery *d, int64_t idle_ms);
/* Like stream_deliver_new(), but delivers the consumer's own pending entries after an ID again. A
 * deleted entry is shown by its ID alone. */
void stream_deliver_again(struct stream_delivery *d, struct stream_id after);
/* Replays a WAL record of stream_deliver_new() or stream_deliver_again(). */
void stream_redeliver(struct exec *x);

/* The most that an entry takes in a reply, apart from its fields and values. */
#define ENTRY_HEAD_BYTES 112u
/* Returns the most that the fields and values of the iterator's entry take in a reply. It reads them. */
size_t stream_pairs_reply_bytes(struct stream_iter *it);
/* The same for the entry `id`, or 0 if it is gone. */
size_t stream_pairs_reply_bytes_of(const struct stream *s, struct stream_id id);

/* Returns NULL after an error reply if memory runs out. */
struct stream_consumer *stream_make_consumer(struct exec *x, struct bytes key,
                                             struct stream_group *g, struct bytes name);

#endif
