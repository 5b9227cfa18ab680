/* shard/base/dead_name.h: the name of the stream with a queue's dead letters. It must be in the queue's
 * slot, so it is the queue's name in braces. Only a legacy tag rule ignores those, and needs a name
 * without them. Data that comes to a place with other legacy rules needs another name there. */
#ifndef MOON_BASE_DEAD_NAME_H
#define MOON_BASE_DEAD_NAME_H

#include "shard/base/arena.h"
#include "shard/base/slot.h"

#define DEAD_NAME_SUFFIX "::mq:dlq"

struct bytes dead_name_of(struct bytes queue, struct arena *arena); /* By the current tag rules. */
/* Returns the queue without a hash tag for which some rules give this name, or an empty name. */
struct bytes dead_name_queue(struct bytes key);
/* Returns true if that queue finds its dead letters in `key` under these rules. */
bool dead_name_fits(const struct tag_rules *rules, struct bytes key);
static inline bool dead_name_is_lost(const struct tag_rules *from, const struct tag_rules *to,
                                     struct bytes key)
{
    return dead_name_fits(from, key) && !dead_name_fits(to, key);
}

#endif
