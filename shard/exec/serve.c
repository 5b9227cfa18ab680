/* Serves blocked clients whose keys have become ready. This happens right after each command, on
 * the thread that holds the shard, so that no other command comes between. Three things postpone
 * it:
 *
 * - A transaction has locked a key that would change. This includes the command that made the
 *   key ready.
 * - The blocked command also changes a key on another shard (BLMOVE), or ends a copy from one,
 *   so both shards must be held.
 * - The WAL refuses writes.
 *
 * In the first two cases the key is locked (sched_serve()) until it has been served, and so is a
 * move's destination if that is not free. While the WAL refuses writes no key is locked, since
 * that may last long and reads must go on.
 *
 * The lock belongs to the key, not to a client: if one gives up, the next takes its turn. A lock
 * on another shard is released by that shard's thread, unless this thread holds that shard too. */
#include "shard/exec/block.h"
#include "shard/exec/cross.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/job.h"
#include "shard/exec/multishard.h"
#include "shard/types/list.h"

struct kept {                 /* A lock that shard `home` holds on a key of shard `at`. */
    struct sched_entry entry; /* Must be first: a granted entry is cast back. */
    struct inbox_link link;   /* For at->serving.let_go, when the lock is to be released. */
    struct shard *home, *at;
    uint64_t hash;
};
struct serving { /* A ready key whose waiters cannot be served yet. */
    struct serving *next;
    struct wait_key *key;
    /* Locks on the key, and on the destination of the first waiter's move. */
    struct kept *source, *target;
    uint64_t apart; /* The bit of the other shard that the move has to hold, or 0. */
};

/* ---- Locking keys until their waiters can be served */

static bool holds_too(const struct shard *s, uint32_t other)
{
    return s->serves_cross != NULL && (s->serves_cross->held >> other & 1);
}

static void let_go(struct shard *home, struct kept *k)
{
    if (k == NULL) return;
    struct shard *at = k->at;
    if (at != home && !holds_too(home, at->index)) {
        inbox_add(&at->serving.let_go, &k->link); /* k may be freed from here on. */
        reactor_wake(&at->reactor);
        return;
    }
    tx_served(at->parts, &k->entry);
    mem_free(MEM_EXEC, k, sizeof *k);
}

void shard_let_go(struct shard *s)
{
    struct inbox_link *link = inbox_take(&s->serving.let_go);
    while (link != NULL) {
        struct kept *k = container_of(link, struct kept, link);
        link = link->next;
        tx_served(s->parts, &k->entry);
        mem_free(MEM_EXEC, k, sizeof *k);
    }
}

void shard__serve_again(struct shard *s)
{
    atomic_store_explicit(&s->serving.due, true, memory_order_seq_cst);
}

struct shard *shard_kept(struct sched_entry *e)
{
    struct kept *k = (struct kept *)(void *)e;
    shard__serve_again(k->home);
    return k->home;
}

/* Requests a lock. If memory runs out, it schedules a retry and returns NULL. */
static struct kept *keep(struct shard *home, struct shard *at, uint64_t hash)
{
    struct kept *k = mem_alloc(MEM_EXEC, sizeof *k);
    *k = (struct kept){.home = home, .at = at, .hash = hash};
    if (tx_serve(at->parts, &k->entry, hash) != SCHED_NOMEM) return k;
    mem_free(MEM_EXEC, k, sizeof *k);
    shard__serve_again(home);
    return NULL;
}

static struct serving *serving_of(const struct shard *sh, const struct wait_key *key)
{
    struct serving *s = sh->serving.keys;
    while (s != NULL && s->key != key)
        s = s->next;
    return s;
}

static struct serving *serving_made(struct shard *sh, struct wait_key *key)
{
    struct serving *s = serving_of(sh, key);
    if (s != NULL) return s;
    s = mem_zalloc(MEM_EXEC, sizeof *s);
    s->key = key;
    s->next = sh->serving.keys;
    return sh->serving.keys = s;
}

static void stop_serving(struct shard *sh, const struct wait_key *key)
{
    struct serving **link = &sh->serving.keys;
    while (*link != NULL && (*link)->key != key)
        link = &(*link)->next;
    struct serving *s = *link;
    if (s == NULL) return;
    *link = s->next;
    let_go(sh, s->source);
    let_go(sh, s->target);
    mem_free(MEM_EXEC, s, sizeof *s);
}

static bool is_same(const struct kept *k, const struct shard *at, uint64_t hash)
{
    return k != NULL && k->at == at && k->hash == hash;
}

