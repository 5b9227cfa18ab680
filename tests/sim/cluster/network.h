/* tests/sim/cluster/network.h: a model of the bus between numbered hosts.
 *
 * A message first queues at its sender, which transmits 10 Gbit/s and needs 5 µs per message. It
 * then travels for 1 ms. A dial succeeds at once if the other host is reachable and admits it. A
 * host that stops or is cut off is silent: it resets no link. */
#ifndef MOON_TESTS_SIM_CLUSTER_NETWORK_H
#define MOON_TESTS_SIM_CLUSTER_NETWORK_H

#include "cluster/bus/bus.h"

#define NETWORK_PORT 10000u /* A host's port is this plus its number. */

void network_open(uint32_t hosts, uint64_t seed);
void network_close(void);
uint64_t network_now_ms(void);
void network_advance(void); /* Advances the network by 1 ms. */

/* The network knows a host by its node id and by its port. */
struct topo_id network_id(uint32_t host);
uint32_t network_host(struct topo_id id);

bool network_has_mail(uint32_t host);
void network_deliver(uint32_t host);
bool network_is_dialling(uint32_t host);
uint32_t network_links(uint32_t host);
/* Hosts on different sides cannot reach each other. All hosts begin on side 0. */
void network_set_side(uint32_t host, uint32_t side);
/* What is wrong with one direction of the path between two hosts. */
struct network_fault {
    bool cut;
    uint32_t delay_ms, loss_percent;
};
void network_set_fault(uint32_t from, uint32_t to, struct network_fault fault);
struct network_fault network_fault(uint32_t from, uint32_t to);
void network_cut_pair(uint32_t a, uint32_t b, bool cut); /* Cuts or mends both directions. */

/* What one host has sent so far. `bytes` counts bus frames, without TLS and TCP overhead. */
struct traffic {
    uint64_t messages, bytes;
    uint64_t snapshot_pieces;
};
struct traffic network_sent(uint32_t host);

#endif
