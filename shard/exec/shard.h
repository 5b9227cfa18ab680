/* shard/exec/shard.h: one shard: its event loop (the reactor), keyspace, WAL (the journal),
 * scratch memory and statistics. Only the thread that holds the shard's run token may use it.
 * Other threads may read the statistics with stat_get().
 *
 * In a commit wait, a reply may leave only when the WAL is safe up to the position that
 * it depends on. The cut is the set of positions, one per WAL, up to which every multi-shard
 * transaction is safe in all of its WALs. Recovery would keep everything inside the cut. */
#ifndef MOON_EXEC_SHARD_H
#define MOON_EXEC_SHARD_H

#include <stdatomic.h>

#include "shard/base/stat.h"
#include "shard/db/waiters.h"
#include "shard/db/watch.h"
#include "shard/exec/exec.h"
#include "shard/exec/key_locks.h"
#include "shard/journal/journal.h"
#include "shard/journal/track.h"
#include "shard/rt/inbox.h"
#include "shard/rt/reactor.h"

/* The eviction policy: which keys may be evicted at the limit, and in what order. */
enum evict_order { EVICT_NOTHING, EVICT_RANDOM, EVICT_LEAST_USED, EVICT_SOONEST };
struct evict_policy {
    enum evict_order order;
    bool expiring; /* Only keys with a TTL may be evicted. */
    uint32_t samples;
    uint32_t slice_us; /* Time that writes may spend on eviction in one loop iteration. */
};
/* The memory situation, as computed for the current loop iteration. */
enum shard_pressure {
    PRESSURE_NONE,
    /* A second site with offloading. Like a replica, it must not refuse a write, so that offloads first. */
    PRESSURE_OFFLOADS,
    PRESSURE_EVICTS, /* Above the limit, with evictable keys: a write evicts first. */
    /* Above the limit, with nothing to evict: commands that need memory are refused. */
    PRESSURE_FULL,
};

/* State shared by all shards of a node. CONFIG SET or any shard writes it, and it is read with
 * relaxed atomics. */
struct shard_shared {
    _Atomic uint64_t maxmemory; /* 0 means no limit. */
    struct evict_policy evict;  /* Changes only while the workers are paused. */
    _Atomic int64_t freeing;    /* Bytes of deleted values that are not yet freed. */
    struct shard *_Atomic shards[SHARDS_MAX];
    _Atomic uint64_t string_bytes_max; /* The proto-max-bulk-len setting. */
    _Atomic uint64_t hll_sparse_max;   /* The hll-sparse-max-bytes setting. */
    /* Number of WALs that refuse writes. Above 0, writes get MISCONF on every shard. */
    _Atomic uint32_t refusing;
    _Atomic uint32_t refuse_rc;  /* The enum rc with which a WAL last refused writes. */
    atomic_bool has_old_members; /* The cluster's feature level is that of release 0.3, or lower. */
    atomic_bool active_expire;   /* Set by DEBUG SET-ACTIVE-EXPIRE. */
    atomic_bool scripts_call_all; /* Set by DEBUG SET-DISABLE-DENY-SCRIPTS. */
    /* CLIENT PAUSE is in force: no key expires or is evicted, but expired keys read as absent. */
    atomic_bool paused;
    /* Counts other reasons not to expire or evict keys, such as being a replica. Most count 1. */
    _Atomic uint32_t key_holds;
    bool (*is_held_here)(uint32_t index); /* See shard_is_held_here(). */
    /* A command that reaches one of these thresholds is reported to on_notable(). UINT64_MAX
     * disables a threshold. */
    struct shard_notable {
        uint64_t ns, request_bytes, reply_bytes;
    } notable;
    _Atomic uint64_t script_ms_max; /* The busy-reply-threshold setting; 0 means no limit. */
    /* Counts the releases of key locks for which a request was waiting. */
    _Atomic uint64_t unlocks;
};

/* A wait for the release of key locks. Any release ends it, and the waiter then checks its keys
 * again. */
