/* node/cluster/migration/clients.c: a connection's migration state, on its worker: the ASKING flag, a
 * postponed request, its turn in a marked slot, and the drain of its in-flight requests. A turn
 * is a FIFO lock on one slot, shared by all workers. */
#include "node/cluster/migration/migration_priv.h"
#include "node/requests/dispatch/block.h"
#include "shard/journal/record.h"

#define HOLD_MS_MAX 10000u

enum turn { TURN_NONE, TURN_QUEUED, TURN_ASKS, TURN_GRANTED, TURN_USED };
struct migration_client {
    struct conn *conn;
    struct migration_client *next; /* Link in migration_worker.clients, while `listed`. */
    bool listed, held, drains, is_migrate;
    /* Each field is the number (as in conn.commands) of one request: the one that ASKING covers,
     * the one that is postponed, and the one whose missing keys were counted. */
    uint64_t asking_for, held_for, missing_for;
    uint64_t held_ms;
    uint32_t drain_pend, turn_pend;
    enum turn turn;
    uint16_t slot; /* queue_lock guards this field and those below. */
    struct migration_client *behind;
    /* Key names for the slot's worker to look up. That worker empties the buffer when it
     * answers. */
    struct buf names;
    uint8_t db;
    uint32_t missing;
};

/* The clients of all workers that hold or wait for a slot's FIFO lock (its "turn"), in order of
 * arrival. The first client of each slot holds the lock. */
static struct migration_client *queue;
static pthread_mutex_t queue_lock = PTHREAD_MUTEX_INITIALIZER;

static struct migration_client *enlist(struct conn *c)
{
    assert(worker_is_self(c->worker));
    struct migration_client *sc = c->module[CONN_MODULE(migration)];
    if (sc == NULL) sc = c->module[CONN_MODULE(migration)] = mem_zalloc(MEM_CONN, sizeof *sc);
    if (sc->listed) return sc;
    sc->conn = c;
    sc->listed = true;
    sc->next = migration__of(c->worker)->clients;
    return migration__of(c->worker)->clients = sc;
}

void migration_asking(struct conn *c)
{
    enlist(c)->asking_for = c->commands + 1;
}

bool migration__is_asking(const struct conn *c)
{
    const struct migration_client *sc = c->module[CONN_MODULE(migration)];
    return sc != NULL && c->commands <= sc->asking_for;
}

bool migration__hold(struct conn *c)
{
    struct migration_client *sc = enlist(c);
    uint64_t now_ms = reactor_mono_ms(&c->worker->shard.reactor);
    if (sc->held_for != c->commands) sc->held_ms = now_ms;
    sc->held_for = c->commands;
    assert(sc->held_ms <= now_ms);
    sc->held = now_ms - sc->held_ms < HOLD_MS_MAX;
    if (sc->held) conn_postpone(c, WAIT_PAUSE);
    return sc->held;
}

/* ---- Turns: the FIFO locks on slots that CLUSTER SETSLOT has marked. */

/* Adds the client to the queue for its slot's lock if necessary. Returns true if it is first for
 * that slot and has no key lookup pending. */
static bool may_go(struct migration_client *sc)
{
    assert(sc->listed);
    bool first = true;
    struct migration_client **at = &queue;
    (void)pthread_mutex_lock(&queue_lock);
    for (; *at != NULL && *at != sc; at = &(*at)->behind)
        first &= (*at)->slot != sc->slot;
    *at = sc;
    first &= sc->names.len == 0;
    (void)pthread_mutex_unlock(&queue_lock);
    return first;
}

bool migration__is_in_turn(uint16_t slot)
{
    (void)pthread_mutex_lock(&queue_lock);
    const struct migration_client *sc = queue;
    while (sc != NULL && sc->slot != slot)
        sc = sc->behind;
    (void)pthread_mutex_unlock(&queue_lock);
    return sc != NULL;
}

static void end_turn(struct migration_client *sc)
{
    struct migration_client **at = &queue;
    if (sc->turn == TURN_NONE) return;
    (void)pthread_mutex_lock(&queue_lock);
    while (*at != sc)
        at = &(*at)->behind;
    *at = sc->behind;
    bool others = sc->behind != NULL;
    sc->behind = NULL;
    (void)pthread_mutex_unlock(&queue_lock);
    sc->turn = TURN_NONE;
    sc->missing_for = 0;
    buf_free(&sc->names);
    if (others) migration_wake();
}

bool migration__take_turn(struct conn *c, uint16_t slot, bool is_migrate)
{
    assert(migration_is_migrating(c->worker, slot) || migration_is_importing(c->worker, slot));
    if (c->pends_count > 0) {
        conn_postpone(c, WAIT_ORDER);
        return false;
    }
    struct migration_client *sc = enlist(c);
    if (sc->slot != slot || sc->turn == TURN_USED) {
        end_turn(sc);
        sc->slot = slot;
    }
    sc->turn = may_go(sc) ? TURN_USED : TURN_QUEUED;
    sc->turn_pend = c->pends_head;
    sc->is_migrate = is_migrate;
    if (sc->turn == TURN_QUEUED) conn_postpone(c, WAIT_PAUSE);
    return sc->turn == TURN_USED;
}

