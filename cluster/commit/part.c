/* cluster/commit/part.c: a primary's parts of transactions over several groups, and what each
 * message does to them. */
#include "cluster/commit/commit.h"
#include "shard/base/assert.h"
#include "shard/base/buf_array.h"
#include "shard/base/planted.h"

#ifdef MOON_TEST
uint32_t commit_broken_rules;
#endif

#define EACH_CLAIM(c, p)                                                                           \
    for (const struct commit_claim *c = (const void *)(p)->claims.data;                            \
         (p)->claims.len > 0 && (const uint8_t *)c < (p)->claims.data + (p)->claims.len; c++)

static size_t bucket_of(struct commit_id id)
{
    return (id.origin + id.serial) % COMMIT_BUCKETS;
}

struct commit_part *commit_find(const struct commit_table *t, struct commit_id id)
{
    struct commit_part *p = t->bucket[bucket_of(id)];
    while (p != NULL && (p->id.origin != id.origin || p->id.serial != id.serial))
        p = p->next;
    return p;
}

static void insert(struct commit_table *t, struct commit_part *p)
{
    assert(commit_find(t, p->id) == NULL && p->slot < SLOT_COUNT);
    p->next = t->bucket[bucket_of(p->id)];
    t->bucket[bucket_of(p->id)] = p;
    t->count[p->stage]++;
    t->pins[p->slot]++;
}

bool commit_may_open(bool is_first)
{
    return is_first || !commit_keeps(ONCE);
}

static struct commit_id *last_denied(const struct commit_table *t, uint64_t origin)
{
    EACH_IN (struct commit_id, id, &t->denied)
        if (id->origin == origin) return id;
    return NULL;
}

static bool is_denied(const struct commit_table *t, struct commit_id id)
{
    const struct commit_id *last = last_denied(t, id.origin);
    return last != NULL && (int64_t)(id.serial - last->serial) <= 0;
}

static void deny(struct commit_table *t, struct commit_id id)
{
    t->denied.tag = MEM_CLUSTER;
    if (last_denied(t, id.origin) == NULL) buf_add(&t->denied, &id, sizeof id);
    if (!is_denied(t, id)) *last_denied(t, id.origin) = id;
}

bool commit_may_open_home(const struct commit_table *t, struct commit_id id, bool has_newer_map)
{
    return !(is_denied(t, id) && commit_keeps(DENIED)) && !(has_newer_map && commit_keeps(RETURN));
}

bool commit_may_answer_absent(bool owns_slot, bool slot_may_have_left)
{
    return owns_slot && !(slot_may_have_left && commit_keeps(LEFT));
}

bool commit_may_vote_early(bool has_written_all_claims)
{
    return has_written_all_claims || !commit_keeps(EARLY);
}

void commit_open(struct commit_table *t, struct commit_part *p, uint64_t now_ms)
{
    p->stage = COMMIT_OPEN;
    p->claims = p->peers = (struct buf){.tag = MEM_CLUSTER};
    p->due_ms = now_ms + COMMIT_SILENCE_MS;
    insert(t, p);
}

void commit_claim(struct commit_table *t, struct commit_part *p, struct commit_claim claim)
{
    assert(p->stage == COMMIT_OPEN);
    buf_add(&p->claims, &claim, sizeof claim);
    t->pins[claim.slot]++;
    t->host->lock(t, claim, true);
}

void commit_rebuild(struct commit_table *t, struct commit_part *p)
{
    assert(p->stage == COMMIT_PREPARED || (p->stage == COMMIT_DECIDED && p->claims.len == 0));
    if (!commit_keeps(REBUILD)) p->claims.len = 0;
    p->due_ms = 0;
    p->is_inherited = true;
    t->inherited += p->stage == COMMIT_DECIDED;
    insert(t, p);
    EACH_CLAIM (c, p) {
        t->pins[c->slot]++;
        t->host->lock(t, *c, true);
    }
}

/* A home that is the only part that writes has no record, and goes straight to COMMIT_APPLIED. */
static bool has_decided(const struct commit_part *p)
{
    return p->stage == COMMIT_DECIDED || (p->stage == COMMIT_APPLIED && p->peers.len == 0);
}

static void end_claims(struct commit_table *t, struct commit_part *p)
{
    if (p->is_released) return;
    p->is_released = true;
    if (has_decided(p)) --*(p->is_inherited ? &t->inherited : &t->unconfirmed);
    EACH_CLAIM (c, p)
        t->host->lock(t, *c, false);
}