struct unlock_wait {
    bool on;
    /* The value of shard_shared.unlocks when the waiter found the first locked key. */
    uint64_t unlocks;
};
static inline void unlock_wait_add(struct unlock_wait *u, uint64_t unlocks)
{
    if (!u->on || unlocks < u->unlocks) *u = (struct unlock_wait){true, unlocks};
}
static inline bool unlock_wait_is_over(const struct unlock_wait *u, const struct shard_shared *s)
{
    return unlikely(u->on) && atomic_load(&s->unlocks) != u->unlocks;
}

/* True while no key may be expired or evicted. */
static inline bool shard_keeps_keys(const struct shard_shared *s)
{
    return atomic_load_explicit(&s->paused, memory_order_relaxed) ||
           atomic_load_explicit(&s->key_holds, memory_order_relaxed) != 0;
}

/* True if the calling thread has that shard's run token. */
static inline bool shard_is_held_here(const struct shard_shared *s, uint32_t index)
{
    return s->is_held_here != NULL && s->is_held_here(index);
}

#define KEY_HOLD_IMPORT (1u << 30)
#define KEY_HOLD_STANDBY (1u << 31)

/* A second site keeps its keys for the first, but its history is its own. */
static inline bool shard_keeps_history(const struct shard_shared *s)
{
    return shard_keeps_keys(s) &&
           (s->paused || (s->key_holds & ~KEY_HOLD_IMPORT) != KEY_HOLD_STANDBY);
}

struct shard_cmd_stats {
    uint64_t calls, ticks, rejected, failed;
    /* Latencies in nanoseconds, allocated at the command's first call. Other threads use
     * shard_latency(). */
    struct stat_histogram *latency;
};
/* All fields must be uint64_t, because shard_reset_stats() treats the struct as an array. */
struct shard_stats {
    uint64_t commands, hits, misses, expired, expired_fields, evicted, dirty, error_replies;
    uint64_t expire_cycle_us, lazy_freed, lazy_pending;
    uint64_t net_in_bytes, net_out_bytes, connections_received, connections_rejected;
};
/* WAL statistics as of the last loop iteration, for other threads, which must not touch the
 * journal. */
struct shard_log_stats {
    uint64_t is_on, lsn, durable_lsn, generation, frames, records, bytes, syncs, segments;
    uint64_t last_sync_us, delayed_syncs, refusing;
};
#define CORE_ERRORS_MAX 64
struct shard_error_count {
    char prefix[24];
    uint64_t count;
};

/* A parsed request, as shard_run() receives it from a local connection or from another worker. */
struct request {
    const struct cmd_spec *spec;
    const struct bytes *argv;
    uint32_t argc;
    uint32_t wire_bytes; /* Size of the request, from which its WAL space is estimated. */
    struct db_key key;   /* The first key, if spec->keys.first > 0. key.db is always valid. */
    uint8_t access;      /* Bits of enum exec_access. */
};

/* True if the key of a simple call has its workspace's prefix already, and its argument has not. */
static inline bool request_has_prefixed_key(const struct request *rq)
{
    return spec_is_simple(rq->spec, rq->argc) &&
           rq->key.name.len > rq->argv[rq->spec->keys.first].len;
}

/* True if the request has enough arguments to contain its command's first key. rq->spec must be
 * set. */
static inline bool request_has_key(const struct request *rq)
{
    return (uint32_t)rq->spec->keys.first - 1 < rq->argc - 1;
}

/* The transaction that is running on this shard (shard_tx_begin()). */
struct shard_tx {
    uint64_t txid, shards_mask; /* Both are 0 for a transaction on this shard alone. */
    uint64_t begin_lsn;
    uint64_t since_lsn; /* WAL records from this position on carry txid. */
    bool open;
    bool shared; /* The transaction may turn out to involve other shards. */
    /* The transaction has begun. Unlike `open`, this is also set on a shard without a WAL or
     * taps. */
    bool admitted;
};

