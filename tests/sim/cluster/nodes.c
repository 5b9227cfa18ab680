#include "tests/sim/cluster/nodes.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#include "tests/sim/io_sim.h"

/* Only the first voters and a few observers build slot maps, because doing it for all would take
 * minutes. */
#define HOSTS_WITH_MAPS 8u

struct sim_nodes nodes;
static uint32_t running; /* the host that is running now */

void require(bool holds, const char *what)
{
    if (holds) return;
    printf("FAILED at %" PRIu64 " ms: %s\nsim: 0 passed, 1 failed\n", network_now_ms(), what);
    (void)fflush(stdout);
    _exit(1);
}

/* ---- The group, connected as in node/cluster/member/group.c to a model data plane that obeys at once and
 * never lags */

static void send_heartbeat(void *node, struct topo_id to, const struct group_heartbeat *heartbeat)
{
    const struct sim_node *n = node;
    struct buf body;
    buf_init(&body, MEM_TEST);
    group_heartbeat_encode(heartbeat, &body);
    (void)bus_send(n->loop->bus, to, BUS_GROUP, GROUP_HEARTBEAT, buf_bytes(&body));
    buf_free(&body);
}

static void proposed(struct ctl_call *call, const struct ctl_result *result)
{
    group_proposed(container_of(call, struct sim_node, proposal)->group,
                   result->outcome != CTL_UNKNOWN);
}

static bool propose(void *node, uint32_t type, const void *body)
{
    struct sim_node *n = node;
    const char *why;
    n->proposal.done = proposed;
    return ctl_propose(n->loop->ctl, &n->proposal, type, body, &why);
}

static void obey(void *node, const struct group_orders *orders)
{
    (void)node;
    (void)orders;
}

static void set_lease(void *node, uint64_t until_ms)
{
    ((struct sim_node *)node)->lease_until_ms = until_ms;
}

static bool take_heartbeat(struct loop *l, const struct bus_node *from, uint16_t channel,
                           uint8_t type, struct bytes body)
{
    const struct sim_node *n = l->opts.ctx;
    struct group_heartbeat heartbeat;
    if (channel != BUS_GROUP) return false;
    require(type == GROUP_HEARTBEAT && group_heartbeat_decode(body, &heartbeat),
            "beats are readable");
    group_receive(n->group, from->id, &heartbeat);
    return true;
}

static void step_group(struct loop *l)
{
    const struct sim_node *n = l->opts.ctx;
    if (nodes.loading) return;
    require(running >= HOSTS_WITH_MAPS || n->map_version == topology_map_version(loop__topology(l)),
            "the slot map is handed out before a group acts on the topology");
    const struct group_orders *orders = group_status(n->group).orders;
    struct group_report report = {.serial = orders->serial,
                                  .intact = true,
                                  .persistent = true,
                                  .position = {orders->history, n->offset},
                                  .replicas_count = orders->replicas_count};
    for (uint32_t i = 0; i < orders->replicas_count; i++)
        report.replicas[i].who = orders->replicas[i].who;
    struct group_inputs in = {.now_ms = l->now_ms,
                              .topology = loop__topology(l),
                              .me = {ctl_me(l->ctl), ctl_listed_incarnation(l->ctl)},
                              .settings = {.lease_ms = LEASE_MS,
                                           .restart_wait_ms = nodes.timeout_ms,
                                           .no_failover = n->no_failover},
                              .report = &report,
                              .reach = membership_reach(l),
                              .stalled_percent = n->stalled_percent,
                              .strained_percent = n->stalled_percent};
    if (group_step(n->group, &in)) loop_wake_in(l, 1);
    if (group_status(n->group).needs_voters) membership_probe_voters(l);
}

bool node_serves(uint32_t host)
{
    const struct sim_node *n = &nodes.at[host];
    if (n->loop == NULL || n->lease_until_ms <= network_now_ms()) return false;
    const struct group_orders *orders = group_status(n->group).orders;
    return orders->role == GROUP_PRIMARY && orders->service == GROUP_SERVE;
}

/* ---- Published messages, connected as in node/requests/pubsub/broadcast.c */

