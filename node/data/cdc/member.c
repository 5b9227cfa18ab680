/* node/data/cdc/member.c: one member's side of a group's change stream (see member.h), on the reader
 * thread. It manages the group's CDC slots, and reads snapshots and intervals for a coordinator. */
#include "node/data/cdc/member.h"

#include <stdio.h>

#include "node/data/cdc/intervals.h"
#include "node/data/cdc/ticker.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/log.h"
#include "shard/base/steady.h"
#include "shard/journal/follow.h"

/* Time limit for waiting for a tick (a position marker in the WAL), and for searching for a
 * position. */
#define PATIENCE_MS 3000u
#define SLICE_TRANSACTIONS 16384u
#define KEEP_BYTES (4u << 20)
#define ERR_NOT_NOW "TRYAGAIN a group has no serving primary, or its replicas are behind"
#define ERR_BROKEN                                                                                 \
    "CURSORTOOOLD the slot is broken, as it lagged by more than cdc-max-lag or the WAL no longer " \
    "has its position: drop it, create it again and begin with an empty copy"

static uint64_t held_bytes;
static uint32_t widened_in; /* This node's group when it last widened a CDC slot. */

/* The name of this node's hidden CDC slot that holds the snapshot for one of the group's CDC
 * slots. */
struct hidden_name {
    char text[CDC_NAME_MAX + 2];
};
static struct hidden_name hidden_name(const char *name)
{
    struct hidden_name n;
    (void)snprintf(n.text, sizeof n.text, CDC_BASE_SLOT "%.64s", name);
    return n;
}

static enum progress end_with(struct cdc_job *job, const char *error)
{
    job->error = error;
    return JOB_DONE;
}

static enum progress end_with_number(struct cdc_job *job, const char *word, uint64_t number)
{
    job->text.len = 0;
    buf_addf(&job->text, "%s %llu", word, (unsigned long long)number);
    return cdc_job_end_with_text(job);
}

static enum progress wait_or_fail(struct cdc_job *job, uint64_t now_ms)
{
    return now_ms < job->until_ms && !job->hurried && !node.stopping ? JOB_WAITS
                                                                     : end_with(job, ERR_NOT_NOW);
}

/* ---- The group's CDC slots. These functions run under cdc_group_lock(). */

/* Refuses a cursor that is ahead of the last tick. The refusal waits for the job's ticket, and
 * becomes TRYAGAIN if this node turns out to be deposed. */
static const char *refuse_unknown_tick(struct cdc_job *job)
{
    job->ticket = ticker_prove_office();
    return ERR_CURSOR_TOO_OLD;
}

static const char *add_slot(struct cdc_job *job, struct group_slot **out)
{
    const struct cdc_request *rq = &job->rq;
    const struct stream_place *given =
        rq->start == CDC_FROM_CURSOR ? stream_cursor_find(&job->rq.stream, rq->group) : NULL;
    if (cdc_group_find(rq->slot) != NULL) return ERR_BUSY_SLOT;
    if (given != NULL && given->node != 0)
        return "ERR that cursor is inside a snapshot: create the slot at 0";
    if (given != NULL && given->tick > cdc_group.last.time) return refuse_unknown_tick(job);
    if (rq->start == CDC_FROM_CURSOR && (given == NULL || given->tick < cdc_group_oldest()))
        return flow_has_lease() ? ERR_CURSOR_TOO_OLD : ERR_NOT_NOW;
    struct group_slot *s = *out = cdc_group_add(rq->slot);
    if (s == NULL) return "ERR a group has at most 256 slots: drop one first";
    s->of_cluster = rq->stream.of_cluster;
    s->was_widened = rq->start == CDC_FROM_SLOT;
    s->snapshot_node = rq->start == CDC_FROM_ORIGIN || s->was_widened ? rq->node : 0;
    if (s->was_widened) widened_in = rq->group;
    if (given != NULL) s->born = s->acked = given->tick;
    job->ticket = ticker_note_change(true);
    return NULL;
}

static const char *follow_arrival(struct cdc_job *job)
{
    const struct stream_place *source = &job->rq.stream.places[0];
    struct group_slot *s = cdc_group_find(job->rq.slot);
    if (s == NULL && (s = cdc_group_add(job->rq.slot)) != NULL) s->of_cluster = true;
    if (s == NULL || !s->of_cluster)
        return "ERR the target group has too many CDC slots, or one with the same name as a "
               "cluster-wide slot: drop it first";
    job->ticket = ticker_note_arrival(source->group, source->tick, s->born == 0);
    return NULL;
}