#define NOTABLE_NOTHING                                                                            \
    (struct shard_notable)                                                                         \
    {                                                                                              \
        UINT64_MAX, UINT64_MAX, UINT64_MAX                                                         \
    }
static inline bool shard_is_notable(const struct shard_shared *s, const struct request *rq,
                                    uint64_t ns, uint64_t reply_bytes)
{
    return ns >= stat_get(&s->notable.ns) ||
           rq->wire_bytes >= stat_get(&s->notable.request_bytes) ||
           reply_bytes >= stat_get(&s->notable.reply_bytes);
}

struct compaction;
struct evict;
struct garbage;
struct engine;
struct engines;
struct log_listener;
struct waiter_entry;
struct script;
struct serving;
struct shard_tap;
struct shard {
    struct reactor reactor;
    struct io *io;
    struct keyspace *ks;
    struct journal *journal; /* The WAL. NULL under `appendonly no`. */
    struct shard_taps {      /* The subscribers to this shard's effects (tap.h). */
        struct shard_tap *first;
        uint64_t records; /* WAL records passed to the taps so far. */
        /* in_group: an atomic group is open. joins: that group already has a record. */
        bool in_group, joins;
    } taps;
    struct shard_shared *shared;
    struct slab *slab;
    struct arena scratch;
    /* The context of shard_run(). Fields that rarely change are set once per loop iteration. */
    struct exec run;
    struct rng rng;
    uint32_t index, count;
    uint16_t databases;
    enum shard_pressure pressure;
    bool
        waits; /* Replies may have to wait for the WAL: `awaits_commit` or tail.unfinished is set. */
    /* Replies wait for this WAL: under `appendfsync always`, or while WAL writes lag (commit_wait.c). */
    bool awaits_commit;
    /* Some shard's WAL has failed, so most replies do not wait for the cut. Read once per loop
     * iteration. */
    bool wal_failed;
    /* The running transaction or script was admitted as a whole. Until it ends, none of its
     * commands evicts, or is refused because of maxmemory or the disk. In a cross-shard run, this
     * flag is set on the home shard (cross.h). */
    bool runs_to_end;
    uint64_t
        commit_lsn; /* The highest WAL position that the running command has read or written. */
    uint64_t *
        slot_lsn; /* The WAL position of each slot's last write, maintained while `awaits_commit`. */
    /* The multi-shard transactions in this WAL, and this shard's view of the cut. */
    struct journal_tail tail;
    struct shard_tx tx;
    struct key_locks locks;
    uint64_t ticks;               /* clock_ticks() at the end of the last command. */
    struct watches watches;       /* This shard's keys that clients WATCH. */
    uint32_t engines_listen;      /* Number of engines that listen to changes. */
    struct engines *engines;      /* NULL if there are no engines (engine.c). */
    atomic_bool has_woken_engine; /* Another thread has given an engine work. */
    struct waiters waiters;       /* Keys that blocking commands wait for (block.h). */
    struct buf served;            /* Scratch buffer for the reply to a blocked client. */
    /* Called when a blocked client has been unregistered here. `reply` is its reply, in its
     * protocol, and must wait for commit_lsn. The buffer is borrowed. It is NULL if another thread
     * answers the client. */
    void (*on_served)(struct shard *c, struct waiter_entry *p, struct buf *reply);
    struct shard_serving {
        /* Ready keys that are locked until their waiters can be served (serve.c). */
        struct serving *keys;
        /* A client blocked on one of these keys has left, so the next one may be served. */
        bool due;
        bool has_put_off; /* may_serve() has refused a waiter. */
        struct unlock_wait claims;
    } serving;
    /* In a cluster: may a waiter that a key in `woken_slot` has woken change a key in `slot` now? If that
     * may have changed, the node calls shard_retry_waiters(). */
    bool (*may_serve)(const struct shard *s, uint16_t woken_slot, uint16_t slot);
    /* Called when a waiter can be served only while shard `other` is held too. The calling thread
     * must soon hold both shards and call cross_serve_kept(). */
    void (*on_kept)(struct shard *c, uint32_t other);
    /* Set while this shard serves waiters as one of several held shards. */
    struct cross *serves_cross;
    /* Runs and unregisters a blocked command that also changes a key on another shard. Both
     * shards are held. It returns the size of the reply. */
    size_t (*on_apart)(struct shard *c, struct waiter_entry *p);
    struct script *script; /* The shard's Lua state, created for the first script (shard/script). */
    const struct cmd_spec *const *by_opcode;
    uint32_t opcodes;
    struct shard_cmd_stats *cmd_stats; /* Indexed by spec->id. */
    uint32_t cmd_count;
    struct shard_stats stats;
    struct shard_error_count errors[CORE_ERRORS_MAX];
    /* Entries of `errors` in use. Their prefixes never change afterwards. */
    _Atomic uint32_t errors_used;
    struct shard_log_stats log_stats;
    struct compaction *compaction; /* See compaction.c. */
    struct evict *evict;           /* See evict.c. */
    struct garbage *garbage;       /* Values that are being freed in slices. */
    uint64_t bytes_at_backlog;     /* The node's lasting memory when those became many, or 0. */
    /* For a TXN sandbox, which runs no tasks: the real shard (engines/txn). Otherwise NULL. */
    struct shard *origin;
    struct task free_task;
    struct task expire_task;
    struct timer expire_timer;
    const bool *may_expire; /* From db_may_expire(). */
    bool expiry_rests;      /* No key expires soon, so the expiry timer fires rarely or is off. */
    int64_t expire_now_ms;
    /* Keyspace events go to on_event() after they are logged; exec.h says when clients may see
     * them. These three fields are the same on all shards. */
    uint32_t events; /* The bits of enum notify_class that are wanted. */
    void (*on_event)(void *ctx, const struct exec_event *e);
    void *on_event_ctx;
    /* Notified when more of the WAL can be read (replay.h). */
    struct log_listener *listeners;
    /* If set, it is called before each WAL record that recovery replays. */
    void (*on_replay)(struct shard *s, const struct journal_record *u);
    /* Called when a command reaches a threshold of shared->notable. */
    void (*on_notable)(struct shard *c, const struct request *rq, uint64_t duration_ns,
                       uint64_t reply_bytes);
};