void node_publish(uint32_t host)
{
    struct sim_node *n = &nodes.at[host];
    struct buf batch = {.tag = MEM_TEST};
    n->published = ++nodes.published;
    buf_add(&batch, &n->published, sizeof n->published);
    broadcast_add(&n->broadcast, n->loop, batch, false);
    n->due_ms = 0;
}

static void take_published(struct broadcast_reader *r, struct bytes batch)
{
    (void)r;
    uint32_t number;
    memcpy(&number, batch.data, sizeof number);
    require(number == ++nodes.at[running].published, "published messages arrive once and in order");
}

static struct broadcast *broadcast_of(const struct loop *l)
{
    return &((struct sim_node *)l->opts.ctx)->broadcast;
}

static bool take_piece(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body)
{
    return broadcast_receive(broadcast_of(l), from->id, channel, type, body, take_published);
}

static void send_pieces(struct loop *l)
{
    broadcast_send(broadcast_of(l), l);
}

static void note_link(struct loop *l, const struct bus_node *node, bool up)
{
    broadcast_link(broadcast_of(l), node->id, up);
}

/* ---- One node */

static uint64_t mono_ns(void *ctx)
{
    (void)ctx;
    return network_now_ms() * 1000000;
}

static int64_t wall_us(void *ctx)
{
    return INT64_C(1767225600000000) + (int64_t)(mono_ns(ctx) / 1000);
}

static bool has_keys(void)
{
    return false;
}

static uint64_t offset(void)
{
    return nodes.at[running].offset;
}

static void take_map(void *node, struct slotmap *map, uint16_t me)
{
    (void)me;
    ((struct sim_node *)node)->map_version = map->map_version;
    slotmap_release(map);
}

static void offer_vitals(struct loop *l)
{
    const struct sim_node *n = l->opts.ctx;
    membership_offer_vitals(l, &(struct node_vitals){.flags = n->vitals_flags,
                                                     .machine = bytes_of(n->ip),
                                                     .offset = n->offset,
                                                     .keys = 1000000,
                                                     .data_bytes = 1 << 30,
                                                     .memory_bytes = 1 << 30});
}

void node_start(uint32_t host)
{
    static const struct clock clock = {.wall_us = wall_us, .mono_ns = mono_ns};
    static const struct loop_module part = {
        .tick = offer_vitals, .on_turn = step_group, .on_message = take_heartbeat};
    static const struct loop_module publishing = {
        .on_turn = send_pieces, .on_message = take_piece, .on_link = note_link};
    static const struct loop_module *const parts[] = {&part, &publishing};
    struct sim_node *n = &nodes.at[host];
    char why[LOOP_WHY_BYTES] = "";
    struct loop_opts o = {.has_keys = has_keys,
                          .offset = offset,
                          .bus.announce = n->address.text,
                          .modules = parts,
                          .modules_count = COUNT_OF(parts),
                          .ctx = n};
    o.ctl = (struct ctl_opts){
        .io = io_sim_open(n->machine),
        .dir = "/raft",
        .on_map = host < HOSTS_WITH_MAPS ? take_map : NULL,
        .ctx = n,
        .clock = &clock,
        .self = {.ip = bytes_of(n->ip), .port = 6379, .bus_port = (uint16_t)(NETWORK_PORT + host)},
        .new_node = network_id(host),
        .new_group = network_id(host),
        .seed = rng_next(&nodes.rng)};
    memcpy(o.ctl.new_cluster.bytes, o.ctl.new_node.bytes, sizeof o.ctl.new_cluster.bytes);
    n->group = group_new(&(struct group_outputs){send_heartbeat, propose, obey, set_lease, n});
    n->lease_until_ms = 0;
    n->turned_ms = network_now_ms();
    require(loop_open(&o, &n->loop, why, sizeof why) == RC_OK, why);
    /* A random offset keeps the nodes from ticking in lockstep. */
    n->due_ms = n->loop->tick_at_ms += rng_below(&nodes.rng, 25);
    membership_configure(n->loop,
                         &(struct membership_settings){.node_timeout_ms = nodes.timeout_ms,
                                                       .voter_timeout_ms = VOTER_TIMEOUT_MS,
                                                       .lease_ms = LEASE_MS});
    membership_data_loaded(n->loop);
}

