/* shard/journal/decoder.h: turns the frames that a log_follower reads (follow.h) into WAL records, one by one. */
#ifndef MOON_JOURNAL_DECODER_H
#define MOON_JOURNAL_DECODER_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"
#include "shard/journal/journal.h"

/* A place between two frames. One that Moon gave: others name none. */
struct log_pos {
    uint64_t generation, lsn;
    uint32_t chain; /* checksum of the frame before it: the proof of one history. 0: not known */
    uint16_t log, logs; /* of the generation */
};

/* Any thread may use one. Records that begin at or after `end` do not count; UINT64_MAX while the WAL is written. */
struct log_decoder;
MUST_CHECK enum rc log_decoder_open(const struct log_pos *from, uint64_t end,
                                    struct log_decoder **out);
void log_decoder_close(struct log_decoder *d);
/* Frames that follow those before. Borrowed until log_decoder_next() says RC_AGAIN; not before it did. */
void log_decoder_give(struct log_decoder *d, struct bytes frames);
/* The next unit, borrowed until the next call with d; a group is never begun before all of it is here. RC_AGAIN: give more.
 * RC_CORRUPT: *why says what and where; for good. RC_NOMEM: try again. */
MUST_CHECK enum rc log_decoder_next(struct log_decoder *d, struct journal_unit *out,
                                    struct buf *why);
/* All before it was given out as units, nothing behind it: where a copy that stops after RC_AGAIN goes on. */
struct log_pos log_decoder_pos(const struct log_decoder *d);

#endif
