/* Serves blocked clients whose keys have become ready. This happens right after each command, on
 * the thread that holds the shard, so that no other command comes between. Five things postpone
 * it:
 *
 *   - A key that would change is locked by another request (LOCK_CLAIM in key_locks.h).
 *   - The blocked command also changes a key on another shard (BLMOVE), or completes a copy
 *     from one, so both shards must be held. The same holds if several of its keys may have
 *     become ready together, or one has got another type: it then runs on all of them, as in Redis.
 *   - The replies to a workspace's earlier waiters of the key were large. Its neighbours get a turn.
 *   - The WAL refuses writes.
 *   - It would change a slot that is leaving the node. The waiters behind it are served meanwhile.
 *
 * In the first three cases the key is locked until its waiters have been served. The lock belongs to
 * the key, not to a client: if one client gives up, the next takes its turn. While the WAL refuses
 * writes no key is locked, since that may last long and reads must go on.
 *
 * A client that waits for keys of several nodes cannot be served here. It is woken with a baton: an
 * element is set aside for it, so the waiters behind it are served only from what else the key has.
 * A stream's consumers wait until the baton is passed on. A baton locks nothing. */
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/exec/block.h"
#include "shard/exec/cross.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/images.h"
#include "shard/exec/job.h"
#include "shard/exec/meter.h"
#include "shard/types/list.h"
#include "shard/types/zset.h"

/* A baton lapses after this long. All waiters of its key then get a chance, because many of those in
 * front may belong to one node that has stopped. */
#define BATON_MS 2000u
/* The replies that a workspace's waiters of one key get without a pause. */
#define SLICE_BYTES (256u << 10)

static _Atomic uint32_t batons;          /* Shared by all shards. */
static _Thread_local size_t slice_bytes; /* For the key that is being served. */

struct serving { /* A ready key that is locked, because its waiters cannot be served yet. */
    struct serving *next;
    struct wait_key *key;
    uint64_t hash;
    bool rests; /* It has had its turn, and gets the next from shard_serve_kept(). */
};

/* ---- Locking keys until their waiters can be served */

static struct serving **link_of(struct shard *sh, const struct wait_key *key)
{
    struct serving **link = &sh->serving.keys;
    while (*link != NULL && (*link)->key != key)
        link = &(*link)->next;
    return link;
}

static struct serving *keep(struct shard *sh, struct wait_key *key)
{
    struct serving *s = *link_of(sh, key);
    if (s != NULL) return s;
    s = mem_alloc(MEM_EXEC, sizeof *s);
    *s = (struct serving){.next = sh->serving.keys, .key = key, .hash = waiters_address(key).hash};
    sh->serving.keys = s;
    key_locks_add(&sh->locks, s->hash, LOCK_KEPT);
    return s;
}

static void stop_keeping(struct shard *sh, const struct wait_key *key)
{
    struct serving **link = link_of(sh, key), *s = *link;
    if (s == NULL) return;
    *link = s->next;
    shard_unlock_key(sh, s->hash, LOCK_KEPT);
    mem_free(MEM_EXEC, s, sizeof *s);
}

bool shard_keeps_for_waiters(const struct shard *sh, uint32_t scope)
{
    for (const struct serving *s = sh->serving.keys; s != NULL; s = s->next)
        if (key_locks_scope(waiters_address(s->key).name) == scope) return true;
    return false;
}

/* True if the key on shard `at` is claimed. Shard sh then tries again after an unlock. */
static bool is_claimed(struct shard *sh, struct shard *at, const struct db_key *key)
{
    if (likely(!key_locks_claim(&at->locks, key->hash, key->name))) return false;
    unlock_wait_add(&sh->serving.claims, shard_await_unlock(at, sh->index));
    return true;
}

/* ---- Batons */

static void end_baton(struct waiter_entry *p, bool has_lapsed)
{
    waiters_end_baton(&p->shard->waiters, p->baton, has_lapsed);
    p->baton = NULL;
    batons--;
}

void shard_end_baton(struct waiter_entry *p)
{
    if (p->baton == NULL) return;
    timer_cancel(p->shard->reactor.timers, &p->timer);
    end_baton(p, false);
}

static void on_lapse(struct timer *t)
{
    struct waiter_entry *p = container_of(t, struct waiter_entry, timer);
    end_baton(p, true);
    io_wake(p->shard->io);
}

