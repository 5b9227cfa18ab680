/* shard/db/waiters.h: which keys blocking commands wait for (BLPOP, BZPOPMIN …), and in which order. Keys carry no
 * mark: a change asks `count` first and looks here only while somebody waits. One owner thread.
 *
 * A key that gets a value is noted as ready; who runs the command takes the ready keys when it is done, in the
 * order in which they became so, and serves those who wait, in the order in which they came. */
#ifndef MOON_DB_WAITERS_H
#define MOON_DB_WAITERS_H

#include "shard/db/db.h"

struct wait_entry;
struct wait_key;

/* One who waits: for any of some keys to hold a value of this type, … Embedded in whatever the owner knows of it,
 * zeroed but for `type` before its first key. */
struct waiting {
    struct wait_entry *entries;
    enum value_type type;
    bool any; /* It is also woken when the key is deleted, or gets another type. */
};
struct waiters {
    uint32_t count; /* The number of pairs of key and waiter. */
    /* The keys with any waiter, and with one that a deletion wakes. Other threads may read them. */
    uint32_t keys, keys_any;
    uint32_t cap;
    struct wait_key **table; /* A hash table with chains. */
    struct wait_key *ready_head, **ready_tail;
};

void waiters_init(struct waiters *ws);
void waiters_free(struct waiters *ws); /* The waiters are forgotten, not woken. */

/* Adds `who` to the end of the key's queue, unless it is there already. `place` is given back when
 * it is served. Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool waiters_try_add(struct waiters *ws, struct waiting *who, const struct db_key *key,
                                uint32_t place);
/* It waits for nothing any more. */
void waiters_drop(struct waiters *ws, struct waiting *who);

/* The key holds a value now (or: all keys of a database may): if somebody waits, it is noted as ready. */
void waiters_ready(struct waiters *ws, const struct db_key *key);
void waiters_ready_db(struct waiters *ws, uint8_t db);

/* Returns the first ready key, or NULL. It stays valid until it is released, or put back as the
 * first. */
struct wait_key *waiters_take_ready(struct waiters *ws);
struct db_key waiters_address(const struct wait_key *k); /* The result borrows the name of k. */
/* Returns the longest waiter for the key to hold that type (or to be gone, for VALUE_NONE). Returns
 * NULL if there is none, apart from those skipped since the key was taken. */
struct waiting *waiters_first(const struct wait_key *k, enum value_type type, uint32_t *place_out);
/* Skips the first waiter, for which there was nothing, so that later ones get their turn. Once all
 * were skipped, the order is as before. */
void waiters_pass(struct wait_key *k, const struct waiting *who);
/* All in the key's queue wait for the same type. */
bool waiters_are_alike(const struct wait_key *k);
void waiters_release(struct waiters *ws, struct wait_key *k);
void waiters_put_back(struct waiters *ws, struct wait_key *k);

bool waiters_check(const struct waiters *ws); /* It is for tests. */

#endif