/* True if this thread already has all keys locked. It then serves at once: a client blocked on
 * several shards could otherwise take from a later key first. */
static bool is_alone(const struct shard *s)
{
    return s->serves_cross != NULL && s->serves_cross->alone;
}

/* True if the key may be changed now. Otherwise it requests a lock, and serving resumes when
 * that is granted. */
static bool has_source(struct shard *sh, struct wait_key *key, uint64_t hash)
{
    if (is_alone(sh)) return true;
    struct serving *s = serving_of(sh, key);
    if (s == NULL || s->source == NULL) {
        if (!sched_must_wait(&sh->sched, SCHED_SERVE, &hash, 1, 0)) return true;
        s = serving_made(sh, key);
        s->source = keep(sh, sh, hash);
    }
    return s->source != NULL && s->source->entry.waits == 0;
}

static bool has_target(struct shard *sh, struct wait_key *key, struct shard *at, uint64_t hash)
{
    if (is_alone(sh)) return true;
    struct serving *s = serving_of(sh, key);
    if (s == NULL || !is_same(s->target, at, hash)) {
        if (s != NULL) {
            let_go(sh, s->target); /* That lock was for a waiter that has given up. */
            s->target = NULL;
        }
        if (!sched_must_wait(&at->sched, SCHED_SERVE, &hash, 1, 0)) return true;
        s = serving_made(sh, key);
        s->target = keep(sh, at, hash);
    }
    return s->target != NULL && s->target->entry.waits == 0;
}

/* Locks the key, so that no other command gets to it first. */
static struct serving *keep_source(struct shard *sh, struct wait_key *key, uint64_t hash)
{
    struct serving *s = serving_made(sh, key);
    if (s->source == NULL) s->source = keep(sh, sh, hash);
    return s;
}

/* Postpones a move until the shard of its destination is held too. */
static void keep_apart(struct shard *s, struct wait_key *key, uint64_t hash, uint32_t target)
{
    keep_source(s, key, hash)->apart = UINT64_C(1) << target;
    shard__serve_again(s);
}

/* True if a move may change both its source and its destination, which is on shard `at`. */
static bool has_both(struct shard *s, struct wait_key *key, uint64_t hash, struct shard *at,
                     uint64_t to_hash)
{
    if (!has_source(s, key, hash)) return false;
    if (has_target(s, key, at, to_hash)) return true;
    /* Lock the source as well, so that its element is not taken while the move waits. */
    (void)keep_source(s, key, hash);
    return false;
}

/* ---- serving one waiter */

/* Reserves WAL space for the command. Returns false if the WAL refuses writes; serving is then
 * retried later. */
static bool may_write(struct shard *s, const struct request *rq)
{
    if (atomic_load_explicit(&s->shared->refusing, memory_order_acquire) != 0 || s->lifted)
        return false;
    if (s->journal == NULL) return true;
    return journal_reserve(s->journal, shard_log_bytes(rq)) == RC_OK;
}

enum outcome { ANSWERED, WAITS, ALL_WAIT };

/* Runs p's command again, with only the key at argv[place]. Another thread may have claimed the
 * waiter meanwhile. */
static enum outcome serve(struct shard *s, struct waiter_part *p, uint32_t place,
                          const struct db_key *key)
{
    const struct request *rq = &p->waiter->rq;
    struct block_run run = {.waiter = p->waiter, .from = place, .until = place + 1};
    struct reply reply = {.out = &s->served, .proto = p->waiter->proto};
    struct arena_mark mark = arena_mark(&s->scratch);
    struct exec *x = &s->run;
    s->commit_lsn = 0;
    s->served.len = 0;
    x->reply = &reply;
    x->spec = rq->spec;
    x->argv = rq->argv;
    x->argc = rq->argc;
    x->key = *key;
    x->key.name = rq->argv[place];
    x->access = rq->access;
    x->wait = &run;
    rq->spec->run(x);
    exec__close_run(x, &run);
    if (unlikely(x->events != NULL)) exec__tell_events(x);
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
    s->on_served(s, p, run.claimed ? &s->served : NULL);
    return ANSWERED;
}

enum served { SERVED, DRAINED, KEPT, NOT_NOW };

