/* node/proxy/client.c: a connection's proxy state, and the worker hooks that drive it. Socket
 * and timer callbacks only put a client on the ready list. Jobs complete in one place, go_on(),
 * at the start of an event-loop iteration. */
#include "node/dispatch/ask_held.h"
#include "node/proxy/proxy_priv.h"
#include "shard/exec/engines.h"

void proxy__wake(void *client)
{
    struct proxy_client *p = client;
    assert(worker_is_held(p->worker));
    struct proxy_worker *pw = part_state(p->worker, proxy);
    if (p->ready) return;
    p->ready = true;
    p->next_ready = pw->ready;
    pw->ready = p;
}

static void on_retry(struct timer *t)
{
    proxy__wake(container_of(t, struct proxy_client, retry));
}

struct proxy_client *proxy__client(struct conn *c)
{
    if (proxy__of(c) != NULL) return proxy__of(c);
    struct proxy_client *p = mem_alloc(MEM_CONN, sizeof *p);
    *p = (struct proxy_client){
        .worker = c->worker, .conn = c, .retry.fire = on_retry, .watch.keys = NOWHERE};
    c->part[CONN_PART(proxy)] = p;
    return p;
}

static void conn_closed(struct conn *c)
{
    struct proxy_client *p = proxy__of(c);
    if (p == NULL) return;
    c->part[CONN_PART(proxy)] = NULL;
    p->conn = NULL;
    proxy__wake(p);
}

static void go_on(struct worker *w)
{
    struct proxy_worker *pw = part_state(w, proxy);
    dial__take(w);
    while (pw->ready != NULL) {
        struct proxy_client *p = pw->ready;
        pw->ready = p->next_ready;
        p->ready = false;
        upstreams__poll(p);
        jobs__advance(p);
        upstreams__flush(p);
        if (p->conn != NULL || p->ready) continue;
        assert(p->jobs == NULL && p->upstreams == NULL && p->in_flight == 0 && p->unsent == 0);
        timer_cancel(w->shard.reactor.timers, &p->retry);
        mem_free(MEM_CONN, p, sizeof *p);
    }
}

static bool pending(const struct worker *w)
{
    const struct proxy_worker *pw = part_state(w, proxy);
    return pw->ready != NULL || dial__pending(w);
}

static void cron_of_conn(struct conn *c, void *unused)
{
    (void)unused;
    if (proxy__of(c) != NULL) upstreams__cron(proxy__of(c));
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->map != NULL) worker_each_conn(w, cron_of_conn, NULL);
}

static bool init(void)
{
    peer__init();
    cluster_proxy = (struct cluster_proxy){route__takes_request, route__takes_blocked};
    engine_set_ask(proxy_ask);
    ask_reaches_other_nodes = proxy_searches_other_nodes;
    return true;
}

static bool open_part(struct worker *w)
{
    dial__listen(w, true);
    return true;
}

static void close_part(struct worker *w)
{
    struct proxy_worker *pw = part_state(w, proxy);
    dial__listen(w, false);
    go_on(w);
    if (pw->fragment_of_slot != NULL)
        mem_free(MEM_CLUSTER, pw->fragment_of_slot,
                 SPLIT_TABLE_SIZE * sizeof *pw->fragment_of_slot);
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    t->blocks_elsewhere = proxy_blocks(c);
}

const struct worker_part proxy_part = {.state_bytes = sizeof(struct proxy_worker),
                                       .cluster_only = true,
                                       .open = open_part,
                                       .go_on = go_on,
                                       .pending = pending,
                                       .cron = cron,
                                       .conn_closed = conn_closed,
                                       .close = close_part,
                                       .init = init,
                                       .admit[ADMIT_UNKNOWN] = proxy_peer_command,
                                       .admit[ADMIT_ROUTE] = proxy_admit,
                                       .conn_opened = proxy_accepted,
                                       .conn_describe = describe};
