/* node/data/cdc/ticker.c: writes and confirms ticks (position markers in the WAL), on worker 0 (see
 * ticker.h). A tick is written with all shards paused and no transaction in flight, so every change
 * is entirely before or after it. A tap on each shard notes writes, so that an idle group writes no
 * ticks. */
#include "node/data/cdc/ticker.h"

#include "engines/engines.h"
#include "node/cluster/member/cluster.h"
#include "node/data/cdc/cursor.h"
#include "node/data/persistence/notes.h"
#include "node/data/replication/group/flow.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/steady.h"
#include "shard/exec/tap.h"

#define TICK_MS 20u
#define CONFIRM_MS 1u
#define SAVE_MS 1000u

static struct watcher {
    _Alignas(64) struct shard_tap tap;
    atomic_bool written;
    /* This shard's tap has seen a tick (a position marker), so `written` covers all writes since
     * the last one. */
    atomic_bool has_tick;
} watchers[SHARDS_MAX];

static struct {
    /* cdc_group_lock() guards these fields. A ticket is the sequence number of a tick (a position
     * marker) among those that this process has written. */
    uint64_t term; /* A random ID of this tenure as primary, or 0 before its first tick. */
    uint64_t made, confirmed, lost, confirmed_time;
    /* The oldest tick that the CDC slots needed as of the last confirmed tick. */
    uint64_t confirmed_oldest;
    uint64_t written_time;       /* Time of the last tick that had writes before it. */
    uint64_t calm_from, calm_to; /* The last long idle period between two ticks with writes. */
    /* The last tick at the time when this node last finished copying data from its primary. The
     * node's WAL lacks the changes from that tick to the next. */
    uint64_t copied_tick;
    bool changed, urgent;
    bool proves_office; /* The next tick answers a cursor that is ahead of the last one. */
    /* After a slot migration: the source group, and how many of the next ticks record that they
     * follow its tick `after_time`. */
    uint32_t after_group, after_ticks;
    uint64_t after_time;
    /* Worker 0 uses these fields. */
    struct timer timer;
    bool asked, tapped;
    uint64_t office, made_ms, saved_ms, map_version, copies;
    struct {
        uint64_t ticket, time, oldest, ends[SHARDS_MAX];
    } awaited, newest;
    atomic_bool news, active;
} ticker;

/* ---- Functions that other threads call. */

bool ticker_leads(void)
{
    return flow_office() != 0;
}

bool ticker_knows_slots(void)
{
    return !config.cluster_enabled || ticker_leads() || flow_is_following();
}

uint64_t ticker_note_change(bool urgent)
{
    ticker.changed = true;
    ticker.urgent |= urgent;
    if (!atomic_exchange(&ticker.news, true)) reactor_wake(&node.workers[0]->shard.reactor);
    return ticker.made + 1;
}

uint64_t ticker_note_arrival(uint32_t group, uint64_t time, bool begins_slot)
{
    ticker.after_group = group;
    ticker.after_time = time;
    /* A new CDC slot starts after its first tick, so its consumer would miss that tick. Record the
     * migration in two ticks. */
    ticker.after_ticks = begins_slot ? 2 : 1;
    return ticker_note_change(true) + ticker.after_ticks - 1;
}

uint64_t ticker_prove_office(void)
{
    ticker.proves_office = true;
    return ticker_note_change(true);
}

static bool is_written(void)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (atomic_load_explicit(&watchers[i].written, memory_order_relaxed)) return true;
    return false;
}

uint64_t ticker_ticket_for_writes(void)
{
    return ticker.made + (ticker.term == 0 || is_written());
}

enum ticket ticker_look(uint64_t ticket)
{
    return ticket <= ticker.lost        ? TICKET_LOST
           : ticket <= ticker.confirmed ? TICKET_CONFIRMED
                                        : TICKET_WAITS;
}

uint64_t ticker_confirmed(void)
{
    return ticker.confirmed_time;
}

uint64_t ticker_oldest_needed(void)
{
    uint64_t oldest = cdc_group_oldest();
    return oldest != UINT64_MAX && ticker_leads() && ticker.confirmed_oldest < oldest
               ? ticker.confirmed_oldest
               : oldest;
}

