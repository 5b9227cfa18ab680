#include "tests/sim/cluster/network.h"

#include <stdlib.h>

#include "cluster/bus/hello.h"
#include "cluster/bus/ping.h"
#include "cluster/control/meta.h"
#include "shard/base/assert.h"
#include "shard/base/rng.h"

/* The size of the timing wheel. No packet may be in flight for longer than this. */
#define WHEEL_MS 16384u
#define MESSAGE_NS 5000u
#define BITS_PER_NS 10u
/* A redial takes up to twice this time, which is the bus's longest back-off. */
#define REDIAL_MS 1000u
#define RESEND_MS 200u
#define RESEND_MS_MAX 3200u

enum { PING = 1, PONG, RESET }; /* These are the message types of BUS_LINK. */

struct packet {
    struct packet *next;
    uint32_t from, to, link, len;
    uint16_t channel;
    uint8_t type, body[];
};
struct queue {
    struct packet *first, *last;
};

/* A node's identity as its hello message gave it. Old ones are kept, because links still point to
 * them after the node restarts. */
struct hello {
    struct bus_node node;
    struct hello *older;
};

/* An end is one host's state of its link to another host. */
struct end {
    const struct bus_node *node; /* NULL if there is no link */
    struct bus_ping ping;
    uint32_t link; /* the link's number, which is the same at both ends */
    uint32_t dial_at_ms, needed_until_ms;
    bool wanted, closing, ticks;
};

struct bus {
    struct bus_opts opts;
    uint32_t host;
    struct bus_node *self;
    struct end *ends;
    /* The peers whose link ends need ticks. Idle links are not listed, because millions of them
     * must cost nothing. */
    uint32_t *ticking, ticking_count;
    struct bus_address meet;
    bool lazy_pings, on_demand, dialling;
};

struct path {
    struct network_fault fault;
    uint64_t due_ms; /* when its last packet arrives */
};

struct host {
    struct bus *bus; /* NULL if the host is stopped */
    struct queue inbox;
    struct topo_id id;
    uint32_t side;
    struct path *paths; /* One for each receiver; NULL until one of them has a fault. */
    uint64_t line_free_ns;
    struct traffic sent;
};

static struct {
    struct host *hosts;
    uint32_t count, links;
    uint64_t now_ms;
    struct rng rng;
    struct hello *hellos;
    struct queue wheel[WHEEL_MS];
} net;

/* ---- packets */

static void enqueue(struct queue *q, struct packet *p)
{
    p->next = NULL;
    *(q->first != NULL ? &q->last->next : &q->first) = p;
    q->last = p;
}

static struct packet *dequeue(struct queue *q)
{
    struct packet *p = q->first;
    if (p != NULL) q->first = p->next;
    return p;
}

static void packet_free(struct packet *p)
{
    mem_free(MEM_TEST, p, sizeof *p + p->len);
}

static void empty(struct queue *q)
{
    while (q->first != NULL)
        packet_free(dequeue(q));
}

static bool reaches(uint32_t from, uint32_t to)
{
    return !network_fault(from, to).cut && net.hosts[to].bus != NULL &&
           net.hosts[from].side == net.hosts[to].side;
}

/* As with TCP, a lost packet is sent again after a delay that doubles, and holds up later ones. */
static uint64_t delay_on(struct path *path, uint64_t due_ms)
{
    due_ms += path->fault.delay_ms;
    for (uint32_t ms = RESEND_MS;
         ms <= RESEND_MS_MAX && rng_below(&net.rng, 100) < path->fault.loss_percent; ms *= 2)
        due_ms += ms;
    if (due_ms > path->due_ms) path->due_ms = due_ms;
    return path->due_ms;
}

static void transmit(const struct packet *head, const uint8_t *body)
{
    struct host *h = &net.hosts[head->from];
    uint64_t frames = head->len / BUS_BODY_BYTES_MAX + 1;
    uint64_t bytes = head->len + frames * BUS_FRAME_HEAD_BYTES, now_ns = net.now_ms * 1000000;
    h->sent.messages++;
    h->sent.bytes += bytes;
    h->sent.snapshot_pieces += head->channel == BUS_META && head->type == META_PIECE;
    if (h->line_free_ns < now_ns) h->line_free_ns = now_ns;
    h->line_free_ns += MESSAGE_NS + bytes * 8 / BITS_PER_NS;
    uint64_t due_ms = h->line_free_ns / 1000000 + 1;
    if (h->paths != NULL) due_ms = delay_on(&h->paths[head->to], due_ms);
    assert(due_ms - net.now_ms < WHEEL_MS);
    if (!reaches(head->from, head->to)) return;
    struct packet *p = mem_alloc(MEM_TEST, sizeof *p + head->len);
    *p = *head;
    if (head->len > 0) memcpy(p->body, body, head->len);
    enqueue(&net.wheel[due_ms % WHEEL_MS], p);
}