static void begin_baton(struct shard *s, struct waiter_entry *p, struct wait_key *k)
{
    batons++;
    waiters_begin_baton(k);
    p->baton = k;
    p->shard = s;
    p->timer.fire = on_lapse;
    reactor_arm(&s->reactor, &p->timer, BATON_MS);
    io_wake(s->io);
}

/* Returns true if all the key's elements are set aside for clients that have been woken. */
static bool is_spoken_for(struct shard *s, const struct wait_key *k, const struct db_key *key)
{
    const struct record *r = waiters_set_aside(k) > 0 ? exec__peek_outside(&s->run, key) : NULL;
    if (likely(r == NULL)) return false;
    return (record_type(r) == VALUE_LIST && list_len(r) <= waiters_set_aside(k)) ||
           (record_type(r) == VALUE_ZSET && zset_len(r) <= waiters_set_aside(k));
}

/* ---- Serving one waiter */

/* Reserves WAL space for the command. Returns false if the WAL refuses writes; serving is then
 * retried later. */
static bool may_write(struct shard *s, const struct request *rq)
{
    if (atomic_load_explicit(&s->shared->refusing, memory_order_acquire) != 0 || s->wal_failed)
        return false;
    if (s->journal == NULL) return true;
    return journal_reserve(s->journal, shard_log_bytes(rq)) == RC_OK;
}

/* A key may have come to be retained while the command waited. A job asks when it writes. */
static bool has_room_in_history(struct exec *x, const struct request *rq)
{
    struct images all = {.bytes = 0};
    if (likely(image_judge == NULL) || !(x->spec->flags & CMD_WRITE) ||
        x->spec->spread == SPREAD_JOB)
        return true;
    image_judge->add_woken(x->shard, rq, &x->key, &all);
    if (x->spec->spread == SPREAD_WAIT_MOVE && !bytes_equal(x->argv[2], x->key.name)) {
        struct db_key to = db_key(x->key.db, x->argv[2]);
        images_add(x, &to, &all);
    }
    return images_admit(x, scope_of(x->key.name), all);
}

static void run_again(struct exec *x)
{
    if (x->access & ACCESS_SCOPED)
        exec_run_under_veto(x, x->spec->run);
    else
        x->spec->run(x);
}

enum outcome { ANSWERED, WAITS, ALL_WAIT };

/* Runs p's command again, with only the key at argv[place] unless `on_all_keys`. Another thread may
 * have claimed the waiter meanwhile. */
static enum outcome serve(struct shard *s, struct waiter_entry *p, uint32_t place,
                          struct wait_key *k, bool on_all_keys)
{
    const struct request *rq = &p->waiter->rq;
    struct block_run run = {
        .waiter = p->waiter, .from = place, .until = on_all_keys ? 0 : place + 1};
    struct reply reply = {.out = &s->served, .proto = p->waiter->proto};
    struct arena_mark mark = arena_mark(&s->scratch);
    struct exec *x = &s->run;
    s->commit_lsn = 0;
    s->served.len = 0;
    x->reply = &reply;
    x->spec = rq->spec;
    x->argv = rq->argv;
    x->argc = rq->argc;
    x->key = waiters_address(k);
    x->key.name = rq->argv[place];
    x->access = rq->access;
    x->wait = &run;
    /* The reply of a workspace's read has the same limit as on its first run. */
    reply.may_refuse = (rq->spec->flags & CMD_READONLY) && exec_meter(x)->memory.tenant != 0;
    if (!exec__refuses_waiter(rq, p->waiter, x->key.name, &reply) && has_room_in_history(x, rq))
        run_again(x);
    exec_meter_end();
    if (unlikely(reply.too_large)) reply_refuse_large(&reply);
    exec__close_run(x, &run);
    if (unlikely(x->events != NULL)) exec__publish_events(x);
    arena_rewind(&s->scratch, mark);
    if (unlikely(s->waits)) shard__note_commit_wait(s, rq->spec);
    if (run.waits) {
        /* Other blocking commands always succeed once the key has a value of their type. */
        assert(rq->spec->spread == SPREAD_WAIT_READ || rq->spec->spread == SPREAD_JOB);
        return run.drained ? ALL_WAIT : WAITS;
    }
    shard_unwait(s, p);
    if (unlikely(reply.errored) && run.claimed) {
        stat_bump(&s->cmd_stats[rq->spec->id].failed, 1);
        shard_count_error(s, s->served.data, s->served.len);
    }
    if (rq->access & ACCESS_SCOPED) slice_bytes += s->served.len;
    if (p->takes_baton && run.claimed && !reply.errored) begin_baton(s, p, k);
    s->on_served(s, p, run.claimed ? &s->served : NULL);
    return ANSWERED;
}

