/* node/cluster/mux/dial.c: opens the socket for a link between two nodes. The control thread dials the
 * other node's bus port, and at both ends the bus hands the connection to a worker. */
#include <unistd.h>

#include "node/cluster/member/cluster.h"
#include "node/cluster/member/links.h"
#include "node/cluster/mux/mux_priv.h"
#include "node/core/push.h"
#include "node/data/replication/group/flow.h"
#include "shard/rt/tls.h"

/* The bus drops handshakes beyond BUS_STRANGERS_MAX, so the workers dial only a few links at a
 * time. */
#define DIALS_AT_ONCE 8u
/* After this long the next dial starts, even if the current one has not finished. */
#define DIAL_TURN_MS 100u

struct dial {
    struct dial *next;
    struct loop_post post;
    struct topo_id node;
    uint64_t tag; /* The tag is serial << 32 | worker. */
};

static push_hear arrive;
/* For each worker, true while it accepts connections from the bus. The control thread may start
 * before a worker and outlive it. */
static bool listens[SHARDS_MAX];
static pthread_mutex_t listens_lock = PTHREAD_MUTEX_INITIALIZER;

static void discard(struct bus_bulk bulk)
{
    if (bulk.fd >= 0) (void)close(bulk.fd);
    tls_free(bulk.tls);
    buf_free(&bulk.unsent);
}

/* ---- Dialing and handing connections over, on the control thread. */

static struct dial *waiting;
static struct {
    uint64_t tag, until_ms;
} turns[DIALS_AT_ONCE];

static void on_bulk(const struct bus_bulk *bulk)
{
    assert(worker_is_self(NULL));
    static uint32_t accepted;
    if (bulk->kind != BUS_KIND_PROXY && !bus_kind_is_link(bulk->kind)) {
        flow_take_bulk(bulk);
        return;
    }
    if (bulk->tag >> 32 == CLUSTER_DIAL) {
        if (!cluster_take_link(bulk)) discard(*bulk);
        return;
    }
    for (uint32_t i = 0; i < DIALS_AT_ONCE; i++)
        if (turns[i].tag == bulk->tag) turns[i].until_ms = 0;
    /* Give the link to the worker with the same index as the dialing worker. Under light load a
     * node uses only its first workers, and so this node then does too. */
    uint32_t to = bus_kind_is_link(bulk->kind) ? bulk->kind - BUS_KIND_LINK : accepted++;
    to = bulk->tag != 0 ? (uint32_t)bulk->tag : to % node.shards;
    assert(to < node.shards);
    (void)pthread_mutex_lock(&listens_lock);
    if (listens[to])
        worker_post(to, arrive, bytes_view(bulk, sizeof *bulk));
    else
        discard(*bulk);
    (void)pthread_mutex_unlock(&listens_lock);
}

static void dial_oldest(struct loop *l)
{
    struct dial *d = waiting;
    waiting = d->next;
    uint32_t kind = BUS_KIND_LINK + (uint32_t)d->tag;
    if (loop_link(l, d->node) || loop_may_reach(l, d->node))
        bus_dial_bulk(loop_bus(l), d->node, kind, d->tag);
    else
        on_bulk(&(struct bus_bulk){.kind = kind, .node.id = d->node, .tag = d->tag, .fd = -1});
    mem_free(MEM_CLUSTER, d, sizeof *d);
}

static void dial_some(struct loop *l)
{
    for (uint32_t i = 0; i < DIALS_AT_ONCE; i++)
        while (waiting != NULL && turns[i].until_ms <= loop_now_ms(l)) {
            turns[i].tag = waiting->tag;
            turns[i].until_ms = loop_now_ms(l) + DIAL_TURN_MS;
            dial_oldest(l);
        }
}

static void take_bulk(struct loop *l)
{
    bus_take_bulk(loop_bus(l), on_bulk);
}

const struct loop_module mux_loop_module = {.open = take_bulk, .on_turn = dial_some};

static void queue_dial(struct loop_post *post, struct loop *l)
{
    assert(worker_is_self(NULL));
    struct dial *d = container_of(post, struct dial, post);
    struct dial **at = &waiting;
    (void)l;
    while (*at != NULL && (*at)->tag != d->tag)
        at = &(*at)->next;
    if (*at == NULL)
        *at = d;
    else
        mem_free(MEM_CLUSTER, d, sizeof *d);
}

/* ---- Requesting and taking connections, on the workers. */

void dial__listen(struct worker *w, bool on)
{
    (void)pthread_mutex_lock(&listens_lock);
    listens[w->index] = on;
    (void)pthread_mutex_unlock(&listens_lock);
}

void dial__start(struct mux_link *l)
{
    struct worker *w = l->worker;
    struct mux_worker *mw = module_state(w, mux);
    if (l->tag == 0) l->tag = (uint64_t)(mw->dials++ % INT32_MAX + 1) << 32 | w->index;
    struct dial *d = mem_alloc(MEM_CLUSTER, sizeof *d);
    *d = (struct dial){.post.run = queue_dial, .node = l->node, .tag = l->tag};
    if (w->stage == WORKER_RUNS && cluster_post(&d->post)) return;
    mem_free(MEM_CLUSTER, d, sizeof *d);
    link__connected(l, &(struct bus_bulk){.fd = -1});
}

static struct mux_link *who_dialled(const struct worker *w, const struct bus_bulk *bulk)
{
    struct mux_link *l = ((const struct mux_worker *)module_state(w, mux))->links;
    while (l != NULL && (l->tag != bulk->tag || !topo_id_equal(l->node, bulk->node.id)))
        l = l->next;
    return l != NULL && !l->was_up && !l->is_lost ? l : NULL;
}

/* Opens a connection on a socket that carries no frames, as cluster_dial() makes one. Returns true if
 * it took over the TLS session too. */
static bool open_plain(struct worker *w, const struct bus_bulk *bulk)
{
    atomic_fetch_add_explicit(&node.clients, 1, memory_order_relaxed);
    struct conn *c = conn__open(w, bulk->fd, 0);
    if (c == NULL) return false;
    if (bulk->tls != NULL) conn__adopt_tls(c, bulk->tls);
    mux_hooks.opened(c);
    buf_add_bytes(&c->out, buf_bytes(&bulk->unsent));
    conn__dirty(c);
    return true;
}

/* An fd of -1 means that the other node is unreachable. Tag 0 means that it has dialed this one. */
static void arrive(struct worker *w, struct bytes body)
{
    struct bus_bulk bulk;
    memcpy(&bulk, body.data, sizeof bulk);
    bool welcome = w->stage == WORKER_RUNS && w->map != NULL &&
                   slotmap_node_find(w->map, bulk.node.id) != SLOTMAP_NONE;
    struct mux_link *l = welcome && bulk.tag != 0 ? who_dialled(w, &bulk) : NULL;
    if (l != NULL) {
        link__connected(l, &bulk);
        return;
    }
    if (welcome && bulk.tag == 0 && bus_kind_is_link(bulk.kind)) {
        link__connected(link__accept(w, bulk.node.id), &bulk);
        return;
    }
    if (welcome && bulk.tag == 0) {
        if (open_plain(w, &bulk)) bulk.tls = NULL;
        bulk.fd = -1;
    }
    discard(bulk);
}
