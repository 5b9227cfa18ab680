/* cli/copy/tracker.c: the shared table of which follower holds each slot, and each follower's own
 * slot state (see tracker.h). */
#include "cli/copy/tracker.h"

#include <pthread.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct entry {
    const struct tracker *holder;
    /* The migration for which the last holder handed the slot over: groups and slot map version.
     * `to` is 0 if its copy of the slot was incomplete. */
    uint64_t from, to, version;
    bool is_spoilt; /* The slot moved again before its holder had handed it over. */
} ledger[SLOT_COUNT];
/* All that have begun. The lock also guards changes of their `group`, `version` and `owned`. */
static struct tracker *trackers;

#define EACH_SLOT_NUMBER(slot) for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)

static void put(struct slot_set *s, uint32_t slot, bool on)
{
    s->bits[slot / 64] &= ~(UINT64_C(1) << slot % 64);
    if (on) slot_set_add(s, slot);
}

/* An iterator over the slot ranges of an owners landmark (shard/rdb/landmark.h). Slots must be
 * looked up in increasing order. */
struct owners {
    struct landmark_owners head;
    struct landmark_run run;
    struct bytes rest;
};

static struct owners owners_open(struct bytes text)
{
    struct owners o = {.head.own_group = UINT64_MAX};
    if (text.len < sizeof o.head) return o;
    memcpy(&o.head, text.data, sizeof o.head);
    o.rest = bytes_view(text.data + sizeof o.head, text.len - sizeof o.head);
    if (o.head.own_group == 0) o.head.own_group = UINT64_MAX;
    return o;
}

static uint64_t owner_of(struct owners *o, uint32_t slot)
{
    while (slot >= o->run.end) {
        if (o->rest.len < sizeof o->run) return 0;
        memcpy(&o->run, o->rest.data, sizeof o->run);
        o->rest = bytes_view(o->rest.data + sizeof o->run, o->rest.len - sizeof o->run);
    }
    return o->run.group;
}

static bool hold(struct tracker *t, uint32_t slot)
{
    if (ledger[slot].holder != NULL && ledger[slot].holder != t) return false;
    ledger[slot] = (struct entry){.holder = t};
    return true;
}

/* ---- Beginning and ending. */

void tracker_end(struct tracker *t)
{
    (void)pthread_mutex_lock(&lock);
    EACH_SLOT_NUMBER(slot)
    if (ledger[slot].holder == t) ledger[slot] = (struct entry){.holder = NULL};
    struct tracker **link = &trackers;
    while (*link != NULL && *link != t)
        link = &(*link)->next;
    if (*link != NULL) *link = t->next;
    (void)pthread_mutex_unlock(&lock);
}

void tracker_begin(struct tracker *t, struct bytes owners)
{
    struct owners o = owners_open(owners);
    tracker_end(t);
    memset(t, 0, sizeof *t);
    t->version = o.head.version;
    t->group = o.head.own_group;
    t->wide_flows = UINT64_MAX;
    (void)pthread_mutex_lock(&lock);
    t->next = trackers;
    trackers = t;
    EACH_SLOT_NUMBER(slot)
    {
        if ((t->owner[slot] = owner_of(&o, slot)) != t->group) continue;
        slot_set_add(&t->owned, slot);
        slot_set_add(hold(t, slot) ? &t->live : &t->wanted, slot);
    }
    (void)pthread_mutex_unlock(&lock);
}

/* ---- Slots that move. */

static void lose(struct tracker *t, uint32_t slot, uint64_t to, uint64_t version)
{
    struct entry *e = &ledger[slot];
    bool is_whole = slot_set_has(&t->live, slot) && !e->is_spoilt;
    if (e->holder == t || e->holder == NULL)
        *e = (struct entry){.from = t->group, .to = is_whole ? to : 0, .version = version};
    else
        e->is_spoilt = true;
    put(&t->owned, slot, false);
    put(&t->live, slot, false);
    put(&t->wanted, slot, false);
    put(&t->pending, slot, false);
}

/* True if the follower of the slot's former owner is past the move that `t` sees at `version`. If
 * it has not handed the slot over by then, it never will: its snapshot may have skipped the move.
 * Nodes skip maps, so two streams can show the same move at different versions. */
static bool is_giver_past(const struct tracker *t, uint32_t slot, uint64_t version)
{
    for (const struct tracker *giver = trackers; giver != NULL; giver = giver->next) {
        if (giver->group != t->owner[slot]) continue;
        bool has_lost = giver->version > t->version && !slot_set_has(&giver->owned, slot);
        if (has_lost || giver->version >= version) return true;
    }
    return false;
}

/* Takes over a slot that the followed group has gained. Returns false if the caller should wait for
 * another follower to hand it over. */
static bool gain(struct tracker *t, uint32_t slot, uint64_t version, bool gives_up)
{
    const struct entry *e = &ledger[slot];
    bool is_free = e->holder == NULL;
    bool is_passed = is_free && e->from == t->owner[slot] && e->to == t->group &&
                     e->version > t->version && !slot_set_has(&t->wanted, slot);
    if (!is_passed && !gives_up && t->owner[slot] != 0 && !(is_free && e->to == 0) &&
        !slot_set_has(&t->wanted, slot) && !is_giver_past(t, slot, version))
        return false;
    slot_set_add(&t->owned, slot);
    slot_set_add(is_passed && hold(t, slot) ? &t->live : &t->wanted, slot);
    return true;
}

/* A primary without slots may have had no group, or another, at its snapshot. If its new group has
 * had slots before, it has joined that as a replica, and another follower has them. */
