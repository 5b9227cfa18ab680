/* shard/exec/multishard.h: the protocol of a multi-shard transaction. The threads involved share
 * one struct tx, with one part per shard. No thread blocks. No data is read or written until
 * every shard has granted its key locks (sched.h), and each shard releases them when its part
 * has run. The caller supplies the transport (struct tx_ops).
 *
 *   coordinator  tx_begin() queues its own part. The caller then sends each other part to its
 *                shard as a SCHED message, in order with its other messages.
 *   each shard   tx_arrive() queues the part. The last shard to grant posts RUN to the others
 *                and runs its part. The first shard to refuse posts CANCEL to the others.
 *   coordinator  tx_answered() counts each part. If the round was refused, it starts another.
 *
 * In each round every part is answered exactly once, and has at most one post in flight, before
 * its answer. So a post needs no memory beyond the part itself.
 *
 * Until all shards have granted, a shard may revoke its grant in favour of a smaller ticket. It
 * increments `ungranted` again, unless that has reached 0, and grants later. This takes no
 * message. */
#ifndef MOON_EXEC_MULTISHARD_H
#define MOON_EXEC_MULTISHARD_H

#include <stdatomic.h>

#include "shard/base/rc.h"
#include "shard/exec/sched.h"
#include "shard/rt/inbox.h"

enum tx_kind {
    TX_PLAIN,
    TX_CHECKED, /* All parts run a check first, and run only if every check passes: MSETNX. */
    /* Only the coordinator's part runs. The others keep their locks until it is done (see
     * `held`). */
    TX_BARRIER,
};
enum tx_post { TX_RUN, TX_RUN_CHECKED, TX_RELEASE, TX_CANCEL };

struct tx;
struct tx_part {
    struct sched_entry entry; /* Must be first: a granted entry is cast back to its part. */
    struct tx *tx;
    /* The transport's link, used while a RUN or CANCEL message is in flight. */
    struct inbox_link post_link;
    const uint64_t *fingerprints;
    uint32_t count;
    uint32_t shard;
    uint8_t post;  /* An enum tx_post. */
    uint8_t state; /* One of PART_* in multishard.c. Only the part's shard may access it. */
#ifdef MOON_TEST
    bool early; /* A bug planted for tests has already run this part (shard/base/planted.h). */

#endif
};
struct tx {
    uint64_t ticket; /* The ticket of the current round. */
    uint64_t order;  /* Identifies the connection, as in sched_wait(); 0 for none. */
    struct tx_part **parts;
    uint32_t count, left; /* `left` counts unanswered parts, and belongs to the coordinator. */
    uint32_t coordinator; /* Index of the coordinating shard. */
    enum tx_kind kind;
    enum sched_mode mode;
    _Atomic uint32_t ungranted, unchecked;
    _Atomic uint32_t error; /* An enum rc: why no part runs, or RC_OK. */
    /* The time for all parts: the latest of the shards' times when they granted. */
    _Atomic int64_t now_ms;
    atomic_bool refused, forbidden; /* A shard refused this round; a TX_CHECKED check failed. */
    atomic_bool waited;             /* Some part had to wait for key locks in this round. */
    bool held; /* The run() of a TX_BARRIER sets this to keep all locks until tx_end_barrier(). */
};

struct tx_ops { /* Callbacks of the transport. All run on the thread that holds the shard. */
    int64_t (*now_ms)(void *ctx);
    /* Checks that the part may run. If the check fails on any shard, no part runs. */
    enum rc (*admit)(void *ctx, struct tx_part *p);
    bool (*check)(void *ctx, struct tx_part *p);
    void (*run)(void *ctx, struct tx_part *p);
    /* Delivers p to p->shard, which then calls tx_posted(). */
    void (*post)(void *ctx, struct tx_part *p);
    /* Returns p to the coordinator. p must not be accessed afterwards. */
    void (*answer)(void *ctx, struct tx_part *p);
    /* A single-shard command got its locks. The callback runs it and calls tx_lone_done(). */
    void (*lone)(void *ctx, struct sched_entry *e);
    /* The lock that tx_serve() asked for is granted. */
    void (*serve)(void *ctx, struct sched_entry *e);
};
struct tx_shard {
    struct sched *sched;
    const struct tx_ops *ops;
    void *ctx;
    uint32_t index;
    bool at_work;
};

void tx_shard_init(struct tx_shard *s, uint32_t index, struct sched *sched,
                   const struct tx_ops *ops, void *ctx);

/* Begins a round, on the coordinator. The caller has set parts, mode and kind. Returns false if
 * the coordinator's own part was refused; no other shard then knows of this round. */
MUST_CHECK bool tx_begin(struct tx_shard *s, struct tx *t, uint64_t ticket);
enum tx_outcome { TX_OPEN, TX_RAN, TX_FAILED, TX_AGAIN };
/* Counts a part that came back to the coordinator. TX_FAILED means that nothing ran, and
 * t->error says why. TX_AGAIN means that the round was refused. */
enum tx_outcome tx_answered(struct tx *t);

/* Handles a SCHED message. Call it in the order of the request ring. */
void tx_arrive(struct tx_shard *s, struct tx_part *p);
/* Refuses a part, which cancels its transaction's scheduling round. Call it instead of
 * tx_arrive() while this shard accepts no requests from the part's connection. */
void tx_turn_away(struct tx_shard *s, struct tx_part *p);
void tx_posted(struct tx_shard *s, struct tx_part *p);
/* Releases a held barrier, on its coordinator. */
void tx_end_barrier(struct tx_shard *s, struct tx_part *own);
void tx_lone_done(struct tx_shard *s, struct sched_entry *e);

/* tx_serve() locks a key for serving its blocked clients (sched_serve()), and tx_served()
 * unlocks it. That may grant other entries. While tx_is_owed() is true, the shard's thread must
 * soon call tx_settle() to run them. */
MUST_CHECK enum sched_verdict tx_serve(struct tx_shard *s, struct sched_entry *e,
                                       uint64_t fingerprint);
void tx_served(struct tx_shard *s, struct sched_entry *e);
void tx_settle(struct tx_shard *s);
static inline bool tx_is_owed(const struct tx_shard *s)
{
    return unlikely(s->sched->ready != NULL);
}

/* True if this shard has a part of a transaction that all shards have granted, so that its other
 * parts may have run. */
bool tx_has_begun(const struct sched *s);

#endif