static void signal_to(const struct bus *b, uint32_t to, uint32_t link, uint8_t type)
{
    transmit(&(struct packet){.from = b->host, .to = to, .link = link, .type = type}, NULL);
}

/* ---- links */

static enum bus_ping_action tick_ping(const struct bus *b, struct end *e)
{
    return bus_ping_tick(&e->ping, &b->opts, b->lazy_pings, net.now_ms);
}

static struct end *wake_end(struct bus *b, uint32_t host)
{
    struct end *e = &b->ends[host];
    if (e->ticks) return e;
    (void)tick_ping(b, e); /* Catch up on the ticks that this link end skipped while it was idle. */
    e->ticks = true;
    b->ticking[b->ticking_count++] = host;
    return e;
}

static void link_down(struct bus *b, uint32_t host)
{
    struct end *e = wake_end(b, host);
    const struct bus_node *node = e->node;
    e->node = NULL;
    if (node != NULL) b->opts.events.on_link(b->opts.events.ctx, node, false);
}

static bool admits(const struct bus *b, const struct bus *other, bool meets)
{
    const struct bus_events *events = &b->opts.events;
    const struct end *e = &b->ends[other->host];
    bool ours = topo_cluster_equal(b->self->cluster, other->self->cluster);
    if ((!ours && !meets) || e->closing || events->veto(events->ctx, other->self) != NULL)
        return false;
    return (ours && e->wanted) || events->admit(events->ctx, other->self);
}

static void link_up(struct bus *b, const struct bus *other)
{
    struct end *e = wake_end(b, other->host);
    if (e->node != other->self) link_down(b, other->host);
    /* As in the real bus, replacing a link to the same process raises no event. */
    bool is_news = e->node == NULL;
    e->node = other->self;
    e->link = net.links;
    bus_ping_heard(&e->ping, net.now_ms);
    if (is_news) b->opts.events.on_link(b->opts.events.ctx, e->node, true);
}

static void dial(struct bus *b, uint32_t host, bool meets)
{
    struct bus *other = net.hosts[host].bus;
    if (!reaches(b->host, host) || !reaches(host, b->host) || !admits(other, b, meets) ||
        !admits(b, other, meets)) {
        b->ends[host].dial_at_ms =
            (uint32_t)(net.now_ms + REDIAL_MS + rng_below(&net.rng, REDIAL_MS));
        return;
    }
    net.links++;
    link_up(other, b);
    link_up(b, other);
}

/* Returns false if the end needs no more ticks. */
static bool tick_end(struct bus *b, uint32_t host, uint32_t *dials)
{
    struct end *e = &b->ends[host];
    if (e->node == NULL) {
        e->closing = false;
        bool wanted = e->wanted && (!b->on_demand || net.now_ms < e->needed_until_ms);
        b->dialling |= wanted;
        if (wanted && net.now_ms >= e->dial_at_ms && (*dials)++ < BUS_DIALS_PER_TICK)
            dial(b, host, false);
        return wanted;
    }
    enum bus_ping_action action = e->closing ? BUS_PING_CLOSE : tick_ping(b, e);
    if (action == BUS_PING_CLOSE) {
        signal_to(b, host, e->link, RESET);
        e->closing = false;
        link_down(b, host);
    } else if (action == BUS_PING_SEND) {
        e->ping.asked_ms = net.now_ms;
        signal_to(b, host, e->link, PING);
    }
    return action != BUS_PING_IDLE;
}

static void receive(struct bus *b, const struct packet *p)
{
    struct end *e = &b->ends[p->from];
    bool is_reset = p->channel == BUS_LINK && p->type == RESET;
    if (e->node == NULL || e->closing || e->link != p->link) {
        if (!is_reset) signal_to(b, p->from, p->link, RESET);
        return;
    }
    bus_ping_heard(&e->ping, net.now_ms);
    if (is_reset)
        link_down(b, p->from);
    else if (p->channel != BUS_LINK)
        (void)b->opts.events.on_message(b->opts.events.ctx, e->node, p->channel, p->type,
                                        bytes_view(p->body, p->len));
    else if (p->type == PING)
        signal_to(b, p->from, p->link, PONG);
}