uint64_t ticker_lag_ms(uint64_t acked)
{
    uint64_t now_us = (uint64_t)steady_stamp_now();
    acked = cdc_group_skip_quiet(acked);
    uint64_t since = acked >= ticker.calm_from && acked < ticker.calm_to ? ticker.calm_to : acked;
    return acked == 0 || acked >= ticker.written_time ? 0
           : now_us > since                           ? (now_us - since) / 1000 + 1
                                                      : 1;
}

uint32_t cdc_vitals_flags(const struct topo_id *me)
{
    uint32_t flags = 0;
    if (cdc_group.any_count == 0) return 0;
    cdc_group_lock();
    EACH_GROUP_SLOT (s) {
        if (s->broken) continue;
        flags |= VITALS_HAS_FEEDS;
        if (s->snapshot_node == stream_number(me)) flags |= VITALS_HOLDS_SNAPSHOT;
        if (s->acked == 0) continue;
        if (ticker_lag_ms(s->acked) > 0) flags |= VITALS_UNREAD;
        if (s->of_cluster && s->acked < cdc_group.arrival) flags |= VITALS_UNREAD_ARRIVAL;
        if (cdc_group_skip_quiet(s->acked) <= ticker.copied_tick || !ticker.active ||
            !ticker_knows_slots())
            flags |= VITALS_LACKS_UNREAD;
    }
    if (ticker_leads() && flags != 0 && (ticker.term == 0 || is_written())) flags |= VITALS_UNREAD;
    cdc_group_unlock();
    return flags;
}

/* ---- Writing one tick. */

static void on_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    struct watcher *w = container_of(t, struct watcher, tap);
    (void)joined, (void)args, (void)argc;
    /* A standby also reads definitions and notes, which concern all slots. */
    if (head->engine == 0 ? head->opcode != OP_TX : head->slot == JOURNAL_SLOT_ALL)
        atomic_store_explicit(&w->written, true, memory_order_relaxed);
    if (head->engine != ENGINE_ID(cdc) || head->opcode != CDC_TICK) return;
    w->written = false;
    w->has_tick = true;
}

static void tap_shards(bool on)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        watchers[i].tap.record = on_record;
        watchers[i].written = false;
        if (on != ticker.tapped) watchers[i].has_tick = false;
        if (on != ticker.tapped)
            (on ? shard_tap_add : shard_tap_remove)(&node.workers[i]->shard, &watchers[i].tap);
    }
    ticker.tapped = on;
}

/* A replica also taps its shards for writes, so that it knows at its promotion whether anything has
 * changed since the last tick. */
static void tap_replica(struct worker *w)
{
    ticker.asked = false;
    if (!barrier_begin(w)) return;
    tap_shards(cdc_group.any_count > 0);
    barrier_end();
}

/* A recovery may have lost ticks that consumers have seen, with their changes. No quiet stretch may
 * span those, or their cursors would be taken for valid. The same holds for a cursor that is ahead
 * of the last tick. */
static bool is_quiet(void)
{
    bool quiet =
        ticker.tapped && !is_written() && ticker.after_time == 0 && !ticker.proves_office &&
        (ticker.term != 0 || (cdc_group.last.time > ticker.copied_tick && !flow_was_recovered()));

    for (uint32_t i = 0; i < node.shards; i++)
        quiet &= watchers[i].has_tick;
    return quiet;
}

/* Records in the group's CDC state that this tick had no writes before it, or that hash slots
 * arrived at it. Either way the state has changed, so the tick logs it. */
static void move_marks(bool quiet)
{
    if (quiet) cdc_group_note_quiet();
    if (cdc_group.last.after_time != 0) cdc_group.arrival = cdc_group.last.time;
    ticker.changed |= quiet || cdc_group.last.after_time != 0;
}

static void add_hash_slots(const struct worker *w, struct buf *out)
{
    const struct slotmap_group *g = &w->map->groups[w->map->nodes[w->map_me].group];
    for (uint32_t i = 0; i < g->ranges_count; i++) {
        const uint16_t range[] = {w->map->ranges[g->first_range + i].first,
                                  w->map->ranges[g->first_range + i].last};
        buf_add(out, range, sizeof range);
    }
}

