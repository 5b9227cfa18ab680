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

/* Set while new keys are made with companions, such as the destinations that a setting gives
 * every new series. Returns the number of keys that the command may make beside its first, and
 * their names. It changes only while all workers are paused. */
typedef uint32_t links_namer(const struct cmd_spec *spec, struct bytes key, struct arena *arena,
                             struct bytes **names_out);
extern links_namer *links_companions;
extern _Atomic uint32_t links_shard_count; /* Whoever sets links_companions sets this too. */
/* Tells whether the TXN that runs the command has a copy of the key. engines/txn sets it. */
extern bool (*_Atomic links_txn_has)(const struct exec *x, struct bytes key);

/* True if this call may use keys that its keys name. */
static inline bool links_are_followed(const struct cmd_spec *spec, const struct bytes *argv,
                                      uint32_t argc)
{
    return (spec->flags & CMD_LINKED) &&
           (spec->follows_links == NULL || spec->follows_links(argv, argc));
}

/* Records that a key in that slot names `other`. */
void links_note(const struct exec *x, uint16_t slot, struct bytes other);
/* Returns the shards that the keys of a call, or their companions, link to. */
uint64_t links_of_keys(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                       struct arena *arena);
/* Returns the shards that a call needs beyond those of its keys. */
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
    LINK_IN_TXN, /* The TXN has no copy of the key: a script has just made the link. */
    LINK_CROSSES_SLOTS,
    LINK_NOT_HELD, /* The request was routed before the link was made. */
};
/* Tells whether the command, which names `key`, may read and change `other`. */
enum link_reach links_reach(const struct exec *x, struct bytes key, struct bytes other);
/* Tells whether the user of the running command may read and write the key. node/acl sets it. */
extern bool (*links_user_may_use)(struct bytes key);
bool links_user_has(const struct exec *x,
                    struct bytes key); /* It is true for a command from a log. */
/* Tells whether a slot is being moved key by key, so that its keys lie on two nodes. node/persistence sets it. */
extern bool (*links_moving_slot)(uint16_t slot);
static inline bool links_slot_is_moving(const struct exec *x, uint16_t slot)
{
    return links_moving_slot != NULL && !x->replay && links_moving_slot(slot);
}
/* A value that names other keys would get at them again if it came back under `key`, as a copy or from a dump. Returns false after
 * replying that the user lacks the rights to one of them. */
MUST_CHECK bool links_are_allowed(struct exec *x, const struct record *r, struct bytes key);
bool exec_in_txn(const struct exec *x);

#endif
