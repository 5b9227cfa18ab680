/* raftlog/store_priv.h: a member's files (raftlog/FORMAT.md), and the queue through
 * which they are written. The store deals in indexes, terms and bytes, and does not depend on
 * libraft.
 *
 * Operations run strictly in order and each ends with a sync, so whatever a later one builds on is
 * on disk. Adjacent appends and truncations share one write and one sync. After the first error, no
 * operation completes, unless the disk was only full and store_retry() succeeds. */
#ifndef MOON_RAFTLOG_STORE_PRIV_H
#define MOON_RAFTLOG_STORE_PRIV_H

#include "raftlog/raftlog.h"
#include "shard/base/arena.h"
#include "shard/base/buf.h"
#include "shard/base/limits.h"
#include "shard/base/rc.h"
#include "shard/rt/io.h"

#define SEGMENT_HEAD_BYTES 96u
#define RECORD_HEAD_BYTES 32u
#define META_BYTES 4096u
#define STORE_PATH_MAX 512u
#define STORE_WHY_MAX RL_WHY_BYTES
#define STORE_STEPS_MAX 40u

/* Types of records: the first three are libraft's. */
enum record_type {
    RECORD_COMMAND = 1,
    RECORD_BARRIER = 2,
    RECORD_CHANGE = 3,
    /* Drops the entries from `index` on. The record's term is that of the preceding entry. */
    RECORD_TRUNCATE = 4,
    RECORD_MARK = 5, /* Proves that all earlier records are on disk. */
};

struct store_ids {
    uint8_t cluster[16], node[20];
    uint64_t raft_id;
};
struct store_meta {
    uint64_t sequence, term, vote;
    uint32_t first_segment, last_segment; /* The segments in use; both 0 if there is none yet. */
};
struct store_entry {
    uint64_t term;
    uint8_t type;
    struct bytes payload;
};
struct store_snapshot {
    uint64_t index, term, members_index;
    struct bytes members, data;
    uint8_t form; /* Set by snapshot_get(): how the snapshot's file is encrypted (enum sealing). */
};

/* ---- Pure encoding and decoding functions (segment.c, meta.c, snap.c) */

struct segment_head {
    uint32_t sequence, file_bytes;
    uint64_t first_index, prev_term;
    uint32_t crc;   /* Seeds the checksums of the records. */
    bool is_sealed; /* The segment's payloads are encrypted. segment_head_put() sets this. */
};
void segment_head_put(uint8_t out[SEGMENT_HEAD_BYTES], const struct store_ids *ids,
                      struct segment_head *head);
/* Returns NULL for a valid header, or else the reason, with its offset in *offset_out. */
const char *segment_head_get(struct bytes file, const struct store_ids *ids,
                             struct segment_head *out, uint64_t *offset_out);
struct record {
    uint64_t index, term;
    /* The file offset at which this record's batch began. Everything before that offset was already
     * synced. */
    uint32_t batch;
    uint8_t type;
    struct bytes payload;
};
static inline uint64_t record_bytes(uint64_t payload)
{
    return RECORD_HEAD_BYTES + ((payload + 7) & ~(uint64_t)7);
}
/* Appends the encoding of a record that will be stored at `offset` of the file. */
void record_put(struct buf *out, uint32_t seed, uint64_t offset, const struct record *r);
/* Decodes the record at `offset`, whose payload then points into `file`. Returns false if there is
 * no intact record. */
bool record_get(struct bytes file, uint32_t seed, uint64_t offset, struct record *out);
/* Returns true if a later record proves that the unreadable one at `at` had been synced. */
bool segment_is_damaged(struct bytes file, uint32_t seed, uint64_t at);
bool bytes_all_zero(struct bytes b);

void meta_put(uint8_t out[META_BYTES], const struct store_ids *ids, const struct store_meta *meta);
/* Reads the identity from a meta block of any log. Returns false if the block is damaged. */
bool meta_ids(struct bytes file, struct store_ids *out);
const char *meta_get(struct bytes file, const struct store_ids *ids, struct store_meta *out,
                     uint64_t *offset_out);