/* Serves a command that uses the keys argv[1] and argv[2]. It has waited on argv[place]. */
static enum served serve_with_both(struct shard *s, struct wait_key *k, const struct db_key *key,
                                   struct waiter_part *p, uint32_t place)
{
    const struct request *rq = &p->waiter->rq;
    struct db_key to = db_key(key->db, rq->argv[place == 1 ? 2 : 1]);
    uint32_t shard = slot_shard(to.slot, s->count);
    if (shard == s->index) {
        if (!has_both(s, k, key->hash, s, to.hash)) return KEPT;
        (void)serve(s, p, place, key);
        return SERVED;
    }
    if (!holds_too(s, shard)) {
        keep_apart(s, k, key->hash, shard);
        return KEPT;
    }
    struct shard *at = s->serves_cross->shard[shard];
    if (!may_write(at, rq)) return NOT_NOW;
    if (!has_both(s, k, key->hash, at, to.hash)) return KEPT;
    s->on_apart(s, p);
    return SERVED;
}

static enum served move(struct shard *s, struct wait_key *k, const struct db_key *key,
                        struct waiter_part *p)
{
    const struct request *rq = &p->waiter->rq;
    if (block_move_needs(rq) > 1) {
        if (!has_source(s, k, key->hash)) return KEPT;
        const struct record *source = exec__peek_outside(&s->run, key);
        if (source == NULL || list_len(source) < block_move_needs(rq)) {
            waiters_pass(k, &p->in);
            return SERVED;
        }
    }
    return serve_with_both(s, k, key, p, 1);
}

static enum served serve_next(struct shard *s, struct wait_key *k, const struct db_key *key,
                              struct waiter_part *p, uint32_t place)
{
    const struct request *rq = &p->waiter->rq;
    if (waiter_is_taken(p->waiter)) {
        shard_unwait(s, p);
        s->on_served(s, p, NULL);
        return SERVED;
    }
    /* A job may be read-only. If it writes, it checks the WAL itself. */
    if (rq->spec->spread != SPREAD_JOB && !may_write(s, rq)) return NOT_NOW;
    if (rq->spec->spread == SPREAD_WAIT_MOVE) return move(s, k, key, p);
    if (p->waiter->job != NULL && p->waiter->job->needs_source)
        return serve_with_both(s, k, key, p, place);
    if (unlikely(!sched_is_empty(&s->sched)) && !has_source(s, k, key->hash)) return KEPT;
    enum outcome outcome = serve(s, p, place, key);
    if (outcome == ALL_WAIT && waiters_are_alike(k)) return DRAINED;
    if (outcome != ANSWERED) waiters_pass(k, &p->in);
    return SERVED;
}

/* ---- serving one key */

static enum served serve_key(struct shard *sh, struct wait_key *k)
{
    struct db_key key = waiters_address(k);
    for (;;) {
        sh->run.key = key;
        const struct record *r = exec__peek_outside(&sh->run, &key);
        uint32_t place;
        struct waiting *who = waiters_first(k, r == NULL ? VALUE_NONE : record_type(r), &place);
        if (who == NULL) return SERVED;
        struct waiter_part *p = container_of(who, struct waiter_part, in);
        enum served s = serve_next(sh, k, &key, p, place);
        if (s != SERVED) return s == DRAINED ? SERVED : s;
    }
}

/* Serves a key taken from the ready list. Returns false if the WAL refuses writes. */
static bool serve_taken(struct shard *s, struct wait_key *k)
{
    enum served o = serve_key(s, k);
    if (o == KEPT) return true;
    stop_serving(s, k);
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
    atomic_store_explicit(&sh->serving.due, false, memory_order_seq_cst);
    struct serving *s = sh->serving.keys;
    while (s != NULL) {
        struct wait_key *k = s->key;
        s->apart = 0;
        s = s->next; /* Advance first, because serving may free this entry, though no other. */
        (void)serve_taken(sh, k);
    }
    /* A move may have made another key ready, or a key may be ready again. */
    shard_serve_waiters(sh);
}

uint64_t shard_serves_apart(const struct shard *sh)
{
    uint64_t shards = 0;
    for (const struct serving *s = sh->serving.keys; s != NULL; s = s->next)
        shards |= s->apart;
    return shards;
}

void shard__serve_fini(struct shard *sh)
{
    while (sh->serving.keys != NULL) { /* Entries remain only if shutdown was cut short. */
        struct serving *s = sh->serving.keys;
        sh->serving.keys = s->next;
        if (s->source != NULL) mem_free(MEM_EXEC, s->source, sizeof *s->source);
        if (s->target != NULL) mem_free(MEM_EXEC, s->target, sizeof *s->target);
        mem_free(MEM_EXEC, s, sizeof *s);
    }
}
