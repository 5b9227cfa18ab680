/* The samples of a series. Appending writes a few bits. Every other change decodes a chunk and puts new chunks in its place. */
#include "engines/timeseries/series.h"

#include "shard/base/assert.h"
#include "shard/base/compact.h"

/* This limit overrides CHUNK_SIZE, because a change in the middle re-encodes the whole chunk. */
#define CHUNK_BYTES_MAX 4096u
#define FIRST_ROOM 40u
#define ROOM_AHEAD (SAMPLE_BYTES_MAX + CHUNK_SLACK_BYTES)

/* ---- memory */

void *series_try_resize(struct series *s, void *p, size_t old_bytes, size_t bytes)
{
    p = p != NULL ? mem_try_resize(MEM_ENGINE, p, old_bytes, bytes)
                  : mem_try_alloc(MEM_ENGINE, bytes);
    if (p != NULL) mem_recount(&s->bytes, old_bytes, bytes);
    return p;
}

void series_release(struct series *s, const void *p, size_t bytes)
{
    if (p == NULL) return;
    mem_free(MEM_ENGINE, (void *)(uintptr_t)p, bytes);
    mem_recount(&s->bytes, bytes, 0);
}

enum rc series_set_text(struct series *s, struct bytes *text, struct bytes to)
{
    void *copy = to.len > 0 ? series_try_resize(s, NULL, 0, to.len) : NULL;
    if (to.len > 0 && copy == NULL) return RC_NOMEM;
    if (to.len > 0) memcpy(copy, to.data, to.len);
    series_release(s, text->data, text->len);
    *text = bytes_view(copy, to.len);
    return RC_OK;
}

void series_move_text(struct bytes *text)
{
    if (text->len > 0) text->data = mem_move((void *)(uintptr_t)text->data, text->len);
}

/* ---- chunks */

static void free_chunk(struct series *s, struct chunk *c)
{
    if (likely(c->forks == 0)) {
        series_release(s, c, sizeof *c + c->room);
        return;
    }
    c->forks--;
    mem_recount(&s->bytes, sizeof *c + c->room, 0);
}

/* Resizes a chunk. A chunk that is shared with a fork is copied, so the result is never shared. */
static bool resize_chunk(struct series *s, struct chunk **c, uint32_t room)
{
    struct chunk *own = *c != NULL && (*c)->forks == 0 ? *c : NULL;
    struct chunk *moved =
        series_try_resize(s, own, own != NULL ? sizeof *own + own->room : 0, sizeof *own + room);
    if (moved == NULL) return false;
    if (own == NULL && *c != NULL) {
        memcpy(moved, *c, sizeof *moved + (room < (*c)->room ? room : (*c)->room));
        free_chunk(s, *c);
    }
    moved->room = (uint16_t)room;
    moved->forks = 0;
    *c = moved;
    return true;
}

static bool is_full(const struct series *s, const struct coder *c)
{
    uint32_t most =
        s->settings.chunk_size < CHUNK_BYTES_MAX ? s->settings.chunk_size : CHUNK_BYTES_MAX;
    return c->count == CHUNK_SAMPLES_MAX || coder_bytes(c) >= most;
}

static bool make_room_for_chunks(struct series *s, uint64_t count)
{
    if (count <= s->chunks_room) return true;
    uint64_t room = count + count / 2;
    struct chunk **chunks =
        room <= UINT32_MAX
            ? series_try_resize(s, s->chunks, s->chunks_room * sizeof(struct chunk *),
                                room * sizeof(struct chunk *))
            : NULL;
    if (chunks == NULL) return false;
    s->chunks = chunks;
    s->chunks_room = (uint32_t)room;
    return true;
}

/* New chunks that are not part of the series yet. */
struct fresh {
    uint32_t count;
    struct chunk *chunks[2 * CHUNK_SAMPLES_MAX];
};

/* Encodes samples into new chunks. Samples that do not fit in one chunk are split in half, which
 * leaves space for later inserts. */
static bool encode(struct series *s, const struct sample *samples, uint32_t count, struct fresh *to)
{
    uint8_t data[CHUNK_BYTES_MAX + ROOM_AHEAD];
    for (uint32_t most = count; count > 0;) {
        struct coder coder = coder_new(s->settings.raw);
        while (coder.count < most && coder.count < count && !is_full(s, &coder))
            coder_add(&coder, data, samples[coder.count]);
        if (coder.count < most && coder.count < count) {
            most = (most + 1) / 2;
            continue;
        }
        struct chunk *c = NULL;
        if (!resize_chunk(s, &c, coder_bytes(&coder))) return false;
        c->first = samples[0];
        c->coder = coder;
        c->epoch = s->epoch;
        memcpy(c->data, data, c->room);
        to->chunks[to->count++] = c;
        samples += coder.count;
        count -= coder.count;
    }
    return true;
}

static void drop_chunks(struct series *s, uint32_t at, uint32_t count, uint32_t gap)
{
    for (uint32_t i = at; i < at + count; i++) {
        series_will_change(s, s->chunks[i]);
        s->samples -= s->chunks[i]->coder.count;
        free_chunk(s, s->chunks[i]);
    }
    if (at + count == s->chunks_count) s->can_undo = false;
    if (count != gap && at + count < s->chunks_count)
        memmove(s->chunks + at + gap, s->chunks + at + count,
                (s->chunks_count - at - count) * sizeof(struct chunk *));
    s->chunks_count += gap - count;
}