static const char *advance(struct cdc_job *job, struct group_slot *s)
{
    const struct stream_place *to = stream_cursor_find(&job->rq.stream, job->rq.group);
    if (s->broken) return ERR_BROKEN;
    if (to == NULL || to->node != 0 || s->born == 0) return NULL;
    if (to->tick > cdc_group.last.time) return refuse_unknown_tick(job);
    if (to->tick < s->acked || (to->tick == s->acked && s->snapshot_node == 0))
        return NULL; /* The acknowledgement is late or repeated. */
    /* Save the CDC slot only if real progress was acknowledged. Saving writes a tick (a position
     * marker), whose acknowledgement would otherwise cause another save, forever. */
    if (s->snapshot_node != 0 || ticker_lag_ms(s->acked) > 0 || s->acked < cdc_group.arrival)
        (void)ticker_note_change(false);
    s->acked = to->tick;
    s->snapshot_node = 0;
    return NULL;
}

static const char *report_place(struct cdc_job *job, const struct group_slot *s)
{
    struct stream_place *p = stream_cursor_add(&job->rq.stream, job->rq.group);
    if (s->broken) return ERR_BROKEN;
    if (p == NULL) return "ERR a stream covers at most 256 groups";
    if (s->born == 0) return ERR_NOT_NOW;
    job->rq.stream.of_cluster = s->of_cluster;
    p->tick = s->acked;
    p->node = s->snapshot_node;
    if (job->rq.verb == CDC_SLOT_CREATE) buf_add(&job->out, s->owned, sizeof s->owned);
    return NULL;
}

static const char *change_slot(struct cdc_job *job)
{
    struct cdc_request *rq = &job->rq;
    struct group_slot *s = cdc_group_find(rq->slot);
    if (!ticker_leads()) return ERR_NOT_NOW;
    if (rq->verb == CDC_SLOT_CREATE) return add_slot(job, &s);
    if (rq->verb == CDC_PART_ARRIVAL) return follow_arrival(job);
    /* A successor may know more. A DROP needs no lease, because it waits for its tick. */
    if (!flow_has_lease() && (s == NULL || rq->verb != CDC_SLOT_DROP)) return ERR_NOT_NOW;
    if (s == NULL || (rq->verb != CDC_PART_FIND && s->of_cluster != rq->stream.of_cluster))
        return PART_NO_SLOT;
    if (rq->verb == CDC_SLOT_ADVANCE) return advance(job, s);
    if (rq->verb == CDC_PART_FIND) return report_place(job, s);
    cdc_group_drop(s);
    job->ticket = ticker_note_change(true);
    return NULL;
}

/* ---- requests about a CDC slot */

static bool is_in_snapshot(const char *hidden)
{
    cdc_group_lock();
    const struct group_slot *s = cdc_group_find(hidden + 1);
    bool needed =
        hidden[1] == 0 || (s != NULL ? s->snapshot_node != 0 && !s->broken : !ticker_knows_slots());
    cdc_group_unlock();
    return needed;
}

static const char *hold_snapshot(const struct cdc_log *log, struct cdc_request *rq)
{
    bool widens = rq->start == CDC_FROM_SLOT;
    if (cdc_slot_exists(rq->slot) && !widens) return ERR_BUSY_SLOT;
    cdc_slots_drop_hidden(log, is_in_snapshot);
    if (rq->start != CDC_FROM_ORIGIN && !widens) return NULL;
    /* The snapshot of a widened slot is what its consumer has not read yet. */
    const char *error = widens ? cdc_slot_cursor(rq->slot, &rq->cursor) : NULL;
    if (!widens) cdc_origin(log, true, &rq->cursor);
    if (error == NULL) error = cdc_slot_create(log, hidden_name(rq->slot).text, &rq->cursor);
    rq->cursor.generation = 0;
    return error;
}

/* Handles an ADVANCE within this group's snapshot, and returns true if it was one. The node that
 * holds the snapshot need not be the primary. */