static void unpin_claims(struct commit_table *t, struct commit_part *p)
{
    EACH_CLAIM (c, p)
        t->pins[c->slot]--;
    buf_free(&p->claims);
}

static void drop(struct commit_table *t, struct commit_part *p)
{
    struct commit_part **link = &t->bucket[bucket_of(p->id)];
    while (*link != p)
        link = &(*link)->next;
    *link = p->next;
    end_claims(t, p);
    unpin_claims(t, p);
    t->pins[p->slot]--;
    t->count[p->stage]--;
    buf_free(&p->peers);
    t->host->free(t, p);
}

void commit_clear(struct commit_table *t)
{
    for (uint32_t i = 0; i < COMMIT_BUCKETS; i++)
        while (t->bucket[i] != NULL)
            drop(t, t->bucket[i]);
    buf_free(&t->denied);
}

/* Logs the part's next stage. */
static void advance(struct commit_table *t, struct commit_part *p, enum commit_stage stage,
                    uint32_t what)
{
    enum commit_stage before = p->stage;
    assert(before < stage && before <= COMMIT_PREPARED && !p->is_released);
    t->count[p->stage = stage]++;
    t->unconfirmed += has_decided(p);
    t->host->write(t, p, what);
    t->count[before]--;
}

/* Once the transaction can no longer abort, others may use the part's keys, because their writes
 * follow in the same log. Its slots stay pinned, since a moved slot would leave that log. */
static void release(struct commit_table *t, struct commit_part *p)
{
    assert(p->stage >= COMMIT_DECIDED);
    if (p->is_released) return;
    t->host->announce(t, p);
    end_claims(t, p);
    if (!commit_keeps(HOLD)) unpin_claims(t, p);
}

/* ---- The messages */

static struct commit_reply reply(enum commit_answer answer, bool awaits_replicas)
{
    return (struct commit_reply){answer, awaits_replicas};
}

/* Returns true if the part is open and may commit. An open part that may not is dropped. */
static bool may_commit(struct commit_table *t, struct commit_part *p)
{
    if (p == NULL || p->stage != COMMIT_OPEN) return false;
    if (t->host->is_valid(t, p)) return true;
    drop(t, p);
    return false;
}

static struct commit_reply vote(struct commit_table *t, struct commit_part *p, struct bytes home)
{
    if (!may_commit(t, p)) return reply(COMMIT_NO, false);
    if (!p->writes) {
        drop(t, p);
        return reply(COMMIT_YES, commit_keeps(READS));
    }
    buf_add_bytes(&p->peers, home);
    advance(t, p, COMMIT_PREPARED, COMMIT_STORE);
    return reply(COMMIT_YES, commit_keeps(VOTE));
}

static struct commit_reply decide(struct commit_table *t, struct commit_part *p,
                                  struct bytes prepared)
{
    if (!may_commit(t, p)) return reply(COMMIT_NO, false);
    uint32_t what = COMMIT_EFFECTS | (commit_keeps(MARKS) ? COMMIT_AFTER_READS : 0);
    if (commit_keeps(WATCH) && !planted(WATCH_UNMARKED)) what |= COMMIT_AFTER_CLAIMS;
    if (prepared.len == 0) {
        advance(t, p, COMMIT_APPLIED, what);
    } else {
        buf_add_bytes(&p->peers, prepared);
        advance(t, p, COMMIT_DECIDED, what | COMMIT_STORE);
    }
    if (!commit_keeps(HIDE) || planted(UNLOCK_EARLY)) release(t, p);
    return reply(COMMIT_YES, commit_keeps(DECIDE));
}

/* The record may be missing only because its deletion has not reached the replicas, or because
 * this node has been replaced without knowing it. */
static struct commit_reply by_absence(struct commit_table *t, uint16_t slot,
                                      enum commit_answer answer)
{
    if (commit_keeps(FENCE)) t->host->mark(t, slot);
    return reply(answer, commit_keeps(ABSENCE));
}

static struct commit_reply ask(struct commit_table *t, struct commit_part *p,
                               const struct commit_message *m)
{
    if (p != NULL && p->stage == COMMIT_DECIDED) return reply(COMMIT_YES, commit_keeps(DECIDE));
    if (p != NULL && p->stage == COMMIT_OPEN && commit_keeps(KILL)) drop(t, p);
    deny(t, m->id);
    return by_absence(t, m->slot, COMMIT_NO);
}