void node_stop(uint32_t host)
{
    struct sim_node *n = &nodes.at[host];
    loop_close(n->loop);
    group_free(n->group);
    broadcast_free(&n->broadcast);
    n->loop = NULL;
}

static uint64_t cpu_ns(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static void show_state(uint32_t host)
{
    struct sim_node *n = &nodes.at[host];
    const struct quorum *q = &n->loop->quorum;
    const struct group_status s = group_status(n->group);
    char state[sizeof n->shown];
    (void)snprintf(state, sizeof state, "%s in epoch %" PRIu64 "%s, leader %d%s", s.state,
                   s.orders->epoch, membership_reach(n->loop).isolated ? ", isolated" : "",
                   topo_id_is_none(q->leader) ? -1 : (int)network_host(q->leader),
                   topo_id_is_none(q->via) ? "" : " through another node");
    if (strcmp(state, n->shown) != 0)
        printf("%" PRIu64 " host %u: %s\n", network_now_ms(), host, state);
    memcpy(n->shown, state, sizeof state);
}

static void turn(uint32_t host, uint64_t now_ms)
{
    struct sim_node *n = &nodes.at[host];
    struct loop *l = n->loop;
    running = host;
    if (n->due_ms > now_ms && !network_has_mail(host)) return;
    io_sim_advance(n->machine, (now_ms - n->turned_ms) * 1000);
    n->turned_ms = now_ms;
    uint64_t began_ns = loop__leads(l) ? cpu_ns() : 0;
    network_deliver(host);
    l->io->ops->wake(l->io); /* Wake the loop first, so that loop__turn() does not block. */
    loop__turn(l);
    if (began_ns != 0) n->leader_cpu_ns += cpu_ns() - began_ns;
    n->due_ms = l->wake_at_ms < l->tick_at_ms ? l->wake_at_ms : l->tick_at_ms;
    if (io_sim_next_ns(n->machine) != UINT64_MAX) n->due_ms = now_ms + 1;
    if (nodes.loud) show_state(host);
    if (nodes.may_have_parted) return;
    require(l->parting.stage == PARTING_NONE, "a node stops only after a rollback");
    if (host == nodes.count || !node_serves(host)) return;
    for (uint32_t i = 0, first = host - host % nodes.group_size; i < nodes.group_size; i++)
        require(first + i == host || !node_serves(first + i), "one primary serves a group");
}

/* ---- The whole cluster */

void nodes_run(uint64_t ms)
{
    while (ms-- > 0) {
        network_advance();
        uint64_t now_ms = network_now_ms();
        for (uint32_t host = 0; host <= nodes.count; host++)
            if (nodes.at[host].loop != NULL) turn(host, now_ms);
    }
}

void nodes_open(uint32_t count, uint64_t seed, uint32_t timeout_ms)
{
    nodes = (struct sim_nodes){.count = count,
                               .group_size = 2,
                               .min_in_sync = 1,
                               .timeout_ms = timeout_ms,
                               .loading = true};
    nodes.at = mem_zalloc(MEM_TEST, (count + 1) * sizeof *nodes.at);
    running = 0;
    rng_seed(&nodes.rng, seed);
    network_open(count + 1, rng_next(&nodes.rng));
    for (uint32_t host = 0; host <= count; host++) {
        struct sim_node *n = &nodes.at[host];
        n->machine = io_sim_new(rng_next(&nodes.rng), NULL);
        n->offset = UINT64_C(1) << 32;
        (void)snprintf(n->ip, sizeof n->ip, "10.0.%u.%u", host >> 8 & 255, host & 255);
        n->address = bus_address_of(bytes_of(n->ip), (uint16_t)(NETWORK_PORT + host));
    }
}

void nodes_close(void)
{
    for (uint32_t host = 0; host <= nodes.count; host++) {
        if (nodes.at[host].loop != NULL) node_stop(host);
        io_sim_free(nodes.at[host].machine);
    }
    network_close();
    mem_free(MEM_TEST, nodes.at, (nodes.count + 1) * sizeof *nodes.at);
}