static bool advances_snapshot(const struct cdc_log *log, struct cdc_job *job)
{
    struct cdc_request *rq = &job->rq;
    const struct stream_place *first = stream_cursor_in_snapshot(&rq->stream);
    if (rq->verb != CDC_SLOT_ADVANCE || first == NULL || first->group != rq->group) return false;
    if (rq->cursor.generation != 0 && cdc_slot_exists(hidden_name(rq->slot).text))
        job->error = cdc_slot_advance(log, hidden_name(rq->slot).text, &rq->cursor);
    return true;
}

static enum progress run_about_slot(const struct cdc_log *log, struct cdc_job *job, uint64_t now_ms)
{
    bool begins = job->ticket == 0;
    if (advances_snapshot(log, job)) return JOB_DONE;
    if (begins && job->rq.verb == CDC_SLOT_CREATE &&
        (job->error = hold_snapshot(log, &job->rq)) != NULL)
        return JOB_DONE;
    cdc_group_lock();
    if (begins) job->error = change_slot(job);
    enum ticket ticket = job->ticket == 0 ? TICKET_CONFIRMED : ticker_look(job->ticket);
    const struct group_slot *s = cdc_group_find(job->rq.slot);
    if (job->error == NULL && job->rq.verb == CDC_SLOT_CREATE && ticket == TICKET_CONFIRMED)
        job->error = s != NULL ? report_place(job, s) : ERR_NOT_NOW;
    cdc_group_unlock();
    if (job->error == NULL && job->rq.start == CDC_FROM_SLOT && ticket == TICKET_CONFIRMED)
        (void)cdc_slot_drop(log, job->rq.slot); /* If that is not saved, the upkeep does it. */
    if (begins && job->ticket != 0) (void)cdc_member_upkeep(log);
    return ticket == TICKET_WAITS  ? wait_or_fail(job, now_ms)
           : ticket == TICKET_LOST ? end_with(job, ERR_NOT_NOW)
                                   : JOB_DONE;
}

/* ---- Reading the group's snapshot and changes. */

/* Decides whether the job continues. A long search returns early with `has_more`, so that the
 * coordinator does not consider this node dead. */
static enum progress go_on(struct cdc_job *job, uint64_t now_ms)
{
    job->has_more = now_ms >= job->until_ms || job->hurried || node.stopping;
    return job->events > 0 || job->has_more ? JOB_DONE : JOB_GOES_ON;
}

/* Reads the group's initial snapshot. In a cluster's stream it shows only the hash slots that
 * the group owned at the snapshot's end, so each key comes from exactly one group. */
static enum progress read_snapshot(struct cdc_job *job, const struct group_slot *slot,
                                   uint64_t now_ms)
{
    struct cdc_request *rq = &job->rq;
    struct cdc_view view = rq->view;
    struct cdc_tick tick;
    struct buf *changes;
    if (slot->snapshot_node != rq->node) return end_with(job, ERR_CURSOR_TOO_OLD);
    if (rq->cursor.generation == 0 &&
        cdc_slot_cursor(hidden_name(rq->slot).text, &rq->cursor) != NULL)
        return end_with(job, ERR_BROKEN);
    enum rc rc = job->feed != NULL ? RC_OK : cdc_reader_feed(&rq->cursor, &job->feed);
    view.owned = slot->of_cluster ? slot->owned : NULL;
    view.group = rq->group;
    view.only_owned_keys = slot->of_cluster;
    view.shows_parts = false; /* Another part may be in its group's checkpoint, and so unmarked. */
    for (uint32_t i = 0; rc == RC_OK && i < SLICE_TRANSACTIONS && !cdc_job_is_full(job); i++) {
        if ((rc = cdc_feed_next(job->feed, &changes)) != RC_OK) break;
        if (intervals_tick_of(changes, &tick, NULL) && tick.time == slot->born) {
            *stream_cursor_in_snapshot(&rq->stream) =
                (struct stream_place){.group = rq->group, .tick = tick.time};
            rq->cursor.generation = 0;
            return JOB_DONE;
        }
        rc = cdc_view_lacks_value(&view, changes)
                 ? RC_EXISTS
                 : cdc_add_events(&job->out, &view, cdc_feed_cursor(job->feed), changes,
                                  &job->events);
        if (rc == RC_NOMEM || rc == RC_TOOBIG) return cdc_reader_step_back(job, rc);
    }
    if (rc != RC_OK && rc != RC_AGAIN) return cdc_reader_fail(job, rc);
    rq->cursor = *cdc_feed_cursor(job->feed);
    return rc == RC_AGAIN && job->events == 0 ? wait_or_fail(job, now_ms) : go_on(job, now_ms);
}

