/* node/data/cdc/intervals.c: finds the changes between two ticks (position markers; see ticker.h), on
 * the reader thread. There is no index of ticks. Instead a hidden CDC slot, the base, stays just
 * before the oldest tick that is needed, and advances by reading the WAL. Scans start at the
 * base and stay open, so a consumer that keeps going reads the WAL only once.
 *
 * A member's WAL is not a faithful history while it copies hash slots from its primary, nor
 * where it has ticks that a failover discarded. Such intervals are refused, and the coordinator
 * asks another member. */
#include "node/data/cdc/intervals.h"

#include "node/data/cdc/fold.h"
#include "node/data/cdc/slots.h"
#include "node/data/cdc/ticker.h"
#include "node/operator/config/config.h"
#include "shard/base/minmax.h"

#define SCANS 16u
#define SLICE_TRANSACTIONS 16384u
#define KEEP_BYTES (4u << 20)
#define FOLDED_BYTES_MIN                                                                           \
    (256u << 10) /* A smaller transaction is not to blame for a large interval. */

struct scan {
    struct cdc_feed *feed; /* NULL if the scan is not in use. */
    uint64_t from;         /* The last tick (position marker) that the scan has passed, or 0. */
    bool has_end;          /* `interval` has been read up to the tick that ends it. */
    bool is_whole;         /* `interval` has all its changes; none was skipped. */
    bool is_copy;
    uint64_t used_ms;
    struct interval interval;
};
static struct scan scans[SCANS], base;

static void close_scan(struct scan *s)
{
    if (s->feed != NULL) cdc_feed_close(s->feed);
    buf_free(&s->interval.transactions);
    s->feed = NULL;
}

void intervals_close(uint64_t idle_since_ms)
{
    for (struct scan *s = scans; s < scans + SCANS; s++)
        if (s->feed != NULL && s->used_ms < idle_since_ms) close_scan(s);
    if (idle_since_ms == UINT64_MAX) close_scan(&base);
}

void intervals_forget(struct interval *v)
{
    close_scan(container_of(v, struct scan, interval));
}

static enum rc open_at_base(const struct cdc_log *log, struct scan *s)
{
    static struct cdc_cursor at; /* Static, because it is too large for the stack. */
    close_scan(s);
    *s = (struct scan){.interval.transactions.tag = MEM_JOURNAL};
    return cdc_slot_cursor(CDC_BASE_SLOT, &at) == NULL ? cdc_feed_open(log, &at, &s->feed)
                                                       : RC_NOTFOUND;
}

static bool take_hash_slots(struct bytes ranges, uint64_t *out)
{
    uint16_t range[2];
    memset(out, 0, SLOT_COUNT / 8);
    for (size_t at = 0; at + sizeof range <= ranges.len; at += sizeof range) {
        memcpy(range, ranges.data + at, sizeof range);
        for (uint32_t slot = range[0]; slot <= range[1] && slot < SLOT_COUNT; slot++)
            out[slot / 64] |= UINT64_C(1) << slot % 64;
    }
    return true;
}

bool intervals_tick_of(const struct buf *changes, struct cdc_tick *out, uint64_t *owned_out)
{
    for (size_t i = 0; i < changes->len; i += cdc_change_at(changes, i)->size) {
        const uint8_t *at = cdc_change_at(changes, i)->words;
        if (cdc_change_at(changes, i)->scope != CHANGE_TICK) continue;
        (void)cdc_next_word(&at);
        memcpy(out, cdc_next_word(&at).data, sizeof *out);
        return owned_out == NULL || take_hash_slots(cdc_next_word(&at), owned_out);
    }
    return false;
}

/* Folds the interval's largest transaction if it is larger than `next`, and otherwise that. Returns false
 * if this gains nothing. */
static bool fold_largest(struct buf *transactions, struct buf *next)
{
    size_t len, most = 0, most_at = 0;
    for (size_t at = 0; at < transactions->len; at += sizeof len + len) {
        memcpy(&len, transactions->data + at, sizeof len);
        if (len <= most) continue;
        most = len;
        most_at = at;
    }
    if (max_u64(most, next->len) < FOLDED_BYTES_MIN) return false;
    if (most <= next->len) {
        len = next->len;
        next->len = cdc_fold(next->data, len, FOLD_NO_MEMORY);
        return next->len < len;
    }
    uint8_t *changes = transactions->data + most_at + sizeof len;
    len = cdc_fold(changes, most, FOLD_NO_MEMORY);
    memcpy(changes - sizeof len, &len, sizeof len);
    memmove(changes + len, changes + most, transactions->len - most_at - sizeof len - most);
    transactions->len -= most - len;
    return len < most;
}

/* Reads the WAL up to the next tick (position marker). Returns RC_CLOSED if the budget runs out
 * first. */