static void begin_slot(const struct worker *w, struct group_slot *s, uint64_t time)
{
    s->born = s->acked = time;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        s->owned[slot / 64] |= (uint64_t)(w->map->group_of[slot] == w->map->nodes[w->map_me].group)
                               << slot % 64;
}

/* Advances the group's state to a new tick and returns it. The caller holds cdc_group_lock(). */
static struct cdc_tick next_tick(const struct worker *w, struct buf *state)
{
    uint64_t now_us = (uint64_t)steady_stamp_now(), last = cdc_group.last.time;
    bool quiet = is_quiet();
    if (ticker.term == 0 || is_written()) {
        uint64_t time = now_us > last ? now_us : last + 1;
        if (ticker.term != 0 && time > ticker.written_time + SAVE_MS * UINT64_C(1000)) {
            ticker.calm_from = ticker.written_time;
            ticker.calm_to = time;
        }
        ticker.written_time = time;
    }
    if (ticker.term == 0) {
        rng_secret(&ticker.term, sizeof ticker.term);
        ticker.term |= 1;
        cdc_group_end_term();
        ticker.changed = true;
    }
    cdc_group.last = (struct cdc_tick){.time = now_us > last ? now_us : last + 1,
                                       .previous = last,
                                       .term = ticker.term,
                                       .after_time = ticker.after_time,
                                       .after_group = ticker.after_group};
    move_marks(quiet);
    EACH_GROUP_SLOT (s) {
        if (s->born == 0) begin_slot(w, s, cdc_group.last.time);
    }
    if (ticker.changed) cdc_group_encode(state);
    if (ticker.changed) ticker.newest.oldest = cdc_group_oldest();
    ticker.changed = ticker.proves_office = false;
    ticker.urgent = ticker.after_ticks > 0 && --ticker.after_ticks > 0;
    if (!ticker.urgent) ticker.after_time = ticker.after_group = 0;
    ticker.newest.ticket = ++ticker.made;
    ticker.newest.time = cdc_group.last.time;
    tap_shards(cdc_group.slots_count > 0);
    return cdc_group.last;
}

static void make_tick(struct worker *w)
{
    struct buf ranges = {.tag = MEM_CLUSTER}, state = {.tag = MEM_CLUSTER};
    uint64_t txid = node.shards > 1 ? node_txid(w) : 0;
    cdc_group_lock();
    const struct cdc_tick tick = next_tick(w, &state);
    cdc_group_unlock();
    add_hash_slots(w, &ranges);
    const struct bytes args[] = {bytes_view(&tick, sizeof tick), buf_bytes(&ranges),
                                 buf_bytes(&state)};
    worker_runs_for_nobody(w);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct shard *s = &node.workers[i]->shard;
        assert(worker_is_held(
            node.workers[i])); /* A running shard could log a change on either side of the tick. */
        shard_tx_begin(s, txid, txid != 0 ? shards_all() : 0);
        cdc_log_record(s, &(struct engine_record){.kind = CDC_TICK,
                                                  .slot = ENGINE_SLOT_ALL,
                                                  .args = args,
                                                  .argc = i == 0 ? COUNT_OF(args) : 0});
        shard_tx_end(s);
    }
    flow_ends(ticker.newest.ends);
    ticker.made_ms = reactor_mono_ms(&w->shard.reactor);
    if (state.len > 0) ticker.saved_ms = ticker.made_ms;
    buf_free(&ranges);
    buf_free(&state);
}

static bool may_tick(const struct worker *w)
{
    return flow_may_write(w) && !w->map->unconfirmed &&
           w->map->nodes[w->map_me].group != SLOTMAP_NONE && node.shared.refusing == 0 &&
           w->stage == WORKER_RUNS && flow_office() == ticker.office;
}

static void tick_now(struct worker *w)
{
    ticker.asked = false;
    ticker.news = true;
    if (!may_tick(w) || !barrier_begin(w)) return;
    make_tick(w);
    barrier_end();
    for (uint32_t i = 1; i < node.shards; i++)
        reactor_wake(&node.workers[i]->shard.reactor);
}

/* ---- Deciding when to write a tick. */

/* Resets the ticker when this node's role changes. On a deposed primary, the ticks that callers
 * still wait for are reported as TICKET_LOST. The caller holds cdc_group_lock(). */
