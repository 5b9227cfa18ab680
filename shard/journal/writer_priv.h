/* shard/journal/writer_priv.h: the internal state of one open log. Only its shard's thread uses
 * it.
 *
 *   written ≤ sealed ≤ lsn            append.c packs records into frames in memory
 *   synced ≤ synced_bytes ≤ written   flush.c writes sealed frames to a segment and syncs
 *   ready → current → retired         segment.c prepares files; flush.c closes full ones
 *
 * A frame is sealed once its header and checksum are final. Memory holds [written, lsn). */
#ifndef MOON_JOURNAL_WRITER_PRIV_H
#define MOON_JOURNAL_WRITER_PRIV_H

#include "shard/journal/journal_priv.h"
#include "shard/rt/cipher.h"

#define WRITE_BLOCKS_MAX 256u /* The maximum number of blocks in one write. */
#define WRITE_LOG_BYTES_MAX (WRITE_BLOCKS_MAX * BLOCK_LOG_BYTES)
/* Each block takes two iovecs, one for its data and one for the 4-byte stamp that ends it, and
 * more where a chunk boundary splits the data. */
#define WRITE_IOVECS_MAX 640u

/* A buffer of consecutive frames. No frame spans two chunks. */
struct journal__chunk {
    struct journal__chunk *next;
    uint64_t lsn;   /* LSN of data[0]. */
    uint32_t used;  /* Bytes used. Not valid for the newest chunk; see journal__chunk_used(). */
    uint8_t data[]; /* Its size is the `chunk_bytes` of the log. */
};
struct journal__segment {
    struct journal__segment *next;
    struct journal *j;
    int fd;
    bool direct;
    uint32_t bytes; /* File size. */
    uint64_t lsn, end;
    /* End of the last complete chain of frames at or before `end`. Set when the segment is full. */
    uint64_t end_frames;
    struct io_op close_op;
};
/* The steps of preparing a segment, in order. */
enum journal__step {
    STEP_NONE,
    STEP_OPEN,
    STEP_ALLOCATE,
    STEP_HEAD,
    STEP_ZERO, /* Only for O_DIRECT segments. */
    STEP_SYNC,
    STEP_SYNC_DIR,
    STEP_CLOSE_TO_REOPEN, /* Only if the file system refuses O_DIRECT. */
};

struct journal {
    /* The fields that an append touches come first. */
    uint8_t *next, *limit; /* Free space in the newest chunk. */
    uint8_t *frame;        /* Header of the open frame, or NULL. */
    size_t grant;          /* Reservations up to this size succeed without further checks. */
    uint32_t frame_records;
    bool in_group, group_has_records;
    bool chained;          /* The open frame continues a chain of frames. */
    uint64_t chain_lsn;    /* LSN at which the open frame's chain begins. */
    struct cipher *cipher; /* NULL if frames are not encrypted. */
    uint8_t cipher_head[CIPHER_HEAD_BYTES];
    struct journal__chunk *chunk; /* The newest chunk. */
    /* LSN of the frame that holds the oldest transaction record not yet inside the known cut, or
     * UINT64_MAX. */
    uint64_t tx_first;
    uint64_t tx_last; /* LSN of the newest transaction record. */

    struct journal__chunk *oldest; /* The chunk that holds `written`, or else the newest chunk. */
    struct journal__chunk *spare;
    uint32_t spare_count, chunk_bytes;
    struct journal__chunk *seal_chunk;
    uint8_t *seal_at;
    uint64_t sealed;
    uint32_t crc;
    int64_t hlc_us;
    uint64_t cut_known;

    struct journal_set *set;
    struct io *io;
    struct timer_wheel *timers;
    const struct clock *clock;
    struct journal_events events;
    struct timer tick;
    enum journal_fsync fsync;
    /* Data below this LSN was appended before a switch to `always`. Its replies do not wait for
     * a sync, so it must still reach the kernel by the end of the iteration. */
    uint64_t reported_lsn;
    uint32_t generation, seed;
    uint64_t epoch;
    uint16_t log, logs;
    bool closing;
    /* True for a checkpoint's log. No reply waits for its writes, so they are asynchronous. */
    bool background;
    /* This shard's checkpoint log, while a checkpoint is being written. */
    const struct journal *beside;
    /* `refusing`: the log takes no writes now. `failed`: that is permanent. */
    bool refusing, failed;
    enum rc refuse_rc;