static enum rc read_interval(struct scan *s, bool keeps, uint32_t *budget)
{
    struct interval *v = &s->interval;
    for (struct buf *changes; !s->has_end; --*budget) {
        enum rc rc = *budget == 0 ? RC_CLOSED : cdc_feed_next(s->feed, &changes);
        if (rc == RC_AGAIN || rc == RC_CLOSED) cdc_feed_rest(s->feed);
        if (rc != RC_OK) return rc;
        s->has_end = intervals_tick_of(changes, &v->end, s != &base ? v->owned : NULL);
        /* A tick that shares its transaction with changes is not a valid stream position. */
        s->is_copy |= s->has_end && cdc_change_at(changes, 0)->size != changes->len;
        if (s->has_end || changes->len == 0) continue;
        for (size_t i = 0; i < changes->len; i += cdc_change_at(changes, i)->size)
            s->is_copy |= cdc_change_at(changes, i)->scope == CHANGE_COPYING;
        s->is_whole &= keeps && !s->is_copy;
        if (!s->is_whole) continue;
        while (!cdc_try_room(&v->transactions, sizeof changes->len + changes->len, 1))
            if (!fold_largest(&v->transactions, changes)) return RC_NOMEM;
        buf_add(&v->transactions, &changes->len, sizeof changes->len);
        buf_add_bytes(&v->transactions, buf_bytes(changes));
    }
    cdc_feed_rest(s->feed);
    return RC_OK;
}

static bool has_survived(const struct cdc_tick *t)
{
    cdc_group_lock();
    bool survived = cdc_group_has_survived(t);
    cdc_group_unlock();
    return survived;
}

/* Starts the next interval between ticks. A tick that a failover discarded is not a valid stream
 * position, and makes the interval after it unusable. */
static void pass_tick(struct scan *s, bool survived)
{
    assert(s->has_end); /* Otherwise the changes up to the tick would be dropped unread. */
    if (survived) s->from = s->interval.end.time;
    s->has_end = false;
    s->is_whole = true;
    s->is_copy = !survived;
    s->interval.transactions.len = 0;
    buf_shrink(&s->interval.transactions, KEEP_BYTES);
}

static struct scan *nearest_scan(const struct cdc_log *log, uint64_t from, enum rc *rc_out)
{
    struct scan *best = NULL, *oldest = scans;
    for (struct scan *s = scans; s < scans + SCANS; s++) {
        if (oldest->feed != NULL && (s->feed == NULL || s->used_ms < oldest->used_ms)) oldest = s;
        bool fits =
            s->feed != NULL && (s->from < from || (s->from == from && (s->is_whole || s->is_copy)));
        if (fits && (best == NULL || s->from > best->from)) best = s;
    }
    if (best == NULL) *rc_out = open_at_base(log, best = oldest);
    best->used_ms = clock_mono_ns(&clock_real) / 1000000;
    return best;
}

enum rc intervals_find(const struct cdc_log *log, uint64_t from, struct interval **out)
{
    enum rc rc = RC_OK;
    uint32_t budget = SLICE_TRANSACTIONS;
    struct scan *s = nearest_scan(log, from, &rc);
    while (rc == RC_OK && (rc = read_interval(s, s->from == from, &budget)) == RC_OK) {
        const struct cdc_tick *end = &s->interval.end;
        bool survived = has_survived(end);
        if (s->from == from || (survived && end->time > from)) {
            s->interval.generation = cdc_feed_cursor(s->feed)->generation;
            *out = &s->interval;
            return s->from == from && survived && s->is_whole && !s->is_copy &&
                           end->previous == from
                       ? RC_OK
                       : RC_NOTFOUND;
        }
        pass_tick(s, survived);
    }
    if (rc != RC_AGAIN && rc != RC_CLOSED) close_scan(s);
    return rc;
}

bool intervals_hold(const struct cdc_log *log, bool *stands_out, uint64_t *lag_bytes_out)
{
    static struct cdc_cursor at;
    uint32_t budget = SLICE_TRANSACTIONS;
    cdc_group_lock();
    uint64_t oldest = config.cluster_enabled ? ticker_oldest_needed() : UINT64_MAX;
    bool knows_slots = ticker_knows_slots();
    cdc_group_unlock();
    *stands_out = false;
    *lag_bytes_out = 0;
    if (oldest == UINT64_MAX && !knows_slots) return false;
    enum rc rc = oldest == UINT64_MAX ? RC_NOTFOUND
                 : base.feed != NULL  ? RC_OK
                                      : open_at_base(log, &base);
    while (rc == RC_OK && (rc = read_interval(&base, false, &budget)) == RC_OK &&
           base.interval.end.time < oldest) {
        (void)cdc_slot_advance(log, CDC_BASE_SLOT, cdc_feed_cursor(base.feed));
        pass_tick(&base, true);
    }
    if (rc == RC_OK || rc == RC_AGAIN || rc == RC_CLOSED) {
        *stands_out = rc == RC_OK;
        if (cdc_slot_cursor(CDC_BASE_SLOT, &at) == NULL && cdc_lag(log, &at, lag_bytes_out))
            return rc == RC_CLOSED;
    }
    close_scan(&base);
    /* These errors may be temporary, as when no file descriptor is free. So the WAL stays retained,
     * up to cdc-max-lag. */
    if ((rc == RC_IO || rc == RC_NOMEM) && cdc_slot_cursor(CDC_BASE_SLOT, &at) == NULL &&
        cdc_lag(log, &at, lag_bytes_out) && *lag_bytes_out <= cdc_max_lag_bytes)
        return false;
    *lag_bytes_out = 0;
    (void)cdc_slot_drop(log, CDC_BASE_SLOT);
    cdc_origin(log, false, &at);
    if (oldest != UINT64_MAX) (void)cdc_slot_create(log, CDC_BASE_SLOT, &at);
    return false;
}
