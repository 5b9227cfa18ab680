/* node/catalog/adopt.c: switches this node to new tag rules, which decide the slots of keys. That
 * is safe only while neither its memory nor its WAL has a key whose slot would change. So the node
 * fences such keys (admits no request for them), scans for them, switches, and replaces its WAL by
 * a checkpoint, whose manifest records the new rules.
 *
 * Worker 0 coordinates. Most steps are *rounds*, which every worker runs between two batches of
 * requests. */
#include "node/catalog/catalog_priv.h"
#include "node/cluster/fence.h"
#include "node/dispatch/barrier.h"
#include "node/dispatch/block.h"
#include "node/dispatch/claims.h"
#include "node/dispatch/dispatch.h"
#include "node/persistence/checkpoint.h"
#include "node/replication/psync/feed.h"
#include "shard/base/crc.h"
#include "shard/journal/checkpoint.h"

#define SCAN_BUCKETS 2048u /* The hash buckets scanned in one event-loop iteration. */
#define POLL_MS 20u
#define AGAIN_MS 1000u

enum phase {
    STEP_DONE,
    STEP_FENCED,  /* Requests for keys whose slot would change are not admitted. */
    STEP_RELEASE, /* Each worker releases the clients that are blocked on such keys. */
    STEP_DRAIN,   /* Each shard finishes the requests that were admitted before the fence. */
    STEP_SCAN,    /* Each shard looks for such keys. */
    /* After the switch, each worker drops state that has slots computed by the old rules. */
    STEP_FORGET,
    STEP_SAVE, /* A checkpoint must be written. */
};

static struct {
    enum phase step;
    _Atomic uint32_t round, workers_left;
    struct tag_rules settled; /* The tag rules that the WAL was written with. */
    struct tag_rules target, rival;
    uint64_t owners;      /* A checksum of the slot-to-group assignment when the scan began. */
    uint64_t again_ms;    /* When to try again after a key was found, or a checkpoint has failed. */
    atomic_bool is_found; /* The worker that sets this flag also writes `key`. */
    char key[64];
} adoption;

static struct {
    _Alignas(64) uint32_t round;
    uint32_t db;
    uint64_t cursor;
} shares[SHARDS_MAX];

/* ---- The rounds, on every worker. */

static void release(struct conn *c, void *unused)
{
    (void)unused;
    const struct request *blocked = block_request(c);
    if (blocked != NULL && fence_holds(c->worker, blocked))
        (void)block_let_go(c, BYTES_LIT("-" FENCE_ERROR "\r\n"));
    if (c->flags & CONN_TXN) cluster_proxy.fence_txn(c);
}

/* Invalidates a connection's WATCH. The watch would stay on the shard of the key's former slot, and
 * miss changes. */
static void spoil_watch(struct conn *c, void *unused)
{
    (void)unused;
    if (multi_watched(c) > 0) multi_spoil_watch(c);
}

static void look_at(void *slot, struct record *r)
{
    struct bytes key = record_key(r);
    if (slot_by_rules(&adoption.target, key) == *(const uint32_t *)slot ||
        atomic_exchange(&adoption.is_found, true))
        return;
    size_t len = key.len < sizeof adoption.key ? key.len : sizeof adoption.key - 1;
    for (size_t i = 0; i < len; i++)
        adoption.key[i] = key.data[i] >= ' ' && key.data[i] <= '~' ? (char)key.data[i] : '?';
    adoption.key[len] = 0;
}

/* Returns true when the shard has been searched. */
static bool scan(const struct worker *w)
{
    uint32_t *db = &shares[w->index].db;
    uint64_t *cursor = &shares[w->index].cursor;
    for (uint32_t n = 0; *db < config.databases && !adoption.is_found; n++) {
        if (n == SCAN_BUCKETS) return false;
        uint32_t slot = db_next_slot(w->shard.ks, (uint8_t)*db, db_scan_slot(*cursor));
        if (slot < SLOT_COUNT && slot != db_scan_slot(*cursor))
            *cursor = db_scan_from_slot((uint16_t)slot);
        *cursor =
            slot < SLOT_COUNT ? db_scan(w->shard.ks, (uint8_t)*db, *cursor, look_at, &slot) : 0;
        *db += *cursor == 0;
    }
    *db = 0;
    *cursor = 0;
    return true;
}

bool adopt__is_due(const struct worker *w)
{
    return shares[w->index].round != atomic_load(&adoption.round);
}

void adopt__take_part(struct worker *w)
{
    if (adoption.step == STEP_RELEASE) worker_each_conn(w, release, NULL);
    if (adoption.step == STEP_FORGET) worker_each_conn(w, spoil_watch, NULL);
    if (adoption.step == STEP_DRAIN && w->returned > 0 && !node.stopping) return;
    if (adoption.step == STEP_SCAN && !scan(w)) return;
    shares[w->index].round = adoption.round;
    if (--adoption.workers_left > 0) return;
    atomic_fetch_sub(&node.asking, 1);
    catalog__wake();
}

/* ---- The steps, on worker 0. */

static void begin_round(enum phase step)
{
    adoption.step = step;
    adoption.workers_left = node.shards;
    /* Keep connections from moving to a worker that has already done this round. */
    atomic_fetch_add(&node.asking, 1);
    adoption.round++;
    for (uint32_t i = 0; i < node.shards; i++)
        reactor_wake(&node.workers[i]->shard.reactor);
}

