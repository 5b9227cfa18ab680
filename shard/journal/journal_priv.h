/* shard/journal/journal_priv.h: internal declarations for the WAL directory, its manifest and
 * recovery. These functions block; they run at startup or on background threads. README.md says
 * what each file does. */
#ifndef MOON_JOURNAL_JOURNAL_PRIV_H
#define MOON_JOURNAL_JOURNAL_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "shard/base/buf.h"
#include "shard/base/limits.h"
#include "shard/base/slot.h"
#include "shard/journal/cut.h"
#include "shard/journal/journal.h"
#include "shard/journal/record.h"

#define JOURNAL_PATH_MAX 1024u
#define JOURNAL_LSN_OPEN UINT64_MAX /* The `end` of a log that is still being written. */

/* ---- The contents of the directory (manifest.c, files.c). */
struct journal__file {
    uint64_t lsn;     /* LSN of the file's first log byte, taken from its name. */
    uint64_t bytes;   /* File size. */
    uint64_t written; /* Bytes that hold data rather than preallocated space. Set by recovery. */
    bool head_ok;
};
struct journal__log {
    /* The next fields come from the manifest. */
    uint64_t start, end; /* `end` is JOURNAL_LSN_OPEN in the last generation. */
    uint32_t start_crc;  /* Value of the checksum chain before the frame at `start`. */
    /* The log's segment files, from the directory listing, sorted by LSN. */
    struct journal__file *files;
    uint32_t files_count, files_cap;
    /* Recovery sets the remaining fields. */
    uint64_t frames_end; /* Position after the last complete frame. */
    uint32_t frames_crc; /* Value of the checksum chain at frames_end. */
    uint64_t apply_end;  /* This log's component of the cut: replay stops here. */
    uint64_t synced;     /* The highest `synced` position in any frame header. */
    bool closed;         /* The log ends with a clean-shutdown frame. */
};
struct journal__generation {
    uint32_t number;
    uint16_t logs;
    uint64_t epoch;
    /* True if this generation is a checkpoint: all keys as of the start of the next generation
     * in the manifest. It was written concurrently with that generation and is replayed before
     * it. Only the first generation can be one, and its number may be higher than the next
     * one's. */
    bool checkpoint;
    bool encrypted; /* All frames except clean-shutdown frames are encrypted. */
    bool ended;     /* The manifest records the ends of its logs. */
    bool repaired;  /* Repair truncated this generation, so later ones are discarded. */
    bool stopped;   /* opts.until_us truncated this generation, so later ones are discarded. */
    struct journal__log *log;
};
struct journal__manifest {
    uint8_t cluster_id[16], node_id[20];
    /* The hash tag rules that were used to compute the slots of the logged keys. */
    struct tag_rules tags;
    struct journal__generation *generations; /* In replay order. */
    uint32_t count, cap;
};

struct journal_set {
    struct journal_opts opts;
    char root[JOURNAL_PATH_MAX]; /* A copy of opts.dir. */
    char dir[JOURNAL_PATH_MAX];  /* The WAL directory, <root>/log. */
    struct io *io;
    int lock_fd;
    struct journal__manifest manifest;
    bool fresh;   /* No manifest existed at startup. */
    bool started; /* journal_set_start() has finished, so logs may be opened. */
    /* Repair truncated the WAL, so unneeded files are renamed, not deleted. */
    bool given_up;
    bool was_cut;         /* See journal_set_was_cut(). */
    uint32_t newest;      /* The highest generation number ever used in this directory. */
    int64_t hlc_us;       /* The latest timestamp in any frame. */
    uint64_t txid;        /* The highest txid in any record. */
    uint64_t total_bytes; /* Log bytes below the cut, which replay reads. */
    uint64_t files_bytes, checked_bytes, reported_bytes; /* Progress counters for opts.watch. */
    /* Guards the manifest once the logs are open, because a checkpoint commit changes it on a
     * background thread. */
    pthread_mutex_t mutex;
    /* The generations retained before the checkpoint (history.c). May be empty. */
    struct journal__manifest history;
    /* The mutex also guards the following fields, and changes of `history`. */
    /* Arrays of the holds (follow.h) and leases (ship.h) that keep WAL files from being deleted. */
    struct buf holds, leases;
    atomic_bool awaits_holds;
    /* The number of the generation that began after a period in which data changed while the WAL
     * was off. */
    uint32_t resumed_at;
};
void journal__lock(struct journal_set *set);
void journal__unlock(struct journal_set *set);

