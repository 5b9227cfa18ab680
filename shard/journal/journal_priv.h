/* shard/journal/journal_priv.h: what the files of this room share. Who does what: README.md. */
#ifndef MOON_JOURNAL_JOURNAL_PRIV_H
#define MOON_JOURNAL_JOURNAL_PRIV_H

#include <pthread.h>
#include <stdatomic.h>

#include "shard/base/buf.h"
#include "shard/base/limits.h"
#include "shard/journal/cut.h"
#include "shard/journal/journal.h"
#include "shard/journal/record.h"

#define JOURNAL_PATH_MAX 1024u
#define JOURNAL_LSN_OPEN UINT64_MAX /* the end of a log that still grows */

/* ---- what the directory holds (manifest.c, files.c) */
struct journal__file {
    uint64_t lsn;     /* of its first log byte, from its name */
    uint64_t bytes;   /* on disk */
    uint64_t written; /* of these, found by recovery: without what was only made ready */
    bool head_ok;
};
struct journal__log {
    /* From the manifest. */
    uint64_t start, end; /* end: JOURNAL_LSN_OPEN in the last generation */
    uint32_t start_crc;  /* the chain before the first frame at start */
    /* From the directory, by rising lsn. */
    struct journal__file *files;
    uint32_t files_count, files_cap;
    /* Found by recovery. */
    uint64_t frames_end; /* after the last whole frame */
    uint32_t frames_crc; /* the chain there */
    uint64_t apply_end;  /* replay stops here: the cut */
    uint64_t synced;     /* the highest any frame named */
    bool closed;         /* ends with a clean stop, nothing after it */
};
struct journal__generation {
    uint32_t number;
    uint16_t logs;
    uint64_t epoch;
    /* All keys at the moment where the logs of the next generation begin: written while that one was, and read
     * before it. Only the first one; its number may be higher than the next. */
    bool checkpoint;
    bool encrypted; /* its frames, but for those that close a log */
    bool ended;     /* its ends are recorded */
    bool repaired;  /* the repair cut it: what follows it is given up */
    bool stopped;   /* opts.until_us cut it: likewise */
    struct journal__log *log;
};
struct journal__manifest {
    uint8_t cluster_id[16], node_id[20];
    struct journal__generation *generations; /* by rising number */
    uint32_t count, cap;
};

struct journal_set {
    struct journal_opts opts;
    char root[JOURNAL_PATH_MAX]; /* opts.dir */
    char dir[JOURNAL_PATH_MAX];  /* where the logs lie: <root>/log */
    struct io *io;
    int lock_fd;
    struct journal__manifest manifest;
    bool fresh;           /* no manifest yet */
    bool started;         /* journal_set_start() is done: logs may be opened */
    bool given_up;        /* the repair drops generations */
    uint32_t newest;      /* the highest generation number ever used here */
    int64_t hlc_us;       /* the highest any frame names */
    uint64_t txid;        /* the highest any unit names */
    uint64_t total_bytes; /* of log below the cut: what replay reads */
    uint64_t files_bytes, checked_bytes, told_bytes; /* for opts.watch */
    /* Guards the manifest once the logs are open: a finished checkpoint changes it on a thread of its own. */
    pthread_mutex_t mutex;
    struct journal__manifest history; /* of the log that is kept (history.c); empty: none is */
    /* follow.h. Under the mutex, as are changes of the history. */
    struct buf holds, leases; /* the latter: ship.h */
    atomic_bool awaits_holds;
    uint32_t resumed_at; /* the data changed without a log before this generation */
};
void journal__lock(struct journal_set *set);
void journal__unlock(struct journal_set *set);

MUST_CHECK bool journal__manifest_room(struct journal__manifest *m, uint32_t more);
/* Adds a generation with `logs` empty logs. NULL: out of memory. */
MUST_CHECK struct journal__generation *journal__manifest_add(struct journal__manifest *m,
                                                             uint32_t number, uint16_t logs);
void journal__manifest_drop(struct journal__manifest *m, uint32_t index);
void journal__manifest_free(struct journal__manifest *m);
void journal__manifest_format(const struct journal__manifest *m, struct buf *out);
/* RC_CORRUPT, RC_UNSUPPORTED (newer format), RC_NOMEM. *m is zeroed before, freed by the caller. */
MUST_CHECK enum rc journal__manifest_parse(struct bytes text, struct journal__manifest *m);
/* `name`: MANIFEST, or another file of that form. RC_NOTFOUND: there is none. *m is zeroed before, freed by the caller. */
MUST_CHECK enum rc journal__manifest_read(struct io *io, const char *dir, const char *name,
                                          struct journal__manifest *m, struct buf *why);
