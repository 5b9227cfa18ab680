/* Builds the initial cluster. Joining thousands of nodes by CLUSTER MEET would take most of a run.
 * Instead, host 0 writes the whole layout into its Raft log while the clock is stopped. Every other
 * node then runs only the last step of joining, with a snapshot of that log. */
#include "tests/sim/cluster/nodes.h"

static void committed(struct ctl_call *call, const struct ctl_result *result)
{
    require(result->outcome == CTL_APPLIED, result->text);
    call->done = NULL;
}

static void commit(uint32_t type, const void *body)
{
    struct loop *l = nodes.at[0].loop;
    struct ctl_call call = {.done = committed};
    const char *why;
    require(ctl_propose(l->ctl, &call, type, body, &why), "host 0 takes the layout");
    ctl_run(l->ctl);
    while (call.done != NULL)
        (void)io_turn(l->io, -1);
}

static struct topo_member add_node(uint32_t host)
{
    struct topo_node_join join = {topology_node_find(node_topology(0), network_id(0))->info};
    if (host != 0) {
        join.node.id = network_id(host);
        join.node.incarnation = ctl_incarnation(nodes.at[0].loop->ctl);
        join.node.ip = bytes_of(nodes.at[host].ip);
        join.node.bus_port = (uint16_t)(NETWORK_PORT + host);
        commit(TOPO_NODE_JOIN, &join);
    }
    return (struct topo_member){join.node.id, join.node.incarnation};
}

static void add_group(uint32_t host)
{
    struct topo_member primary = add_node(host);
    struct topo_id id = primary.node;
    struct topo_range range = {
        (uint16_t)(host * SLOT_COUNT / nodes.count),
        (uint16_t)((host + nodes.group_size) * SLOT_COUNT / nodes.count - 1)};
    if (host != 0)
        commit(TOPO_GROUP_CREATE, &(struct topo_group_create){id, TOPO_ASYNC, 1, primary});
    commit(TOPO_SLOT_ASSIGN,
           &(struct topo_slot_assign){.ranges = &range, .ranges_count = 1, .group = id});
    for (uint32_t i = 1; i < nodes.group_size; i++) {
        struct topo_member replica = add_node(host + i);
        commit(TOPO_REPLICA_ADD, &(struct topo_replica_add){id, replica.node});
        uint64_t epoch = topology_group_find(node_topology(0), id)->epoch;
        commit(TOPO_ISR_GROW, &(struct topo_isr_grow){id, epoch, &replica, 1, primary});
    }
    commit(TOPO_GROUP_MODE, &(struct topo_group_mode){id, TOPO_SYNC, (uint8_t)nodes.min_in_sync});
}

void nodes_lay_out(void)
{
    char why[LOOP_WHY_BYTES] = "";
    struct buf snapshot;
    node_start(0);
    require(ctl_become_member(nodes.at[0].loop->ctl, why, sizeof why) == RC_OK, why);
    for (uint32_t host = 0; host < nodes.count; host += nodes.group_size)
        add_group(host);
    buf_init(&snapshot, MEM_TEST);
    require(topology_snapshot(node_topology(0), &snapshot) == RC_OK, "memory for a snapshot");
    for (uint32_t host = 1; host < nodes.count; host++) {
        node_start(host);
        struct loop *l = nodes.at[host].loop;
        loop__before_change(l);
        require(ctl_join(l->ctl, buf_bytes(&snapshot), why, sizeof why) == RC_OK, why);
        loop__after_change(l);
    }
    buf_free(&snapshot);
}
