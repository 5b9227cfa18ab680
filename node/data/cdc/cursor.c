/* node/data/cdc/cursor.c: formats, parses and compares cursors, on any thread. A cursor's text is
 * decimal numbers joined by dashes, and the last is a checksum of the text before it
 * (engines/cdc/FORMAT.md). */
#include "node/data/cdc/cursor.h"

#include "engines/cdc/json.h"
#include "shard/base/crc.h"
#include "shard/resp/fields.h"

#define CURSOR_VERSION 1u
#define STREAM_VERSION 2u

static void put(struct buf *out, uint64_t number)
{
    cdc_json_number(out, number);
    buf_add_byte(out, '-');
}

static void put_places(struct buf *out, const struct cdc_place *places, uint32_t count)
{
    put(out, count);
    for (uint32_t l = 0; l < count; l++) {
        put(out, places[l].lsn);
        put(out, places[l].chain);
        put(out, places[l].skip);
    }
}

void cdc_cursor_format(const struct cdc_cursor *c, struct buf *out)
{
    size_t start = out->len;
    put(out, CURSOR_VERSION);
    put(out, c->identity);
    put(out, c->generation);
    put_places(out, c->log, c->logs);
    put(out, c->checkpoint);
    if (c->checkpoint != 0) put_places(out, c->snapshot, c->snapshot_logs);
    for (uint32_t l = 0; c->checkpoint != 0 && l < c->snapshot_logs; l++)
        put(out, c->snapshot_end[l]);
    const struct cdc_place *read = c->checkpoint != 0 ? c->snapshot : c->log;
    for (uint32_t l = 0; l < (c->checkpoint != 0 ? c->snapshot_logs : c->logs); l++) {
        put(out, read[l].seen_lsn);
        put(out, read[l].seen_crc);
    }
    cdc_json_number(out, crc32c(0, out->data + start, out->len - start));
}

struct parser {
    struct bytes rest;
    bool ok;
};

static uint64_t take(struct parser *p, uint64_t max)
{
    uint64_t number = 0;
    p->ok = p->ok && p->rest.len > 0 && num_parse_u64(fields_cut(&p->rest, '-'), &number) &&
            number <= max;
    return p->ok ? number : 0;
}

static uint32_t take_places(struct parser *p, struct cdc_place *places)
{
    uint32_t count = (uint32_t)take(p, SHARDS_MAX);
    p->ok &= count > 0;
    for (uint32_t l = 0; l < count; l++) {
        places[l].lsn = take(p, INT64_MAX);
        places[l].chain = (uint32_t)take(p, UINT32_MAX);
        places[l].skip = (uint32_t)take(p, UINT32_MAX);
    }
    return count;
}

bool cdc_cursor_parse(struct bytes text, struct cdc_cursor *out)
{
    struct parser p = {.rest = text, .ok = true};
    if (take(&p, CURSOR_VERSION) != CURSOR_VERSION) return false;
    *out = (struct cdc_cursor){.identity = (uint32_t)take(&p, UINT32_MAX)};
    out->generation = (uint32_t)take(&p, UINT32_MAX);
    out->logs = take_places(&p, out->log);
    out->checkpoint = (uint32_t)take(&p, UINT32_MAX);
    if (out->checkpoint != 0) out->snapshot_logs = take_places(&p, out->snapshot);
    for (uint32_t l = 0; l < out->snapshot_logs; l++)
        out->snapshot_end[l] = take(&p, INT64_MAX);
    struct cdc_place *read = out->checkpoint != 0 ? out->snapshot : out->log;
    bool has_seen = p.rest.len > 0 && memchr(p.rest.data, '-', p.rest.len) != NULL;
    for (uint32_t l = 0; has_seen && l < (out->checkpoint != 0 ? out->snapshot_logs : out->logs);
         l++) {
        read[l].seen_lsn = take(&p, INT64_MAX);
        read[l].seen_crc = (uint32_t)take(&p, UINT32_MAX);
    }
    uint32_t crc = crc32c(0, text.data, text.len - p.rest.len);
    return take(&p, UINT32_MAX) == crc && p.ok && p.rest.len == 0;
}

static bool all_equal(const struct cdc_place *a, const struct cdc_place *b, uint32_t count)
{
    for (uint32_t l = 0; l < count; l++)
        if (a[l].lsn != b[l].lsn || a[l].skip != b[l].skip || a[l].chain != b[l].chain ||
            a[l].seen_crc != b[l].seen_crc || a[l].seen_lsn != b[l].seen_lsn)
            return false;
    return true;
}