/* True if the shard's effects go anywhere: to a WAL or to a tap. */
static inline bool shard_has_effects(const struct shard *s)
{
    return s->journal != NULL || s->taps.first != NULL;
}

struct shard_opts {
    uint32_t index, count;
    uint16_t databases;
    struct shard_shared *shared;
    const struct cmd_spec *const *by_opcode; /* Maps an opcode to its command spec, or to NULL. */
    uint32_t opcodes;
    uint32_t cmd_count;
    const struct engine *const *engines; /* A NULL-terminated array, or NULL for no engines. */
};
/* Call it on the shard's own thread. The caller still owns io, which shard_fini() does not
 * close. */
void shard_init(struct shard *s, const struct shard_opts *opts, struct io *io,
                const struct clock *clock, struct reactor_handler handler);
void shard_fini(struct shard *s);
/* Replays the WALs into this shard, before journal_open(). Each step takes about budget_us.
 * Between steps the shard may serve commands that use no key. */
struct shard_replay;
MUST_CHECK enum rc shard_replay_begin(struct shard *s, struct journal_set *set,
                                      struct shard_replay **out);
MUST_CHECK enum rc shard_replay_step(struct shard_replay *p, uint32_t budget_us, bool *more_out,
                                     struct buf *why);
/* Returns the progress, out of journal_set_bytes(). */
uint64_t shard_replay_bytes(const struct shard_replay *p);
/* Returns the number of WAL records applied here. */
uint64_t shard_replay_records(const struct shard_replay *p);
void shard_replay_end(struct shard_replay *p);
/* Gives the shard its WAL. With `awaits_commit`, replies wait for it. */
void shard_set_journal(struct shard *s, struct journal *j, bool awaits_commit);
/* Gives the shard the object that tracks the cut across all WALs. Call it after
 * shard_set_journal(). */