/* Like serve(), for a command that needs other shards too. They are held. */
static void serve_apart(struct shard *s, struct waiter_entry *p)
{
    bool is_bound = p->waiter->rq.access & ACCESS_SCOPED;
    size_t bytes = s->on_apart(s, p);
    if (is_bound) slice_bytes += bytes;
}

enum served { SERVED, DRAINED, KEPT, NOT_NOW };

/* Serves a blocked command that uses two keys, argv[1] and argv[2], and was waiting on
 * argv[place]. */
static enum served serve_with_both(struct shard *s, struct wait_key *k, struct waiter_entry *p,
                                   uint32_t place)
{
    const struct request *rq = &p->waiter->rq;
    struct db_key to = db_key(waiters_address(k).db, rq->argv[place == 1 ? 2 : 1]);
    uint32_t shard = slot_shard(to.slot, s->count);
    if (shard == s->index) {
        if (is_claimed(s, s, &to)) return KEPT;
        (void)serve(s, p, place, k, false);
        return SERVED;
    }
    if (s->serves_cross == NULL || !(s->serves_cross->held >> shard & 1)) {
        s->on_kept(s, shard);
        return KEPT;
    }
    struct shard *at = s->serves_cross->shard[shard];
    if (!may_write(at, rq)) return NOT_NOW;
    if (is_claimed(s, at, &to)) return KEPT;
    serve_apart(s, p);
    return SERVED;
}

static enum served move(struct shard *s, struct wait_key *k, const struct db_key *key,
                        struct waiter_entry *p)
{
    const struct request *rq = &p->waiter->rq;
    if (block_move_needs(rq) > 1) {
        const struct record *source = exec__peek_outside(&s->run, key);
        if (source == NULL || list_len(source) < block_move_needs(rq)) {
            waiters_pass(k, &p->in);
            return SERVED;
        }
    }
    return serve_with_both(s, k, p, 1);
}

/* ---- Serving a waiter of several keys, which one transaction may all have filled */

/* Returns the held shards on which keys wait to be served, apart from the one just taken. */
static uint64_t shards_with_more(const struct shard *s)
{
    const struct cross *cross = s->serves_cross;
    uint64_t more = 0;
    for (uint64_t left = cross != NULL ? cross->held : UINT64_C(1) << s->index; left != 0;
         left &= left - 1) {
        const struct shard *at = cross != NULL ? cross->shard[__builtin_ctzll(left)] : s;
        if (shard_has_ready(at) || at->serving.keys != NULL) more |= UINT64_C(1) << at->index;
    }
    return more;
}

static enum value_type type_of(struct shard *s, const struct db_key *key)
{
    s->run.key = *key;
    const struct record *r = exec__peek_outside(&s->run, key);
    return r == NULL ? VALUE_NONE : record_type(r);
}

/* Marks the waiters for which the key, a value of type `held`, would now be a WRONGTYPE error. */
static void mark_other_waiters(struct wait_key *k, enum value_type held)
{
    static const enum value_type awaited[] = {VALUE_LIST, VALUE_ZSET, VALUE_STREAM};
    uint32_t place;
    for (size_t i = 0; i < COUNT_OF(awaited); i++)
        for (struct waiting *who;
             awaited[i] != held && (who = waiters_first(k, awaited[i], &place)) != NULL;) {
            struct waiter *waiter = container_of(who, struct waiter_entry, in)->waiter;
            atomic_store_explicit(&waiter->met_other_type, true, memory_order_relaxed);
            waiters_pass(k, who);
        }
}

/* Returns the command's keys, in scratch memory. */
static struct db_key *keys_of(struct shard *s, const struct request *rq, uint32_t *count_out)
{
    uint32_t *at = arena_alloc(&s->scratch, rq->argc * sizeof *at);
    *count_out = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    struct db_key *keys = arena_alloc(&s->scratch, *count_out * sizeof *keys);
    for (uint32_t i = 0; i < *count_out; i++)
        keys[i] = db_key(rq->key.db, rq->argv[at[i]]);
    return keys;
}

