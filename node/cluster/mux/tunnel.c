/* node/cluster/mux/tunnel.c: carries a link through a third node while the direct way is cut. It runs on
 * the links' worker.
 *
 *   origin -- a channel of its link to the third node --> a channel of that node's link --> target
 *
 * Both channels open with FRAME_TUNNEL, and begin with a struct tunnel_route. The target answers with one
 * byte, and from then on the channels carry the frames of a link that has no socket. The third node
 * only copies them, so everything that works on a link works on a detour. The credit of the inner
 * channels bounds what it buffers. Closing any part closes all. */
#include "node/cluster/mux/mux_priv.h"

struct tunnel_route {
    struct topo_id origin, target;
};

/* One node's end of one of the two channels. */
struct tunnel {
    struct mux_link *carrier;
    uint32_t channel;
    struct mux_link *link; /* On the origin and the target: the link that is carried. */
    struct tunnel *onward; /* On the third node: the other channel. */
    /* Input that the link has not been given yet. Connections parse the link's own input in place,
     * so that must not move before the event-loop iteration ends. */
    struct buf in;
};

static struct tunnel *tunnel_new(struct mux_link *carrier)
{
    struct tunnel *t = mem_alloc(MEM_CONN, sizeof *t);
    *t = (struct tunnel){.carrier = carrier, .in.tag = MEM_CONN};
    return t;
}

static void *as_end(struct tunnel *t)
{
    return (char *)t + 1;
}

static void pass(const struct tunnel *t, struct bytes data)
{
    link__write(t->carrier, t->channel, data);
    if (t->carrier->kind == LINK_SHARED) watch__await(t->carrier);
}

static struct tunnel *open_to(struct worker *w, struct topo_id next, struct tunnel_route route)
{
    struct tunnel *t = tunnel_new(link__direct(w, next));
    t->channel = link__take_channel(t->carrier, as_end(t));
    link__signal(t->carrier, t->channel, FRAME_TUNNEL, 0);
    pass(t, bytes_view(&route, sizeof route));
    return t;
}

static void carry(struct tunnel *t, struct mux_link *l)
{
    t->link = l;
    l->tunnel = t;
    l->is_detour = true;
}

void tunnel__dial(struct mux_link *l, struct topo_id via)
{
    struct worker *w = l->worker;
    carry(open_to(w, via, (struct tunnel_route){w->map->nodes[w->map_me].info.id, l->node}), l);
}

void tunnel__accept(struct mux_link *carrier, uint32_t channel)
{
    struct tunnel *t = tunnel_new(carrier);
    t->channel = channel;
    *link__end(carrier, channel) = as_end(t);
}

static void close_channel(struct tunnel *t)
{
    *link__end(t->carrier, t->channel) = NULL;
    link__signal(t->carrier, t->channel, FRAME_CLOSE, 0);
    buf_free(&t->in);
    mem_free(MEM_CONN, t, sizeof *t);
}

void tunnel__end(struct tunnel *t)
{
    if (t->onward != NULL) close_channel(t->onward);
    if (t->link != NULL) {
        t->link->tunnel = NULL;
        watch__give_up(t->link);
    }
    close_channel(t);
}

/* Acts on the route at the start of an accepted channel. Returns false if it cannot be followed. */
static bool follow_route(struct tunnel *t)
{
    struct worker *w = t->carrier->worker;
    struct tunnel_route route;
    if (t->in.len != sizeof route || w->stage != WORKER_RUNS || t->carrier->is_detour) return false;
    memcpy(&route, t->in.data, sizeof route);
    t->in.len = 0;
    uint16_t target = slotmap_node_find(w->map, route.target);
    if (target == w->map_me) {
        carry(t, link__accept(w, route.origin));
        memcpy(t->link->address, t->carrier->address, sizeof t->link->address);
        t->link->was_up = true;
        lease__begin(t->link);
        pass(t, BYTES_LIT("+"));
        return true;
    }
    if (target == SLOTMAP_NONE || !topo_id_equal(route.origin, t->carrier->node)) return false;
    t->onward = open_to(w, route.target, route);
    t->onward->onward = t;
    return true;
}

void tunnel__hear(struct tunnel *t, struct bytes data)
{
    if (t->onward != NULL) {
        pass(t->onward, data);
        return;
    }
    buf_add_bytes(&t->in, data);
    if (t->link != NULL)
        link__wake(t->link);
    else if (t->in.len >= sizeof(struct tunnel_route) && !follow_route(t))
        tunnel__end(t);
}

void tunnel__flush(struct tunnel *t)
{
    struct mux_link *l = t->link;
    if (t->in.len > 0) {
        size_t greeting = !l->was_up;
        if (!l->was_up) lease__begin(l);
        buf_add(&l->in, t->in.data + greeting, t->in.len - greeting);
        buf_free(&t->in);
        l->was_up = l->has_news = true;
    }
    /* Until the target has answered, a failure must prove that no request was delivered. */
    if (!l->was_up || l->out.len == 0) return;
    pass(t, buf_bytes(&l->out));
    l->out.len = 0;
}