/* Replaces `old` chunks from `at` on by these samples, of which there are at most two chunks' worth. */
static enum rc splice(struct series *s, uint32_t at, uint32_t old, const struct sample *samples,
                      uint32_t count)
{
    struct fresh fresh;
    fresh.count = 0;
    if (!encode(s, samples, count, &fresh) ||
        !make_room_for_chunks(s, (uint64_t)s->chunks_count - old + fresh.count)) {
        while (fresh.count > 0)
            free_chunk(s, fresh.chunks[--fresh.count]);
        return RC_NOMEM;
    }
    series_will_change(s, NULL);
    drop_chunks(s, at, old, fresh.count);
    if (fresh.count > 0) memcpy(s->chunks + at, fresh.chunks, fresh.count * sizeof(struct chunk *));
    s->samples += count;
    return RC_OK;
}

uint32_t series_chunk_at(const struct series *s, int64_t time)
{
    uint32_t at = 0;
    for (uint32_t end = s->chunks_count; at < end;) {
        uint32_t middle = at + (end - at) / 2;
        if (s->chunks[middle]->coder.last.time < time)
            at = middle + 1;
        else
            end = middle;
    }
    return at;
}

/* ---- changes */

/* Encodes a sample into the last chunk, continuing from the encoder state `from`. */
static enum rc write_last(struct series *s, struct coder from, struct sample sample)
{
    struct chunk **last = &s->chunks[s->chunks_count - 1];
    uint32_t need = coder_bytes(&from) + ROOM_AHEAD, room = need + need / 2;
    if (unlikely((*last)->room < need || (*last)->forks > 0) &&
        !resize_chunk(s, last, room > FIRST_ROOM ? room : FIRST_ROOM))
        return RC_NOMEM;
    struct chunk *c = *last;
    series_will_change(s, c);
    s->samples += from.count + 1 - c->coder.count;
    s->undo = c->coder = from;
    s->can_undo = true;
    coder_add(&c->coder, c->data, sample);
    return RC_OK;
}

static enum rc put_inside(struct series *s, struct sample sample)
{
    struct sample all[CHUNK_SAMPLES_MAX + 1];
    uint32_t chunk = series_chunk_at(s, sample.time),
             count = chunk_decode(s->chunks[chunk], INT64_MAX, all), at = 0;
    while (all[at].time < sample.time)
        at++;
    if (all[at].time != sample.time) memmove(all + at + 1, all + at, (count++ - at) * sizeof *all);
    all[at] = sample;
    return splice(s, chunk, 1, all, count);
}

enum rc series_put(struct series *s, struct sample sample)
{
    if (s->chunks_count == 0) return splice(s, 0, 0, &sample, 1);
    struct chunk **last = &s->chunks[s->chunks_count - 1];
    const struct coder *coder = &(*last)->coder;
    if (sample.time == coder->last.time && s->can_undo) return write_last(s, s->undo, sample);
    if (sample.time <= coder->last.time) return put_inside(s, sample);
    if (likely(!is_full(s, coder))) return write_last(s, *coder, sample);
    /* Free the room that the full chunk will not use. */
    (void)resize_chunk(s, last, coder_bytes(coder));
    return splice(s, s->chunks_count, 0, &sample, 1);
}

enum rc series_put_run(struct series *s, const struct sample *samples, uint32_t count)
{
    assert(count > 0 && count <= CHUNK_SAMPLES_MAX);
    uint32_t at = series_chunk_at(s, samples[0].time);
    if (at < s->chunks_count && s->chunks[at]->first.time <= samples[count - 1].time)
        return RC_CORRUPT;
    return splice(s, at, 0, samples, count);
}

/* Copies the chunk's samples that are outside the range to `out`, and returns their number. */
static uint32_t keep_outside(const struct chunk *c, int64_t from, int64_t to, struct sample *out)
{
    uint32_t count = chunk_decode(c, INT64_MAX, out), kept = 0;
    for (uint32_t i = 0; i < count; i++)
        if (out[i].time < from || out[i].time > to) out[kept++] = out[i];
    return kept;
}

enum rc series_remove(struct series *s, int64_t from, int64_t to)
{
    struct sample kept[2 * CHUNK_SAMPLES_MAX];
    uint32_t first = series_chunk_at(s, from), end = series_chunk_at(s, to);
    end += end < s->chunks_count && s->chunks[end]->first.time <= to;
    if (from > to || first >= end) return RC_OK;
    uint32_t count = keep_outside(s->chunks[first], from, to, kept);
    if (end - 1 > first) count += keep_outside(s->chunks[end - 1], from, to, kept + count);
    return splice(s, first, end - first, kept, count);
}

void series_trim(struct series *s)
{
    int64_t floor = series_floor(s);
    if (floor > 0 && s->chunks[0]->coder.last.time < floor)
        drop_chunks(s, 0, series_chunk_at(s, floor), 0);
}

bool series_share_chunks(struct series *s, const struct series *from)
{
    if (!make_room_for_chunks(s, from->chunks_count)) return false;
    for (uint32_t i = 0; i < from->chunks_count; i++) {
        struct chunk *c = from->chunks[i];
        if (c->forks == UINT16_MAX) return false;
        c->forks++;
        mem_recount(&s->bytes, 0, sizeof *c + c->room);
        s->chunks[s->chunks_count++] = c;
    }
    s->samples = from->samples;
    return true;
}

bool series_free_chunks(struct series *s, uint32_t max)
{
    for (; max > 0 && s->chunks_count > 0; max--)
        free_chunk(s, s->chunks[--s->chunks_count]);
    return s->chunks_count == 0;
}
