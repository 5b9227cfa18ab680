/* shard/ds/byte_window.h: the recent part of a byte stream, addressed by offset, for replication
 * backlogs. It grows at its end and is trimmed at its start. One thread uses it at a time. It does
 * not count toward maxmemory, because evicting keys would only add their DELs to it. */
#ifndef MOON_DS_BYTE_WINDOW_H
#define MOON_DS_BYTE_WINDOW_H

#include "shard/base/buf.h"

/* A zeroed window is empty, at offset 0. */
struct byte_window {
    uint64_t begin, end;
    /* chunks[dropped] to chunks[count - 1] hold the bytes. */
    struct window_chunk *chunks;
    size_t dropped, count, cap;
};
/* Frees everything; the next byte is at `offset`. */
void byte_window_reset(struct byte_window *w, uint64_t offset);
/* Appends `len` bytes in one chunk, for the caller to fill. With `joined`, they go into the same
 * chunk as the previous bytes. */
uint8_t *byte_window_extend(struct byte_window *w, size_t len, bool joined);
void byte_window_add(struct byte_window *w, struct bytes b);
/* Returns at most `max` bytes from `offset`, which must be in the window. They are valid until the
 * next change. *more_out is set if their chunk has more bytes. */
struct bytes byte_window_view(const struct byte_window *w, uint64_t offset, size_t max,
                              bool *more_out);
/* Appends at most `max` bytes from *at on, and moves *at. */
void byte_window_read(const struct byte_window *w, uint64_t *at, size_t max, struct buf *out);
/* Frees the chunks that end at or before `offset`, so `begin` stays at the start of a chunk. */
void byte_window_trim(struct byte_window *w, uint64_t offset);
/* Like byte_window_trim(), but `begin` rises to exactly `offset`. */
void byte_window_drop_before(struct byte_window *w, uint64_t offset);

#endif
