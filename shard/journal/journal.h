/* shard/journal/journal.h: the write-ahead log (WAL). It consists of one append-only log of
 * effects per shard, all in one directory. This module sees opcodes, slots and bytes, never
 * values.
 *
 * A WAL record holds one effect. The records of one event-loop iteration are
 * packed into checksummed frames. An LSN is a byte position in one log. A generation is a set of
 * logs written together; a new one begins after a crash or when the number of shards changes.
 * shard/journal/FORMAT.md describes every byte.
 *
 * A journal_set (the directory) is opened before the shards run. Each struct journal (one log)
 * belongs to its shard's thread. Syncs and file creation complete asynchronously in that shard's
 * event loop. */
#ifndef MOON_JOURNAL_JOURNAL_H
#define MOON_JOURNAL_JOURNAL_H

#include "shard/base/buf.h"
#include "shard/base/clock.h"
#include "shard/base/rc.h"
#include "shard/rt/io.h"
#include "shard/rt/timer.h"

enum journal_fsync { JOURNAL_ALWAYS, JOURNAL_EVERYSEC, JOURNAL_NO };
/* The slot of a record that affects all slots of its log (FLUSHDB, SWAPDB). */
#define JOURNAL_SLOT_ALL 0xFFFFu

struct journal_opts {
    const char *dir; /* The data directory. The WAL is stored in <dir>/log/. */
    uint32_t logs;   /* Number of shards in this run. */
    enum journal_fsync fsync;
    uint32_t segment_bytes;
    /* Optional. Called on a log's thread before it prepares a segment of `bytes`. Returns the size
     * to use: `bytes`, or `bytes` divided by a power of two. */
    uint32_t (*fit_segment)(uint32_t bytes, bool of_checkpoint);
    /* Truncate the WAL at damage instead of failing. journal_set_start() makes the truncation
     * final. */
    bool repair;
    /* A tool opens the WAL, not the node. The REPAIRED marker file is then left for the node's next
     * start. */
    bool by_tool;
    /* Open only for reading, without the directory lock, which this process may hold already. */
    bool beside;
    const struct clock *clock;
    /* The node's epoch in a cluster, or 0 for a standalone node. A change since the last run
     * begins a new generation. */
    uint64_t epoch;
    /* If not 0, records logged after this time (µs since 1970) are ignored, and
     * journal_set_start() discards them. Used for copies. */
    int64_t until_us;
    uint32_t keep_s; /* Retention in seconds; see journal_set_keep(). */
    /* If these IDs are all zeros, the directory's IDs are used; a new directory picks random
     * ones. */
    uint8_t cluster_id[16], node_id[20];
    /* Optional progress callback during validation, with bytes done and total. If it returns
     * false, journal_set_open() returns RC_CLOSED without having changed anything. */
    bool (*watch)(void *ctx, uint64_t done, uint64_t total);
    void *watch_ctx;
};

/* ---- The WAL directory: lock, manifest, generations, recovery. It is opened before any shard
 * runs. */
struct journal_set;

/* Locks the directory, reads the manifest, validates all logs (checksums, their chain, and the
 * stamp that ends each block) and computes the cut to replay to. RC_LOCKED: another process
 * holds the lock. RC_CORRUPT: a log is damaged, and *why names the file, the offset and the
 * repair command. A torn tail is cut off, with a warning that gives its size. */
MUST_CHECK enum rc journal_set_open(const struct journal_opts *opts, struct io *io,
                                    struct journal_set **out, struct buf *why);
/* Returns the number of logs in the directory's last generation, or 0 if there is no readable
 * manifest. */
uint32_t journal_dir_logs(struct io *io, const char *dir);
/* Closes the files and releases the lock. Call it after journal_close() of every log. */
void journal_set_close(struct journal_set *set);

