/* shard/exec/links.h: keys whose values name other keys, which a command follows although its
 * arguments do not name them. For example, a time series writes to the destinations of its
 * rules.
 *
 * A request is routed before any value is seen. So for each slot the node remembers the other
 * shards that its keys have ever named, and a command with CMD_LINKED holds those too. Holding
 * too many shards does no harm. Any thread may call these functions. */
#ifndef MOON_EXEC_LINKS_H
#define MOON_EXEC_LINKS_H

#include <stdatomic.h>

#include "shard/exec/exec.h"

extern atomic_bool links_cross_shards; /* False until some key has named a key on another shard. */
/* Points to a flag that is true in cluster mode, where another slot may be on another node. NULL
 * counts as false. */
extern const bool *links_need_one_slot;

/* Records that a key in that slot names `other`. */
void links_note(const struct exec *x, uint16_t slot, struct bytes other);
uint64_t links__shards(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                       struct arena *arena);
/* Returns the shards that a call needs beyond those of its keys. */
static inline uint64_t links_shards(const struct cmd_spec *spec, const struct bytes *argv,
                                    uint32_t argc, struct arena *arena)
{
    if (likely(!(spec->flags & CMD_LINKED) ||
               !atomic_load_explicit(&links_cross_shards, memory_order_acquire)))
        return 0;
    return links__shards(spec, argv, argc, arena);
}

enum link_reach {
    LINK_REACHED,
    LINK_IN_TXN, /* A TXN has copies of the named keys only. */
    LINK_CROSSES_SLOTS,
    LINK_NOT_HELD, /* The request was routed before the link was made. */
};
/* Tells whether the command, which names `key`, may read and change `other`. */
enum link_reach links_reach(const struct exec *x, struct bytes key, struct bytes other);
bool exec_in_txn(const struct exec *x);

#endif