/* Adds all events of the interval, or none. */
static enum rc add_interval(const struct cdc_log *log, struct cdc_job *job,
                            const struct interval *v)
{
    static struct buf copy = {
        /* Filtering modifies the changes, so it works on a copy: other consumers share the
         * interval. */
        .tag = MEM_JOURNAL};
    static struct cdc_cursor at;
    struct cdc_view view = job->rq.view;
    view.owned = job->rq.stream.of_cluster ? v->owned : NULL;
    view.hides_moves = job->rq.stream.of_cluster;
    view.group = job->rq.group;
    view.tick = v->end.time;
    at.identity = journal_identity(log->set);
    at.generation = v->generation;
    size_t len_before = job->out.len;
    uint64_t events = 0;
    enum rc rc = RC_OK;
    for (size_t i = 0, len; rc == RC_OK && i < v->transactions.len; i += sizeof len + len) {
        memcpy(&len, v->transactions.data + i, sizeof len);
        buf_add(&copy, v->transactions.data + i + sizeof len, len);
        rc = cdc_add_events(&job->out, &view, &at, &copy, &events);
        copy.len = 0;
    }
    buf_shrink(&copy, KEEP_BYTES);
    if (rc == RC_OK)
        job->events += events;
    else
        job->out.len = len_before;
    return rc;
}

/* A wait outlasts the job, because its coordinator asks again. */
static struct room_wait *room_wait_of(uint64_t tick)
{
    static struct room_wait waits[61];
    return &waits[tick % COUNT_OF(waits)];
}

static bool must_wait(struct stream_cursor *c, const struct cdc_tick *t)
{
    const struct stream_place *source = stream_cursor_find(c, t->after_group);
    return c->of_cluster && t->after_time != 0 &&
           (source == NULL || source->node != 0 || source->tick < t->after_time);
}

/* Reads the changes up to tick `limit`, in whole intervals between ticks. `whole` means that
 * `limit` covers every write that this request must see. */
static enum progress read_intervals(const struct cdc_log *log, struct cdc_job *job, uint64_t limit,
                                    bool whole, uint64_t now_ms)
{
    struct stream_place *place = stream_cursor_find(&job->rq.stream, job->rq.group);
    struct interval *v;
    enum rc rc = place->tick > limit && whole ? RC_NOTFOUND : RC_OK;
    for (uint32_t i = 0; rc == RC_OK && place->tick < limit && !cdc_job_is_full(job); i++) {
        rc = i < SLICE_TRANSACTIONS / 64 ? intervals_find(log, place->tick, &v) : RC_CLOSED;
        if (rc != RC_OK) break;
        job->has_more = must_wait(&job->rq.stream, &v->end);
        if (job->has_more)
            return job->moved ? JOB_DONE : end_with_number(job, PART_WAITS, v->end.after_group);
        uint64_t end = v->end.time;
        if ((rc = add_interval(log, job, v)) != RC_OK) intervals_forget(v);
        if (rc != RC_OK && job->events > 0) break;
        if (rc == RC_NOMEM && cdc_reader_awaits_room(job, room_wait_of(end))) {
            buf_free(&job->out);
            return go_on(job, now_ms);
        }
        place->tick = end;
        if (rc != RC_OK) return cdc_reader_refuse_events(job, rc);
        job->moved = true;
    }
    job->has_more = rc == RC_NOTFOUND || job->rq.until_tick != 0;
    if (rc == RC_NOTFOUND) return job->moved ? JOB_DONE : end_with_number(job, PART_HOLE, limit);
    if ((rc == RC_NOMEM || rc == RC_TOOBIG) && job->events > 0) return JOB_DONE;
    if (rc != RC_OK && rc != RC_AGAIN && rc != RC_CLOSED) return cdc_reader_fail(job, rc);
    if (rc == RC_CLOSED) return go_on(job, now_ms);
    return job->events > 0 || (rc == RC_OK && whole) ? JOB_DONE : wait_or_fail(job, now_ms);
}