/* Swaps the file atomically: when this returns RC_OK the new one is on disk. *swapped_out: after a failure either may be. */
MUST_CHECK enum rc journal__manifest_write(struct io *io, const char *dir, const char *name,
                                           const struct journal__manifest *m, bool *swapped_out,
                                           struct buf *why);
/* Sets a little room aside that a later one may need on a full disk. */
void journal__reserve_take(struct io *io, const char *dir);
uint32_t journal__manifest_newest(const struct journal__manifest *m); /* the highest number */

struct journal__name {
    uint32_t generation, log;
    uint64_t lsn;
};
/* NULL: it belongs to none. */
struct journal__log *journal__find_log(struct journal__manifest *m,
                                       const struct journal__name *name);
void journal__path(char out[static JOURNAL_PATH_MAX], const char *dir, const char *name);
void journal__file_path(char out[static JOURNAL_PATH_MAX], const char *dir,
                        struct journal__name name);
MUST_CHECK bool journal__name_parse(const char *text, struct journal__name *out);
/* Fills files of every log of the manifest. Files that belong to no log stay unread. */
MUST_CHECK enum rc journal__files_list(struct journal_set *set, struct buf *why);
/* Removes what an unfinished checkpoint left: the next generation may get its number. */
MUST_CHECK enum rc journal__files_unnamed(struct journal_set *set, struct buf *why);
/* Removes what no generation of the manifest refers to, and cuts files behind the last frame. */
MUST_CHECK enum rc journal__files_clean(struct journal_set *set, struct buf *why);
/* While the logs are open: the files of a generation; or (0) all that the manifest does not need and nobody reads. Returns
 * how many went. Blocking, any thread. */
uint32_t journal__files_remove(struct journal_set *set, struct io *io, uint32_t generation);
bool journal__has_files(struct journal_set *set, struct io *io, uint32_t generation);

/* ---- the log that is kept for recovery to a point in time (history.c) */
/* Appends the generations of m that follow the last one of `past`, which gets its ends. RC_INVALID: m does not go on there. */
MUST_CHECK enum rc journal__manifest_extend(struct journal__manifest *past,
                                            const struct journal__manifest *m);
void journal__history_load(struct journal_set *set);
/* Before the manifest forgets generations: they are noted, then stored. */
void journal__history_note(struct journal_set *set);
MUST_CHECK enum rc journal__history_store(struct journal_set *set, struct io *io, struct buf *why);
/* Under the mutex: the next lease that has not expired, from *at on. NULL: there is none. */
const struct log_hold *journal__next_lease(const struct journal_set *set, size_t *at);
/* Does a hold (follow.h) need this file, which ends there? */
bool journal__is_held(struct journal_set *set, const struct journal__name *name, uint64_t end);
/* Does the file stay though no checkpoint needs it? */
bool journal__is_kept(struct journal_set *set, const struct journal__name *name);

MUST_CHECK enum rc journal__error(struct buf *why, int64_t negative_errno, const char *what,
                                  const char *path);
MUST_CHECK enum rc journal__write_file(struct io *io, const char *path, const struct buf *text,
                                       struct buf *why); /* and syncs */
/* All of len, or fewer at the end of the file, or -errno. */
int64_t journal__pread(struct io *io, int fd, void *into, size_t len, uint64_t offset);
/* Names in `dir` survive a crash from here on. why may be NULL. */
MUST_CHECK enum rc journal__sync_dir(struct io *io, const char *dir, struct buf *why);
/* End of the log bytes of file k that can be read: by its size, or where the next file begins. */
uint64_t journal__file_end(const struct journal__log *log, uint32_t k);

/* ---- the bytes of one log, across its files, without stamps (reader.c) */
struct journal__reader {
    struct io *io;
    const char *dir;
    const struct journal__log *log;
    uint32_t generation, log_index;
    bool past_bad_heads; /* also reads files whose head is damaged */
    int fd;
    uint32_t fd_file;
    uint8_t *raw, *window;
    size_t raw_cap, window_cap;
    uint64_t base; /* LSN of window[0] */
    size_t len;
    enum rc rc; /* a read failed; sticks */
    char path[JOURNAL_PATH_MAX];
};
MUST_CHECK enum rc journal__reader_open(struct journal__reader *r, struct io *io, const char *dir,
                                        const struct journal__generation *g, uint32_t log_index);