void snapshot_put(struct buf *out, const struct store_ids *ids, const struct store_snapshot *s);
/* Decodes a snapshot file into `body`, which *out then points into. */
const char *snapshot_get(struct bytes file, const struct store_ids *ids, struct buf *body,
                         struct store_snapshot *out, uint64_t *offset_out);

/* ---- Encryption at rest (sealing.c). Unless it is on and the text is not empty,
 * rl_sealed_bytes() and rl_seal() return their input. */

size_t rl_sealed_bytes(size_t plain_bytes);
struct bytes rl_seal(struct bytes plain, struct buf *room);
/* Decrypts *text into `room` and points *text at the result. Returns NULL, or the reason for a
 * failure. */
const char *rl_unseal(struct bytes *text, struct buf *room);
enum sealing { FORM_PLAIN = 1, FORM_SEALED = 2, FORM_FORMER_KEY = 4 };
uint8_t rl_form_of(bool is_sealed, struct bytes text);

/* ---- The queue of disk operations (store.c, steps.c) */

enum op_kind { OP_META, OP_APPEND, OP_TRUNCATE, OP_SNAPSHOT, OP_MARK };
/* The caller owns an operation, and what it points to, and must keep both until `done`. */
struct store_op {
    void (*done)(struct store_op *op); /* Called when the operation is on disk. May be NULL. */
    enum op_kind kind;
    uint64_t term, vote; /* For OP_META. */
    uint64_t index;      /* The first entry that OP_APPEND adds or OP_TRUNCATE drops. */
    uint64_t prev_term;  /* For OP_TRUNCATE: the term of the entry before `index`. */
    const struct store_entry *entries;
    uint32_t count;
    struct store_snapshot snapshot; /* For OP_SNAPSHOT. */
    bool install;                   /* The snapshot replaces the whole log. */
    /* After the snapshot, entries below this index are not needed. */
    uint64_t keep_from;
    struct store_op *next;
};

struct segment {
    uint32_t sequence;
    uint64_t first_index; /* The index in the file's name. */
    uint64_t last_index;  /* The highest index that the segment holds so far. */
};
enum target {
    TARGET_META0,
    TARGET_META1,
    TARGET_SEGMENT,
    TARGET_SNAPSHOT,
    TARGET_DIR,
    TARGET_COUNT
};
/* STEP_ZERO replaces a STEP_ALLOCATE that the file system does not support. */
enum step_kind {
    STEP_OPEN,
    STEP_ALLOCATE,
    STEP_WRITE,
    STEP_ZERO,
    STEP_SYNC,
    STEP_CLOSE,
    STEP_CALL
};
struct store;
struct step {
    enum step_kind kind;
    enum target target;
    int flags;
    const uint8_t *data;
    uint64_t len, offset, done;
    /* For STEP_CALL. The function returns false after recording a failure. */
    bool (*call)(struct store *s);
};

struct store {
    struct io *io;
    const char *dir;
    struct store_ids ids;
    uint32_t segment_bytes;
    struct store_meta meta;
    bool meta_one_first; /* The second copy of meta is to be written first. */
    /* The segments from meta.first_segment on. */
    struct segment *segment;
    uint32_t segment_count, segment_cap;
    uint32_t gone;            /* This many of the oldest segments are to be removed. */
    struct segment_head head; /* The header of the newest segment. */
    uint64_t offset;          /* The offset of the next record. */
    uint64_t synced;          /* Everything before this offset is on disk. */
    /* At startup: everything before this offset is known to have been synced. */
    uint64_t proven;
    uint64_t last_index, last_term;
    /* Nothing was written since the last RECORD_MARK. */
    bool marked;
    /* The two retained snapshots, newest first; 0 for none. */
    uint64_t snapshot_index[2], snapshot_term[2];
    int fd[TARGET_COUNT];
    char path[TARGET_COUNT][STORE_PATH_MAX];
    char path_to[STORE_PATH_MAX];
    /* The queue of operations. */
    struct store_op *head_op, *tail_op;
    struct store_op *running; /* The operations that the running steps will complete. */
    struct store_op mark;
    bool mark_queued;
    struct step step[STORE_STEPS_MAX];
    uint32_t step_count, step_at;
    bool busy;
    struct io_op op;
    struct iovec iov;
    uint8_t meta_bytes[META_BYTES], head_bytes[SEGMENT_HEAD_BYTES];
    struct buf out;
    uint64_t ops;
    bool failed;
    /* A step has found the disk full. This stays set until the queue has been worked off. */
    bool lacks_space;
    bool only_reads; /* See store__read(). */
    /* The operation of store_rewrite(), and the members and state that it writes. */
    struct store_op rewrite;
    struct buf rewritten;
    char why[STORE_WHY_MAX];
    /* Called after completions and after a failure. It may submit operations. */
    void (*on_done)(struct store *s);
    void *owner;
};