/* ---- The functions of cluster/bus/bus.h that the control loop calls */

enum rc bus_open(const struct bus_opts *opts, struct bus **out, char *why_out, size_t why_bytes)
{
    struct bus *b = mem_zalloc(MEM_TEST, sizeof *b);
    if (why_bytes > 0) why_out[0] = '\0';
    b->opts = *opts;
    b->opts.ping_ms = BUS_PING_MS;
    b->opts.silence_ms = BUS_SILENCE_MS;
    b->host = network_host(opts->node);
    b->ends = mem_zalloc(MEM_TEST, net.count * sizeof *b->ends);
    b->ticking = mem_alloc(MEM_TEST, net.count * sizeof *b->ticking);
    bus_set_self(b, opts->cluster, opts->node, opts->incarnation);
    *out = net.hosts[b->host].bus = b;
    return RC_OK;
}

void bus_close(struct bus *b)
{
    net.hosts[b->host].bus = NULL;
    empty(&net.hosts[b->host].inbox);
    mem_free(MEM_TEST, b->ends, net.count * sizeof *b->ends);
    mem_free(MEM_TEST, b->ticking, net.count * sizeof *b->ticking);
    mem_free(MEM_TEST, b, sizeof *b);
}

void bus_set_self(struct bus *b, struct topo_cluster_id cluster, struct topo_id node,
                  uint64_t incarnation)
{
    struct hello *h = mem_alloc(MEM_TEST, sizeof *h);
    *h = (struct hello){{.id = node, .cluster = cluster, .incarnation = incarnation}, net.hellos};
    h->node.version = BUS_VERSION_MAX;
    memcpy(h->node.address, b->opts.announce, strlen(b->opts.announce));
    net.hellos = h;
    b->self = &h->node;
}

void bus_set_meta_version(struct bus *b, uint64_t version)
{
    b->self->meta_version = version;
}

void bus_set_lazy_pings(struct bus *b, bool lazy)
{
    for (uint32_t i = 0; i < net.count && b->lazy_pings && !lazy; i++)
        (void)wake_end(b, i);
    b->lazy_pings = lazy;
}

void bus_set_on_demand(struct bus *b, bool on_demand)
{
    for (uint32_t i = 0; i < net.count && !on_demand; i++)
        (void)wake_end(b, i);
    b->on_demand = on_demand;
}

void bus_peer_need(struct bus *b, struct topo_id id)
{
    wake_end(b, network_host(id))->needed_until_ms = (uint32_t)net.now_ms + BUS_NEED_MS;
}

void bus_hang_up(struct bus *b, struct topo_id id)
{
    wake_end(b, network_host(id))->closing = true;
}

uint32_t bus_queued(const struct bus *b, struct topo_id to, uint16_t channel)
{
    (void)b, (void)to, (void)channel;
    return 0;
}

void bus_tick(struct bus *b, uint64_t now_ms)
{
    uint32_t dials = 0;
    assert(now_ms == net.now_ms);
    b->dialling = false;
    for (uint32_t i = b->ticking_count; i-- > 0;) {
        if (tick_end(b, b->ticking[i], &dials)) continue;
        b->ends[b->ticking[i]].ticks = false;
        b->ticking[i] = b->ticking[--b->ticking_count];
    }
    const char *port = strrchr(b->meet.text, ':');
    if (port == NULL) return;
    uint32_t host = (uint32_t)strtoul(port + 1, NULL, 10) - NETWORK_PORT;
    dial(b, host, true);
    b->opts.events.on_meet(b->opts.events.ctx, b->meet.text, b->ends[host].node, "");
    b->meet.text[0] = '\0';
}

enum rc bus_meet(struct bus *b, const char *address, uint32_t give_up_ms)
{
    assert(give_up_ms == 0);
    if (b->meet.text[0] != '\0') return RC_FULL;
    memcpy(b->meet.text, address, strlen(address) + 1);
    return RC_OK;
}

enum rc bus_peer_add(struct bus *b, struct topo_id id, const char *address)
{
    (void)address;
    wake_end(b, network_host(id))->wanted = b->dialling = true;
    return RC_OK;
}

void bus_peer_remove(struct bus *b, struct topo_id id)
{
    struct end *e = wake_end(b, network_host(id));
    e->wanted = false;
    e->closing = true;
}