MUST_CHECK bool journal__manifest_room(struct journal__manifest *m, uint32_t more);
/* Adds a generation with `logs` empty logs. Returns NULL if out of memory. */
MUST_CHECK struct journal__generation *journal__manifest_add(struct journal__manifest *m,
                                                             uint32_t number, uint16_t logs);
void journal__manifest_drop(struct journal__manifest *m, uint32_t index);
void journal__manifest_free(struct journal__manifest *m);
void journal__manifest_format(const struct journal__manifest *m, struct buf *out);
/* Parses a manifest into *m, which the caller zeroes first and frees afterwards. Fails with
 * RC_CORRUPT, RC_UNSUPPORTED (a newer format) or RC_NOMEM. */
MUST_CHECK enum rc journal__manifest_parse(struct bytes text, struct journal__manifest *m);
/* Reads MANIFEST, or another file of that format, into *m, which the caller zeroes first and
 * frees afterwards. Returns RC_NOTFOUND if the file does not exist. */
MUST_CHECK enum rc journal__manifest_read(struct io *io, const char *dir, const char *name,
                                          struct journal__manifest *m, struct buf *why);
/* Replaces the file atomically; after RC_OK the new one is on disk. If it fails with
 * *swapped_out set, the rename was done but not synced, so either version may survive a crash. */
MUST_CHECK enum rc journal__manifest_write(struct io *io, const char *dir, const char *name,
                                           const struct journal__manifest *m, bool *swapped_out,
                                           struct buf *why);
/* Creates the RESERVE file, whose space lets a later manifest be written on a full disk. */
void journal__reserve_take(struct io *io, const char *dir);
/* Returns the highest generation number in the manifest. */
uint32_t journal__manifest_newest(const struct journal__manifest *m);

struct journal__name {
    uint32_t generation, log;
    uint64_t lsn;
};
/* Returns the log that the named file belongs to, or NULL. */
struct journal__log *journal__find_log(struct journal__manifest *m,
                                       const struct journal__name *name);
void journal__path(char out[static JOURNAL_PATH_MAX], const char *dir, const char *name);
void journal__file_path(char out[static JOURNAL_PATH_MAX], const char *dir,
                        struct journal__name name);
MUST_CHECK bool journal__name_parse(const char *text, struct journal__name *out);
/* Fills in the file list of every log in the manifest. Files that belong to no log are ignored. */
MUST_CHECK enum rc journal__files_list(struct journal_set *set, struct buf *why);
/* Deletes the files left by an unfinished checkpoint, because the next generation may reuse its
 * number. */
MUST_CHECK enum rc journal__files_unnamed(struct journal_set *set, struct buf *why);
/* Deletes the files that are no longer needed, and truncates each log after its last frame. */
MUST_CHECK enum rc journal__files_clean(struct journal_set *set, struct buf *why);
/* Deletes the files of `generation` while the logs are open. With 0, it deletes all files that
 * are not needed by the manifest, retained or held. Returns the number deleted. Any thread may
 * call it; it blocks. */
uint32_t journal__files_remove(struct journal_set *set, struct io *io, uint32_t generation);
bool journal__has_files(struct journal_set *set, struct io *io, uint32_t generation);

/* ---- WAL retention for point-in-time recovery (history.c). */
/* Appends to `past` the generations of `m` that follow its last generation, and updates the ends of
 * that last generation. Returns RC_INVALID if `m` does not continue `past`. */
MUST_CHECK enum rc journal__manifest_extend(struct journal__manifest *past,
                                            const struct journal__manifest *m);