    /* The following fields track the writes to the file (flush.c). */
    struct journal__segment *current;
    /* End of the data written, and end of the last complete chain of frames in it. */
    uint64_t written, written_frames;
    /* Bounds of the frame that holds the last byte handed to a write. */
    uint64_t frame_lsn, frame_end;
    uint64_t frame_chain_lsn; /* LSN at which the chain of the frame at frame_lsn begins. */
    bool frame_is_last;
    /* A write stalls when the disk is full, and is retried each second. */
    bool writing, write_stalled;
    bool write_dsync;
    uint32_t write_nowhere; /* Consecutive writes that made no progress. */
    struct io_op write_op;
    uint64_t write_to, write_offset;
    uint32_t iov_first, iov_count, stamp_count;
    struct iovec iov[WRITE_IOVECS_MAX];
    uint32_t stamps[WRITE_BLOCKS_MAX + 1];
    /* Aligned buffer for O_DIRECT writes. It begins with the partly filled last block of the
     * previous write. */
    uint8_t *image;

    /* The following fields track the syncs. */
    /* Segments that are full but not yet synced, oldest first. */
    struct journal__segment *retired, **retired_tail;
    struct io_op sync_op;
    bool syncing;
    /* End of the last complete chain of frames on disk: the durable LSN that callers see. */
    uint64_t synced;
    uint64_t synced_bytes; /* End of the bytes on disk; ≥ synced. */
    uint64_t sync_goal, sync_target, sync_target_frames, sync_started_ns;

    /* The following fields track the preparation of segments (segment.c). */
    struct journal__segment *ready, **ready_tail;
    uint32_t ready_count;
    struct journal__segment *making;
    enum journal__step step;
    /* Preparation stalls for lack of space, descriptors or memory, and is retried each second. */
    bool step_busy, make_stalled;
    bool direct_refused, reopen;
    struct io_op step_op;
    struct iovec step_iov;
    uint64_t step_offset;
    uint8_t *head_block;
    char make_path[JOURNAL_PATH_MAX];
    int dir_fd;
    struct journal__segment *leaving; /* Segments whose descriptors are being closed. */

    uint64_t run_lsn; /* The LSN at journal_open(). Files from here on were created by this run. */
    uint64_t cut_lsn; /* The LSN at which the last checkpoint began, or else run_lsn. */
    /* A checkpoint's log lists its segments here as they become ready (struct journal__file). */
    struct buf files;
    uint64_t expected_end; /* The size of this log in the previous checkpoint, or 0. */

    uint64_t frames, records, bytes, syncs, segments, last_sync_us, delayed_syncs;
};

uint64_t journal__lsn(const struct journal *j);

/* ---- Packing records into frames in memory (append.c). */
void journal__chunks_init(struct journal *j, uint64_t lsn, uint32_t crc);
void journal__chunks_free(struct journal *j);
/* Recycles the chunks that hold only data below `written`. */
void journal__chunks_written(struct journal *j);
/* Frees the spare chunks that a large reservation did not use. Do not call it between a
 * reservation and its appends. */
void journal__chunks_trim(struct journal *j);
static inline uint32_t journal__chunk_used(const struct journal *j, const struct journal__chunk *c)
{
    return c == j->chunk ? (uint32_t)(j->next - c->data) : c->used;
}
/* Returns true if the data in memory has grown into a chunk that may not fit the prepared
 * segments. */
bool journal__overflows(const struct journal *j);
/* Closes the open frame, and fills in the timestamp and checksum of all unsealed frames. */
void journal__seal(struct journal *j, int64_t wall_us);
void journal__append_closed(struct journal *j);

/* ---- Writing and syncing (flush.c). */
/* Starts a write if sealed data is waiting and no write is in flight. */
void journal__flush(struct journal *j);
void journal__sync(struct journal *j, uint64_t goal);
void journal__retire(
    struct journal *j); /* Ends the current segment, which is written to its end. */
/* Closes the segment asynchronously, then frees it. */
void journal__segment_close(struct journal *j, struct journal__segment *s);
void journal__refuse(struct journal *j, enum rc rc);
void journal__write_again(struct journal *j); /* Retries a stalled write. */
void journal__resume(struct journal *j);      /* Accepts writes again if nothing is stalled. */

/* ---- Preparing segment files (segment.c). */
void journal__prepare(struct journal *j); /* Starts the next preparation step, if one is needed. */
void journal__prepare_again(struct journal *j); /* Retries a stalled preparation step. */
/* Returns the LSN up to which segments are ready to be written. */
uint64_t journal__prepared_end(const struct journal *j);
/* Makes the next ready segment the current one and returns it, or NULL if none is ready. */
MUST_CHECK struct journal__segment *journal__segment_take(struct journal *j);

/* Allocates the writer for log `log` of generation `g`, positioned where recovery left it. It
 * has no segment yet. */
struct journal *journal__new(struct journal_set *set, const struct journal__generation *g,
                             uint32_t log, struct io *io, struct timer_wheel *timers,
                             const struct journal_events *events);
bool journal__is_busy(const struct journal *j);
/* Waits for I/O in flight, closes the files and frees `j`, without writing anything more. */
void journal__discard(struct journal *j);
/* Frees `j` without touching its files or its io. Tests also use it to simulate a killed
 * process. */
void journal__abandon(struct journal *j);

#endif
