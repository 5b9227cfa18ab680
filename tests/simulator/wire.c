/* tests/simulator/wire.c: the objects behind simulated descriptors, and the packets between sockets.
 * The holder of the baton runs this.
 *
 * A sender writes straight into the receiver's ring. A packet only says how much of that has
 * arrived, so packets may overtake each other while the stream stays in order. */
#include "tests/simulator/world.h"

#define RETRANSMIT_MIN (200 * MS)
#define RETRANSMIT_MAX (120 * SECOND)
#define SYN_RETRANSMIT_MIN SECOND
/* Host n has the address 10.231.0.n, as in moonlib/network.py. The driver's host 0 has the last. */
#define NETWORK 0x0ae70000u
#define DRIVER_ADDRESS (NETWORK + 254)

/* ---- Objects */

struct object *object_new(enum object_kind kind, int host)
{
    struct object *o = W->objects;
    while (o->kind != UNUSED)
        o++;
    if (o == W->objects + W->objects_used && ++W->objects_used == OBJECTS_MAX)
        give_up("too many sockets");
    *o = (struct object){.kind = kind,
                         .refs = 1,
                         .host = host,
                         .generation = ++W->order,
                         .tcp.capacity = RING_BYTES};
    return o;
}

static void watch_enqueue(struct watch *w)
{
    if (w->is_queued) return;
    struct watch **end = &w->epoll->ready;
    while (*end != NULL)
        end = &(*end)->next;
    *end = w;
    w->next = NULL;
    w->is_queued = true;
}

void watch_dequeue(struct watch *w)
{
    if (!w->is_queued) return;
    struct watch **link = &w->epoll->ready;
    while (*link != w)
        link = &(*link)->next;
    *link = w->next;
    w->is_queued = false;
}

void object_notify(struct object *o)
{
    wake(o);
    if (o->is_polled) wake(&W->poll_key);
    o->is_polled = false;
    EACH_WATCH (w, o) {
        if (w->epoll == NULL) continue;
        watch_enqueue(w);
        object_notify(w->epoll);
    }
}

static void forget_epoll(const struct object *epoll)
{
    EACH_OBJECT (o)
        EACH_WATCH (w, o)
            if (w->epoll == epoll) *w = (struct watch){0};
}

static void hang_up(struct connection *c)
{
    if (c->peer == NULL) return;
    c->peer->tcp.peer = NULL;
    transmit(c->resets_on_close || c->taken < c->sent ? RESET : FIN, c->peer);
}

void object_release(struct object *o)
{
    if (--o->refs > 0) return;
    EACH_WATCH (w, o) {
        watch_dequeue(w);
        *w = (struct watch){0};
    }
    if (o->kind == EPOLL) forget_epoll(o);
    for (struct object *waiting = o->backlog, *next; waiting != NULL; waiting = next) {
        next = waiting->backlog;
        waiting->backlog = NULL;
        waiting->tcp.resets_on_close = true;
        object_release(waiting);
    }
    hang_up(&o->tcp);
    o->kind = UNUSED;
    o->generation = 0;
}

/* ---- Addresses */

int host_of(struct in_addr address, int asking_host)
{
    uint32_t number = ntohl(address.s_addr);
    if (number == INADDR_ANY || number >> 24 == IN_LOOPBACKNET) return asking_host;
    if (number == DRIVER_ADDRESS) return 0;
    return number > NETWORK && number < NETWORK + HOSTS_MAX ? (int)(number - NETWORK) : -1;
}

struct in_addr address_of(int host)
{
    return (struct in_addr){htonl(host == 0 ? DRIVER_ADDRESS : NETWORK + host)};
}

static struct object *listener_for(const struct connection *c)
{
    EACH_OBJECT (o) {
        const struct sockaddr_in *at = &o->tcp.here;
        if (o->kind == LISTENER && o->host == c->peer_host && at->sin_port == c->there.sin_port &&
            (at->sin_addr.s_addr == INADDR_ANY || at->sin_addr.s_addr == c->there.sin_addr.s_addr))
            return o;
    }
    return NULL;
}

/* ---- The heap of packets in flight */

static bool is_earlier(const struct packet *a, const struct packet *b)
{
    return a->at != b->at ? a->at < b->at : a->order < b->order;
}

static void push(struct packet p)
{
    int i = W->packets_used++;
    if (i == PACKETS_MAX) give_up("too many packets are in flight");
    p.order = ++W->order;
    for (; i > 0 && is_earlier(&p, &W->packets[(i - 1) / 2]); i = (i - 1) / 2)
        W->packets[i] = W->packets[(i - 1) / 2];
    W->packets[i] = p;
}