const struct bus_node *bus_find(const struct bus *b, struct topo_id id)
{
    const struct end *e = &b->ends[network_host(id)];
    return topo_id_is_none(id) || e->closing ? NULL : e->node;
}

enum rc bus_send(struct bus *b, struct topo_id to, uint16_t channel, uint8_t type,
                 struct bytes body)
{
    assert(body.len <= (channel <= BUS_META ? BUS_MESSAGE_BYTES_MAX : BUS_BODY_BYTES_MAX));
    if (bus_find(b, to) == NULL) return RC_CLOSED;
    struct end *e = wake_end(b, network_host(to));
    e->ping.has_sent = true;
    transmit(&(struct packet){.from = b->host,
                              .to = network_host(to),
                              .link = e->link,
                              .len = (uint32_t)body.len,
                              .channel = channel,
                              .type = type},
             body.data);
    return RC_OK;
}

/* ---- Controls for the simulation */

/* A node's id ends with the number of its host. */
#define HOST_AT (TOPO_ID_BYTES - sizeof(uint32_t))

void network_open(uint32_t hosts, uint64_t seed)
{
    memset(&net, 0, sizeof net);
    net.count = hosts;
    net.now_ms = 100000;
    net.hosts = mem_zalloc(MEM_TEST, hosts * sizeof *net.hosts);
    rng_seed(&net.rng, seed);
    for (uint32_t i = 0; i < hosts; i++) {
        uint64_t random = rng_next(&net.rng);
        memcpy(net.hosts[i].id.bytes, &random, sizeof random);
        memcpy(net.hosts[i].id.bytes + HOST_AT, &i, sizeof i);
    }
}

void network_close(void)
{
    for (uint32_t i = 0; i < WHEEL_MS; i++)
        empty(&net.wheel[i]);
    for (struct hello *h; (h = net.hellos) != NULL;) {
        net.hellos = h->older;
        mem_free(MEM_TEST, h, sizeof *h);
    }
    for (uint32_t i = 0; i < net.count; i++)
        if (net.hosts[i].paths != NULL)
            mem_free(MEM_TEST, net.hosts[i].paths, net.count * sizeof(struct path));
    mem_free(MEM_TEST, net.hosts, net.count * sizeof *net.hosts);
}

uint64_t network_now_ms(void)
{
    return net.now_ms;
}

void network_advance(void)
{
    struct queue *due = &net.wheel[++net.now_ms % WHEEL_MS];
    for (struct packet *p; (p = dequeue(due)) != NULL;) {
        /* A packet is lost if its sender stopped before it was transmitted. */
        if (net.hosts[p->from].bus != NULL && reaches(p->from, p->to))
            enqueue(&net.hosts[p->to].inbox, p);
        else
            packet_free(p);
    }
}

bool network_has_mail(uint32_t host)
{
    return net.hosts[host].inbox.first != NULL;
}

void network_deliver(uint32_t host)
{
    struct host *h = &net.hosts[host];
    for (struct packet *p; (p = dequeue(&h->inbox)) != NULL; packet_free(p))
        receive(h->bus, p);
}

struct topo_id network_id(uint32_t host)
{
    return net.hosts[host].id;
}

uint32_t network_host(struct topo_id id)
{
    uint32_t host;
    memcpy(&host, id.bytes + HOST_AT, sizeof host);
    return host;
}

bool network_is_dialling(uint32_t host)
{
    return net.hosts[host].bus->dialling;
}

uint32_t network_links(uint32_t host)
{
    uint32_t links = 0;
    for (uint32_t i = 0; i < net.count; i++)
        links += net.hosts[host].bus->ends[i].node != NULL;
    return links;
}

void network_set_side(uint32_t host, uint32_t side)
{
    net.hosts[host].side = side;
}

void network_set_fault(uint32_t from, uint32_t to, struct network_fault fault)
{
    struct host *h = &net.hosts[from];
    if (h->paths == NULL) h->paths = mem_zalloc(MEM_TEST, net.count * sizeof *h->paths);
    h->paths[to].fault = fault;
}

struct network_fault network_fault(uint32_t from, uint32_t to)
{
    const struct path *paths = net.hosts[from].paths;
    return paths != NULL ? paths[to].fault : (struct network_fault){0};
}

void network_cut_pair(uint32_t a, uint32_t b, bool cut)
{
    network_set_fault(a, b, (struct network_fault){.cut = cut});
    network_set_fault(b, a, (struct network_fault){.cut = cut});
}

struct traffic network_sent(uint32_t host)
{
    return net.hosts[host].sent;
}
