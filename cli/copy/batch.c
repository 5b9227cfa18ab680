/* cli/copy/batch.c: see batch.h. A unit is a transaction of one group, or its part of one across nodes. */
#include "cli/copy/batch.h"

#include "cli/backup/store.h"
#include "shard/base/xxh3.h"

/* Counts by hash. A collision can only make a transaction wait for an unrelated one, since the ids of
 * the few transactions under way do not collide in 64 bits. */
struct counts {
    struct count {
        uint64_t hash, n;
    } *all;
    size_t mask;
};

static uint64_t *count_of(const struct counts *c, const struct standby_event *e)
{
    uint64_t hash = xxh3(event_key(e)) | 1;
    size_t i = hash >> 1 & c->mask;
    while (c->all[i].hash != 0 && c->all[i].hash != hash)
        i = (i + 1) & c->mask;
    c->all[i].hash = hash;
    return &c->all[i].n;
}

static struct standby_event *next_of(struct standby_event *e)
{
    return (void *)((uint8_t *)e + event_size(e));
}

static bool is_wide(const struct standby_event *e)
{
    return e->kind == EVENT_DATABASES || e->kind == EVENT_RENAME;
}

struct split {
    struct counts
        parts;          /* How many parts of each transaction are ready, or 0 once one must wait. */
    struct counts keys; /* The last pass in which a key had a write that must wait. */
    uint64_t pass;
    struct standby_event *wall, *end;
};

static bool must_wait(const struct split *s, const struct standby_event *e, bool any_waits)
{
    if (e->kind == EVENT_PART) return *count_of(&s->parts, e) < e->count;
    return is_wide(e) ? any_waits : *count_of(&s->keys, e) == s->pass;
}

/* Sorts the units before the wall. Returns false if it has found another transaction that must wait,
 * of which it may have taken an earlier part. */
static bool sort_units(struct split *s, struct standby_event *first, struct buf *ready,
                       struct buf *waiting)
{
    bool is_final = true, all_wait = false;
    ready->len = waiting->len = 0;
    s->pass++;
    for (struct standby_event *unit = first, *end; unit < s->wall; unit = end) {
        bool waits = all_wait;
        for (end = unit; end == unit || (end < s->wall && !end->begins); end = next_of(end))
            waits |= must_wait(s, end, waiting->len > 0);
        buf_add(waits ? waiting : ready, unit, (size_t)((uint8_t *)end - (uint8_t *)unit));
        for (struct standby_event *e = unit; waits && e < end; e = next_of(e)) {
            uint64_t *n = count_of(e->kind == EVENT_PART ? &s->parts : &s->keys, e);
            is_final &= e->kind != EVENT_PART || *n < e->count;
            *n = e->kind == EVENT_PART ? 0 : s->pass;
            all_wait |= is_wide(e);
        }
    }
    return is_final;
}

static bool is_among(const struct buf *groups, uint32_t group)
{
    EACH_IN (const uint32_t, g, groups) {
        if (*g == group) return true;
    }
    return false;
}

/* Each group reports a flush of the cluster for its own slots. The batch gets it once, after the
 * earlier writes of all groups and before their later ones. This leaves in `ready` what must follow
 * the first flush. */
static bool join_flush(struct buf *ready, struct buf *batch)
{
    struct buf later = {.tag = MEM_CONN}, groups = {.tag = MEM_CONN};
    const struct standby_event *flush = NULL;
    struct slot_set covered = {{0}}, slots;
    bool ok = true, is_joined = false;
    EACH_EVENT (e, ready) {
        if (is_joined || is_among(&groups, e->group)) {
            buf_add(&later, e, event_size(e));
        } else if (e->kind == EVENT_DATABASES && e->key_bytes == sizeof slots) {
            ok &= flush == NULL ||
                  (flush->db == e->db && bytes_equal(event_body(flush), event_body(e)));
            flush = e;
            memcpy(&slots, event_key(e).data, sizeof slots);
            slot_set_unite(&covered, &slots);
            buf_add(&groups, &e->group, sizeof e->group);
            is_joined = slot_set_count(&covered) == SLOT_COUNT;
            if (is_joined) buf_add(batch, e, event_size(e));
        } else if (e->kind != EVENT_PART) {
            buf_add(batch, e, event_size(e));
        }
    }
    ok &= flush == NULL || is_joined;
    buf_free(ready);
    buf_free(&groups);
    *ready = later;
    return ok;
}

bool batch_take(struct buf *held, struct buf *batch)
{
    struct buf ready = {.tag = MEM_CONN}, waiting = {.tag = MEM_CONN};
    struct standby_event *first = (void *)held->data;
    size_t room = 2;
    bool ok = true;
    if (held->len == 0) return true;
    struct split s = {.wall = first, .end = (void *)(held->data + held->len)};
    for (size_t count = 1; s.wall < s.end && !event_stands_alone(s.wall); s.wall = next_of(s.wall))
        if (2 * count++ >= room) room *= 2;
    s.parts = (struct counts){mem_zalloc(MEM_CONN, 2 * room * sizeof(struct count)), room - 1};
    s.keys = (struct counts){s.parts.all + room, room - 1};
    for (struct standby_event *e = first; e < s.wall; e = next_of(e))
        if (e->kind == EVENT_PART) ++*count_of(&s.parts, e);
    while (!sort_units(&s, first, &ready, &waiting))
        continue;
    if (s.wall < s.end) buf_add(&waiting, s.wall, (size_t)((uint8_t *)s.end - (uint8_t *)s.wall));
    mem_free(MEM_CONN, s.parts.all, 2 * room * sizeof(struct count));
    buf_free(held);
    *held = waiting;
    while (ok && ready.len > 0)
        ok = join_flush(&ready, batch);
    buf_free(&ready);
    return ok;
}
