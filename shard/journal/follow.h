/* shard/journal/follow.h: reading the files of all logs from a thread that is no shard's, and keeping them for such readers past
 * checkpoints and restarts. Everything here may block. */
#ifndef MOON_JOURNAL_FOLLOW_H
#define MOON_JOURNAL_FOLLOW_H

#include "shard/base/limits.h"
#include "shard/journal/decoder.h"

struct log_generation {
    uint32_t number; /* 0: there is none */
    uint16_t logs;
    bool follows_gap; /* what was logged right before it is not known */
    struct {
        uint64_t start, end; /* end UINT64_MAX: it is being written */
        uint32_t chain;      /* at the start */
    } log[SHARDS_MAX];
};
uint32_t journal_identity(const struct journal_set *set);
/* What a restart would replay first: the checkpoint, if there is one, and the generation that goes on from it. */
void journal_origin(struct journal_set *set, struct log_generation *checkpoint,
                    struct log_generation *first);
/* The first one of this number or above that is no checkpoint. */
void journal_generation_from(struct journal_set *set, uint32_t number, struct log_generation *out);

/* ---- frames, for a log_decoder */
struct log_follower;
struct log_follower *log_follower_open(struct journal_set *set, struct io *io,
                                       const struct log_pos *from);
/* The next frame, borrowed until the next call. RC_AGAIN: it does not end at or below `until`. RC_NOTFOUND: its file is gone. */
MUST_CHECK enum rc log_follower_next(struct log_follower *f, uint64_t until,
                                     struct bytes *frame_out);
/* The same for its head alone, without moving on. RC_CORRUPT: no frame begins there. */
struct journal_frame_head;
MUST_CHECK enum rc log_follower_peek(struct log_follower *f, uint64_t until,
                                     struct journal_frame_head *out);
void log_follower_close(struct log_follower *f);

/* ---- holds. Their owner describes them in <log>/SLOTS, in its own words. If that file is there at a start, nothing is removed
 * before the first journal_hold(). */
struct log_hold {
    uint32_t checkpoint; /* 0: none */
    uint32_t generation; /* from these places on, and all later ones */
    uint64_t lsn[SHARDS_MAX];
};
void journal_hold(struct journal_set *set, const struct log_hold *holds, size_t count);
MUST_CHECK enum rc journal_slots_read(struct journal_set *set, struct io *io, struct buf *text_out);
/* Atomic and durable. An empty text removes the file. */
MUST_CHECK enum rc journal_slots_write(struct journal_set *set, struct io *io,
                                       const struct buf *text, struct buf *why);
bool journal_awaits_holds(const struct journal_set *set); /* does not block */

#endif
