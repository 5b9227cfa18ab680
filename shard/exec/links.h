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

/* False until the value of some key has named a key on another shard. */
extern atomic_bool links_cross_shards;
/* Points to a flag that is true in cluster mode, where another slot may be on another node. NULL
 * counts as false. */
extern const bool *links_need_one_slot;

/* A hook that is set while creating a key also creates companion keys, such as the compaction
 * destinations that a setting gives every new time series. It returns the number and the names of
 * the companions that the command may create. The hook changes only while all workers are
 * paused. */
typedef uint32_t links_namer(const struct cmd_spec *spec, struct bytes key, struct arena *arena,
                             struct bytes **names_out);
extern links_namer *links_companions;
/* The node's shard count. Set it together with links_companions. */
extern _Atomic uint32_t links_shard_count;
/* Tells whether the TXN that runs the command has a copy of the key. engines/txn sets it. */
extern bool (*_Atomic links_txn_has)(const struct exec *x, struct bytes key);

/* True if this call may access further keys that are named in the values of its keys. */
static inline bool links_are_followed(const struct cmd_spec *spec, const struct bytes *argv,
                                      uint32_t argc)
{
    return (spec->flags & CMD_LINKED) &&
           (spec->follows_links == NULL || spec->follows_links(argv, argc));
}

/* Records that the value of a key in `slot` names the key `other`. */
void links_note(const struct exec *x, uint16_t slot, struct bytes other);
/* Returns the mask of shards that may hold the keys linked from a call's keys, or their companion
 * keys. */
uint64_t links_of_keys(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                       struct arena *arena);
/* Returns the mask of additional shards that a call needs for linked keys. */
static inline uint64_t links_shards(const struct cmd_spec *spec, const struct bytes *argv,
                                    uint32_t argc, struct arena *arena)
{
    if (likely(!(spec->flags & CMD_LINKED) ||
               !atomic_load_explicit(&links_cross_shards, memory_order_acquire)))
        return 0;
    return links_are_followed(spec, argv, argc) ? links_of_keys(spec, argv, argc, arena) : 0;
}

enum link_reach {
    LINK_REACHED,
    /* The TXN has no private copy of the linked key, because a script has only just created the
     * link. */
    LINK_IN_TXN,
    LINK_CROSSES_SLOTS,
    /* The linked key's shard is not held, because the request was routed before the link was
     * created. */
    LINK_NOT_HELD,
};
/* Tells whether a command on `key` may read and change the linked key `other`. */
enum link_reach links_reach(const struct exec *x, struct bytes key, struct bytes other);
/* Tells whether the user of the running command may read and write the key. node/access/acl sets it. */
extern bool (*links_user_may_use)(struct bytes key);
bool links_user_has(const struct exec *x,
                    struct bytes key); /* Always true for a replayed or imported command. */
/* Tells whether a slot is being migrated key by key, so that its keys are split between two nodes.
 * node/data/persistence sets it. */
extern bool (*links_moving_slot)(uint16_t slot);
static inline bool links_slot_is_moving(const struct exec *x, uint16_t slot)
{
    return links_moving_slot != NULL && !x->replay && links_moving_slot(slot);
}
/* Checks that the user has the rights to all keys that the value `r` links to. Copying or restoring
 * the value under `key` would otherwise give access to them. Returns false after replying
 * NOPERM. */
MUST_CHECK bool links_are_allowed(struct exec *x, const struct record *r, struct bytes key);
bool exec_in_txn(const struct exec *x);

#endif
