/* shard/exec/sched.h: the key locks of one shard, in use while multi-shard transactions are in
 * flight. The scheduler uses no clock, no messages and no atomics except the stamps. It runs on
 * the thread that holds the shard.
 *
 * Each transaction part or waiting command has an entry, with a key lock on
 * each of its keys. The entry is granted when all its locks are, and it keeps them until
 * sched_leave().
 *
 * Transactions are ordered by tickets, which increase across the node. A late arrival with a
 * smaller ticket goes ahead of larger tickets that wait. It also goes ahead of larger tickets
 * that are granted here but have not begun, where "begun" means granted on all their shards.
 * Their grant is recalled and they wait again. So an entry waits only for smaller tickets and
 * for transactions that have begun, and those wait for nothing. No deadlock can form, and no
 * transaction has to abort.
 *
 * A lone command is one with all its keys on this shard. If it has to wait, it takes the largest
 * ticket that it waits for, and queues behind that. Transactions with smaller tickets go ahead
 * of it, except those of its own connection, whose order must be kept. Such a transaction is
 * refused, and comes back with a new, larger ticket.
 *
 * Serving blocked clients (block.h) goes ahead of everything that has not begun.
 *
 * A multi-shard read takes no locks. It checks for conflicting locks first, and validates
 * version stamps afterwards (stamps.h).
 *
 * A key is identified by its 64-bit hash, so a collision only causes an unneeded wait. The
 * database number is ignored, because MOVE and COPY use one name in two databases. */
#ifndef MOON_EXEC_SCHED_H
#define MOON_EXEC_SCHED_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "shard/base/attr.h"
#include "shard/exec/stamps.h"

/* The lock mode of an entry: on its own keys, or with ALL on every key of the shard. SCHED_SERVE
 * locks are compatible with each other, because serving runs one client at a time anyway. */
enum sched_mode { SCHED_READ, SCHED_WRITE, SCHED_ALL_READ, SCHED_ALL_WRITE, SCHED_SERVE };

enum sched_verdict {
    SCHED_GRANTED,
    SCHED_WAITS,
    /* The transaction would overtake a command of its own connection. Nothing was queued; retry
     * with a new ticket. */
    SCHED_REFUSED,
    SCHED_NOMEM, /* Nothing was queued. */
};

struct sched_node;
struct sched_entry { /* The caller owns this memory, which must stay valid until sched_leave(). */
    uint64_t ticket; /* For a lone command: at least the largest ticket that it waits for. */
    uint64_t arrival;
    struct sched_node *nodes;
    struct sched_entry *next; /* Links the entries that sched_next_granted() will return. */
    uint32_t waits;           /* Locks not yet granted. */
    bool lone, serves;
    bool listed; /* Granted, but not yet returned by sched_next_granted(). */
    uint8_t mode;
};

/* Tries to revoke a grant that the scheduler has already reported for a transaction. Returns
 * true if it did; the entry is granted again later. Returns false if the transaction has begun. */
typedef bool sched_recall(struct sched_entry *e);

struct sched_slot {
    uint64_t fingerprint;
    struct sched_node *head; /* NULL if the slot is free. */
};
struct sched {
    /* Counts of all entries, of those with an ALL mode, and of lone commands. */
    uint32_t entries, global, lone;
    uint64_t arrivals;
    sched_recall *recall;     /* Set by the owner. If NULL, a reported grant is never revoked. */
    struct sched_node *all;   /* The lock queue of the whole shard, which contains every entry. */
    struct sched_slot *slots; /* Open-addressing table of the per-key lock queues. */
    uint32_t slots_cap, slots_used;
    struct sched_node *free; /* Free list of lock nodes. */
    struct sched_chunk *chunks;
    uint32_t free_count, nodes_count;
    struct sched_entry *ready, **ready_tail; /* Entries for sched_next_granted() to return. */
    /* Set by the owner, or NULL. A transaction's write locks mark their keys as changed in these
     * version stamps (stamps.h). */
    struct stamps *stamps;
};

void sched_init(struct sched *s);
void sched_fini(struct sched *s); /* The scheduler must be empty. */

static inline bool sched_is_empty(const struct sched *s)
{
    return s->entries == 0;
}

/* Queues a transaction's part, whose keys may repeat. On SCHED_GRANTED or SCHED_WAITS the entry
 * stays until sched_leave(). The ticket must be unique and greater than 0. `order` is as for
 * sched_must_wait(). */
MUST_CHECK enum sched_verdict sched_arrive(struct sched *s, struct sched_entry *e, uint64_t ticket,
                                           enum sched_mode mode, const uint64_t *fingerprints,
                                           uint32_t count, uint64_t order);

/* True if a lone command cannot run at once. `order` identifies its connection, or is 0;
 * commands of that connection that already wait go first. A command that need not wait gets no
 * entry. */
bool sched_must_wait(const struct sched *s, enum sched_mode mode, const uint64_t *fingerprints,
                     uint32_t count, uint64_t order);
/* Queues a lone command for which sched_must_wait() was true. Returns SCHED_WAITS or
 * SCHED_NOMEM. */
MUST_CHECK enum sched_verdict sched_wait(struct sched *s, struct sched_entry *e,
                                         enum sched_mode mode, const uint64_t *fingerprints,
                                         uint32_t count, uint64_t order);

/* Locks a key for serving its blocked clients. It never returns SCHED_REFUSED. */
MUST_CHECK enum sched_verdict sched_serve(struct sched *s, struct sched_entry *e,
                                          uint64_t fingerprint);

/* Releases e's locks, whether they were granted or still waiting. */
void sched_leave(struct sched *s, struct sched_entry *e);

/* Returns the next entry that waited and is now granted, in the order of granting, or NULL. An
 * entry is returned once, unless its grant is recalled and given again. */
struct sched_entry *sched_next_granted(struct sched *s);

/* True if is_such() holds for any granted entry. */
bool sched_has_granted(const struct sched *s, bool (*is_such)(const struct sched_entry *e));
/* True if any entry, granted or waiting, names this key or all keys. Expiry leaves such keys
 * alone. */
bool sched_holds(const struct sched *s, uint64_t fingerprint);

#ifdef MOON_TEST
/* Counts comparisons and queue nodes visited, for tests. */
extern _Thread_local uint64_t sched_steps;
#endif

#endif