/* Gives a copy of a reader buffers of its own. On failure it is closed. */
MUST_CHECK enum rc journal__reader_buffers(struct journal__reader *r);
void journal__reader_close(struct journal__reader *r);
/* The bytes from lsn on, n if there are as many (n ≤ FRAME_BYTES_MAX), without a gap. Returns how
 * many; *out is borrowed until the next call. */
size_t journal__reader_view(struct journal__reader *r, uint64_t lsn, size_t n, const uint8_t **out);
/* The whole block that holds lsn, stamp included, and the LSN at which it begins. False: the log does not
 * fill it. */
bool journal__reader_block(struct journal__reader *r, uint64_t lsn, uint8_t out[static BLOCK_BYTES],
                           uint64_t *start_out);
/* Name of the file and offset in it of lsn, for people. */
void journal__reader_where(const struct journal__reader *r, uint64_t lsn, char *out, size_t cap);

/* Copies log bytes out of raw, which begins at a block; the first `skip` bytes are not wanted. */
size_t journal__without_stamps(uint8_t *out, const uint8_t *raw, size_t raw_len, size_t skip,
                               uint64_t wanted);

/* ---- frames and units in order (walk.c) */
struct journal__args {
    struct bytes *at;
    uint32_t cap;
};
void journal__args_free(struct journal__args *a);
/* The arguments of a unit, into a->at. RC_CORRUPT, RC_NOMEM. */
MUST_CHECK enum rc journal__args_decode(struct journal__args *a, struct bytes args,
                                        uint32_t *argc_out);
struct journal__walk {
    struct journal__reader r;
    uint32_t seed, generation;
    uint16_t log;
    uint64_t lsn;                   /* of the next frame: valid frames end here */
    uint32_t crc;                   /* the chain there */
    struct journal_frame_head head; /* of the last frame taken */
    const uint8_t *body;
    struct buf
        chain; /* the last group of a frame that is first and not last, and what follows it */
    uint64_t chain_lsn; /* that frame */
    uint64_t chain_at;  /* where the group begins; JOURNAL_LSN_OPEN: no chain is open */
    int64_t chain_hlc_us;
    struct journal__args args;
    struct cipher *cipher;
    struct buf plain; /* the body of a frame that is encrypted */
    const char *what; /* why the last call did not go on; static text */
};
/* One whole group's unit. `group_at`: the LSN at which its group begins, the place a cut may be. False
 * stops the walk (RC_CLOSED). */
typedef bool journal__on_unit(void *ctx, const struct journal_unit_raw *raw,
                              const struct journal_unit *unit, uint64_t group_at);
MUST_CHECK enum rc journal__walk_open(struct journal__walk *w, struct io *io,
                                      const struct journal_set *set,
                                      const struct journal__generation *g, uint32_t log_index);
void journal__walk_close(struct journal__walk *w);
/* The body of a valid frame as it was before it was encrypted: *body lies in the frame, or in `plain`. RC_INVALID: its key is not
 * there; RC_CORRUPT, RC_NOMEM. */
struct cipher;
MUST_CHECK enum rc journal__frame_open(const uint8_t *frame, const struct journal_frame_head *h,
                                       struct cipher **cipher, struct buf *plain,
                                       struct bytes *body, const char **what);
/* Takes the next frame. RC_OK; RC_INVALID: its key is not there; RC_NOTFOUND: no valid frame there; RC_CORRUPT: valid, but it makes no
 * sense (w->lsn stays at it); RC_IO, RC_NOMEM. */
MUST_CHECK enum rc journal__walk_frame(struct journal__walk *w);
/* Calls back with each unit of each group that the taken frame completes. With `args` the unit's
 * arguments are decoded. RC_CORRUPT as above, RC_NOMEM, RC_CLOSED. */
MUST_CHECK enum rc journal__walk_units(struct journal__walk *w, uint16_t logs,
                                       journal__on_unit *each, void *ctx);

/* ---- one bad place: damage, or the torn tail of a crash (judge.c) */
struct journal__verdict {
    bool damage;
    const char *proof;   /* static text */
    uint64_t torn_bytes; /* from the place to the last byte that is not zero */
};
MUST_CHECK enum rc journal__judge(struct journal__walk *w, struct journal__verdict *out);

/* ---- recovery (recover.c) */
MUST_CHECK enum rc journal__recover(struct journal_set *set, struct buf *why);

#endif