static struct commit_reply apply(struct commit_table *t, struct commit_part *p, uint16_t slot)
{
    if (p == NULL) return by_absence(t, slot, COMMIT_YES);
    if (p->stage == COMMIT_OPEN) return reply(COMMIT_NO, false);
    if (p->stage == COMMIT_PREPARED) advance(t, p, COMMIT_APPLIED, COMMIT_EFFECTS | COMMIT_ERASE);
    /* A home without a record is the only part that writes, and this answer confirms its decision. */
    if (p->peers.len > 0) release(t, p);
    return reply(COMMIT_YES, p->stage == COMMIT_APPLIED && commit_keeps(DONE));
}

static void finish(struct commit_table *t, struct commit_part *p, enum commit_verb verb)
{
    bool is_applied = p->stage >= COMMIT_DECIDED;
    if (p->stage != COMMIT_OPEN && verb != (is_applied ? COMMIT_END : COMMIT_ABORT)) {
        p->due_ms = 0;
        return;
    }
    if (is_applied) release(t, p);
    if (p->stage == COMMIT_PREPARED || p->stage == COMMIT_DECIDED)
        t->host->write(t, p, COMMIT_ERASE);
    drop(t, p);
}

bool commit_names_writer(const struct commit_message *m)
{
    for (size_t at = 0; m->verb == COMMIT_VOTE && at + 1 < m->peers.len; at += sizeof m->slot)
        if (memcmp(m->peers.data + at, &m->slot, sizeof m->slot) == 0) return true;
    return m->verb == COMMIT_DECIDE;
}

struct commit_reply commit_take(struct commit_table *t, const struct commit_message *m,
                                uint64_t now_ms)
{
    assert(m->verb > COMMIT_NOTHING && m->verb < COMMIT_VERBS && m->slot < SLOT_COUNT);
    struct commit_part *p = commit_find(t, m->id);
    /* After a slot has moved here, its id can name another part of the same transaction. */
    if (p != NULL && p->slot != m->slot) p = NULL;
    if (p != NULL && p->stage == COMMIT_OPEN) p->due_ms = now_ms + COMMIT_SILENCE_MS;
    if (p != NULL && commit_names_writer(m)) p->writes = true;
    if (m->verb == COMMIT_VOTE) return vote(t, p, m->peers);
    if (m->verb == COMMIT_DECIDE) return decide(t, p, m->peers);
    if (m->verb == COMMIT_ASK) return ask(t, p, m);
    if (m->verb == COMMIT_APPLY) return apply(t, p, m->slot);
    if (p != NULL) finish(t, p, m->verb);
    return reply(COMMIT_LOST, false);
}

bool commit_is_due(struct commit_table *t, struct commit_part *p, uint64_t now_ms)
{
    if (p->due_ms == 0 || p->due_ms + p->grace_ms <= now_ms) return true;
    bool is_recovering = p->stage != COMMIT_OPEN && p->grace_ms == 0 &&
                         p->due_ms <= now_ms + COMMIT_RECOVERY_PAUSE_MS;
    bool has_lapsed = p->due_ms + t->lapse_ms <= now_ms + COMMIT_SILENCE_MS && commit_keeps(LAPSE);
    return has_lapsed && !is_recovering && !p->is_released && t->host->is_awaited(t, p);
}

void commit_sweep(struct commit_table *t, uint64_t now_ms,
                  void (*recover)(void *ctx, struct commit_part *p), void *ctx)
{
    for (uint32_t i = 0; i < COMMIT_BUCKETS; i++)
        for (struct commit_part *p = t->bucket[i], *next; p != NULL; p = next) {
            next = p->next;
            if (!commit_is_due(t, p, now_ms)) continue;
            p->due_ms = now_ms + COMMIT_RECOVERY_PAUSE_MS;
            p->grace_ms = 0;
            if (p->stage == COMMIT_OPEN)
                drop(t, p);
            else
                recover(ctx, p);
        }
}

bool commit_may_leak(const struct commit_table *t, bool names_no_key)
{
    return (t->inherited > 0 || (names_no_key && t->unconfirmed > 0)) && commit_keeps(LEAK);
}

bool commit_holds_slot(const struct commit_table *t, uint16_t slot)
{
    return t->pins[slot] > 0 && commit_keeps(DRAIN);
}

bool commit_is_settled(const struct commit_table *t)
{
    return t->count[COMMIT_PREPARED] == 0 || !commit_keeps(SETTLE);
}