/* Returns the ticket of the tick up to which a READ must see. It runs under cdc_group_lock(). */
static uint64_t ticket_for_read(struct cdc_request *rq)
{
    const struct stream_place *place = stream_cursor_find(&rq->stream, rq->group);
    bool is_ahead = place != NULL && place->node == 0 && place->tick > cdc_group.last.time;
    return is_ahead && rq->until_tick == 0 && ticker_leads() ? ticker_prove_office()
                                                             : ticker_ticket_for_writes();
}

/* Serves a READ. A replica is asked only for its snapshot, or for intervals that its primary's
 * WAL lacks, up to a tick that the primary has confirmed. */
static enum progress run_read(const struct cdc_log *log, struct cdc_job *job, uint64_t now_ms)
{
    static struct group_slot slot; /* Static, because it is too large for the stack. */
    struct cdc_request *rq = &job->rq;
    cdc_group_lock();
    const struct group_slot *found = cdc_group_find(rq->slot);
    if (found != NULL) slot = *found;
    if (job->ticket == 0 && found != NULL) job->ticket = ticket_for_read(rq);
    bool leads = ticker_leads(), is_sure = rq->until_tick != 0 || flow_has_lease(),
         whole = rq->until_tick != 0 || (is_sure && ticker_look(job->ticket) == TICKET_CONFIRMED);
    uint64_t limit = rq->until_tick != 0 ? rq->until_tick : ticker_confirmed();
    cdc_group_unlock();
    struct stream_place *place = stream_cursor_find(&rq->stream, rq->group);
    if (!leads &&
        !(flow_is_following() && (rq->until_tick != 0 || (place != NULL && place->node != 0))))
        return end_with(job, ERR_NOT_NOW);
    if (found == NULL || slot.of_cluster != rq->stream.of_cluster)
        return end_with(job, leads && !is_sure ? ERR_NOT_NOW : PART_NO_SLOT);
    if (slot.broken) return end_with(job, ERR_BROKEN);
    if (place == NULL && slot.born != 0 &&
        (place = stream_cursor_add(&rq->stream, rq->group)) != NULL)
        *place = (struct stream_place){
            .group = rq->group, .node = slot.snapshot_node, .tick = slot.born};
    if (place == NULL)
        return end_with(job,
                        slot.born == 0 ? ERR_NOT_NOW : "ERR a stream covers at most 256 groups");
    cdc_group_lock();
    uint64_t same = cdc_group_skip_quiet(place->tick);
    cdc_group_unlock();
    /* A tick (position marker) that is not confirmed yet may be lost in a failover, so it must not
     * get into a cursor. */
    if (place->node == 0 && same != place->tick && same > limit && leads && rq->until_tick == 0)
        return wait_or_fail(job, now_ms);
    if (place->node == 0 && same != place->tick && same <= limit) {
        place->tick = same;
        job->moved = true;
    }
    if (place->node == 0) return read_intervals(log, job, limit, whole, now_ms);
    job->has_more = true;
    return place == stream_cursor_in_snapshot(&rq->stream) && place->node == rq->node
               ? read_snapshot(job, &slot, now_ms)
               : JOB_DONE;
}

enum progress cdc_member_run(const struct cdc_log *log, struct cdc_job *job, uint64_t now_ms)
{
    if (job->until_ms == 0) job->until_ms = now_ms + PATIENCE_MS;
    if (cdc_group.any_count > 0 && !cdc_slot_exists(CDC_BASE_SLOT)) (void)cdc_member_upkeep(log);
    return job->rq.verb == CDC_READ ? run_read(log, job, now_ms) : run_about_slot(log, job, now_ms);
}

/* ---- Consumers of a widened slot that still have a cursor of this node. */

bool cdc_member_takes_over(struct cdc_request *rq, struct buf *changes)
{
    struct cdc_tick tick;
    if (!cdc_marks_moves() || !intervals_tick_of(changes, &tick, NULL)) return false;
    cdc_group_lock();
    EACH_GROUP_SLOT (s) {
        if (!s->was_widened || s->snapshot_node == 0 || s->broken || s->born != tick.time ||
            (rq->slot[0] != 0 && strcmp(rq->slot, s->name) != 0))
            continue;
        (void)snprintf(rq->slot, sizeof rq->slot, "%.64s", s->name);
        rq->route = CDC_OF_STREAM;
        rq->stream.of_cluster = true;
        rq->stream.count = 1;
        /* A read that has waited since before CLUSTER ENABLE knows no group. */
        rq->stream.places[0] = (struct stream_place){
            .group = rq->group != 0 ? rq->group : widened_in, .tick = tick.time};
    }
    cdc_group_unlock();
    return rq->route == CDC_OF_STREAM;
}

