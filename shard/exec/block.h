/* shard/exec/block.h: blocking commands (BLPOP, BZPOPMIN, …) as a shard sees them. These
 * functions run on the thread that holds the shard's run token.
 *
 * A blocking command runs like any other. If there is nothing for it, it calls exec_wait() and
 * does not reply. Its keys are then registered on this shard. When one of them gets a value, the
 * command runs again: with that key alone, unless its other keys could change the reply.
 *
 * It may wait on several shards at once, and a timeout, CLIENT UNBLOCK or a disconnect may end
 * the wait at any time. The atomic flag `taken` settles these races. Only the thread that sets
 * it may answer the client or change data for it. */
#ifndef MOON_EXEC_BLOCK_H
#define MOON_EXEC_BLOCK_H

#include <stdatomic.h>

#include "shard/exec/shard.h"

/* A blocked command, shared by the shards of its keys and by its connection's worker. */
struct waiter {
    atomic_bool taken;
    atomic_bool met_other_type; /* One of its keys has held a value of another type. */
    uint8_t proto;
    struct request rq;    /* Its arguments live as long as the waiter. */
    struct bytes kept;    /* Saved by exec_keep(). Freed with the waiter, by block_kept_free(). */
    struct exec_job *job; /* Set by exec_defer(). Released when the waiter is unregistered. */
};
/* A waiter's registration on one shard. */
struct waiter_entry {
    struct waiting in;
    struct waiter *waiter;
    /* Only for a command that polls or has a baton. */
    struct timer timer;
    struct shard *shard;
    uint32_t first, end;    /* The keys in argv that it polls. */
    bool takes_baton;       /* As in struct block_run. */
    struct wait_key *baton; /* The key on which it has a baton, or NULL. */
};

static inline bool waiter_is_taken(const struct waiter *w)
{
    return atomic_load_explicit(&w->taken, memory_order_acquire);
}
/* Claims the waiter. True means that the caller, and no other thread, answers it. */
static inline bool waiter_take(struct waiter *w)
{
    return !atomic_exchange_explicit(&w->taken, true, memory_order_acq_rel);
}

/* One run of a command that may block. exec.wait points to it during the run. If exec.wait is
 * NULL, as inside EXEC, the command must not block. */
struct block_run {
    /* NULL in the command's first run, when no other thread can answer it yet. */
    struct waiter *waiter;
    /* Only the keys in argv[from, until) are tried. If `until` is 0, all are. */
    uint32_t from, until;
    bool claimed; /* This run has claimed the waiter and answers it. */
    bool lost;    /* Another thread answers the waiter, so this run's reply is discarded. */
    /* The command found no data, and waits until one of `count` keys from argv[first] holds
     * `type`. */
    bool waits;
    bool waits_any; /* Also run again when a waited-for key is deleted or changes its type. */
    bool drained;   /* The key has no data left for its other waiters of this type either. */
    bool polls;     /* Also run again every few milliseconds. */
    /* The command takes nothing, but wakes a client of another node. So when it is served from the
     * queue of a list or sorted set, it gets a baton (serve.c). */
    bool takes_baton;
    enum value_type type;
    uint32_t first, count;
    struct bytes kept;    /* Data from exec_keep(), to be handed to the waiter once there is one. */
    struct exec_job *job; /* The job from exec_defer(). shard_wait() hands it to the waiter. */
};
void block_kept_free(struct bytes *kept);

/* Runs a blocking command like shard_run(), on the keys that `run` selects. Afterwards
 * run->waits or run->lost is set, or else `reply` holds the answer and the caller must deliver
 * it. */
void shard_run_waiter(struct shard *s, const struct request *rq, struct block_run *run,
                      struct reply *reply);
/* cross_run_waiter() is shard_run_waiter() for a command on several held shards (cross.h). */
struct cross;
void cross_run_waiter(struct cross *s, const struct request *rq, struct block_run *run,
                      struct reply *reply);
/* Registers the keys that the blocked command waits for. If memory runs out, it registers none and
 * returns false. */
MUST_CHECK bool shard_wait(struct shard *s, struct waiter_entry *p, const struct request *rq,
                           const struct block_run *run);
void shard_unwait(struct shard *s, struct waiter_entry *p);
/* Takes back p's baton, unless it has lapsed. Its key may then be ready. */
void shard_end_baton(struct waiter_entry *p);
/* Serves the waiters of keys that have become ready, and reports each through s->on_served. Call
 * it after each command, or after the last command of an EXEC.
 *
 * A key that cannot be served yet is locked against other commands (serve.c), and
 * shard_serve_kept() tries such keys again. It is due after s->on_kept, and when
 * shard_serves_later() is true. */
void shard_serve_waiters(struct shard *s);
void shard_serve_kept(struct shard *s);
void shard_retry_waiters(struct shard *s); /* See shard.may_serve. */
static inline bool shard_has_ready(const struct shard *s)
{
    return unlikely(s->waiters.ready_head != NULL);
}
static inline bool shard_serves_later(const struct shard *s)
{
    if (likely(s->serving.keys == NULL)) return unlikely(s->serving.due) && shard_has_ready(s);
    return s->serving.due || unlock_wait_is_over(&s->serving.claims, s->shared);
}

/* Parses a blocking command's timeout in seconds into *ms_out, where 0 means none. Returns NULL,
 * or the error text. */
const char *block_timeout(struct bytes text, int64_t now_ms, int64_t *ms_out);
/* Like block_timeout(), but finds the timeout among the request's arguments. */
const char *block_timeout_of(const struct request *rq, int64_t now_ms, int64_t *ms_out);
/* Returns how many elements a blocking move waits for. */
uint64_t block_move_needs(const struct request *rq);
/* Returns the argv index of BLOCK's value in XREAD or XREADGROUP, or 0 without that option. */
uint32_t block_read_place(const struct request *rq);

#endif
