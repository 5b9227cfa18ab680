/* shard/exec/shard.h: one shard: its reactor, keyspace, log, scratch and statistics. Owned by one thread;
 * others may read the statistics (stat_get, for INFO). */
#ifndef MOON_EXEC_SHARD_H
#define MOON_EXEC_SHARD_H

#include <stdatomic.h>

#include "shard/base/stat.h"
#include "shard/db/waiters.h"
#include "shard/db/watch.h"
#include "shard/exec/exec.h"
#include "shard/exec/sched.h"
#include "shard/journal/journal.h"
#include "shard/journal/track.h"
#include "shard/rt/inbox.h"
#include "shard/rt/reactor.h"

/* What makes room when the limit is reached: of which keys, and which of them first. */
enum evict_order { EVICT_NOTHING, EVICT_RANDOM, EVICT_LEAST_USED, EVICT_SOONEST };
struct evict_policy {
    enum evict_order order;
    bool expiring; /* only keys with an expiry */
    uint32_t samples;
    uint32_t slice_us; /* of a pass, if need be */
};
/* Of a pass. */
enum shard_pressure {
    PRESSURE_NONE,
    PRESSURE_EVICTS, /* above the limit, and there are keys that may go: a write makes room first */
    PRESSURE_FULL,   /* … and there are none: what needs memory is refused */
};

/* What all shards of a node share. Written by the config owner or by any shard, read relaxed. */
struct shard_shared {
    _Atomic uint64_t maxmemory; /* 0: none */
    struct evict_policy evict;  /* changed between passes only */
    _Atomic int64_t freeing;    /* bytes of values that are deleted, but not freed yet */
    struct shard *_Atomic shards[SHARDS_MAX];
    _Atomic uint64_t string_bytes_max; /* proto-max-bulk-len */
    _Atomic uint64_t hll_sparse_max;   /* hll-sparse-max-bytes */
    _Atomic uint32_t refusing;         /* logs that refuse writes; > 0: MISCONF on every shard */
    _Atomic uint32_t refuse_rc;        /* enum rc of the last refusal */
    atomic_bool active_expire;         /* DEBUG SET-ACTIVE-EXPIRE */
    atomic_bool scripts_call_all;      /* DEBUG SET-DISABLE-DENY-SCRIPTS */
    atomic_bool
        paused; /* CLIENT PAUSE: nothing changes by itself; what is past its time reads as absent */
    _Atomic uint32_t key_holds; /* other reasons for the same, counted: the node is a replica, … */
    /* on_notable() hears of a command that reaches one; UINT64_MAX: none does. */
    struct shard_notable {
        uint64_t ns, request_bytes, reply_bytes;
    } notable;
    _Atomic uint64_t script_ms_max; /* 0: scripts run as long as they will */
};

/* No key expires or is evicted now. */
static inline bool shard_keeps_keys(const struct shard_shared *s)
{
    return atomic_load_explicit(&s->paused, memory_order_relaxed) ||
           atomic_load_explicit(&s->key_holds, memory_order_relaxed) != 0;
}

struct shard_cmd_stats {
    uint64_t calls, ticks, rejected, failed;
    struct stat_histogram *latency; /* ns; allocated at the first call (others: shard_latency) */
};
struct shard_stats { /* of uint64_t only */
    uint64_t commands, hits, misses, expired, expired_fields, evicted, dirty, error_replies;
    uint64_t expire_cycle_us, lazy_freed, lazy_pending;
    uint64_t net_in_bytes, net_out_bytes, connections_received, connections_rejected;
};
struct
    shard_log_stats { /* the log as of the last pass: other threads do not touch the journal itself */
    uint64_t is_on, lsn, durable_lsn, generation, frames, units, bytes, syncs, segments;
    uint64_t last_sync_us, delayed_syncs, refusing;
};
#define CORE_ERRORS_MAX 64
struct shard_error_count {
    char prefix[24];
    uint64_t count;
};

/* A request on its shard: what place (local) or a message (remote) hands to shard_run(). */
struct request {
    const struct cmd_spec *spec;
    const struct bytes *argv;
    uint32_t argc;
    uint32_t wire_bytes; /* size of the request: what its effect may take in the log */
    struct db_key key;   /* valid if spec->keys.first > 0; db always */
    uint8_t access;      /* enum exec_access */
};

