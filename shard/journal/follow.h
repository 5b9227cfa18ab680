/* shard/journal/follow.h: lets a background thread (not a shard) read the WAL files while they
 * are written, and keeps the files for such readers across checkpoints and restarts. Every
 * function here may block. */
#ifndef MOON_JOURNAL_FOLLOW_H
#define MOON_JOURNAL_FOLLOW_H

#include "shard/base/limits.h"
#include "shard/journal/decoder.h"

struct log_generation {
    uint32_t number; /* 0 if there is no such generation. */
    uint16_t logs;
    bool follows_gap; /* The changes just before this generation are not available. */
    struct {
        uint64_t start, end; /* `end` is UINT64_MAX while the log is being written. */
        uint32_t chain;      /* Value of the checksum chain at `start`. */
    } log[SHARDS_MAX];
};
uint32_t journal_identity(const struct journal_set *set);
/* Describes where a restart would begin: the checkpoint, if any, and the generation that
 * continues from it. */
void journal_origin(struct journal_set *set, struct log_generation *checkpoint,
                    struct log_generation *first);
/* Describes the first generation numbered `number` or higher that is not a checkpoint. */
void journal_generation_from(struct journal_set *set, uint32_t number, struct log_generation *out);

/* ---- Reading frames, as input for a log_decoder. */
struct log_follower;
struct log_follower *log_follower_open(struct journal_set *set, struct io *io,
                                       const struct log_pos *from);
/* Makes the follower read LOG_STEP_BYTES at a time, and call `between_steps` before each read. */
#define LOG_STEP_BYTES (32u << 10)
void log_follower_in_steps(struct log_follower *f, void (*between_steps)(void));
/* Returns the next frame, borrowed until the next call. RC_AGAIN: the frame does not end at or
 * below `until`. RC_NOTFOUND: its file was deleted. */
MUST_CHECK enum rc log_follower_next(struct log_follower *f, uint64_t until,
                                     struct bytes *frame_out);
/* log_follower_peek() reads only the next frame's header and does not advance. It returns
 * RC_CORRUPT if no frame begins there. */
struct journal_frame_head;
MUST_CHECK enum rc log_follower_peek(struct log_follower *f, uint64_t until,
                                     struct journal_frame_head *out);
size_t log_follower_bytes(const struct log_follower *f); /* What its buffers take. */
void log_follower_close(struct log_follower *f);

/* ---- Holds keep WAL files from being deleted. Their owner (change capture) stores them in
 * <dir>/log/SLOTS, in a format of its own. If that file exists at startup, nothing is deleted
 * before the first call of journal_hold(). */
struct log_hold {
    uint32_t checkpoint; /* Generation number of the checkpoint to keep, or 0. */
    uint32_t generation; /* Keeps this generation from `lsn` on, and all later generations. */
    uint64_t lsn[SHARDS_MAX];
};
void journal_hold(struct journal_set *set, const struct log_hold *holds, size_t count);
MUST_CHECK enum rc journal_slots_read(struct journal_set *set, struct io *io, struct buf *text_out);
/* Replaces the SLOTS file atomically and durably. An empty text removes the file. */
MUST_CHECK enum rc journal_slots_write(struct journal_set *set, struct io *io,
                                       const struct buf *text, struct buf *why);
/* Returns true if WAL files may not be deleted yet, because journal_hold() has not been called
 * since startup. Does not block. */
bool journal_awaits_holds(const struct journal_set *set);

#endif