void shard_set_track(struct shard *s, struct journal_track *track);
void shard_set_awaits_commit(struct shard *s, bool awaits_commit);
/* Starts expiry and the other background tasks. */
void shard_start_upkeep(struct shard *s);

/* Runs and counts one data command, which writes its reply. Sets s->commit_lsn to the WAL position
 * that must be safe before the reply may leave, or to 0. */
void shard_run(struct shard *s, const struct request *rq, struct reply *reply);
/* Like shard_run(), for this shard's share of a multi-shard command. Another shard counts the call
 * in the statistics, so only its time is added here. */
void shard_run_part(struct shard *s, const struct request *rq, struct reply *reply);
/* Everything logged on this shard between shard_tx_begin() and shard_tx_end() is one atomic group,
 * and exec_log_group_begin() does nothing. Each WAL record carries txid and the mask of
 * participating shards, so recovery replays the transaction on all of them or on none. Every shard
 * in the mask must begin and end the transaction once. A shard that changed nothing logs a marker.
 * With txid and mask 0, the group is on this shard alone, as for EXEC.
 *
 * Use these calls only for transactions that may write, and within one loop iteration. They do
 * nothing without a WAL or a tap.
 *
 * After shard_tx_end(), s->commit_lsn is the position that this shard's reply waits for. The
 * transaction is unfinished until its records on all shards are inside the cut. While a shard has
 * an unfinished transaction, all its replies wait, including those to reads. */
void shard_tx_begin(struct shard *s, uint64_t txid, uint64_t shards_mask);
void shard_tx_end(struct shard *s);
/* Turns the open transaction into one over more shards. What it has logged so far stays in the
 * same atomic group. */
void shard_tx_widen(struct shard *s, uint64_t txid, uint64_t shards_mask);
/* Replaces shard_tx_end() if no shard of the transaction logged anything. The transaction then
 * leaves no trace in the WAL. */
void shard_tx_cancel(struct shard *s);
bool shard_tx_has_logged(const struct shard *s);
/* Admits a whole transaction: checks memory and reserves WAL space. `flags` are those of its
 * commands, or-ed, and log_bytes is the sum of their shard_log_bytes(). Returns false after
 * replying an error. */
MUST_CHECK bool shard_admit(struct shard *s, uint32_t flags, size_t log_bytes, struct reply *reply);
size_t shard_log_bytes(const struct request *rq);
/* True if a command that needs memory is refused now, because nothing can be evicted. */
static inline bool shard_is_full(const struct shard *s)
{
    return s->pressure == PRESSURE_FULL && !s->runs_to_end;
}
/* Evicts a little before an operation that needs memory. Call it under memory pressure. Returns
 * false if nothing can be evicted, and the operation must be refused. */
COLD bool shard_make_room(struct shard *s);
/* Like shard_admit(), but returns RC_OK or the reason, where RC_NOMEM means maxmemory.
 * shard_reply_refused() turns that into a reply. */
MUST_CHECK enum rc shard_may_run(struct shard *s, uint32_t flags, size_t log_bytes);
void shard_reply_refused(struct reply *reply, enum rc rc);
/* Like shard_run(), for a command of a transaction that was admitted as a whole. */
void shard_run_admitted(struct shard *s, const struct request *rq, struct reply *reply);
/* Releases a key lock, and wakes the threads that wait for one of this shard's locks. */
void shard_unlock_key(struct shard *s, uint64_t hash, enum key_lock_kind kind);
/* True if a key of that key_locks_scope() has a LOCK_KEPT lock. */
bool shard_keeps_for_waiters(const struct shard *sh, uint32_t scope);
/* Makes s wake the thread of shard `waiter` when it next releases a lock. Returns the number for
 * unlock_wait_add(). */
