/* A small hash with field TTLs stays packed, and has the flag RECORD_TIMED:
 *
 *     earliest time | field | value | time | field | value | time | …
 *
 * A time is an entry of 8 raw bytes, -1 for none, so that it changes in place and the earliest is
 * at a fixed offset. When the last TTL is removed, the hash returns to plain pairs of field and
 * value. */
#include "shard/types/hash_priv.h"
#include "shard/types/packed_priv.h"

#define TIME_ENTRY_BYTES 10u
/* The offset of an expiry time in its listpack entry, after the one-byte head. */
#define TIME_AT 1u

/* A time's highest byte is 0 or 0xff, which is no digit, so the listpack never encodes these 8
 * bytes as an integer. */
void hash_timed_item(const int64_t *time_ms, struct lp_item *out)
{
    lp_item_text(bytes_view(time_ms, sizeof *time_ms), out);
    assert(out->size == TIME_ENTRY_BYTES);
}

int64_t hash_timed_read(const uint8_t *entry)
{
    int64_t time_ms;
    memcpy(&time_ms, entry + TIME_AT, sizeof time_ms);
    return time_ms;
}

static void write_time(const uint8_t *entry, int64_t time_ms)
{
    memcpy((uint8_t *)(uintptr_t)entry + TIME_AT, &time_ms, sizeof time_ms);
}

int64_t record__packed_due_ms(const struct record *r)
{
    return hash_timed_read(lp_begin(record_blob(r)));
}

bool hash_timed_try_begin(struct record **r)
{
    const int64_t none = -1;
    struct lp_item time;
    struct bytes old = record_blob(*r);
    uint32_t fields = lp_count(old) / 2;
    struct record *fresh = packed_try_remake(
        *r, ENC_LISTPACK, (uint32_t)(lp_end(old) - old.data) + (fields + 1) * TIME_ENTRY_BYTES);
    if (fresh == NULL) return false;
    hash_timed_item(&none, &time);
    lp_set_count(packed_bytes(fresh), 1 + 3 * fields);
    uint8_t *to = lp_write(packed_bytes(fresh) + LP_HEAD_BYTES, &time);
    for (const uint8_t *p = lp_begin(old), *next; p < lp_end(old); p = next) {
        next = lp_next(lp_next(p));
        to = lp_write(mempcpy(to, p, (size_t)(next - p)), &time);
    }
    fresh->flags |= RECORD_TIMED;
    record_free(*r);
    *r = fresh;
    return true;
}

/* Removes the times in place. Their space becomes padding, which the next change frees. */
static void strip_times(struct record *r)
{
    struct bytes blob = record_blob(r);
    const uint8_t *end = lp_end(blob);
    uint8_t *to = packed_bytes(r) + LP_HEAD_BYTES;
    for (const uint8_t *p = hash_packed_first(r), *time; p < end; p = time + TIME_ENTRY_BYTES) {
        time = lp_next(lp_next(p));
        memmove(to, p, (size_t)(time - p));
        to += time - p;
    }
    memset(to, LP_PAD, (size_t)(end - to));
    lp_set_count(packed_bytes(r), lp_count(blob) / 3 * 2);
    r->flags &= (uint8_t)~RECORD_TIMED;
}

void hash_timed_note_due(struct record *r)
{
    int64_t earliest = -1;
    for (const uint8_t *p = hash_packed_first(r), *end = lp_end(record_blob(r)); p < end;
         p = lp_next(p)) {
        p = lp_next(lp_next(p));
        int64_t time_ms = hash_timed_read(p);
        if (time_ms != -1 && (earliest == -1 || time_ms < earliest)) earliest = time_ms;
    }
    if (earliest == -1)
        strip_times(r);
    else
        write_time(lp_begin(record_blob(r)), earliest);
}

const uint8_t *hash_timed_find(const struct record *r, const struct lp_item *field)
{
    for (const uint8_t *p = hash_packed_first(r), *end = lp_end(record_blob(r)); p < end;
         p = lp_next(lp_next(p)) + TIME_ENTRY_BYTES)
        if (lp_matches(p, field)) return p;
    return NULL;
}

void hash_timed_set(struct record *r, const uint8_t *field, int64_t time_ms)
{
    write_time(lp_next(lp_next(field)), time_ms);
    hash_timed_note_due(r);
}

static bool comes_before(const uint8_t *a, int64_t a_ms, const uint8_t *b, int64_t b_ms)
{
    char tmp_a[NUM_I64_TEXT_MAX], tmp_b[NUM_I64_TEXT_MAX];
    return a_ms != b_ms ? a_ms < b_ms : bytes_compare(lp_text(a, tmp_a), lp_text(b, tmp_b)) < 0;
}

const uint8_t *hash_timed_next(const struct record *r, const uint8_t *after, int64_t *time_ms_out)
{
    const uint8_t *best = NULL;
    int64_t after_ms = after != NULL ? hash_timed_read(lp_next(lp_next(after))) : 0, best_ms = 0;
    for (const uint8_t *p = hash_packed_first(r), *end = lp_end(record_blob(r)), *time; p < end;
         p = time + TIME_ENTRY_BYTES) {
        time = lp_next(lp_next(p));
        int64_t ms = hash_timed_read(time);
        if (ms == -1 || (after != NULL && !comes_before(after, after_ms, p, ms))) continue;
        if (best != NULL && !comes_before(p, ms, best, best_ms)) continue;
        best = p;
        best_ms = ms;
    }
    *time_ms_out = best_ms;
    return best;
}

uint64_t hash_timed_count(const struct record *r)
{
    uint64_t count = 0;
    for (const uint8_t *p = hash_packed_first(r), *end = lp_end(record_blob(r)); p < end;
         p = lp_next(p)) {
        p = lp_next(lp_next(p));
        count += hash_timed_read(p) != -1;
    }
    return count;
}

uint64_t hash_timed_drop_due(struct record *r, int64_t now_ms, uint64_t max)
{
    uint64_t dropped = 0;
    for (int64_t time_ms; dropped < max; dropped++) {
        uint8_t *p = (uint8_t *)(uintptr_t)hash_timed_next(r, NULL, &time_ms);
        if (p == NULL || time_ms > now_ms) break;
        const uint8_t *next = lp_next(lp_next(lp_next(p))), *end = lp_end(record_blob(r));
        memmove(p, next, (size_t)(end - next));
        memset(p + (end - next), LP_PAD, (size_t)(next - p));
        lp_set_count(packed_bytes(r), lp_count(record_blob(r)) - 3);
    }
    hash_timed_note_due(r);
    return dropped;
}