/* Returns the shards of all the command's keys, or 0 if it need only read the key that woke it. */
static uint64_t shards_to_read(struct shard *s, const struct waiter *waiter)
{
    const struct request *rq = &waiter->rq;
    uint64_t more = shards_with_more(s), shards = 0;
    /* While a baton is out, a key can have both elements and waiters. */
    if (atomic_load_explicit(&waiter->met_other_type, memory_order_relaxed) || batons > 0)
        more = UINT64_MAX;
    if (likely(more == 0) || rq->spec->spread == SPREAD_JOB) return 0;
    struct arena_mark mark = arena_mark(&s->scratch);
    uint32_t count;
    const struct db_key *keys = keys_of(s, rq, &count);
    for (uint32_t i = 0; i < count; i++)
        shards |= UINT64_C(1) << slot_shard(keys[i].slot, s->count);
    arena_rewind(&s->scratch, mark);
    return count > 1 && (shards & more) != 0 ? shards : 0;
}

/* Returns SERVED if the command may change all its keys now. Their shards are held. */
static enum served admit_all_keys(struct shard *s, const struct request *rq)
{
    struct arena_mark mark = arena_mark(&s->scratch);
    enum served verdict = SERVED;
    uint32_t count;
    const struct db_key *keys = keys_of(s, rq, &count);
    for (uint32_t i = 0; i < count && verdict == SERVED; i++) {
        uint32_t shard = slot_shard(keys[i].slot, s->count);
        struct shard *at = shard == s->index ? s : s->serves_cross->shard[shard];
        verdict = !may_write(at, rq) ? NOT_NOW : is_claimed(s, at, &keys[i]) ? KEPT : SERVED;
    }
    arena_rewind(&s->scratch, mark);
    return verdict;
}

static enum served serve_on_all_keys(struct shard *s, struct wait_key *k, struct waiter_entry *p,
                                     uint32_t place, uint64_t shards)
{
    uint64_t others = shards & ~(UINT64_C(1) << s->index);
    if ((others & ~(s->serves_cross != NULL ? s->serves_cross->held : 0)) != 0) {
        for (; others != 0; others &= others - 1)
            s->on_kept(s, (uint32_t)__builtin_ctzll(others));
        return KEPT;
    }
    enum served verdict = admit_all_keys(s, &p->waiter->rq);
    if (verdict != SERVED) return verdict;
    struct db_key key = waiters_address(k);
    uintptr_t served = (uintptr_t)&p->in; /* An answer frees p. */
    if (others != 0)
        serve_apart(s, p);
    else
        (void)serve(s, p, place, k, true);
    const struct waiting *next = waiters_first(k, type_of(s, &key), &place);
    if ((uintptr_t)next == served) waiters_pass(k, next);
    return SERVED;
}

/* The command was admitted long ago. A job is still in flight, so a slot move waits for it. */
static bool meets_moving_slot(struct shard *s, const struct request *rq, uint16_t woken_slot)
{
    if (likely(s->may_serve == NULL) || !(rq->spec->flags & CMD_WRITE) ||
        rq->spec->spread == SPREAD_JOB)
        return false;
    struct arena_mark mark = arena_mark(&s->scratch);
    uint32_t count, i = 0;
    const struct db_key *keys = keys_of(s, rq, &count);
    while (i < count && s->may_serve(s, woken_slot, keys[i].slot))
        i++;
    arena_rewind(&s->scratch, mark);
    s->serving.has_put_off |= i < count;
    return i < count;
}

void shard_retry_waiters(struct shard *s)
{
    if (!s->serving.has_put_off) return;
    s->serving.has_put_off = false;
    s->serving.due = true;
    for (uint32_t db = 0; db < s->databases; db++)
        waiters_ready_db(&s->waiters, (uint8_t)db);
}