/* ---- looking up keys on another shard */

uint32_t migration__count_missing(struct shard *s, uint8_t db, struct bytes names)
{
    assert(worker_is_held(node.workers[s->index]));
    uint32_t missing = 0;
    for (struct bytes name; journal_record_arg(&names, &name);) {
        struct db_key key = db_key(db, name);
        const struct record *r = db_peek(s->ks, &key);
        missing += r == NULL || record_expired(r, reactor_now_ms(&s->reactor));
    }
    return missing;
}

bool migration__ask_missing(struct conn *c, struct bytes names, uint32_t *missing_out)
{
    struct migration_client *sc = enlist(c);
    assert(sc->turn == TURN_USED && names.len > 0);
    *missing_out = sc->missing;
    if (sc->missing_for == c->commands) return true;
    (void)pthread_mutex_lock(&queue_lock);
    assert(sc->names.len == 0);
    sc->db = c->session.db;
    sc->names.tag = MEM_CONN;
    buf_add_bytes(&sc->names, names);
    (void)pthread_mutex_unlock(&queue_lock);
    sc->missing_for = c->commands;
    sc->turn = TURN_ASKS;
    conn_postpone(c, WAIT_PAUSE);
    migration_wake();
    return false;
}

void migration__answer_missing(struct worker *w)
{
    assert(worker_is_self(w));
    bool any = false;
    (void)pthread_mutex_lock(&queue_lock);
    for (struct migration_client *sc = queue; sc != NULL; sc = sc->behind) {
        if (sc->names.len == 0 || slot_shard(sc->slot, node.shards) != w->index) continue;
        sc->missing = migration__count_missing(&w->shard, sc->db, buf_bytes(&sc->names));
        sc->names.len = 0;
        any = true;
    }
    (void)pthread_mutex_unlock(&queue_lock);
    if (any) migration_wake();
}

/* ---- draining requests that were admitted but have not run */

/* Returns true if the connection has a request in flight. A client blocked on a key does not
 * count, because its shard asks may_serve() before it writes. */
static bool has_work_under_way(const struct conn *c)
{
    const struct request *blocked = block_request(c);
    if (blocked != NULL && spec_works_in_slices(blocked->spec)) return true;
    if (blocked != NULL && !block_shown(c)) {
        /* Poll, because no message announces that the request has become blocked. */
        migration__of(c->worker)->woken = true;
        return true;
    }
    return (c->due | c->returned_count) != 0;
}

void migration__begin_drain(struct conn *c)
{
    assert(worker_is_self(c->worker));
    if (c->pends_count == 0 || (c->flags & CONN_CLOSING) || !has_work_under_way(c)) return;
    struct migration_client *sc = enlist(c);
    sc->drains = true;
    sc->drain_pend = c->pends_head + c->pends_count - 1;
}

/* Updates whether the client still has an older request in flight, and whether it still needs its
 * slot's lock. Returns true if its request should be parsed again. */
static bool visit(struct migration_client *sc, bool news)
{
    assert(sc->listed && sc->conn->module[CONN_MODULE(migration)] == sc);
    struct conn *c = sc->conn;
    if (sc->drains) sc->drains = conn_pend_at(c, sc->drain_pend) != NULL && has_work_under_way(c);
    if (sc->turn == TURN_USED) {
        const struct pend *p = conn_pend_at(c, sc->turn_pend);
        if (p == NULL || !(sc->is_migrate || (!p->is_ready && has_work_under_way(c)))) end_turn(sc);
    } else if (sc->turn == TURN_GRANTED && !(c->flags & CONN_READY)) {
        end_turn(sc); /* The retried request did not use the slot's lock, so release it. */
    } else if ((sc->turn == TURN_QUEUED || sc->turn == TURN_ASKS) && news && may_go(sc)) {
        sc->turn = TURN_GRANTED;
        return true;
    }
    if (!sc->held || !news) return false;
    sc->held = false;
    return true;
}

bool migration__visit_clients(struct worker *w, bool news)
{
    assert(worker_is_self(w));
    bool drained = true;
    for (struct migration_client **at = &migration__of(w)->clients; *at != NULL;) {
        struct migration_client *sc = *at;
        if (visit(sc, news)) conn_resume(sc->conn, WAIT_PAUSE);
        if (*at != sc) continue; /* conn_resume() has closed the connection. */
        drained &= !sc->drains;
        sc->listed = sc->held || sc->drains || sc->turn != TURN_NONE;
        if (sc->listed)
            at = &sc->next;
        else
            *at = sc->next;
    }
    return drained;
}

void migration__client_closed(struct conn *c)
{
    struct migration_client *sc = c->module[CONN_MODULE(migration)],
                            **at = &migration__of(c->worker)->clients;
    if (sc == NULL) return;
    assert(worker_is_held(c->worker));
    assert(sc->listed || (sc->turn == TURN_NONE && !sc->held && !sc->drains));
    end_turn(sc);
    if (sc->drains) migration_wake();
    while (sc->listed && *at != sc)
        at = &(*at)->next;
    if (sc->listed) *at = sc->next;
    mem_free(MEM_CONN, sc, sizeof *sc);
    c->module[CONN_MODULE(migration)] = NULL;
}
