/* The timers of message queues, on the thread of each queue's shard. A queue has one timer, for its
 * earliest deadline. The timer is not postponed when that deadline is removed, so a steady load of
 * POP and ACK never has to rearm it. A task handles the queues whose timers have fired, in
 * slices. */
#include "engines/queue/dead_letters.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/migration/migration.h"
#include "node/data/persistence/notes.h"
#include "node/data/site/site.h"
#include "node/requests/queue/trigger.h"
#include "shard/base/compact.h"
#include "shard/exec/images.h"

/* Retry delay while the queue may not be changed, or its trigger is still running. */
#define RETRY_MS 50
#define READ_POLL_MS 2  /* Retry delay while the queue's dead letters are being read from disk. */
#define RELOCATE_MS 500 /* Retry delay while the queue is in no database that clients can use. */
/* The longest timer delay. Deadlines are on the wall clock, which may jump, so they are rechecked
 * at least this often. */
#define SLEEP_MAX_MS 10000
/* Deduplication ids are removed this long after they are due, so that they are removed in
 * batches. */
#define FORGET_LATE_MS 1000
#define ITEMS_PER_STEP 64u

struct queue_alarm {
    struct timer timer;
    struct queue *queue; /* NULL if the queue was freed while the alarm was on the fired list. */
    struct shard *shard;
    int64_t at_ms;
    struct queue_alarm *next;
    bool fired;       /* The alarm is on the fired list. */
    bool is_restored; /* The queue's last change came from a restore. */
    uint8_t db;
    struct bytes key;
};
static_assert(sizeof(struct queue_alarm) <= QUEUE_ALARM_BYTES, "a workspace pays for the alarm");
static struct fired_alarms {
    struct task task;
    struct queue_alarm *first, *last;
} fired_by_shard[SHARDS_MAX];

