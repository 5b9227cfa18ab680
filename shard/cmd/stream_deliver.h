/* shard/cmd/stream_deliver.h: entries go to a consumer of a group: a stream's part of XREADGROUP, and its effect in the
 * log. */
#ifndef MOON_CMD_STREAM_DELIVER_H
#define MOON_CMD_STREAM_DELIVER_H

#include "shard/exec/exec.h"
#include "shard/types/stream.h"

/* MAXCOUNT and MAXSIZE: what is left of them for the streams of one reply. The first entry is always given. */
struct stream_budget {
    uint64_t entries;
    size_t until; /* the length of the reply's buffer */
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
    struct change c; /* open */
    struct stream_group *group;
    struct stream_consumer *consumer;
    int64_t when_ms;
    uint64_t max;                 /* entries; 0: all */
    struct stream_budget *budget; /* NULL: none */
    bool noack;                   /* they are not pending afterwards */
};
/* The next ones; idle_ms not negative: before them those that have been pending as long, each with how long and how
 * often. Replies them as an array, commits and logs. */
void stream_deliver_new(struct stream_delivery *d, int64_t idle_ms);
/* The same with what is pending for the consumer after an ID; of what is gone the ID alone. */
void stream_deliver_again(struct stream_delivery *d, struct stream_id after);
/* In replay: an effect of these. */
void stream_redeliver(struct exec *x);

/* NULL: no memory, replied. */
struct stream_consumer *stream_make_consumer(struct exec *x, struct bytes key,
                                             struct stream_group *g, struct bytes name);

#endif