static void follow_office(void)
{
    uint64_t office = flow_office();
    if (office == ticker.office) return;
    if (ticker.office != 0) {
        /* Callers may hold tickets for up to two ticks that were not written yet. Mark those as
         * lost too. */
        ticker.confirmed = ticker.lost = ticker.made += 2;
        ticker.after_time = ticker.after_group = ticker.after_ticks = 0;
        ticker.proves_office = false;
    }
    ticker.office = office;
    ticker.term = ticker.confirmed_time = ticker.awaited.ticket = ticker.newest.ticket = 0;
    ticker.confirmed_oldest = ticker.written_time = 0;
}

/* Requests a tick (a position marker) as soon as there is a new replica, even in an idle group, so
 * that the replica's WAL can continue the change stream. */
static void follow_members(const struct worker *w)
{
    bool copying;
    uint64_t copies = flow_copies(&copying);
    if (copying || copies != ticker.copies) ticker.copied_tick = cdc_group.last.time;
    if (!copying && copies != ticker.copies)
        note_set(NOTE_COPIED_TICK, (int64_t)ticker.copied_tick);
    if (!copying) ticker.copies = copies;
    if (ticker.copied_tick == 0) ticker.copied_tick = (uint64_t)note_get(NOTE_COPIED_TICK);
    if (ticker.map_version != w->map->version && ticker.office != 0 && cdc_group.slots_count > 0)
        ticker.urgent = true;
    ticker.map_version = w->map->version;
}

static void confirm(void)
{
    while (ticker.newest.ticket > ticker.confirmed) {
        if (ticker.awaited.ticket <= ticker.confirmed) ticker.awaited = ticker.newest;
        if (!flow_is_committed(ticker.awaited.ends)) return;
        assert(ticker.lost < ticker.awaited.ticket && ticker.awaited.ticket <= ticker.made);
        ticker.confirmed = ticker.awaited.ticket;
        ticker.confirmed_time = ticker.awaited.time;
        ticker.confirmed_oldest = ticker.awaited.oldest;
    }
}

static void on_timer(struct timer *t)
{
    (void)t;
    ticker.news = true;
}

bool ticker_has_news(const struct worker *w)
{
    return w->index == 0 && atomic_load_explicit(&ticker.news, memory_order_relaxed);
}

/* True if the slot map has changed or this node has begun a new copy from its primary. Such changes
 * cannot wait for the timer, because a failover may follow as soon as a new replica is in sync. */
static bool members_have_changed(const struct worker *w)
{
    bool copying;
    return w->map != NULL &&
           (w->map->version != ticker.map_version || flow_copies(&copying) != ticker.copies);
}

void ticker_pass(struct worker *w)
{
    if (w->index != 0 || likely(!ticker.news && (ticker.active || cdc_group.any_count == 0) &&
                                !members_have_changed(w)))
        return;
    uint64_t now_ms = reactor_mono_ms(&w->shard.reactor);
    ticker.news = false;
    if (node_loading() || w->map == NULL) return;
    cdc_group_lock();
    follow_office();
    follow_members(w);
    confirm();
    bool has_slots = cdc_group.slots_count > 0, waits = ticker.newest.ticket > ticker.confirmed;
    bool due =
        ticker.urgent || (ticker.changed && now_ms >= ticker.saved_ms + SAVE_MS) ||
        (has_slots && (ticker.term == 0 || (is_written() && now_ms >= ticker.made_ms + TICK_MS)));
    ticker.active = has_slots || waits || due;
    cdc_group_unlock();
    if (due && !ticker.asked && ticker.office != 0 && may_tick(w)) {
        ticker.asked = true;
        worker_later(w, tick_now);
    } else if (ticker.office == 0 && ticker.tapped != has_slots && !ticker.asked) {
        ticker.asked = true;
        worker_later(w, tap_replica);
    }
    uint64_t next_ms =
        ticker.made_ms + TICK_MS > now_ms ? ticker.made_ms + TICK_MS - now_ms : TICK_MS;
    ticker.timer.fire = on_timer;
    timer_cancel(w->shard.reactor.timers, &ticker.timer);
    if (ticker.active) reactor_arm(&w->shard.reactor, &ticker.timer, waits ? CONFIRM_MS : next_ms);
}