uint64_t shard_await_unlock(struct shard *s, uint32_t waiter);
/* True if the key exists. It does not count as an access. */
bool shard_has_key(struct shard *s, const struct db_key *key);
/* Implements WATCH for keys of this shard (watching.c). A watcher is a number that is never
 * reused. Returns false if memory runs out; the keys before the failing one stay watched. */
MUST_CHECK bool shard_watch(struct shard *s, uint64_t watcher, uint8_t db, const struct bytes *keys,
                            uint32_t count);
/* Both functions forget the watcher's keys. shard_unwatch_changed() is for EXEC, and returns true
 * if one of the keys has changed or expired. */
void shard_unwatch(struct shard *s, uint64_t watcher);
bool shard_unwatch_changed(struct shard *s, uint64_t watcher, int64_t now_ms);
/* Gives the same answer, and keeps the keys watched. */
bool shard_watch_changed(struct shard *s, uint64_t watcher, int64_t now_ms);
/* Returns the WAL position that a reply must wait for if it may show anything in the shard's
 * current state, or 0. The caller must hold the shard. */
uint64_t shard_commit_lsn(const struct shard *s);
/* True if this WAL is stuck or, under `always`, a disk fault holds up one of its transactions. */
bool shard_wal_is_stuck(const struct shard *s);
/* True if reads do not wait for those records. Under `appendfsync always` they do. */
bool shard_reads_past_wal(const struct shard *s);
/* Returns the WAL position up to which waiting replies may leave. */
uint64_t shard_released(const struct shard *s);
/* Publishes this WAL's progress to the other shards, after on_durable or on_written. Returns the
 * mask of shards to wake. */
MUST_CHECK uint64_t shard_log_moved(struct shard *s);
/* Reads the WAL progress that other shards have published. True means that shard_released() may
 * have risen. */
bool shard_look_at_cut(struct shard *s);
/* True if the cut, or the health of some WAL, has changed since this shard last checked. Also call
 * it before the event loop sleeps. */
static inline bool shard_cut_moved(const struct shard *s)
{
    const struct journal_tail *t = &s->tail;
    return unlikely(t->unfinished) && (journal_track_cut(t->shared, t->log) != t->seen ||
                                       (journal_track_broken(t->shared) != 0) != s->wal_failed);
}
/* Starts a loop iteration: reads the tick counter and computes the memory pressure. */
void shard_begin_iteration(struct shard *s);
/* Publishes the WAL's statistics to other threads. */
void shard_show_log(struct shard *s);
void shard__resume_expiry(struct shard *s);
/* Ends a loop iteration: writes its WAL records as one frame. */
static inline void shard_end_iteration(struct shard *s)
{
    if (s->expiry_rests && *s->may_expire) shard__resume_expiry(s);
    if (s->journal == NULL) return;
    journal_end_iteration(s->journal, s->reactor.wall_us);
    shard_show_log(s);
}
/* Returns the latest position of the WAL, or 0 without one. */
uint64_t shard_newest_lsn(const struct shard *s);
/* Counts an error reply by its first word, such as "ERR" or "WRONGTYPE". `wire` starts at the
 * '-'. */
void shard_count_error(struct shard *s, const uint8_t *wire, size_t len);
void shard_reset_stats(struct shard *s);
void shard_count_call(struct shard_cmd_stats *s, uint64_t ticks, uint64_t ns);
/* Returns a command's latency histogram, or NULL if it was never called. Any thread may call it. */
static inline const struct stat_histogram *shard_latency(const struct shard_cmd_stats *s)
{
    return __atomic_load_n(&s->latency, __ATOMIC_ACQUIRE);
}
/* Frees a few thousand items of what is queued to be freed. */
void shard_free_some(struct shard *s);
/* These two queue keys or a record to be freed in slices. A record is freed at once if values are
 * being built faster than the slices free them. */
void shard_free_garbage(struct shard *s, struct db_garbage *g);
void shard_free_record(struct shard *s, struct record *r);

#endif