static bool set_fence(struct worker *w)
{
    struct cluster_fence *f = &cluster_fence;
    const struct tag_rules *all[] = {&adoption.settled, &adoption.target, &adoption.rival};
    bool was_up = f->is_up;
    if (!barrier_begin(w)) return false;
    f->is_up = false;
    for (size_t i = 0; i < COUNT_OF(all); i++) {
        f->rules[i] = *all[i];
        f->is_up |= !tag_rules_equal(all[i], slot_rules());
    }
    f->was_ever_up |= f->is_up;
    if (!was_up) f->since_ms = catalog__now_ms();
    barrier_end();
    return true;
}

bool adopt__slots_are_moving(const struct slotmap *m)
{
    bool moving = m->marks_count > 0;
    for (uint32_t i = 0; i < m->migrations_count; i++)
        moving |= m->migrations[i].state < TOPO_MIG_DONE;
    return moving;
}

static uint64_t owners_of(const struct slotmap *m)
{
    return crc64(0, m->group_of, SLOT_COUNT * sizeof *m->group_of);
}

/* Returns true if slots migrated during the scan. A key could then have arrived here after this
 * node's scan and left its source before the source's scan. */
static bool may_have_missed_keys(const struct worker *w)
{
    return !tag_rules_equal(&adoption.target, &adoption.rival) &&
           (adopt__slots_are_moving(w->map) || owners_of(w->map) != adoption.owners);
}

static void end_scan(struct worker *w)
{
    if (adoption.is_found || may_have_missed_keys(w)) {
        adoption.step = STEP_FENCED;
        adoption.again_ms = catalog__now_ms() + (adoption.is_found ? AGAIN_MS : POLL_MS);
    } else if (barrier_begin(w)) {
        slot_set_rules(&adoption.target);
        /* Make the readers of the replication feed do a full sync, because they learn the rules
         * from a snapshot's header. */
        feed_begin_anew();
        barrier_end();
        begin_round(STEP_FORGET);
    }
}

static void save(struct worker *w)
{
    struct checkpoint_facts facts;
    checkpoint_facts(&facts);
    struct tag_rules logged =
        w->shard.journal != NULL ? journal_tag_rules(node.journal_set) : adoption.target;
    if (tag_rules_equal(&logged, &adoption.target)) {
        adoption.settled = adoption.target;
        if (set_fence(w)) adoption.step = STEP_DONE;
    } else if (!facts.runs && !facts.scheduled && catalog__now_ms() >= adoption.again_ms) {
        adoption.again_ms = catalog__now_ms() + AGAIN_MS;
        (void)checkpoint_ask(w, &(bool){false});
    }
}

static void aim(struct worker *w, const struct tag_rules *target, const struct tag_rules *rival)
{
    if (adoption.step == STEP_DONE) adoption.settled = *slot_rules();
    adoption.target = *target;
    adoption.rival = *rival;
    adoption.is_found = false;
    adoption.again_ms = 0;
    if (set_fence(w)) adoption.step = STEP_FENCED;
}

static void take_step(struct worker *w)
{
    switch (adoption.step) {
    case STEP_FENCED:
        adoption.is_found = false;
        begin_round(STEP_RELEASE);
        break;
    case STEP_RELEASE:
        begin_round(STEP_DRAIN);
        break;
    case STEP_DRAIN:
        adoption.owners = owners_of(w->map);
        if (tag_rules_equal(slot_rules(), &adoption.target))
            begin_round(STEP_FORGET);
        else
            begin_round(STEP_SCAN);
        break;
    case STEP_SCAN:
        end_scan(w);
        break;
    case STEP_FORGET:
    case STEP_SAVE:
        adoption.step = STEP_SAVE;
        save(w);
        break;
    case STEP_DONE:
        break;
    }
}

bool adopt__go_on(struct worker *w, const struct tag_rules *target, const struct tag_rules *rival,
                  bool may_begin)
{
    if (adoption.workers_left > 0) return false;
    bool has_target = tag_rules_equal(target, slot_rules());
    bool is_aimed =
        tag_rules_equal(target, &adoption.target) && tag_rules_equal(rival, &adoption.rival);
    if (!is_aimed || (adoption.step == STEP_DONE && !has_target)) {
        aim(w, target, rival);
        if (has_target && tag_rules_equal(target, &adoption.settled)) adoption.step = STEP_SAVE;
    }
    /* A part of a transaction across nodes may yet add a key, which the scan would miss. Behind the
     * fence no new part begins. */
    may_begin &= claims.parts == 0 || !cluster_fence.is_up;
    if (adoption.step != STEP_FENCED || (may_begin && catalog__now_ms() >= adoption.again_ms))
        take_step(w);
    if (adoption.step != STEP_DONE) catalog__wake_in(POLL_MS);
    return adoption.step == STEP_DONE;
}

const char *adopt__obstacle(void)
{
    return adoption.workers_left == 0 && adoption.is_found ? adoption.key : NULL;
}

bool adopt__aims_at(const struct tag_rules *rules)
{
    return tag_rules_equal(rules, &adoption.target);
}