static struct packet pop(void)
{
    struct packet *heap = W->packets, first = heap[0], last = heap[--W->packets_used];
    int i = 0;
    for (int child; (child = 2 * i + 1) < W->packets_used; i = child) {
        child += child + 1 < W->packets_used && is_earlier(&heap[child + 1], &heap[child]);
        if (!is_earlier(&heap[child], &last)) break;
        heap[i] = heap[child];
    }
    heap[i] = last;
    return first;
}

/* ---- What a packet does when it arrives */

static void reset(struct object *o, int error)
{
    struct connection *c = &o->tcp;
    if (c->is_reset) return;
    if (c->peer != NULL) c->peer->tcp.peer = NULL;
    c->peer = NULL;
    c->is_reset = true;
    c->error = error;
}

/* A SYN is addressed to the socket that connects, and stands for the whole handshake. */
static void shake_hands(struct object *o)
{
    struct connection *c = &o->tcp;
    struct object *listener = listener_for(c);
    c->is_connecting = false;
    c->is_connected = listener != NULL;
    if (listener == NULL) {
        c->error = ECONNREFUSED;
        return;
    }
    c->peer = object_new(SOCKET, listener->host);
    c->peer->tcp = (struct connection){.here = c->there,
                                       .there = c->here,
                                       .peer = o,
                                       .peer_host = o->host,
                                       .is_connected = true,
                                       .is_instant = c->is_instant,
                                       .capacity = listener->tcp.capacity,
                                       .last_heard = W->now,
                                       .last_sent = W->now};
    struct object **end = &listener->backlog;
    while (*end != NULL)
        end = &(*end)->backlog;
    *end = c->peer;
    object_notify(listener);
}

static bool is_cut_either_way(const struct object *o)
{
    return W->is_cut[o->host][o->tcp.peer_host] || W->is_cut[o->tcp.peer_host][o->host];
}

/* Moon's three probes take as long again as the idle time before them. */
static void probe(struct object *o)
{
    struct connection *c = &o->tcp;
    bool is_idle = W->now - c->last_heard >= c->keepalive;
    if (c->keepalive == 0 || c->is_reset || c->has_fin) return;
    if (is_idle && !is_cut_either_way(o)) c->last_heard = W->now;
    if (is_idle && !is_cut_either_way(o) && c->is_connected && c->peer == NULL)
        reset(o, ECONNRESET);
    else if (W->now - c->last_heard >= 2 * c->keepalive)
        reset(o, ETIMEDOUT);
    else
        keep_alive(o, c->keepalive);
    if (c->is_reset) object_notify(o);
}

/* Returns true if the packet has to wait for a retransmission. */
static bool is_held(struct object *o, enum packet_kind kind)
{
    struct connection *c = &o->tcp;
    bool is_cut = kind == SYN ? is_cut_either_way(o) : W->is_cut[c->peer_host][o->host];
    if (is_cut && c->held_until <= W->now) {
        uint64_t first = kind == SYN ? SYN_RETRANSMIT_MIN : RETRANSMIT_MIN;
        c->backoff = c->backoff == 0 ? first : MIN(2 * c->backoff, RETRANSMIT_MAX);
        c->held_until = W->now + c->backoff;
    }
    return c->held_until > W->now;
}

static void deliver(struct packet p)
{
    struct object *o = p.to;
    struct connection *c = &o->tcp;
    if (o->generation != p.generation) return;
    if (p.kind == KEEPALIVE) {
        probe(o);
    } else if (is_held(o, p.kind)) {
        p.at = c->held_until;
        push(p);
    } else {
        c->backoff = 0;
        c->last_heard = W->now;
        if (p.position > c->arrived) c->arrived = p.position;
        if (p.kind == SYN) shake_hands(o);
        if (p.kind == FIN) c->has_fin = true;
        if (p.kind == RESET) reset(o, c->has_fin ? EPIPE : ECONNRESET);
        object_notify(o);
    }
}

uint64_t deliver_packets(void)
{
    while (W->packets_used > 0 && W->packets[0].at <= W->now)
        deliver(pop());
    return W->packets_used > 0 ? W->packets[0].at : NEVER;
}

/* ---- Sending */

void transmit(enum packet_kind kind, struct object *to)
{
    struct packet p = {
        .kind = kind, .to = to, .generation = to->generation, .position = to->tcp.sent};
    if (to->tcp.is_instant) {
        deliver(p);
        return;
    }
    uint64_t delay = W->weather.delay_us * US;
    if (draw(MILLION) < W->weather.loss_ppm) to->tcp.held_until = W->now + RETRANSMIT_MIN;
    p.at = W->now + delay / 4 + draw(delay + 1);
    push(p);
}

void keep_alive(struct object *o, uint64_t idle)
{
    o->tcp.keepalive = idle;
    push((struct packet){
        .kind = KEEPALIVE, .at = W->now + idle, .to = o, .generation = o->generation});
}
