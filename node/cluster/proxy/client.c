/* node/cluster/proxy/client.c: a connection's proxy state, and the worker hooks that drive it. Socket and
 * timer callbacks only put a client on the ready list. Forwarded requests (jobs) complete in one
 * place, go_on(), at the start of an event-loop iteration. */
#include "node/cluster/catalog/catalog.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/data/replication/group/receipts.h"
#include "shard/exec/engines.h"

/* The longest that a reply waits for later replies of its pipeline, to share one send. */
#define LINGER_MS 5u

void proxy__wake(struct proxy_client *p)
{
    assert(worker_is_held(p->worker));
    struct proxy_worker *pw = module_state(p->worker, proxy);
    if (p->ready) return;
    p->ready = true;
    p->next_ready = pw->ready;
    pw->ready = p;
}

static void on_retry(struct timer *t)
{
    proxy__wake(container_of(t, struct proxy_client, retry));
}

static void end_linger(struct conn *c)
{
    if (c == NULL || !(c->flags & CONN_LINGERS)) return;
    c->flags &= ~(uint32_t)CONN_LINGERS;
    conn__dirty(c);
}

static void on_linger(struct timer *t)
{
    struct proxy_client *p = container_of(t, struct proxy_client, linger);
    p->has_lingered = true;
    proxy__wake(p);
}

void proxy__linger(struct proxy_client *p)
{
    struct reactor *r = &p->worker->shard.reactor;
    if (p->lingers_from != p->conn->out_begin + 1) {
        p->lingers_from = p->conn->out_begin + 1;
        p->has_lingered = false;
        timer_cancel(r->timers, &p->linger);
        reactor_arm(r, &p->linger, LINGER_MS);
    }
    if (!p->has_lingered) p->conn->flags |= CONN_LINGERS;
}

struct proxy_client *proxy__client(struct conn *c)
{
    if (proxy__of(c) != NULL) return proxy__of(c);
    struct proxy_client *p = mem_alloc(MEM_CONN, sizeof *p);
    *p = (struct proxy_client){.worker = c->worker,
                               .conn = c,
                               .retry.fire = on_retry,
                               .linger.fire = on_linger,
                               .txn_places.tag = MEM_CONN,
                               .written.tag = MEM_CONN,
                               .query.tag = MEM_CONN,
                               .watch = {.keys = NOWHERE, .list.tag = MEM_CONN}};
    c->module[CONN_MODULE(proxy)] = p;
    return p;
}

void proxy__forget(struct conn *c)
{
    struct proxy_client *p = proxy__of(c);
    if (p == NULL) return;
    listeners__set_peer(p, false);
    c->module[CONN_MODULE(proxy)] = NULL;
    p->conn = NULL;
    proxy__wake(p);
}

void transaction__unwatch(struct conn *c)
{
    struct proxy_client *p = proxy__of(c);
    if (p == NULL) return;
    p->watch.keys = NOWHERE;
    p->watch.is_wide = false;
    if (p->watch.list.cap > 0) buf_free(&p->watch.list);
}

bool proxy_watches(const struct conn *c)
{
    const struct proxy_client *p = proxy__of(c);
    return multi_watched(c) > 0 ||
           (p != NULL && (p->watch.is_wide || p->watch.keys.slot != NO_SLOT));
}

static void go_on(struct worker *w)
{
    struct proxy_worker *pw = module_state(w, proxy);
    mux_poll(w);
    listeners__follow_map(w);
    while (pw->ready != NULL) {
        struct proxy_client *p = pw->ready;
        pw->ready = p->next_ready;
        p->ready = false;
        if (unlikely(p->peer.unblocks) && p->conn != NULL) peer__try_unblock(p);
        upstreams__poll(p);
        jobs__advance(p);
        upstreams__give_credit(p);
        if (p->jobs == NULL) upstreams__move(p);
        if (p->jobs == NULL && p->pipeline.is_whole) families_end_pipeline(&p->pipeline);
        if (p->jobs == NULL || p->has_lingered) end_linger(p->conn);
        if (p->conn != NULL || p->ready) continue;
        assert(p->jobs == NULL && p->upstreams == NULL && p->in_flight == 0 && p->unsent == 0);
        assert(p->inquiries == 0 && p->bare_reads == 0 && p->batch.claim == NULL &&
               p->batch.renewal == NULL);
        timer_cancel(w->shard.reactor.timers, &p->retry);
        timer_cancel(w->shard.reactor.timers, &p->linger);
        peer__forget_id(p);
        buf_free(&p->txn_places);
        buf_free(&p->query);
        buf_free(&p->written);
        buf_free(&p->watch.list);
        mem_free(MEM_CONN, p, sizeof *p);
    }
}

