/* shard/db/waiters.h: the registry of the keys that blocking commands (BLPOP, BZPOPMIN …) wait for.
 * Keys carry no flag for this: a change checks `count` first, and looks here only if there are
 * waiters. One thread owns the registry.
 *
 * A key that gets a value is marked as ready. When the command is done, its caller takes the ready
 * keys in the order in which they became ready, and serves each key's waiters in arrival order. */
#ifndef MOON_DB_WAITERS_H
#define MOON_DB_WAITERS_H

#include "shard/db/db.h"

struct wait_entry;
struct wait_key;

/* A waiter, which waits for any of several keys to hold a value of `type`. The caller embeds it in
 * its own struct. Before the first key is added, it must be zeroed except for `type`. */
struct waiting {
    struct wait_entry *entries;
    enum value_type type;
    bool any; /* Also wake the waiter when the key is deleted or changes its type. */
};
struct waiters {
    uint32_t count; /* The number of pairs of key and waiter. */
    /* The number of keys that have a waiter, and of keys with a waiter that a deletion wakes. Other
     * threads may read these. */
    uint32_t keys, keys_any;
    uint32_t cap;
    struct wait_key **table; /* A hash table with chains. */
    struct wait_key *ready_head, **ready_tail;
};

void waiters_init(struct waiters *ws);
void waiters_free(struct waiters *ws); /* The waiters are forgotten, not woken. */

/* Adds `who` to the end of the key's queue, unless it is already in it. waiters_first() returns
 * `place` with the waiter. Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool waiters_try_add(struct waiters *ws, struct waiting *who, const struct db_key *key,
                                uint32_t place);
/* Removes the waiter from the queues of all its keys. */
void waiters_drop(struct waiters *ws, struct waiting *who);

/* Marks a key that has got a value as ready, if it has waiters. waiters_ready_db() does so for all
 * keys of a database. */
void waiters_ready(struct waiters *ws, const struct db_key *key);
void waiters_ready_db(struct waiters *ws, uint8_t db);

/* Returns the first ready key, or NULL. It stays valid until it is released, or put back as the
 * first. */
struct wait_key *waiters_take_ready(struct waiters *ws);
struct db_key waiters_address(const struct wait_key *k); /* The result borrows the name of k. */
/* Returns the earliest waiter that waits for the key to hold `type` (or to be deleted, for
 * VALUE_NONE). Waiters that were skipped since the key was taken are ignored. Returns NULL if there
 * is none. */
struct waiting *waiters_first(const struct wait_key *k, enum value_type type, uint32_t *place_out);
/* Skips the first waiter, which could not be served, so that later ones get their turn. Once all
 * are skipped, the queue is in its original order. */
void waiters_pass(struct wait_key *k, const struct waiting *who);
/* Returns true if all of the key's waiters wait for the same type. */
bool waiters_are_alike(const struct wait_key *k);
void waiters_release(struct waiters *ws, struct wait_key *k);
void waiters_put_back(struct waiters *ws, struct wait_key *k);

/* A baton sets one element of a key aside for a waiter that has been woken, and has yet to take it.
 * The key stays valid until the baton is back, and is then ready again. */
void waiters_begin_baton(struct wait_key *k);
/* After a baton that has lapsed, nothing counts as set aside until the key has been served once. */
void waiters_end_baton(struct waiters *ws, struct wait_key *k, bool has_lapsed);
uint32_t waiters_set_aside(const struct wait_key *k);

bool waiters_check(const struct waiters *ws); /* Checks all invariants, for tests. */

#endif
