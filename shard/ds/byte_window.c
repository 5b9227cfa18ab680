#include "shard/ds/byte_window.h"

#include "shard/base/assert.h"

#define CHUNK_BYTES (128u << 10)
#define TAG MEM_JOURNAL

struct window_chunk {
    uint64_t offset;
    struct buf bytes; /* It grows only when byte_window_extend() is called with `joined`. */
};

static uint64_t end_of(const struct window_chunk *c)
{
    return c->offset + c->bytes.len;
}

void byte_window_trim(struct byte_window *w, uint64_t offset)
{
    for (; w->dropped < w->count && end_of(&w->chunks[w->dropped]) <= offset; w->dropped++) {
        w->begin = end_of(&w->chunks[w->dropped]);
        buf_free(&w->chunks[w->dropped].bytes);
    }
}

void byte_window_drop_before(struct byte_window *w, uint64_t offset)
{
    assert(offset <= w->end);
    byte_window_trim(w, offset);
    if (offset > w->begin) w->begin = offset;
}

void byte_window_reset(struct byte_window *w, uint64_t offset)
{
    byte_window_trim(w, UINT64_MAX);
    mem_free(TAG, w->chunks, w->cap * sizeof *w->chunks);
    *w = (struct byte_window){.begin = offset, .end = offset};
}

static COLD struct window_chunk *add_chunk(struct byte_window *w, size_t len)
{
    if (w->count == w->cap) {
        size_t kept = w->count - w->dropped, cap = 2 * kept + 16;
        struct window_chunk *chunks = mem_alloc(TAG, cap * sizeof *chunks);
        if (kept > 0) memcpy(chunks, w->chunks + w->dropped, kept * sizeof *chunks);
        mem_free(TAG, w->chunks, w->cap * sizeof *chunks);
        *w = (struct byte_window){w->begin, w->end, chunks, .count = kept, .cap = cap};
    }
    struct window_chunk *c = &w->chunks[w->count++];
    *c = (struct window_chunk){.offset = w->end, .bytes.tag = TAG};
    (void)buf_grow(&c->bytes, len > CHUNK_BYTES ? len : CHUNK_BYTES);
    return c;
}

uint8_t *byte_window_extend(struct byte_window *w, size_t len, bool joined)
{
    struct window_chunk *c = w->count > w->dropped ? &w->chunks[w->count - 1] : NULL;
    if (unlikely(c == NULL || (c->bytes.len + len > CHUNK_BYTES && !joined))) c = add_chunk(w, len);
    uint8_t *room = buf_room(&c->bytes, len);
    c->bytes.len += len;
    w->end += len;
    return room;
}

void byte_window_add(struct byte_window *w, struct bytes b)
{
    for (size_t n; b.len > 0; b = bytes_view(b.data + n, b.len - n)) {
        size_t used = w->count > w->dropped ? w->chunks[w->count - 1].bytes.len : 0;
        n = CHUNK_BYTES - used % CHUNK_BYTES;
        if (n > b.len) n = b.len;
        memcpy(byte_window_extend(w, n, false), b.data, n);
    }
}

struct bytes byte_window_view(const struct byte_window *w, uint64_t offset, size_t max,
                              bool *more_out)
{
    assert(offset >= w->begin && offset < w->end);
    size_t low = w->dropped, high = w->count - 1;
    while (w->chunks[high].offset > offset) {
        size_t middle = low + (high - low) / 2;
        if (end_of(&w->chunks[middle]) <= offset)
            low = middle + 1;
        else
            high = middle;
    }
    const struct window_chunk *c = &w->chunks[high];
    size_t left = (size_t)(end_of(c) - offset);
    *more_out = left > max;
    return bytes_view(c->bytes.data + (offset - c->offset), left > max ? max : left);
}

void byte_window_read(const struct byte_window *w, uint64_t *at, size_t max, struct buf *out)
{
    for (bool more; max > 0 && *at < w->end;) {
        struct bytes b = byte_window_view(w, *at, max, &more);
        buf_add_bytes(out, b);
        *at += b.len;
        max -= b.len;
    }
}