static bool pending(const struct worker *w)
{
    const struct proxy_worker *pw = module_state(w, proxy);
    return pw->ready != NULL || mux_is_due(w);
}

static void cron_of_conn(struct conn *c, void *unused)
{
    (void)unused;
    if (proxy__of(c) != NULL) upstreams__cron(proxy__of(c));
    listeners__cron(c);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->map == NULL) return;
    worker_each_conn(w, cron_of_conn, NULL);
    jobs__free_spares(w);
}

static bool init(void)
{
    peer__init();
    receipt_hooks = (struct receipt_hooks){inquiry__ticket_of, receipts_issue};
    engine_set_ask(proxy_ask);
    return true;
}

static void close_module(struct worker *w)
{
    struct proxy_worker *pw = module_state(w, proxy);
    go_on(w);
    jobs__free_spares(w);
    buf_free(&pw->scratch);
    if (pw->split_table != NULL) mem_free(MEM_CLUSTER, pw->split_table, SPLIT_TABLE_BYTES);
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    t->runs_elsewhere = proxy__of(c) != NULL && proxy__of(c)->jobs != NULL;
    t->blocks_elsewhere = proxy_blocks(c);
}

static bool is_share(const struct cmd_spec *spec)
{
    return spec->run_conn == scatter__answer || spec->run_conn == scatter__answer_alone;
}

/* A search has a local share. In strict order, no local request starts beside a forwarded one. */
bool proxy_has_all_pends(const struct conn *c)
{
    const struct proxy_client *p = proxy__of(c);
    if (catalog_has_all_pends(c)) return true;
    return p != NULL && conn_traits(c).runs_elsewhere &&
           (p->jobs == NULL || !(p->jobs->flags & JOB_ASKS)) &&
           (c->pends_count == 1 || config.strict_order);
}

const struct worker_module proxy_module = {.state_bytes = sizeof(struct proxy_worker),
                                           .cluster_only = true,
                                           .go_on = go_on,
                                           .conn_unblock = upstreams__unblock,
                                           .pending = pending,
                                           .cron = cron,
                                           .conn_closed = proxy__forget,
                                           .close = close_module,
                                           .init = init,
                                           .conn_opened = proxy_accepted,
                                           .conn_describe = describe};

static void note_writes_anywhere(struct conn *c)
{
    const struct slotmap *m = c->worker->map;
    EACH_OWNER (g, m)
        written__note(proxy__client(c), m, (uint16_t)(g - m->groups));
}

const struct one_address_hooks one_address = {.searches_other_nodes = proxy_searches_other_nodes,
                                              .is_asked_for = proxy_is_asked_for,
                                              .is_standalone = proxy_is_standalone,
                                              .refuses_call = proxy_refuses_call,
                                              .scan_in_place = proxy_scan_in_place,
                                              .client_id = proxy_client_id,
                                              .shows_blocked = proxy_shows_blocked,
                                              .watches = proxy_watches,
                                              .has_all_pends = proxy_has_all_pends,
                                              .is_share = is_share,
                                              .may_publish = proxy_may_publish,
                                              .wrote_elsewhere = proxy_wrote_elsewhere,
                                              .note_writes_anywhere = note_writes_anywhere,
                                              .abort_txn = proxy_abort_txn,
                                              .needs_shares = proxy_needs_shares,
                                              .add_shares = proxy_add_shares,
                                              .merge_with_nodes = proxy_merge_with_nodes,
                                              .announce = proxy_announce,
                                              .has_listeners = proxy_has_listeners,
                                              .caller_new = proxy_caller_new,
                                              .caller_free = proxy_caller_free,
                                              .call = proxy_call};