void journal__history_load(struct journal_set *set);
/* Call these two functions before generations are dropped from the manifest: the first copies them
 * into the history, the second writes the HISTORY file. */
void journal__history_note(struct journal_set *set);
MUST_CHECK enum rc journal__history_store(struct journal_set *set, struct io *io, struct buf *why);
/* Returns the next unexpired lease from index *at on, or NULL. The caller holds the mutex. */
const struct log_hold *journal__next_lease(const struct journal_set *set, size_t *at);
/* Returns true if a hold (follow.h) or a lease (ship.h) needs this file, whose data ends at LSN
 * `end`. */
bool journal__is_held(struct journal_set *set, const struct journal__name *name, uint64_t end);
/* Returns true if the file is within the retention time of journal_set_keep(). */
bool journal__is_kept(struct journal_set *set, const struct journal__name *name);

MUST_CHECK enum rc journal__error(struct buf *why, int64_t negative_errno, const char *what,
                                  const char *path);
/* Writes a whole file and syncs it. */
MUST_CHECK enum rc journal__write_file(struct io *io, const char *path, const struct buf *text,
                                       struct buf *why);
/* Reads `len` bytes, or fewer at the end of the file. Returns the count or -errno. */
int64_t journal__pread(struct io *io, int fd, void *into, size_t len, uint64_t offset);
/* Syncs `dir`, so that its entries survive a crash. `why` may be NULL. */
MUST_CHECK enum rc journal__sync_dir(struct io *io, const char *dir, struct buf *why);
/* Returns the LSN at which the data of file k ends: at the file's capacity, or where the next
 * file begins if that is earlier. */
uint64_t journal__file_end(const struct journal__log *log, uint32_t k);
bool journal__has_file_at(const struct journal__log *log, uint64_t lsn);

/* ---- Reading one log as a byte stream across its files, without the 4-byte stamp that ends
 * each block (reader.c). */
struct journal__reader {
    struct io *io;
    const char *dir;
    const struct journal__log *log;
    uint32_t generation, log_index;
    bool past_bad_heads; /* Also read files whose header is damaged. */
    int fd;
    uint32_t fd_file;
    uint8_t *raw, *window;
    size_t raw_cap, window_cap;
    uint64_t base; /* LSN of window[0]. */
    size_t len;
    enum rc rc; /* The error of a failed read. It is never cleared. */
    char path[JOURNAL_PATH_MAX];
};
MUST_CHECK enum rc journal__reader_open(struct journal__reader *r, struct io *io, const char *dir,
                                        const struct journal__generation *g, uint32_t log_index);
/* Allocates new buffers for a reader, such as one made by struct copy. Closes the reader on
 * failure. */
MUST_CHECK enum rc journal__reader_buffers(struct journal__reader *r);
void journal__reader_close(struct journal__reader *r);
/* Points *out at up to `n` contiguous log bytes from `lsn` on (n ≤ FRAME_BYTES_MAX) and returns
 * how many there are. The bytes are borrowed until the next call. */
size_t journal__reader_view(struct journal__reader *r, uint64_t lsn, size_t n, const uint8_t **out);
/* Reads the whole block that holds `lsn`, including its stamp, and returns the block's first LSN
 * in *start_out. Returns false if the log does not cover the whole block. */
bool journal__reader_block(struct journal__reader *r, uint64_t lsn, uint8_t out[static BLOCK_BYTES],
                           uint64_t *start_out);
/* Formats the file name and offset of `lsn` for an error message. */
void journal__reader_where(const struct journal__reader *r, uint64_t lsn, char *out, size_t cap);

/* Copies log bytes from `raw`, which begins at a block boundary, leaving out the stamps and the
 * first `skip` bytes. */
size_t journal__without_stamps(uint8_t *out, const uint8_t *raw, size_t raw_len, size_t skip,
                               uint64_t wanted);