static enum served serve_next(struct shard *s, struct wait_key *k, const struct db_key *key,
                              struct waiter_entry *p, uint32_t place)
{
    const struct request *rq = &p->waiter->rq;
    if (waiter_is_taken(p->waiter)) {
        shard_unwait(s, p);
        s->on_served(s, p, NULL);
        return SERVED;
    }
    if ((waiters_set_aside(k) > 0 && rq->spec->opcode == OP_XREADGROUP) ||
        meets_moving_slot(s, rq, key->slot)) {
        waiters_pass(k, &p->in);
        return SERVED;
    }
    /* A job may be read-only. If it writes, it checks the WAL itself. */
    if (rq->spec->spread != SPREAD_JOB && !may_write(s, rq)) return NOT_NOW;
    if (is_claimed(s, s, key)) return KEPT;
    if (rq->spec->spread == SPREAD_WAIT_MOVE) return move(s, k, key, p);
    if (p->waiter->job != NULL && p->waiter->job->needs_source)
        return serve_with_both(s, k, p, place);
    uint64_t shards = p->takes_baton ? 0 : shards_to_read(s, p->waiter);
    if (shards != 0) return serve_on_all_keys(s, k, p, place, shards);
    enum outcome outcome = serve(s, p, place, k, false);
    if (outcome == ALL_WAIT && waiters_are_alike(k)) return DRAINED;
    if (outcome != ANSWERED) waiters_pass(k, &p->in);
    return SERVED;
}

/* ---- Serving one key */

/* Each waiter may load its other keys from disk, and one write can wake any number of them. */
static void let_offloading_keep_up(const struct shard *s)
{
    if (likely(db_tier(s->ks) == NULL)) return;
    const struct cross *cross = s->serves_cross;
    db_keep_up_with_loads(s->ks);
    for (uint64_t left = cross != NULL ? cross->held : 0; left != 0; left &= left - 1)
        db_keep_up_with_loads(cross->shard[__builtin_ctzll(left)]->ks);
}

static enum served serve_key(struct shard *sh, struct wait_key *k)
{
    struct db_key key = waiters_address(k);
    const struct serving *kept = *link_of(sh, k);
    if (unlikely(kept != NULL) && kept->rests) return KEPT; /* Serving has made it ready again. */
    for (slice_bytes = 0;;) {
        uint32_t place;
        enum value_type type = type_of(sh, &key);
        struct waiting *who = waiters_first(k, type, &place);
        if (who == NULL && type != VALUE_NONE) mark_other_waiters(k, type);
        if (who == NULL || is_spoken_for(sh, k, &key)) return SERVED;
        if (unlikely(slice_bytes >= SLICE_BYTES)) {
            keep(sh, k)->rests = sh->serving.due = true;
            io_wake(sh->io);
            return KEPT;
        }
        struct waiter_entry *p = container_of(who, struct waiter_entry, in);
        enum served s = serve_next(sh, k, &key, p, place);
        let_offloading_keep_up(sh);
        if (s != SERVED) return s == DRAINED ? SERVED : s;
    }
}

/* Serves a key taken from the ready list. Returns false if the WAL refuses writes. */
static bool serve_taken(struct shard *s, struct wait_key *k)
{
    enum served o = serve_key(s, k);
    if (o == KEPT) {
        (void)keep(s, k);
        return true;
    }
    stop_keeping(s, k);
    if (o == NOT_NOW)
        waiters_put_back(&s->waiters, k);
    else
        waiters_release(&s->waiters, k);
    return o == SERVED;
}

__attribute__((noinline)) void shard_serve_waiters(struct shard *s)
{
    struct wait_key *k;
    while ((k = waiters_take_ready(&s->waiters)) != NULL)
        if (!serve_taken(s, k)) return;
}

void shard_serve_kept(struct shard *sh)
{
    sh->serving.due = sh->serving.claims.on = false;
    struct serving *s = sh->serving.keys;
    while (s != NULL) {
        struct wait_key *k = s->key;
        s->rests = false;
        /* Advance first, because serving may free the current list entry. It frees no other
         * entry. */
        s = s->next;
        (void)serve_taken(sh, k);
    }
    /* A served BLMOVE may have made another key ready, or a key may be ready again. */
    shard_serve_waiters(sh);
}

void shard__serve_fini(struct shard *sh)
{
    while (sh->serving.keys != NULL) { /* Entries remain only if shutdown was interrupted. */
        struct serving *s = sh->serving.keys;
        sh->serving.keys = s->next;
        mem_free(MEM_EXEC, s, sizeof *s);
    }
}