/* A decoded WAL record. */
struct journal_record {
    uint64_t lsn;  /* LSN of the frame in which the record begins. */
    uint64_t txid; /* 0 unless the record belongs to a cross-shard transaction. */
    /* With a txid: bit mask of the logs that hold records of the transaction. */
    uint64_t shards_mask;
    const struct bytes *args; /* Borrowed for the duration of the callback. */
    uint32_t argc;
    uint32_t opcode;
    /* JOURNAL_SLOT_ALL means all slots that shard `log` owns when there are `logs` shards. */
    uint16_t slot;
    uint8_t db;
    uint8_t engine;     /* 0 for the keyspace. */
    bool joined;        /* Replayed atomically with the preceding record. */
    uint16_t log, logs; /* Index of the record's log, and the number of logs in its generation. */
    int64_t wall_ms;    /* The frame's timestamp: when its effects were executed. */
};
/* A replay applies, generation by generation and up to the cut, every record whose slot belongs
 * to shard `shard` of `shards`. Records with JOURNAL_SLOT_ALL are passed on too, and the
 * callback selects its own slots. All shards replay in parallel, in steps, each on its own
 * thread with its own io. Reads block. If `apply` returns false, the replay stops with
 * RC_CORRUPT. */
struct journal_replay;
struct journal_replay_opts {
    uint32_t shard, shards;
    bool (*apply)(void *ctx, const struct journal_record *u);
    /* Optional. Called after each frame of a record group that spans frames, with the bytes that are
     * now in memory. They are 0 once it is applied. Only the time and the logs of `u` are set. */
    void (*gathered)(void *ctx, const struct journal_record *u, size_t bytes);
    void *ctx;
};
MUST_CHECK enum rc journal_replay_open(struct journal_set *set, struct io *io,
                                       const struct journal_replay_opts *opts,
                                       struct journal_replay **out);
/* Replays for about budget_us, or to the end (RC_OK with *more_out false). A step handles at
 * least one frame, so it may exceed the budget. */
MUST_CHECK enum rc journal_replay_step(struct journal_replay *r, uint32_t budget_us, bool *more_out,
                                       struct buf *why);
/* Returns the progress of the replay, out of journal_set_bytes(). */
uint64_t journal_replay_done_bytes(const struct journal_replay *r);
void journal_replay_close(struct journal_replay *r);
/* Runs a whole replay in one call. For tests and tools. */
MUST_CHECK enum rc journal_set_replay(struct journal_set *set, struct io *io,
                                      const struct journal_replay_opts *opts, struct buf *why);
/* Returns the number of bytes that a replay reads: all logs up to the cut. */
uint64_t journal_set_bytes(const struct journal_set *set);
/* Returns the largest txid in the WAL, or 0. New txids must be larger: after a clean restart the
 * same generation continues, and txids must be unique within a generation. */
uint64_t journal_set_txid(const struct journal_set *set);
/* Returns true if a repair has truncated the WAL since a node last ran on it. */
bool journal_set_was_cut(const struct journal_set *set);
/* Discards everything that was found in the directory; journal_set_start() then deletes the
 * files. Call it before replay. */
void journal_set_forget(struct journal_set *set);
/* Durably ends the old generation and begins the next. The old one continues instead if the last
 * shutdown was clean and the number of logs, the epoch and the use of encryption are unchanged.
 * Call it after replay and before any append. Blocks. */
MUST_CHECK enum rc journal_set_start(struct journal_set *set, struct buf *why);

/* ---- One log. Everything below runs on the log's shard thread. */
/* One shard's log. If it is opened on a full disk, it refuses writes until space is available. */
struct journal;
struct journal_events {
    void *ctx;
    /* Called when everything below `lsn` is on disk. */
    void (*on_durable)(void *ctx, uint64_t lsn);
    /* Optional. Called when journal_safe_lsn() may have advanced without a call of on_durable:
     * from journal_end_iteration(), journal_close() or an I/O completion. */
    void (*on_written)(void *ctx);
    /* Optional. Called from journal_append() when the appended data may not fit the prepared
     * segments, so that journal_end_iteration() may not hand all of it to the kernel.
     * journal_makes_wait() is true from then on. */
    void (*on_overflow)(void *ctx);
    /* Called with `on` true when this log cannot be written (RC_NOSPACE or RC_IO); all shards
     * should then refuse writes with MISCONF. Called with `on` false when space is available
     * again, but never after RC_IO. The call may come from journal_end_iteration(), journal_open(),
     * journal_close(), an I/O completion or a timer. */
    void (*on_refuse)(void *ctx, bool on, enum rc rc);
};
MUST_CHECK enum rc journal_open(struct journal_set *set, uint32_t log, struct io *io,
                                struct timer_wheel *timers, const struct journal_events *events,
                                struct journal **out);