/* ---- Iterating over frames and records (walk.c). */
struct journal__args {
    struct bytes *at;
    uint32_t cap;
};
void journal__args_free(struct journal__args *a);
/* Decodes a record's arguments into a->at. Fails with RC_CORRUPT or RC_NOMEM. */
MUST_CHECK enum rc journal__args_decode(struct journal__args *a, struct bytes args,
                                        uint32_t *argc_out);
struct journal__walk {
    struct journal__reader r;
    uint32_t seed, generation;
    uint16_t log;
    uint64_t lsn; /* Position of the next frame; the valid frames so far end here. */
    uint32_t crc; /* Value of the checksum chain at `lsn`. */
    struct journal_frame_head head; /* Header of the frame read last. */
    const uint8_t *body;
    /* The bytes so far of a record group that spans several frames. */
    struct buf chain;
    uint64_t chain_lsn; /* LSN of the frame in which the group buffered in `chain` begins. */
    /* LSN at which the group buffered in `chain` begins, or JOURNAL_LSN_OPEN if there is none. */
    uint64_t chain_at;
    int64_t chain_hlc_us;
    struct journal__args args;
    struct cipher *cipher;
    struct buf plain; /* The decrypted body of an encrypted frame. */
    const char *what; /* Static text that says why the last call failed. */
};
/* Callback for each record of a complete record group. `group_at` is the LSN at which the group
 * begins, which is a possible cut position. Returning false stops the walk with RC_CLOSED. */
typedef bool journal__on_record(void *ctx, const struct journal_record_raw *raw,
                                const struct journal_record *record, uint64_t group_at);
MUST_CHECK enum rc journal__walk_open(struct journal__walk *w, struct io *io,
                                      const struct journal_set *set,
                                      const struct journal__generation *g, uint32_t log_index);
void journal__walk_close(struct journal__walk *w);
/* Decrypts the body of a valid frame, if it is encrypted. *body then points into `plain`;
 * otherwise it stays in the frame. Fails with RC_INVALID (the key is missing), RC_CORRUPT or
 * RC_NOMEM. */
struct cipher;
MUST_CHECK enum rc journal__frame_open(const uint8_t *frame, const struct journal_frame_head *h,
                                       struct cipher **cipher, struct buf *plain,
                                       struct bytes *body, const char **what);
/* Reads and verifies the next frame. RC_NOTFOUND: no valid frame begins there. RC_CORRUPT: the
 * checksum is right but the content is impossible, and w->lsn stays at the frame. RC_INVALID:
 * its encryption key is missing. It may also fail with RC_IO or RC_NOMEM. */
MUST_CHECK enum rc journal__walk_frame(struct journal__walk *w);
/* Calls `each` for every record of every group that the frame just read completes. Fails with
 * RC_CORRUPT (malformed records), RC_NOMEM or RC_CLOSED. */
MUST_CHECK enum rc journal__walk_records(struct journal__walk *w, uint16_t logs,
                                         journal__on_record *each, void *ctx);

/* ---- Deciding whether an unreadable frame is damage or the torn tail of a crash (verdict.c). */
struct journal__verdict {
    bool damage;
    const char *proof;   /* Static text that gives the evidence of damage. */
    uint64_t torn_bytes; /* Bytes from the bad frame to the last nonzero byte of the log. */
};
MUST_CHECK enum rc journal__verdict(struct journal__walk *w, struct journal__verdict *out);

/* ---- The file ENDS (scrub.c). */
/* Notes that a log is on disk up to `end`, and whether a file begins there. It blocks. */
void journal__note_end(const struct journal_set *set, struct io *io, struct journal__name end,
                       bool begins_file);
/* Returns true if ENDS knows of more than the walk has found. */
bool journal__ends_early(const struct journal_set *set, const struct journal__walk *w);
/* Makes a follower bypass the page cache, and verify the headers of the files (follow.c). */
struct log_follower;
void journal__follow_on_disk(struct log_follower *f);

/* ---- Recovery (recover.c). */
MUST_CHECK enum rc journal__recover(struct journal_set *set, struct buf *why);

#endif