bool cdc_cursor_equal(const struct cdc_cursor *a, const struct cdc_cursor *b)
{
    return a->identity == b->identity && a->generation == b->generation && a->logs == b->logs &&
           a->checkpoint == b->checkpoint && all_equal(a->log, b->log, a->logs) &&
           (a->checkpoint == 0 || all_equal(a->snapshot, b->snapshot, a->snapshot_logs));
}

static bool any_before(const struct cdc_place *a, const struct cdc_place *b, uint32_t count)
{
    for (uint32_t l = 0; l < count; l++)
        if (a[l].lsn < b[l].lsn || (a[l].lsn == b[l].lsn && a[l].skip < b[l].skip)) return true;
    return false;
}

bool cdc_cursor_lags(const struct cdc_cursor *a, const struct cdc_cursor *b)
{
    if (a->generation != b->generation) return a->generation < b->generation;
    if (any_before(a->log, b->log, a->logs)) return true;
    if (a->checkpoint == 0 || any_before(b->log, a->log, a->logs)) return false;
    return b->checkpoint == 0 || any_before(a->snapshot, b->snapshot, a->snapshot_logs);
}

/* ---- Stream cursors, which are positions in the stream of a group or cluster. */

void stream_cursor_format(const char *name, const struct stream_cursor *c,
                          const struct cdc_cursor *local, struct buf *out)
{
    size_t start = out->len;
    put(out, STREAM_VERSION);
    put(out, c->of_cluster);
    put(out, strlen(name));
    for (; *name != 0; name++)
        put(out, (uint8_t)*name);
    put(out, c->count);
    for (const struct stream_place *p = c->places; p < c->places + c->count; p++) {
        put(out, p->group);
        put(out, p->node);
        put(out, p->tick);
    }
    cdc_json_number(out, crc32c(0, out->data + start, out->len - start));
    if (local == NULL || local->generation == 0) return;
    buf_add_byte(out, '+');
    cdc_cursor_format(local, out);
}

bool stream_cursor_parse(struct bytes text, char *name_out, struct stream_cursor *out,
                         struct cdc_cursor *local_out)
{
    const struct bytes own = fields_cut(&text, '+');
    struct parser p = {.rest = own, .ok = true};
    char name[CDC_NAME_MAX + 1] = "";
    if (take(&p, STREAM_VERSION) != STREAM_VERSION) return false;
    out->of_cluster = take(&p, 1) != 0;
    for (uint64_t i = 0, len = take(&p, CDC_NAME_MAX); i < len; i++) {
        name[i] = (char)take(&p, UINT8_MAX);
        p.ok &= (uint8_t)name[i] > ' ';
    }
    out->count = (uint32_t)take(&p, STREAM_GROUPS_MAX);
    for (struct stream_place *place = out->places; place < out->places + out->count; place++) {
        place->group = (uint32_t)take(&p, UINT32_MAX);
        place->node = (uint32_t)take(&p, UINT32_MAX);
        place->tick = take(&p, INT64_MAX);
    }
    uint32_t crc = crc32c(0, own.data, own.len - p.rest.len);
    if (take(&p, UINT32_MAX) != crc || !p.ok || p.rest.len > 0 || name[0] == 0) return false;
    if (name_out != NULL) memcpy(name_out, name, sizeof name);
    local_out->generation = 0;
    return text.len == 0 || cdc_cursor_parse(text, local_out);
}

struct stream_place *stream_cursor_find(struct stream_cursor *c, uint32_t group)
{
    for (struct stream_place *p = c->places; p < c->places + c->count; p++)
        if (p->group == group) return p;
    return NULL;
}

struct stream_place *stream_cursor_add(struct stream_cursor *c, uint32_t group)
{
    struct stream_place *p = stream_cursor_find(c, group);
    if (p != NULL || c->count == STREAM_GROUPS_MAX) return p;
    c->places[c->count] = (struct stream_place){.group = group};
    return &c->places[c->count++];
}

struct stream_place *stream_cursor_in_snapshot(struct stream_cursor *c)
{
    for (struct stream_place *p = c->places; p < c->places + c->count; p++)
        if (p->node != 0) return p;
    return NULL;
}