/* The transaction whose part runs on this shard: shard_tx_begin(). */
struct shard_tx {
    uint64_t txid, shards_mask; /* 0: on this shard alone */
    uint64_t begin_lsn;
    uint64_t since_lsn; /* units from there on name txid */
    bool open;
    bool shared;   /* other shards may turn out to have parts of it */
    bool admitted; /* begun; unlike `open`, also on a shard whose effects nobody takes */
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
struct waiter_part;
struct script;
struct serving;
struct shard_tap;
struct tx_shard;
struct shard {
    struct reactor reactor;
    struct io *io;
    struct keyspace *ks;
    struct journal *journal; /* NULL: appendonly no */
    struct shard_taps {      /* tap.h */
        struct shard_tap *first;
        uint64_t units;       /* told so far */
        bool in_group, joins; /* a group is open; it has a unit */
    } taps;
    struct shard_shared *shared;
    struct slab *slab;
    struct arena scratch;
    struct exec run; /* of shard_run(): what a pass keeps equal is filled in once per pass */
    struct rng rng;
    uint32_t index, count;
    uint16_t databases;
    enum shard_pressure pressure;
    bool waits;  /* gated, or tail.unfinished: replies may have to wait for the log */
    bool gated;  /* appendfsync always: until it is durable; and for a moment after it: gate.c */
    bool lifted; /* of this pass: some log cannot be written, so parts may never be whole */
    /* The running transaction or script was admitted as a whole: until it ends, none of its commands is refused because of
     * maxmemory or the disk, and none evicts. Of several shards, the home shard has the flag (cross.h). */
    bool runs_to_end;
    uint64_t gate_lsn;        /* of the running command: newest position it looked at or made */
    uint64_t *slot_lsn;       /* newest position per slot, kept while gated */
    struct journal_tail tail; /* parts of transactions in this log, and the cut */
    struct shard_tx tx;
    struct sched sched;      /* transactions over several shards that are under way here */
    struct stamps *stamps;   /* of changes of keys */
    uint64_t ticks;          /* clock_ticks() at the end of the last command */
    struct watches watches;  /* keys of this shard that transactions wait on */
    uint32_t engines_listen; /* to changes */
    struct engines *engines; /* engine.c; NULL: there are none */
    struct waiters waiters;  /* keys that blocking commands wait for: block.h */
    struct buf served;       /* a reply while it is made */
    /* Somebody who waited is registered here no more: `reply` is his (borrowed; his proto), and waits for gate_lsn;
     * NULL: another answers him. */
    void (*on_served)(struct shard *c, struct waiter_part *p, struct buf *reply);
    struct shard_serving {
        struct serving *keys; /* ready, and kept for those who wait: serve.c */
        atomic_bool due;      /* one of them may go on now; by any thread */
        struct inbox let_go;  /* by any thread */
    } serving;
    struct tx_shard *parts;     /* of sched */
    struct cross *serves_cross; /* the other shards do, while this one serves */
    /* While they are paused. The command of p changes a key of another shard, too: runs it; p is registered no more. */
    void (*on_apart)(struct shard *c, struct waiter_part *p);
    struct script *script; /* shard/script: its Lua state, made at the first script */
    const struct cmd_spec *const *by_opcode;
    uint32_t opcodes;
    struct shard_cmd_stats *cmd_stats; /* by spec->id */
    uint32_t cmd_count;
    struct shard_stats stats;
    struct shard_error_count errors[CORE_ERRORS_MAX];
    _Atomic uint32_t errors_used; /* their words are there and stay */
    struct shard_log_stats log_stats;
    struct compaction *compaction; /* compaction.c */
    struct evict *evict;           /* evict.c */
    struct garbage *garbage;       /* values being freed in slices */
    struct shard *origin;          /* of a sandbox (engines/txn), which runs no tasks; else NULL */
    struct task free_task;
    struct task expire_task;
    struct timer expire_timer;
    bool expiry_rests; /* no key has a time, so the timer is off */
    int64_t expire_now_ms;
    /* Told of what a command changed, after the log: exec.h says when it may be told on. The same on all shards. */
    uint32_t events; /* enum notify_class: those that somebody wants */
    void (*on_event)(void *ctx, const struct exec_event *e);
    void *on_event_ctx;
    /* Told that more of the log can be read: replay.h. */
    struct log_listener *listeners;
    /* NULL, or told of every unit that is replayed from the log, before it runs. */
    void (*on_replay)(struct shard *s, const struct journal_unit *u);
    /* A command reached a threshold of shared->notable. */
    void (*on_notable)(struct shard *c, const struct request *rq, uint64_t duration_ns,
                       uint64_t reply_bytes);
};

/* Does anybody take its effects: a log or a tap? */
static inline bool shard_has_effects(const struct shard *s)
{
    return s->journal != NULL || s->taps.first != NULL;
}

struct shard_opts {
    uint32_t index, count;
    uint16_t databases;
    struct shard_shared *shared;
    const struct cmd_spec *const *by_opcode; /* opcode → row, NULL where none */
    uint32_t opcodes;
    uint32_t cmd_count;
    const struct engine *const *engines; /* ends with NULL; NULL: none */
};
/* On the owning thread; io is taken over at shard_fini. */
void shard_init(struct shard *s, const struct shard_opts *opts, struct io *io,
                const struct clock *clock, struct reactor_handler handler);
void shard_fini(struct shard *s);
/* Replays the logs into this shard, in steps of about budget_us between which it may serve commands that
 * look at no key; before journal_open. */
struct shard_replay;
MUST_CHECK enum rc shard_replay_begin(struct shard *s, struct journal_set *set,
                                      struct shard_replay **out);
MUST_CHECK enum rc shard_replay_step(struct shard_replay *p, uint32_t budget_us, bool *more_out,
                                     struct buf *why);
uint64_t shard_replay_bytes(const struct shard_replay *p); /* done, of journal_set_bytes() */
uint64_t shard_replay_units(const struct shard_replay *p); /* applied here */
void shard_replay_end(struct shard_replay *p);
/* Gives the shard its log. on_durable is passed on through events. */
void shard_set_journal(struct shard *s, struct journal *j, bool gated);
/* … and the cut over all logs of the node; after shard_set_journal(). */
void shard_set_track(struct shard *s, struct journal_track *track);
void shard_set_gated(struct shard *s, bool gated);
/* Starts expiry and other upkeep. */
void shard_start_upkeep(struct shard *s);

/* Runs one data command to its end; the reply is written by it. Counts it. Sets c->gate_lsn to the
 * position that must be durable before the reply may leave (0: none). */
void shard_run(struct shard *s, const struct request *rq, struct reply *reply);
/* The same for a part of a call that another shard counts: its time is added, and it is no call. */
void shard_run_part(struct shard *s, const struct request *rq, struct reply *reply);
/* Between the two, all that is logged here is one group (exec_log_group_… nest in it and do nothing), each
 * unit naming txid and the shards that have a part: recovery replays all parts of it or none. Every shard
 * of the mask must begin and end it, once; if it changed nothing there a marker stands for its part. With
 * txid 0 and mask 0: one group on this shard alone (EXEC). On the thread that works on c, not across the end
 * of a pass; only for transactions that may write. Without a log or a tap nothing happens. After shard_tx_end()
 * c->gate_lsn is what the reply of this part waits for: the part is unfinished until all of them lie inside the
 * durable cut, and while a shard has an unfinished part all that is seen of it waits, reads too. */
void shard_tx_begin(struct shard *s, uint64_t txid, uint64_t shards_mask);
void shard_tx_end(struct shard *s);
/* While it is open: what is logged from here on belongs to this transaction of more shards; what was before, too, as one
 * group. */
void shard_tx_widen(struct shard *s, uint64_t txid, uint64_t shards_mask);
/* Instead of it if no shard of the transaction has logged anything: it was none. */
void shard_tx_cancel(struct shard *s);
bool shard_tx_has_logged(const struct shard *s);
/* Before a transaction: room in the log for all of it (log_bytes: the sum of shard_log_bytes()), memory for what needs some
 * (flags: those of its rows). False: the error was replied. */
MUST_CHECK bool shard_admit(struct shard *s, uint32_t flags, size_t log_bytes, struct reply *reply);
size_t shard_log_bytes(const struct request *rq);
/* True if a command that needs memory is refused now, because nothing can be evicted. */
static inline bool shard_is_full(const struct shard *s)
{
    return s->pressure == PRESSURE_FULL && !s->runs_to_end;
}
/* Before something that needs memory, if there is pressure: evicts a little. False: nothing can be, it is to be refused. */
COLD bool shard_make_room(struct shard *s);
/* The same for a part of a transaction over several shards: RC_OK, or why (RC_NOMEM: maxmemory), told by the
 * other function. Asked on every shard before any part runs; then shard_run_admitted() does not refuse. */
MUST_CHECK enum rc shard_may_run(struct shard *s, uint32_t flags, size_t log_bytes);
void shard_reply_refused(struct reply *reply, enum rc rc);
/* The same, counted as that command's. */
void shard_refuse(struct shard *s, const struct cmd_spec *spec, enum rc rc, struct reply *reply);
void shard_run_admitted(struct shard *s, const struct request *rq, int64_t now_ms,
                        struct reply *reply, bool part);
/* Is one of these keys there? In a transaction, at its time. Sets gate_lsn. */
bool shard_has_any(struct shard *s, int64_t now_ms, uint8_t db, const struct bytes *keys,
                   uint32_t count, uint32_t step);
/* WATCH (watching.c): the keys, all of this shard. A watcher is a number that is never used twice. False: no
 * memory; those before the one that found none are watched. */
MUST_CHECK bool shard_watch(struct shard *s, uint64_t watcher, uint8_t db, const struct bytes *keys,
                            uint32_t count);
/* Forgets them. EXEC: true: one was changed, or is past its time now. */
void shard_unwatch(struct shard *s, uint64_t watcher);
bool shard_unwatch_changed(struct shard *s, uint64_t watcher, int64_t now_ms);
/* The position of this log that a reply about anything that is seen of the shard now must wait for. 0: none.
 * On the thread that works on c. */
uint64_t shard_gate(const struct shard *s);
/* Replies that wait for positions up to this one may leave. */
uint64_t shard_released(const struct shard *s);
/* The log's end moved (on_durable, on_written): tells the other shards. Returns those to be woken. */
MUST_CHECK uint64_t shard_log_moved(struct shard *s);
/* Looks what other shards told. True: shard_released() may have risen. */
bool shard_look_at_cut(struct shard *s);
/* Has shard_look_at_cut() (or a pass) something to see? Also before sleeping. */
static inline bool shard_cut_moved(const struct shard *s)
{
    const struct journal_tail *t = &s->tail;
    return unlikely(t->unfinished) && (journal_track_cut(t->shared, t->log) != t->seen ||
                                       (journal_track_broken(t->shared) != 0) != s->lifted);
}
/* Start of a pass: memory pressure, tick reading. */
void shard_pass_begin(struct shard *s);
/* What the log says of itself becomes visible to other threads. */
void shard_show_log(struct shard *s);
void shard__resume_expiry(struct shard *s);
/* End of a pass: the log's frame. */
static inline void shard_pass_end(struct shard *s)
{
    if (s->expiry_rests) shard__resume_expiry(s);
    if (s->journal == NULL) return;
    journal_pass(s->journal, s->reactor.wall_us);
    shard_show_log(s);
}
/* Position a reply not bound to a slot waits for. */
uint64_t shard_newest_lsn(const struct shard *s);
/* Counts an error reply by its first word ("ERR", "WRONGTYPE"); wire begins at '-'. */
void shard_count_error(struct shard *s, const uint8_t *wire, size_t len);
void shard_reset_stats(struct shard *s);
void shard_count_call(struct shard_cmd_stats *s, uint64_t ticks, uint64_t ns);
/* A call of which no part ran on this shard, which counts it. */
void shard_count_call_only(struct shard *s, const struct cmd_spec *spec);
/* Any thread; NULL: never called. */
static inline const struct stat_histogram *shard_latency(const struct shard_cmd_stats *s)
{
    return __atomic_load_n(&s->latency, __ATOMIC_ACQUIRE);
}
/* Values waiting to be freed in slices. */
void shard_free_garbage(struct shard *s, struct db_garbage *g);
void shard_free_record(struct shard *s, struct record *r);

#endif
