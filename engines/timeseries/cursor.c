/* Reads the samples of a series in both directions, one decoded chunk at a time. The optional extra
 * sample (for LATEST) is treated as one more chunk. */
#include <math.h>

#include "engines/timeseries/series.h"

void cursor_open(struct cursor *c, const struct series *s, const struct sample *extra)
{
    const struct sample *last = series_last(s);
    c->series = s;
    c->extra = extra != NULL && (last == NULL || extra->time > last->time) ? extra : NULL;
    c->floor = series_floor(s);
    c->until = INT64_MAX;
    c->chunk = UINT32_MAX;
    c->count = c->at = 0;
}

static uint32_t chunks_of(const struct cursor *c)
{
    return c->series->chunks_count + (c->extra != NULL);
}

static void load(struct cursor *c, uint32_t chunk)
{
    if (chunk == c->chunk) return;
    c->chunk = chunk;
    c->count = 1;
    if (chunk < c->series->chunks_count)
        c->count = chunk_decode(c->series->chunks[chunk], c->until, c->samples);
    else
        c->samples[0] = *c->extra;
}

const struct sample *cursor_from(struct cursor *c, int64_t time)
{
    if (time < c->floor) time = c->floor;
    /* Fast path: in a range query, the next bucket begins at the cursor's current position. */
    if (c->at > 0 && c->at < c->count && c->samples[c->at - 1].time < time &&
        time <= c->samples[c->at].time)
        return &c->samples[c->at];
    bool is_loaded =
        c->count > 0 && c->samples[0].time <= time && time <= c->samples[c->count - 1].time;
    uint32_t chunk = is_loaded ? c->chunk : series_chunk_at(c->series, time);
    if (chunk == chunks_of(c)) return NULL;
    load(c, chunk);
    c->at = 0;
    for (uint32_t end = c->count; c->at < end;) {
        uint32_t middle = (c->at + end) / 2;
        if (c->samples[middle].time < time)
            c->at = middle + 1;
        else
            end = middle;
    }
    return c->at < c->count ? &c->samples[c->at] : NULL;
}

const struct sample *cursor_until(struct cursor *c, int64_t time)
{
    if (time < c->floor || chunks_of(c) == 0) return NULL;
    const struct sample *later = cursor_from(c, time);
    if (later != NULL) return later->time == time ? later : cursor_previous(c);
    load(c, chunks_of(c) - 1);
    c->at = c->count - 1;
    return &c->samples[c->at];
}

const struct sample *cursor__next_chunk(struct cursor *c)
{
    if (c->chunk + 1 >= chunks_of(c)) return NULL;
    load(c, c->chunk + 1);
    c->at = 0;
    return c->samples;
}

const struct sample *cursor_previous(struct cursor *c)
{
    if (c->at == 0 && c->chunk == 0) return NULL;
    if (c->at == 0) {
        load(c, c->chunk - 1);
        c->at = c->count;
    }
    return c->samples[--c->at].time >= c->floor ? &c->samples[c->at] : NULL;
}

/* Finds the nearest sample that is not NaN. The search is bounded, so that a long run of NaN is not
 * scanned again for every bucket. */
static bool find_number(struct cursor *c, const struct sample *s, bool backwards,
                        struct sample *out)
{
    for (uint32_t left = CHUNK_SAMPLES_MAX; s != NULL && isnan(s->value) && left > 0; left--)
        s = backwards ? cursor_previous(c) : cursor_next(c);
    if (s == NULL || isnan(s->value)) return false;
    *out = *s;
    return true;
}

bool cursor_number_until(struct cursor *c, int64_t time, struct sample *out)
{
    return find_number(c, cursor_until(c, time), true, out);
}

bool cursor_number_from(struct cursor *c, int64_t time, struct sample *out)
{
    return find_number(c, cursor_from(c, time), false, out);
}

void cursor_draw_edge(struct cursor *c, struct summary *s, int64_t time)
{
    struct sample before, after;
    if (time > 0 && cursor_number_until(c, time - 1, &before) &&
        cursor_number_from(c, time, &after))
        summary_extend(s, before, after, time);
}

bool series_find(const struct series *s, int64_t time, double *value_out)
{
    const struct sample *found = series_last(s);
    struct cursor c UNINITIALIZED;
    if (found != NULL && time < found->time) {
        cursor_open(&c, s, NULL);
        found = cursor_from(&c, time);
    }
    if (found == NULL || found->time != time) return false;
    *value_out = found->value;
    return true;
}

/* Counts the samples in a time range. Only the first and last chunk have to be decoded. */
uint64_t series_count(const struct series *s, int64_t from, int64_t to)
{
    struct cursor c UNINITIALIZED;
    cursor_open(&c, s, NULL);
    const struct sample *first = cursor_from(&c, from);
    if (first == NULL || first->time > to) return 0;
    uint32_t chunk = c.chunk, before = c.at;
    (void)cursor_until(&c, to);
    uint64_t count = c.at + 1;
    for (; chunk < c.chunk; chunk++)
        count += s->chunks[chunk]->coder.count;
    return count - before;
}
