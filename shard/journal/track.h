/* shard/journal/track.h: tracks the cut (cut.h) of a running node: the log positions below which
 * every cross-shard transaction is complete. It does no I/O. The end of a log here means
 * journal_safe_lsn().
 *
 * Each log has a tail, owned by its shard's thread, which notes transaction parts as they are
 * appended. A part is unfinished until the published cut passes it, and until then the shard
 * holds back all output that depends on its data. All tails share one track. A shard with
 * unfinished parts reports each advance of its log to the track, under a mutex held for
 * microseconds, and learns which shards to wake. A shard that has no cross-shard transactions in
 * flight does not take the mutex (shard/journal/DESIGN.md). */
#ifndef MOON_JOURNAL_TRACK_H
#define MOON_JOURNAL_TRACK_H

#include <stdatomic.h>
#include <stdbool.h>

#include "shard/journal/cut.h"

struct journal_track;
struct journal_track *journal_track_new(uint32_t logs);
void journal_track_free(struct journal_track *t);

/* The published state of one log. Any thread may read it without the mutex. */
struct journal_track_log {
    /* This log's component of the cut; it never decreases. The owning shard advances it while it
     * has no unfinished cross-shard transaction. Otherwise any shard that reports to the track may
     * do so. */
    _Alignas(64) _Atomic uint64_t cut;
    _Atomic uint64_t watchers; /* Bit mask of the shards to wake, once, when `cut` advances. */
};
struct journal_track_shared {
    _Atomic uint64_t broken; /* Bit mask of the logs that cannot be written now. */
    struct journal_track_log log[SHARDS_MAX];
};
const struct journal_track_shared *journal_track_shared(const struct journal_track *t);
static inline uint64_t journal_track_cut(const struct journal_track_shared *s, uint32_t log)
{
    return atomic_load_explicit(&s->log[log].cut, memory_order_seq_cst);
}
static inline uint64_t journal_track_broken(const struct journal_track_shared *s)
{
    return atomic_load_explicit(&s->broken, memory_order_acquire);
}
/* Registers `shard` to be woken by the next journal_tail_moved() that advances the cut of one of
 * `logs`. To avoid a lost wakeup, register first, then check the cut, then sleep. Any thread may
 * call it. */
void journal_track_watch(struct journal_track *t, uint64_t logs, uint32_t shard);
/* Marks a log as unwritable, or clears the mark. A transaction whose part in such a log is
 * missing may never complete. Any thread may call it. */
void journal_track_break(struct journal_track *t, uint32_t log, bool broken);
/* Computes the cut if a tail has deferred that. Returns the shards to wake, as journal_tail_moved() does. */
MUST_CHECK uint64_t journal_track_settle(struct journal_track *t);

/* The tracking state of one log, private to its shard's thread. */
struct journal_tail {
    struct journal_track *track; /* NULL if nothing is tracked. */
    const struct journal_track_shared *shared;
    uint32_t log;
    bool unfinished; /* The cut has not passed `newest`. */
    bool unsettled;  /* The durable cut, which frames record, has not passed `newest`. */
    /* Defer computing the cut: more logs are about to report, and journal_track_settle() is called
     * after the last. */
    bool defers;
    uint64_t newest; /* End LSN of the newest cross-shard transaction in this log. */
    uint64_t seen;   /* The published cut when the owner last read it. */
    uint64_t known;  /* The durable cut, to be passed to journal_cut_known(). */
    uint64_t synced; /* The synced position last reported to the track. */
    /* This log's transaction parts that are appended but not yet reported to the shared tracker. */
    struct journal_share *parts;
    uint32_t count, cap;
};
/* Starts tracking a log that begins at `lsn`. Call it before any log of the track has logged a
 * cross-shard transaction. */
void journal_tail_open(struct journal_tail *t, struct journal_track *track, uint32_t log,
                       uint64_t lsn);
void journal_tail_close(struct journal_tail *t);
/* Notes a transaction part at [begin, end) of the log. `begin` is the start of its record group. */
void journal_tail_part(struct journal_tail *t, uint64_t txid, uint64_t shards_mask, uint64_t begin,
                       uint64_t end);
/* Reports that the log advanced: `safe` is journal_safe_lsn(), and `synced` is on disk. Returns
 * a mask of the shards to wake: those whose cut advanced, and watchers. */
MUST_CHECK uint64_t journal_tail_moved(struct journal_tail *t, uint64_t safe, uint64_t synced);
/* Reads the published cut. Returns true if it advanced since the last read. */
bool journal_tail_look(struct journal_tail *t);

#endif