static int64_t earlier(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static int64_t next_deadline(const struct queue *q, int64_t now_ms)
{
    int64_t at_ms = q->trigger_due_ms;
    for (uint32_t state = 0; state < TIMED_STATES; state++) {
        const struct message *m = queue_first(&q->by_due[state]);
        /* A message that is already due needs no timer: no consumer is waiting, and taking the
         * message updates the queue, which rearms the timer. */
        if (m != NULL && (m->head.due_ms > now_ms || state == MESSAGE_LAST_LEASE))
            at_ms = earlier(at_ms, m->head.due_ms);
    }
    const struct dedup *d = queue_first(&q->dedup_by_id);
    return d == NULL ? at_ms : earlier(at_ms, queue_dedup_end_ms(q, d) + FORGET_LATE_MS);
}

static void arm(struct queue_alarm *a, int64_t at_ms)
{
    struct reactor *r = &a->shard->reactor;
    if (at_ms == QUEUE_NEVER || a->fired || (timer_armed(&a->timer) && a->at_ms <= at_ms)) return;
    int64_t delay_ms = earlier(at_ms - reactor_now_ms(r), SLEEP_MAX_MS);
    a->at_ms = at_ms;
    reactor_arm(r, &a->timer, delay_ms > 0 ? (uint64_t)delay_ms : 0);
    /* If we have borrowed the shard, its thread would sleep past the new timer. */
    if (reactor_core() != r->core) reactor_wake(r);
}

/* ---- handling deadlines */

/* Finds the queue's current key, since SWAPDB moves a queue to another database without notifying
 * it. Returns false if the queue waits to be freed, has expired, or is in a database that a full
 * sync is still building. */
static bool locate(struct queue_alarm *a, struct db_key *key)
{
    const struct shard *s = a->shard;
    *key = db_key(a->db, a->key);
    for (uint32_t i = 0; i < s->databases; i++) {
        key->db = (uint8_t)((a->db + i) % s->databases);
        const struct record *r = db_peek(s->ks, key);
        if (r != NULL && record_is_engine(r) && engine_value_of(r) == &a->queue->value)
            return !record_expired(r, reactor_now_ms(&s->reactor));
    }
    return false;
}

/* True if the queue may be changed now: not on a replica, during a pause or while its key moves, or
 * while a transaction has locked its key or its dead-letter key. */
static bool may_change(struct exec *x)
{
    const struct shard *s = x->shard;
    const struct worker *w = worker_self();
    struct db_key dead;
    if (w->stage != WORKER_RUNS || shard_keeps_keys(s->shared) || s->shared->refusing != 0 ||
        fence_holds_key(x->key.name) || (w->map != NULL && !migration_is_stable(w, x->key.slot)))
        return false;
    if (!key_locks_any(&s->locks)) return true;
    return !key_locks_hold(&s->locks, x->key.hash, x->key.name) &&
           !(queue_dead_key(x, x->key.name, &dead) &&
             key_locks_hold(&s->locks, dead.hash, dead.name));
}

static void forget_old_ids(struct queue_edit *e)
{
    for (uint32_t i = 0; i < ITEMS_PER_STEP; i++) {
        const struct dedup *d = queue_first(&e->q->dedup_by_id);
        if (d == NULL || queue_dedup_end_ms(e->q, d) > e->x->now_ms) return;
        queue_change(e, QUEUE_FORGET, &d->head.id);
    }
}

/* Removes old deduplication ids, fires the trigger and moves dead letters. If that changes the
 * queue, committing the change arms the timer for the remaining work. */
static void sweep(struct exec *x)
{
    struct queue_edit e;
    if (!may_change(x) || images_delay_change(x->shard, &x->key, false) ||
        !exec_reserve(x, x->key.name.len + (size_t)ITEMS_PER_STEP * QUEUE_EFFECT_BYTES) ||
        !queue_open_existing(&e, x, x->key.name))
        return;
    forget_old_ids(&e);
    if (e.q->trigger_due_ms <= x->now_ms) queue_trigger_fire(&e);
    queue_close(&e, NULL);
    /* Like a client's writes, the moves wait while the WAL lags. */
    if (x->shard->journal == NULL || !journal_behind(x->shard->journal))
        queue_move_dead(x, x->key.name, e.q, ITEMS_PER_STEP);
}

/* Returns true, and starts the read, if dead letters are due and their stream is on disk. */
static bool awaits_dead_letters(struct shard *s, const struct queue *q, const struct db_key *key)
{
    const struct message *m = queue_first(&q->by_due[MESSAGE_LAST_LEASE]);
    if (m == NULL || m->head.due_ms > reactor_now_ms(&s->reactor)) return false;
    struct arena_mark mark = arena_mark(&s->scratch);
    struct exec x = {.key = *key, .scratch = &s->scratch};
    struct db_key dead;
    bool awaits = queue_dead_key(&x, key->name, &dead) && queue_dead_awaits_read(s, &dead, m);
    arena_rewind(&s->scratch, mark);
    return awaits;
}

static void handle(struct queue_alarm *a)
{
    struct shard *s = a->shard;
    int64_t now_ms = reactor_now_ms(&s->reactor);
    struct db_key key;
    if (!locate(a, &key)) {
        arm(a, now_ms + RELOCATE_MS);
        return;
    }
    /* The next loop iteration serves the blocked consumers. */
    if (s->waiters.count != 0) waiters_ready(&s->waiters, &key);
    if (awaits_dead_letters(s, a->queue, &key)) {
        arm(a, now_ms + READ_POLL_MS);
        return;
    }
    /* A restore would keep the key that a dead letter or a trigger creates, and drop the backup's. */
    bool rests = node_loading() || (a->is_restored && note_get(NOTE_RESTORING) != 0);
    if (next_deadline(a->queue, now_ms) <= now_ms && !rests) engine_key_upkeep(s, &key, sweep);
    int64_t at_ms = next_deadline(a->queue, now_ms);
    arm(a, at_ms > now_ms ? at_ms : now_ms + RETRY_MS);
}

static bool handle_fired(struct task *t, uint32_t budget_us)
{
    struct fired_alarms *list = container_of(t, struct fired_alarms, task);
    uint64_t start = clock_ticks();
    do {
        struct queue_alarm *a = list->first;
        list->first = a->next;
        a->fired = false;
        if (a->queue != NULL)
            handle(a);
        else
            mem_free(MEM_ENGINE, a, sizeof *a);
    } while (list->first != NULL && clock_ticks_to_ns(clock_ticks() - start) / 1000 < budget_us);
    return list->first != NULL;
}

static void on_timer(struct timer *t)
{
    struct queue_alarm *a = container_of(t, struct queue_alarm, timer);
    struct fired_alarms *list = &fired_by_shard[a->shard->index];
    a->fired = true;
    a->next = NULL;
    *(list->first == NULL ? &list->first : &list->last->next) = a;
    list->last = a;
    list->task.run = handle_fired;
    list->task.name = "queues";
    task_wake(&a->shard->reactor.tasks, &list->task);
}

/* ---- hooks of the queue engine */

/* The copy has no spare room, since the workspace pays only for the key's length. */
static void set_key(struct queue_alarm *a, struct bytes key)
{
    if (a->key.len > 0) mem_free(MEM_ENGINE, (void *)(uintptr_t)a->key.data, a->key.len);
    a->key = bytes_view(
        key.len > 0 ? memcpy(mem_alloc(MEM_ENGINE, key.len), key.data, key.len) : NULL, key.len);
}

/* Notes the queue's key, and arms the timer for its next deadline. */
static void on_commit(struct queue *q, const struct exec *x, const struct db_key *key)
{
    if (q->trigger.len > 0) queue_trigger_check_copied(q, x);
    if (x->shard->origin != NULL) return; /* A TXN's private copy of a queue has no timer. */
    if (x->replay && q->trigger.len > 0) queue_trigger_take_depth(q);
    if (q->alarm == NULL) {
        q->alarm = mem_alloc(MEM_ENGINE, sizeof *q->alarm);
        *q->alarm = (struct queue_alarm){.timer.fire = on_timer, .queue = q, .shard = x->shard};
    }
    struct queue_alarm *a = q->alarm;
    a->db = key->db;
    a->is_restored = unlikely(note_get(NOTE_RESTORING) != 0) && x->spec != NULL &&
                     (x->spec->traits & TRAIT_RESTORES);
    if (!bytes_equal(a->key, key->name)) set_key(a, key->name);
    arm(a, next_deadline(q, x->now_ms));
}

static void on_free(struct queue *q)
{
    struct queue_alarm *a = q->alarm;
    queue_trigger_detach(q);
    if (a == NULL) return;
    q->alarm = NULL;
    a->queue = NULL;
    if (timer_armed(&a->timer)) timer_cancel(a->shard->reactor.timers, &a->timer);
    set_key(a, BYTES_LIT(""));
    if (!a->fired) mem_free(MEM_ENGINE, a, sizeof *a);
}

/* The alarm stays while the fired list points to it. */
static void on_compacted(struct queue *q)
{
    struct queue_alarm *a = q->alarm;
    if (a == NULL) return;
    a->queue = q;
    if (a->key.len > 0) a->key.data = mem_move((void *)(uintptr_t)a->key.data, a->key.len);
    if (a->fired) return;
    bool is_armed = timer_armed(&a->timer);
    if (is_armed) timer_cancel(a->shard->reactor.timers, &a->timer);
    a = q->alarm = mem_move(a, sizeof *a);
    if (is_armed) arm(a, a->at_ms);
}

static const char *dead_doubt(struct bytes key)
{
    const struct worker *w = worker_self();
    uint16_t slot = slot_of_key(key);
    if (w->map != NULL && (migration_is_importing(w, slot) || migration_is_migrating(w, slot)))
        return "TRYAGAIN The slot of this queue is moving, and its dead letters may be on the "
               "other node";
    if ((site_flags() & SITE_MISNAMED) && !slot_has_tag(key))
        return "ERR This queue comes from a site with other tag rules, so its dead letters may "
               "have another name. moonctl import cutover renames them";
    return NULL;
}

static bool set_hooks(struct worker *w)
{
    static const struct queue_hooks hooks = {.committed = on_commit,
                                             .pushed = queue_trigger_schedule,
                                             .freeing = on_free,
                                             .compacted = on_compacted,
                                             .dead_doubt = dead_doubt};
    /* Setting the hooks here is early enough, because no worker loads data before all are open. */
    if (w->index == 0) queue_hooks = &hooks;
    return true;
}

const struct worker_module queue_module = {.open = set_hooks};
