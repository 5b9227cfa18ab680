/* shard/journal/decoder.h: turns the frames that a log_follower reads (follow.h) into WAL
 * records, one by one. It does no I/O, and any thread may use it. */
#ifndef MOON_JOURNAL_DECODER_H
#define MOON_JOURNAL_DECODER_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"
#include "shard/journal/journal.h"

/* A position between two frames of a log. Only positions that Moon handed out are valid. */
struct log_pos {
    uint64_t generation, lsn;
    /* Checksum of the preceding frame, which proves that the position is in the same WAL history. 0
     * if unknown. */
    uint32_t chain;
    uint16_t log, logs; /* The log's index, and the number of logs in the generation. */
};

/* A decoder for one log. It ignores records that begin at or after `end`, which is UINT64_MAX
 * while the log is still being written. */
struct log_decoder;
MUST_CHECK enum rc log_decoder_open(const struct log_pos *from, uint64_t end,
                                    struct log_decoder **out);
void log_decoder_close(struct log_decoder *d);
size_t log_decoder_bytes(const struct log_decoder *d); /* What its buffers take. */
/* Supplies the next frames, which are borrowed until log_decoder_next() returns RC_AGAIN. Do not
 * supply more before that. */
void log_decoder_give(struct log_decoder *d, struct bytes frames);
/* Returns the next record, borrowed until the next call on `d`. No record of a group is returned
 * before the whole group has arrived. RC_AGAIN: supply more frames. RC_CORRUPT is permanent, and
 * *why says what is wrong and where. RC_NOMEM may be retried. */
MUST_CHECK enum rc log_decoder_next(struct log_decoder *d, struct journal_record *out,
                                    struct buf *why);
/* Returns the position at which a reader that stops after RC_AGAIN can resume. All records
 * before it were returned, and none after it. */
struct log_pos log_decoder_pos(const struct log_decoder *d);

#endif
