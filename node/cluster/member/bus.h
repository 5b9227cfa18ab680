/* node/cluster/member/bus.h: derives the options of the cluster bus from the node's settings. Worker 0
 * calls these functions unless noted otherwise. */
#ifndef MOON_NODE_CLUSTER_MEMBER_BUS_H
#define MOON_NODE_CLUSTER_MEMBER_BUS_H

#include "cluster/bus/bus.h"

/* Fills in where the bus listens and whether it uses TLS, from the current settings. It blocks
 * to read the certificates. On false, why_out says what must be changed. */
MUST_CHECK bool cluster_bus_settings(struct bus_opts *out, char *why_out, size_t why_bytes);
/* Returns true if the bus uses TLS, so that certificates decide which nodes may link. Otherwise
 * node/cluster/catalog gives the bus its keys. Any thread may call it. */
bool cluster_bus_speaks_tls(void);
/* Returns true if the bus announces an IPv6 address. */
bool cluster_bus_is_ipv6(void);
uint16_t cluster_bus_port(void);

#endif