/* The contents of a directory, as read at startup. store_load_free() frees them. */
struct store_load {
    bool has_snapshot;
    struct store_snapshot snapshot;
    struct buf snapshot_body;
    uint64_t start_index; /* The index of entries[0]. */
    struct store_entry *entries;
    uint32_t count, cap;
    /* The contents of the segment files, into which the entries' payloads point. */
    struct buf *file;
    uint32_t file_count;
    size_t file_bytes; /* The size of the array `file`. */
    /* The index and term of the entry that precedes the first one in the files. */
    uint64_t base_index, base_term;
    struct arena decrypted; /* Holds the payloads of encrypted segments. */
    /* The forms of encryption found among the files, as bits of enum sealing. */
    uint8_t forms;
};
/* Opens the store, which blocks. It zeroes torn tails, removes leftovers, and finishes an
 * interrupted installation of a snapshot. */
MUST_CHECK enum rc store_open(struct store *s, struct io *io, const char *dir,
                              const struct store_ids *ids, uint32_t segment_bytes,
                              struct store_load *load);
void store_load_free(struct store_load *load);
/* Writes the snapshot `first` into an empty directory. Blocks. If the snapshot's index is 0, it
 * instead writes one entry with its members at index 1, term 1. */
MUST_CHECK enum rc store_bootstrap(struct io *io, const char *dir, const struct store_ids *ids,
                                   uint32_t segment_bytes, const struct store_snapshot *first,
                                   char *why, size_t why_bytes);
/* Reads the newest snapshot, which blocks. *out points into `body`. */
MUST_CHECK enum rc store_read_snapshot(struct store *s, struct buf *body,
                                       struct store_snapshot *out);
void store_submit(struct store *s, struct store_op *op);
static inline bool store_is_idle(const struct store *s)
{
    return !s->busy && s->head_op == NULL;
}
/* Writes a RECORD_MARK, which proves that the last batch is synced. Call it when idle. */
void store_mark(struct store *s);
/* Repeats the step that found the disk full, if one did. */
void store_retry(struct store *s);
/* Replaces all files by this snapshot of the last entry, which is copied. Call it when idle. */
void store_rewrite(struct store *s, struct store_snapshot snapshot);
void store_close(struct store *s);
void store_abandon(struct store *s);

/* ---- Shared by store.c, steps.c and load.c */
void store__fail(struct store *s, const char *path, const char *what, int err);
void store__step(struct store *s, struct step step);
void store__plan_meta(struct store *s);
/* Plans a new segment. If `only` is set, no older one is needed any more. */
void store__plan_segment(struct store *s, uint64_t first_index, uint64_t prev_term,
                         uint64_t need_bytes, bool only);
bool store__plan_next(struct store *s); /* Returns false if there is nothing to do. */
void store__complete(struct store *s);
void store__run(struct store *s);
bool store__run_blocking(struct store *s);
bool store__rewrite_files(struct store *s); /* See sealing.c. */
void store__segment_path(const struct store *s, uint32_t sequence, uint64_t first_index, char *out);
void store__snapshot_path(const struct store *s, uint64_t index, uint64_t term, char *out);
void store__segment_add(struct store *s, struct segment segment);
/* Reads the identity from either copy of the meta file. */
bool store__read_ids(struct io *io, const char *dir, struct store_ids *out);
/* Loads a directory like store_open(), but writes and logs nothing. After RC_CORRUPT, `load` has
 * what precedes the damage. After RC_OK, s->why names any damage that a start would get over. */
enum rc store__read(struct store *s, struct io *io, const char *dir, struct store_load *load);
bool store__log_agrees(const struct store_load *load);
bool store__unlink(struct store *s); /* Removes the segments that are not needed. */

#endif
