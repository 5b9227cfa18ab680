/* shard/journal/ship.h: shipping a WAL to another machine, for backups. The node describes its
 * logs by the text of their manifest and reads frames; moonctl verifies the frames and stores
 * them as segments of its own size. Neither side decrypts anything. Each section below says
 * which thread may call it. */
#ifndef MOON_JOURNAL_SHIP_H
#define MOON_JOURNAL_SHIP_H

#include "shard/journal/follow.h"

struct log_range { /* The frames of one log that begin in [from, to). */
    uint32_t generation;
    uint16_t log;
    bool is_checkpoint, is_open;
    uint32_t chain; /* Checksum of the frame before `from`. */
    uint64_t from, to;
};

/* ---- The node's side. Any thread may call these, except where noted. */

/* Takes or renews a lease, which keeps checkpoints from deleting files for `seconds`; 0 ends the
 * lease. With `from` NULL, an existing lease keeps its range, and a new one covers all that a
 * restart would read. Returns false if there are too many leases. */
MUST_CHECK bool journal_lease(struct journal_set *set, uint64_t token, uint32_t seconds,
                              const struct log_hold *from);
/* Formats two manifests: the current one, and a history that omits the checkpoint but includes the
 * retained generations before it. */
void journal_outline(struct journal_set *set, struct buf *manifest_out, struct buf *history_out);
/* Appends frames of the range to `out` until it holds bytes_max or a frame is later than
 * until_us. Blocks, and calls between_steps after every few microseconds of work. Returns
 * RC_NOTFOUND if the files were deleted. */
MUST_CHECK enum rc journal_read_frames(struct journal_set *set, struct io *io,
                                       const struct log_range *range, int64_t until_us,
                                       size_t bytes_max, void (*between_steps)(void),
                                       struct buf *out);
/* Returns the timestamp of the newest frame. Call it on the shard's thread. */
int64_t journal_newest_us(const struct journal *j);
/* Stamps no further frame of the log earlier than that. */
void journal_not_before(struct journal *j, int64_t us);
/* Stamps what has been appended so far with `us`, and all that follows at least a millisecond later. A thread that holds the
 * shard may call it between record groups. */
void journal_divide(struct journal *j, int64_t us);
/* Returns the timestamp of the newest frame that the node found at its start. */
int64_t journal_recovered_us(const struct journal *j);
/* Makes journal_set_open() leave the checkpoint's frames to the replay, which verifies them anyway.
 * Damage then cannot be repaired, so only the temporary nodes and tools of a restore set it. */
extern bool journal_trusts_checkpoint;
/* Returns the timestamp of the frame that is being replayed. Call it from the replay's callback. */
int64_t journal_replay_stamp_us(const struct journal_replay *r);

/* ---- The receiver's side. These are pure functions. */

struct log_facts {
    uint32_t identity; /* The value of journal_identity() on the node. */
    bool encrypted;
};
/* Appends a struct log_range for each log in a manifest. The ranges of the open generation end at
 * UINT64_MAX. Returns false if the manifest is invalid. */
MUST_CHECK bool journal_ranges(struct bytes manifest, struct buf *ranges_out,
                               struct log_facts *out);
/* Adds the later generations of `history` to `manifest`. Returns false if the history belongs to
 * another WAL or has a gap. */
MUST_CHECK bool journal_extend(struct buf *manifest, struct bytes history);

struct log_frames { /* The state of verification after a sequence of frames. */
    uint64_t end, last_lsn;
    uint32_t chain;
    int64_t first_us; /* Timestamp of the first frame, or 0 before it. */
};
/* Verifies that the frames continue at seen->end with checksum seen->chain, and advances `seen`
 * past them. */
MUST_CHECK bool journal_check_frames(struct bytes frames, struct log_frames *seen);
/* Returns the checksum stored in the header of the first frame. */
MUST_CHECK bool journal_first_checksum(struct bytes frames, uint32_t *out);
/* Appends to `out` a segment file that holds these frames. Returns false if they do not belong
 * to a log of the manifest. */
MUST_CHECK bool journal_make_segment(struct bytes manifest, struct bytes frames, struct buf *out);
/* Returns true if a file from journal_make_segment() has a frame with a stamp in (after_us,
 * until_us]. The frames of a checkpoint do not count. */
bool journal_segment_has_frame(struct bytes manifest, struct bytes file, int64_t after_us,
                               int64_t until_us);
#define JOURNAL_SEGMENT_NAME_BYTES 48u
void journal_segment_name(char out[static JOURNAL_SEGMENT_NAME_BYTES], uint32_t generation,
                          uint16_t log, uint64_t lsn);

#endif
