/* node/cluster/across/order.c: who waits for claims, and in which order. The functions run on the worker of
 * the connection that waits.
 *
 * A request that meets a claim gets a ticket, and no part that begins later may claim that key before
 * it. A request waits for one key at a time and keeps its ticket, so the oldest never gives way. */
#include "node/access/workspace/workspace.h"
#include "node/cluster/across/across_priv.h"
#include "node/requests/dispatch/claims.h"

struct contender {
    struct contender *next;        /* In its bucket, by ticket. */
    struct contender *next_nearby; /* On its worker. */
    struct conn *conn;             /* NULL once it has left its bucket. */
    uint64_t hash, ticket;
    uint32_t pend; /* The connection's oldest unanswered request. */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* It guards the buckets. */
static struct contender *buckets[256];
static _Atomic uint32_t waiters;
static _Atomic uint64_t tickets, silent_ticket; /* The last one, now and at the last lapse. */
static _Atomic uint32_t silent_origin;
static _Thread_local struct contender *nearby;

/* ---- Requests that wait for a key */

static void set_queued(struct contender *w, bool on)
{
    (void)pthread_mutex_lock(&lock);
    struct contender **at = &buckets[w->hash % COUNT_OF(buckets)];
    while (*at != NULL && (*at)->ticket < w->ticket)
        at = &(*at)->next;
    if (on) w->next = *at;
    *at = on ? w : w->next;
    waiters += on ? 1 : UINT32_MAX;
    (void)pthread_mutex_unlock(&lock);
    if (!on) claims_wake();
}

static void note_wait(struct conn *c, uint64_t hash)
{
    struct contender *w = across__conn(c)->waiter;
    if (w != NULL) w->pend = c->pends_head;
    if (w != NULL && w->hash == hash) return;
    if (w != NULL) {
        set_queued(w, false);
    } else {
        w = across__conn(c)->waiter = mem_alloc(MEM_CONN, sizeof *w);
        *w = (struct contender){
            .next_nearby = nearby, .conn = c, .ticket = ++tickets, .pend = c->pends_head};
        nearby = w;
        module_use(MODULE_across);
    }
    w->hash = hash;
    set_queued(w, true);
}

void order__init(void)
{
    claims.on_wait = note_wait;
}

const struct db_key *order__first_awaited(struct conn *c, const struct buf *keys)
{
    if (likely(waiters == 0)) return NULL;
    const struct contender *own = across__conn(c)->waiter;
    const struct db_key *found = NULL;
    uint64_t ticket = own != NULL ? own->ticket : UINT64_MAX;
    (void)pthread_mutex_lock(&lock);
    EACH_IN (const struct db_key, key, keys)
        for (const struct contender *w = buckets[key->hash % COUNT_OF(buckets)];
             found == NULL && w != NULL && w->ticket < ticket; w = w->next)
            if (w->hash == key->hash) found = key;
    (void)pthread_mutex_unlock(&lock);
    return found;
}

bool order__postpones(struct conn *c, const struct buf *keys)
{
    if (likely(waiters == 0)) return false;
    uint64_t unlocks = claims_listen(c->worker);
    const struct db_key *key = order__first_awaited(c, keys);
    if (key == NULL) return false;
    claims_postpone(c, unlocks);
    note_wait(c, key->hash);
    return true;
}

void order__note_silence(uint32_t origin)
{
    silent_origin = origin;
    silent_ticket = tickets;
}

bool order__is_forsaken(struct conn *c)
{
    const struct contender *w = across__conn(c)->waiter;
    return w != NULL && w->ticket <= silent_ticket && mux_origin_of(c) == silent_origin;
}

void order__leave(struct across_conn *own)
{
    if (own->waiter == NULL) return;
    set_queued(own->waiter, false);
    own->waiter->conn = NULL;
    own->waiter = NULL;
}

/* A request keeps its place while it waits for the key or for a busy shard, and while it is on its way to another shard again. */
void order__tidy(struct worker *worker)
{
    (void)worker;
    for (struct contender **at = &nearby, *w; (w = *at) != NULL;) {
        struct conn *c = w->conn;
        if (c != NULL && ((c->waits & (WAIT_KEY_LOCK | WAIT_SHARD)) ||
                          (c->due > 0 && c->pends_head == w->pend))) {
            at = &w->next_nearby;
            continue;
        }
        if (c != NULL) order__leave(across__conn(c));
        *at = w->next_nearby;
        mem_free(MEM_CONN, w, sizeof *w);
    }
}

/* ---- Reads that name no key */

static bool is_any_pending(uint32_t scope, uint64_t last)
{
    if (scope != 0 && *store__pending_in(scope) == 0 && *store__pending_in(0) == 0) return false;
    EACH_STORE(s)
    {
        uint64_t first = s->first_pending;
        if (first != 0 && first <= last) return true;
    }
    return false;
}

/* Only the parts that were pending when the request arrived count, so it cannot starve. */
bool across_stops_read(struct conn *c)
{
    struct across_conn *own = across__conn(c);
    if (own->awaits_for != c->commands + 1) own->awaits = store.last_pending;
    own->awaits_for = c->commands + 1;
    uint64_t unlocks = claims_listen(c->worker);
    if (!is_any_pending(key_locks_scope(workspace_scope(c)), own->awaits)) return false;
    if (store.last_awaited < own->awaits) store.last_awaited = own->awaits;
    if (claims.in_doubt > 0)
        dispatch__reply_error(c, CLAIM_IN_DOUBT_ERROR);
    else
        claims_postpone(c, unlocks);
    return true;
}