/* Writes and syncs the remaining data at shutdown. With `clean` it adds a FRAME_CLOSED frame.
 * Blocks. */
void journal_close(struct journal *j, bool clean);

/* Reserves memory for records of body_bytes in total (headers and arguments). Call it before
 * changing data: after RC_OK, the command's appends cannot fail. It returns RC_NOSPACE or RC_IO
 * if the log refuses writes, or RC_NOMEM. It never refuses because of size (large records span
 * frames) or a slow disk (see journal_behind()). Hot path: a few ns. */
MUST_CHECK enum rc journal_reserve(struct journal *j, size_t body_bytes);

/* Backpressure: returns true while more than JOURNAL_BEHIND_BYTES are not yet written. New
 * writes must then wait, because nothing else bounds the log's memory. A log that refuses writes
 * is never behind. Hot path. */
bool journal_behind(const struct journal *j);

struct journal_head {
    uint32_t opcode;
    uint16_t slot;
    uint8_t db;
    uint8_t engine;
    uint64_t txid;        /* 0 outside a cross-shard transaction. */
    uint64_t shards_mask; /* With a txid: the shards that take part in the transaction. */
};
/* Appends one record to the current frame. All arguments are copied, however large, so the
 * caller may free them at once. Hot path: about 11 ns for a SET with a 16-byte key and a 64-byte
 * value. */
void journal_append(struct journal *j, const struct journal_head *head, const struct bytes *args,
                    uint32_t argc);
/* The records between begin and end form a record group, which is replayed completely or not at
 * all. Groups cannot nest. */
void journal_group_begin(struct journal *j);
void journal_group_end(struct journal *j);

/* Ends an event-loop iteration: closes the current frame, if any, and writes it according to the
 * fsync policy. Unless journal_makes_wait() is true, the kernel has the data on return, so
 * writes acknowledged afterwards survive a kill of the process. */
void journal_end_iteration(struct journal *j, int64_t wall_us);
/* Returns the position after the newest record. Replies of this iteration wait for that LSN. */
uint64_t journal_lsn(const struct journal *j);
uint64_t journal_durable_lsn(const struct journal *j);
/* Returns the LSN up to which the fsync policy's promise is met: synced data under `always`,
 * otherwise the complete record groups that were handed to the kernel. */
uint64_t journal_safe_lsn(const struct journal *j);
/* Starts a sync of everything handed to the kernel, whatever the policy. on_durable reports
 * completion. */
void journal_sync_now(struct journal *j);
uint64_t journal_generation(const struct journal *j);
/* Changes the fsync policy. CONFIG SET calls this on each shard. */
void journal_set_fsync(struct journal *j, enum journal_fsync fsync);
/* Returns true if replies that depend on this log must wait for journal_safe_lsn(). That is the
 * case under `always`; while sealed frames are unwritten, as just after a switch away from
 * `always`; and while the prepared segments may be too small for this iteration. Once the log
 * has failed, it is true only under `always`. */
bool journal_makes_wait(const struct journal *j);
/* Returns true if sealed frames wait for disk space or, under `always`, if the log has failed. */
bool journal_is_stuck(const struct journal *j);
enum journal_fsync journal_policy(const struct journal *j);
/* Records that the published durable cut (track.h) reaches `lsn` in this log. Later frames store
 * that position. The call is only needed once a record with a txid was appended. */
void journal_cut_known(struct journal *j, uint64_t lsn);
struct journal_stats {
    uint64_t lsn, durable_lsn, generation, frames, records, bytes, syncs, segments;
    uint64_t last_sync_us, delayed_syncs;
    uint64_t gathered_bytes; /* Bytes in memory, not yet handed to the kernel. */
    bool direct;             /* The current segment uses O_DIRECT. */
    bool refusing;
    enum rc refuse_rc;
};
void journal_stats_read(const struct journal *j, struct journal_stats *out);

#endif
