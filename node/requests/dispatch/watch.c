/* WATCH and UNWATCH. Each shard records changes to its watched keys under the watcher's number,
 * and EXEC asks those shards (multi.c). The connection's worker holds the shards to
 * register keys. */
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/multi_priv.h"
#include "shard/base/memory/account.h"

#define NO_MEMORY "OOM out of memory: the allocator refused to watch these keys"

/* ---- Dropping a connection's watches */

/* Queues an unwatch for another shard, for the end of the loop iteration. A delay is
 * harmless, because watcher numbers are never reused. */
static void unwatch_there(struct worker *w, uint32_t shard, uint64_t watcher)
{
    assert(shard != w->index && watcher % SHARDS_MAX == w->index);
    struct multi_work *work = work_of(w);
    buf_add(&work->unwatch[shard], &watcher, sizeof watcher);
    work->unwatch_on |= UINT64_C(1) << shard;
}

void watch__forget(struct conn *c)
{
    struct multi *m = multi_of(c);
    struct worker *w = c->worker;
    if (m == NULL) return;
    assert(worker_is_held(w));
    for (uint64_t left = m->watched; left != 0; left &= left - 1) {
        uint32_t s = (uint32_t)__builtin_ctzll(left);
        if (s == w->index)
            shard_unwatch(&w->shard, m->watcher);
        else
            unwatch_there(w, s, m->watcher);
    }
    m->watched = 0;
    m->lacks_watch = false;
}

void watch__describe(const struct conn *c, struct conn_traits *t)
{
    if (multi_watched(c) > 0) t->names_bytes += multi_of(c)->watched_bytes;
}

void watch__end_iteration(struct worker *w)
{
    assert_slow(worker_is_self(w) && !w->hold.on);
    struct multi_work *work = work_of(w);
    EACH_SHARD (i, work->unwatch_on) {
        if (hold_begin_soon(w, shard_bit(i)) != HOLD_TAKEN) continue;
        const uint64_t *watcher = (const void *)work->unwatch[i].data;
        for (size_t k = 0; k < work->unwatch[i].len / sizeof *watcher; k++)
            shard_unwatch(&node.workers[i]->shard, watcher[k]);
        work->unwatch[i].len = 0;
        work->unwatch_on &= ~shard_bit(i);
        hold_end(w);
    }
}

/* ---- Registering watched keys on their shards */

static bool watch_key(struct conn *c, struct multi *m, struct bytes key)
{
    assert_slow(c->worker->hold.on && m->watcher != 0);
    struct worker *w = c->worker, *owner = node.workers[worker_shard_of(w, slot_of_key(key))];
    struct slab *own = borrow__enter(w, owner);
    bool ok = shard_watch(&owner->shard, m->watcher, c->session.db, &key, 1);
    borrow__leave(w, owner, own);
    m->watched |= shard_bit(owner->index);
    m->watched_bytes += key.len;
    if (m->watched_keys++ == 0) m->watched_slot = slot_of_key(key);
    m->watches_slots |= m->watched_slot != slot_of_key(key);
    return ok;
}

/* WATCH waits for locked keys, as a read does. A transaction across nodes can be acknowledged before
 * its write here, which would then count as a change. */
bool watch__prepare(struct conn *c, const struct request *rq)
{
    if (c->flags & CONN_MULTI) return true;
    if (!cross__hold(c, rq, dispatch__shards_of(c->worker, rq))) return false;
    for (uint32_t i = 1; i < rq->argc; i++) {
        struct db_key key = db_key(0, rq->argv[i]);
        if (!locks__postpone(c, locks__of_key(&key))) continue;
        hold_end(c->worker);
        return false;
    }
    return true;
}

void watch__run(struct call *call)
{
    struct conn *c = call_conn(call);
    struct worker *w = c->worker;
    assert(c->pends_count == 0 && !c->in_exec);
    if (c->flags & CONN_MULTI) {
        reply_error(call->reply, "ERR WATCH inside MULTI is not allowed");
        return;
    }
    if (multi__state(c)->watched == 0) {
        multi_of(c)->watcher = ++work_of(w)->watchers * SHARDS_MAX + w->index;
        multi_of(c)->watched_keys = 0;
        multi_of(c)->watched_bytes = 0;
        multi_of(c)->watches_slots = multi_of(c)->is_spoiled = false;
    }
    bool is_first = multi_of(c)->watched == 0, fits = true, ok = true;
    for (uint32_t i = 1; ok && i < call->argc; i++) {
        fits = conn_is_peer(c) || account_has_room(c->unread.tenant, 0);
        ok = fits && watch_key(c, multi_of(c), call->argv[i]);
    }
    hold_end(w);
    if (!ok && is_first) watch__forget(c);
    if (!ok) multi_note_refused_watch(c);
    if (ok)
        reply_ok(call->reply);
    else
        reply_error(call->reply, fits ? NO_MEMORY : ERR_ACCOUNT);
}

uint16_t multi_watched_slot(const struct conn *c, bool *several_out)
{
    assert(multi_watched(c) > 0);
    *several_out = multi_of(c)->watches_slots;
    return multi_of(c)->watched_slot;
}

void multi_note_refused_watch(struct conn *c)
{
    multi__state(c)->lacks_watch = true;
    multi__abort(c); /* MULTI does not wait for a forwarded WATCH. */
}

void multi_spoil_watch(struct conn *c)
{
    multi_of(c)->is_spoiled = true;
}

void watch__run_unwatch(struct call *call)
{
    watch__forget(call_conn(call));
    reply_ok(call->reply);
}

struct watch_ticket multi_watch_ticket(const struct conn *c)
{
    const struct multi *m = multi_of(c);
    if (multi_watched(c) == 0) return (struct watch_ticket){.is_spoiled = true};
    return (struct watch_ticket){m->watcher, m->watched, m->is_spoiled};
}