bool cdc_member_advances_widened(const struct cdc_log *log, struct cdc_job *job)
{
    const struct hidden_name hidden = hidden_name(job->rq.slot);
    cdc_group_lock();
    const struct group_slot *s = cdc_group_find(job->rq.slot);
    bool was_widened = s != NULL && s->was_widened;
    cdc_group_unlock();
    if (was_widened && cdc_slot_exists(hidden.text))
        job->error = cdc_slot_advance(log, hidden.text, &job->rq.cursor);
    return was_widened;
}

/* ---- periodic upkeep, and CDC.SLOT LIST */

static void break_oldest(void)
{
    uint64_t oldest = cdc_group_oldest();
    EACH_GROUP_SLOT (s) {
        if (s->broken || s->acked != oldest) continue;
        log_warning("cdc", "slot %s{name} is broken: it lags by more than cdc-max-lag", s->name);
        s->broken = true;
        (void)ticker_note_change(true);
    }
}

bool cdc_member_upkeep(const struct cdc_log *log)
{
    bool stands, more = intervals_hold(log, &stands, &held_bytes);
    uint32_t broken = 0;
    cdc_slots_drop_hidden(log, is_in_snapshot);
    cdc_group_lock();
    uint64_t lag_ms = ticker_lag_ms(cdc_group_oldest());
    if (stands && held_bytes > cdc_max_lag_bytes && lag_ms > 0 &&
        cdc_group_oldest() == ticker_oldest_needed())
        break_oldest();
    EACH_GROUP_SLOT (s) {
        broken += s->broken;
    }
    cdc_slots_publish(cdc_group.slots_count, broken, lag_ms > 0 ? held_bytes : 0, lag_ms);
    cdc_group_unlock();
    return more;
}

bool cdc_member_give_up(const char *name)
{
    cdc_group_lock();
    struct group_slot *s = cdc_group_find(name);
    bool may = s != NULL && !s->of_cluster && !s->broken && ticker_leads();
    if (may) cdc_group_drop(s);
    if (may) (void)ticker_note_change(true);
    cdc_group_unlock();
    return may;
}

/* The arrival of hash slots is no write, but `moonctl node remove` must wait until it is read. */
static uint64_t listed_lag_ms(uint64_t acked, bool of_cluster)
{
    uint64_t lag_ms = ticker_lag_ms(acked), now_us = (uint64_t)steady_stamp_now();
    if (!of_cluster || acked == 0 || acked >= cdc_group.arrival) return lag_ms;
    uint64_t arrived_ms = now_us > cdc_group.arrival ? (now_us - cdc_group.arrival) / 1000 + 1 : 1;
    return arrived_ms > lag_ms ? arrived_ms : lag_ms;
}

uint32_t cdc_member_list(const struct cdc_request *rq, struct reply *r)
{
    static struct stream_cursor at;
    struct buf cursor = {.tag = MEM_JOURNAL};
    cdc_group_lock();
    uint32_t count = cdc_group.slots_count;
    EACH_GROUP_SLOT (s) {
        at.count = 1;
        at.places[0] =
            (struct stream_place){.group = rq->group, .node = s->snapshot_node, .tick = s->acked};
        cursor.len = 0;
        if (!s->broken && s->of_cluster) buf_addf(&cursor, "@%s", s->name);
        if (!s->broken && !s->of_cluster) stream_cursor_format(s->name, &at, NULL, &cursor);
        uint64_t lag_ms = s->broken ? 0 : listed_lag_ms(s->acked, s->of_cluster);
        cdc_slot_reply(r, &(struct slot_facts){.name = s->name,
                                               .scope = s->of_cluster ? "cluster" : "group",
                                               .broken = s->broken,
                                               .in_snapshot = s->snapshot_node != 0,
                                               .lag_bytes = lag_ms > 0 ? held_bytes : 0,
                                               .lag_ms = (int64_t)lag_ms,
                                               .cursor = buf_bytes(&cursor)});
    }
    cdc_group_unlock();
    buf_free(&cursor);
    return count;
}
