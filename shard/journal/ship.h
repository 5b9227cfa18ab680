/* shard/journal/ship.h: shipping a WAL to another machine, for backups. The node describes its logs by the text of their manifest
 * and reads frames; moonctl checks the frames and stores them as segments of its own size. Neither decrypts anything. */
#ifndef MOON_JOURNAL_SHIP_H
#define MOON_JOURNAL_SHIP_H

#include "shard/journal/follow.h"

struct log_range { /* the frames of one log that begin in [from, to) */
    uint32_t generation;
    uint16_t log;
    bool is_checkpoint, is_open;
    uint32_t chain; /* the checksum before `from` */
    uint64_t from, to;
};

/* ---- the node. Any thread. */

/* Keeps files from checkpoints for so many seconds; 0 ends the lease. `from` NULL keeps what the token has kept so far, and for a
 * new token all that a restart would read. False: there are too many leases. */
MUST_CHECK bool journal_lease(struct journal_set *set, uint64_t token, uint32_t seconds,
                              const struct log_hold *from);
/* The manifest, and one without a checkpoint that also names the generations which were kept before it. */
void journal_outline(struct journal_set *set, struct buf *manifest_out, struct buf *history_out);
/* Appends frames of the range until `out` has bytes_max, or a frame is younger than until_us. It blocks. RC_NOTFOUND: they are gone. */
MUST_CHECK enum rc journal_read_frames(struct journal_set *set, struct io *io,
                                       const struct log_range *range, int64_t until_us,
                                       size_t bytes_max, struct buf *out);
/* The time of the newest frame. On the shard's thread. */
int64_t journal_newest_us(const struct journal *j);

/* ---- the receiver. Pure. */

struct log_facts {
    uint32_t identity; /* journal_identity() */
    bool encrypted;
};
/* Appends a struct log_range for each log of a manifest; those of the open generation end at UINT64_MAX. False: it is no manifest. */
MUST_CHECK bool journal_ranges(struct bytes manifest, struct buf *ranges_out,
                               struct log_facts *out);
/* Adds the later generations of `history`. False: that is another log, or it has a gap. */
MUST_CHECK bool journal_extend(struct buf *manifest, struct bytes history);

struct log_frames { /* what was seen of a run of frames */
    uint64_t end, last_lsn;
    uint32_t chain;
    int64_t first_us; /* 0 before the first frame */
};
/* Checks that the frames go on at seen->end with seen->chain, and moves past them. */
MUST_CHECK bool journal_check_frames(struct bytes frames, struct log_frames *seen);
/* The checksum that the first of these frames has in its head. */
MUST_CHECK bool journal_first_checksum(struct bytes frames, uint32_t *out);
/* Appends the segment that holds these frames of a log of the manifest. False: they do not belong to it. */
MUST_CHECK bool journal_make_segment(struct bytes manifest, struct bytes frames, struct buf *out);
#define JOURNAL_SEGMENT_NAME_BYTES 48u
void journal_segment_name(char out[static JOURNAL_SEGMENT_NAME_BYTES], uint32_t generation,
                          uint16_t log, uint64_t lsn);

#endif
