/* node/cluster/member/links.c: opens connections to other members for threads that may block. The
 * caller posts a dial to the control thread and polls until the connection is handed to it. The
 * bus does not report a failed dial, so the caller repeats it until its timeout. */
#include "node/cluster/member/links.h"

#include <time.h>

#include "cluster/bus/bulk.h"
#include "node/cluster/member/cluster.h"

#define AGAIN_MS 500u
#define NAP_NS 500000

struct map_waiter {
    struct map_waiter *next;
    struct link *link;
    uint64_t tag;
    atomic_bool served;
};
struct dial {
    struct loop_post post;
    struct topo_id node;
    uint64_t tag;
};
static struct {
    pthread_mutex_t lock;
    struct map_waiter *first;
    uint32_t serial;
} waiting = {.lock = PTHREAD_MUTEX_INITIALIZER};

bool cluster_take_link(const struct bus_bulk *bulk)
{
    (void)pthread_mutex_lock(&waiting.lock);
    struct map_waiter *w = waiting.first;
    while (w != NULL && (w->tag != bulk->tag || w->served))
        w = w->next;
    if (w != NULL) {
        struct buf unsent = bulk->unsent;
        w->link->fd = bulk->fd;
        w->link->tls = bulk->tls;
        buf_add_bytes(&w->link->out, buf_bytes(&unsent));
        buf_free(&unsent);
        w->served = true;
    }
    (void)pthread_mutex_unlock(&waiting.lock);
    return w != NULL;
}

static void on_dial(struct loop_post *post, struct loop *l)
{
    struct dial *d = container_of(post, struct dial, post);
    if (!node.stopping && (loop_link(l, d->node) || loop_may_reach(l, d->node)))
        bus_dial_bulk(loop_bus(l), d->node, BUS_KIND_PROXY, d->tag);
    mem_free(MEM_CLUSTER, d, sizeof *d);
}

static void dial(struct topo_id node_id, uint64_t tag)
{
    struct dial *d = mem_alloc(MEM_CLUSTER, sizeof *d);
    *d = (struct dial){.post.run = on_dial, .node = node_id, .tag = tag};
    if (!cluster_post(&d->post)) mem_free(MEM_CLUSTER, d, sizeof *d);
}

static void enlist(struct map_waiter *w, bool joins)
{
    (void)pthread_mutex_lock(&waiting.lock);
    struct map_waiter **at = &waiting.first;
    while (*at != NULL && *at != w)
        at = &(*at)->next;
    *at = joins ? w : w->next;
    if (joins) w->tag = (uint64_t)CLUSTER_DIAL << 32 | ++waiting.serial;
    (void)pthread_mutex_unlock(&waiting.lock);
}

bool cluster_dial(struct link *l, struct topo_id node_id, uint32_t wait_ms)
{
    struct map_waiter w = {.link = l};
    uint64_t begin_ms = clock_now_ms(), again_ms = 0;
    enlist(&w, true);
    while (!w.served && !node.stopping && (l->interrupted == NULL || !*l->interrupted)) {
        uint64_t ms = clock_now_ms() - begin_ms;
        if (ms >= wait_ms) break;
        if (ms >= again_ms) dial(node_id, w.tag);
        if (ms >= again_ms) again_ms = ms + AGAIN_MS;
        (void)nanosleep(&(struct timespec){.tv_nsec = NAP_NS}, NULL);
    }
    enlist(&w, false);
    return w.served;
}
