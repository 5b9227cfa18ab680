/* node/cluster/member/addresses.c: lets nodes that have all changed their addresses find each other through
 * any one seed, on the control thread. The topology has the old addresses until a Raft majority has
 * met. So a node without a leader asks the nodes that it does reach where the others are now. */
#include "cluster/control/meta.h"
#include "cluster/membership/membership.h"
#include "shard/resp/fields.h"

#define ASK_EVERY_MS 500u
#define ASKED_MAX 3u     /* The most nodes that are asked for addresses in one round. */
#define REPORTED_MAX 64u /* The most addresses in one answer. */

static uint64_t ask_at_ms;
static uint32_t turn;

static void tick(struct loop *l)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    if (loop_now_ms(l) < ask_at_ms || !topo_id_is_none(loop_leader(l))) return;
    ask_at_ms = loop_now_ms(l) + ASK_EVERY_MS;
    for (uint32_t i = 0, asked = 0; i < topology_nodes(t) && asked < ASKED_MAX; i++) {
        struct topo_id id = topology_node_at(t, turn++ % topology_nodes(t))->info.id;
        if (bus_find(loop_bus(l), id) == NULL) continue;
        (void)bus_send(loop_bus(l), id, BUS_META, META_ASK_ADDRESSES, BYTES_LIT(""));
        asked++;
    }
}

/* Sends node `to` the addresses of the nodes that this one has links to. A node that listens on all
 * interfaces announces no address. It is reported with the IP address that its link comes from and
 * its last known bus port. */
static void report_addresses(struct loop *l, struct topo_id to)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    struct buf lines = {.tag = MEM_CLUSTER};
    for (uint32_t i = 0, warned = 0; i < topology_nodes(t) && warned < REPORTED_MAX; i++) {
        const struct topo_node_info *info = &topology_node_at(t, turn++ % topology_nodes(t))->info;
        const struct bus_node *link = bus_find(loop_bus(l), info->id);
        if (link == NULL || topo_id_equal(info->id, to)) continue;
        struct bus_address seen = bus_address_of(bytes_of(link->remote_ip), info->bus_port);
        buf_addf(&lines, "%s %s\n", topo_id_hex(info->id).text,
                 link->address[0] != '\0' ? link->address : seen.text);
        warned++;
    }
    if (lines.len > 0) (void)bus_send(loop_bus(l), to, BUS_META, META_ADDRESSES, buf_bytes(&lines));
    buf_free(&lines);
}

/* Dials the addresses that another node reported. The handshake proves which node answers at an
 * address, so a wrong address costs only a connection attempt. */
static void try_addresses(struct loop *l, struct bytes lines)
{
    for (uint32_t count = 0; lines.len > 0 && count < REPORTED_MAX; count++) {
        struct bytes line = fields_cut(&lines, '\n');
        struct bus_address address = {""};
        struct topo_id id;
        if (!topo_id_parse(fields_cut(&line, ' '), &id) || line.len == 0 ||
            line.len >= sizeof address.text || !loop_misses_link(l, id))
            continue;
        memcpy(address.text, line.data, line.len);
        enum rc rc = bus_meet(loop_bus(l), address.text, 0);
        (void)rc; /* A failure is ignored, because the next round tries again. */
    }
}

static bool on_message(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body)
{
    if (channel != BUS_META || (type != META_ASK_ADDRESSES && type != META_ADDRESSES)) return false;
    if (type == META_ASK_ADDRESSES)
        report_addresses(l, from->id);
    else
        try_addresses(l, body);
    return true;
}

const struct loop_module cluster_addresses_module = {.tick = tick, .on_message = on_message};
