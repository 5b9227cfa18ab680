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
    bool any; /* … and when it is gone, or holds another */
};
struct waiters {
    uint32_t count; /* pairs of key and waiting */
    uint32_t keys,
        keys_any; /* for which somebody waits; by one who is told when it is gone. Others may read them */
    uint32_t cap;
    struct wait_key **table; /* chained, by hash */
    struct wait_key *ready_head, **ready_tail;
};

void waiters_init(struct waiters *ws);
void waiters_free(struct waiters *ws); /* those who wait are forgotten, not told */

/* `who` waits for the key too, behind all who do already; `place` comes back when it is served. Nothing if it
 * waits for that key already. False: no memory, nothing changed. */
MUST_CHECK bool waiters_try_add(struct waiters *ws, struct waiting *who, const struct db_key *key,
                                uint32_t place);
/* It waits for nothing any more. */
void waiters_drop(struct waiters *ws, struct waiting *who);

/* The key holds a value now (or: all keys of a database may): if somebody waits, it is noted as ready. */
void waiters_ready(struct waiters *ws, const struct db_key *key);
void waiters_ready_db(struct waiters *ws, uint8_t db);

/* The first ready key, which stays valid until it is released (or put back: it is the first again); NULL: none. */
struct wait_key *waiters_take_ready(struct waiters *ws);
struct db_key waiters_address(const struct wait_key *k); /* borrows the name of k */
/* Who has waited longest for the key to hold that type (VALUE_NONE: to be gone); NULL: nobody, or only such as
 * were passed since the key was taken. */
struct waiting *waiters_first(const struct wait_key *k, enum value_type type, uint32_t *place_out);
/* There was nothing for the first one, who goes on waiting: those behind are looked at. Once all were, the order is as before. */
void waiters_pass(struct wait_key *k, const struct waiting *who);
/* All in the key's queue wait for the same type. */
bool waiters_are_alike(const struct wait_key *k);
void waiters_release(struct waiters *ws, struct wait_key *k);
void waiters_put_back(struct waiters *ws, struct wait_key *k);

bool waiters_check(const struct waiters *ws); /* tests */

#endif