static void take_group(struct tracker *t, uint64_t group)
{
    bool is_new = group != t->group && slot_set_count(&t->owned) == 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT && is_new; slot++)
        is_new = t->owner[slot] != group;
    if (is_new) t->group = group;
}

bool tracker_take_owners(struct tracker *t, struct bytes owners, bool gives_up)
{
    struct owners o = owners_open(owners);
    bool is_done = true;
    (void)pthread_mutex_lock(&lock);
    take_group(t, o.head.own_group);
    EACH_SLOT_NUMBER(slot)
    {
        uint64_t owner = owner_of(&o, slot);
        bool owns = owner == t->group, owned = slot_set_has(&t->owned, slot);
        if (owned && !owns) lose(t, slot, owner, o.head.version);
        if (owns && !owned && !gain(t, slot, o.head.version, gives_up))
            is_done = false;
        else
            t->owner[slot] = owner;
        if (!owns) put(&t->wanted, slot, false);
    }
    if (is_done) t->version = o.head.version;
    (void)pthread_mutex_unlock(&lock);
    return is_done;
}

/* ---- Copying some slots again. */

void tracker_spoil(struct tracker *t, const struct slot_set *slots)
{
    for (size_t i = 0; i < COUNT_OF(slots->bits); i++) {
        t->wanted.bits[i] |= slots->bits[i] & t->live.bits[i];
        t->live.bits[i] &= ~slots->bits[i];
    }
}

struct slot_set tracker_next_copy(const struct tracker *t)
{
    struct slot_set slots = {{0}};
    (void)pthread_mutex_lock(&lock);
    EACH_SLOT_NUMBER(slot)
    if (slot_set_has(&t->wanted, slot) && slot_set_has(&t->owned, slot) &&
        (ledger[slot].holder == NULL || ledger[slot].holder == t))
        slot_set_add(&slots, slot);
    (void)pthread_mutex_unlock(&lock);
    return slots;
}

void tracker_begin_copy(struct tracker *t, const struct slot_set *slots, struct bytes owners,
                        uint64_t offset)
{
    struct owners o = owners_open(owners);
    t->resume_at = offset;
    t->resumes = true;
    (void)pthread_mutex_lock(&lock);
    EACH_SLOT_NUMBER(slot)
    {
        if (!slot_set_has(slots, slot) || owner_of(&o, slot) != t->group || !hold(t, slot))
            continue;
        put(&t->wanted, slot, false);
        slot_set_add(&t->pending, slot);
    }
    (void)pthread_mutex_unlock(&lock);
}

void tracker_undo_copy(struct tracker *t)
{
    slot_set_unite(&t->wanted, &t->pending);
    t->pending = (struct slot_set){{0}};
    t->resumes = false;
}

void tracker_reach(struct tracker *t, uint64_t offset)
{
    if (!t->resumes || offset < t->resume_at) return;
    slot_set_unite(&t->live, &t->pending);
    slot_set_unite(&t->touched, &t->pending);
    t->pending = (struct slot_set){{0}};
    t->resumes = false;
}

/* ---- Failovers. */

void tracker_take_position(struct tracker *t, struct bytes position)
{
    struct landmark_position p;
    if (position.len != sizeof p) return;
    memcpy(&p, position.data, sizeof p);
    if (p.flows > LANDMARK_FLOWS_MAX || p.flow >= p.flows) return;
    if (p.stream != t->stream) {
        /* The stream changed without SITE FORK, so its starting point is unknown. Assume that any
         * slot may differ. */
        if (t->stream != 0) t->wide_flows = UINT64_MAX;
        memset(t->at, 0, sizeof t->at);
        memset(t->wide, 0, sizeof t->wide);
        memset(t->changed_at, 0, sizeof t->changed_at);
    }
    t->stream = p.stream;
    t->flows = p.flows;
    t->at[p.flow] = p.offset;
    if (t->wide_flows >> p.flow & 1) t->wide[p.flow] = p.offset;
    t->wide_flows &= ~(UINT64_C(1) << p.flow);
    for (uint32_t word = 0; word < COUNT_OF(t->touched.bits); word++)
        for (uint64_t left = t->touched.bits[word]; left != 0; left &= left - 1) {
            uint32_t slot = word * 64 + (uint32_t)__builtin_ctzll(left);
            if (slot_shard((uint16_t)slot, (uint32_t)p.flows) != p.flow) continue;
            t->changed_at[slot] = p.offset;
            put(&t->touched, slot, false);
        }
}

bool tracker_take_fork(struct tracker *t, const struct landmark_fork *fork)
{
    uint64_t common[LANDMARK_FLOWS_MAX];
    if (t->stream == 0 || t->stream != fork->stream || t->flows != fork->flows) return false;
    for (uint32_t i = 0; i < t->flows; i++) {
        common[i] = t->at[i] < fork->offset[i] ? t->at[i] : fork->offset[i];
        if ((t->wide_flows >> i & 1) || t->wide[i] > common[i] || fork->wide[i] > common[i])
            return false;
    }
    tracker_undo_copy(t);
    EACH_SLOT_NUMBER(slot)
    {
        uint64_t base = common[slot_shard((uint16_t)slot, (uint32_t)t->flows)];
        if (!slot_set_has(&t->touched, slot) && t->changed_at[slot] <= base &&
            fork->slot[slot] <= base)
            continue;
        put(&t->live, slot, false);
        slot_set_add(&t->wanted, slot);
    }
    t->touched = (struct slot_set){{0}};
    t->stream = t->wide_flows = 0;
    return true;
}
