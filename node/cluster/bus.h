/* node/cluster/bus.h: the settings of the cluster bus. */
#ifndef MOON_NODE_CLUSTER_BUS_H
#define MOON_NODE_CLUSTER_BUS_H

#include "cluster/bus/bus.h"

/* Where it listens, and how it speaks, by the settings as they are now; pointers live until
 * cluster_bus_free(). Blocking: reads certificates. False: why_out says what has to be changed. */
MUST_CHECK bool cluster_bus_settings(struct bus_opts *out, char *why_out, size_t why_bytes);
void cluster_bus_free(void); /* when the bus is closed */
/* Then certificates tell who may have a link. Otherwise node/catalog gives the bus its keys. Any thread. */
bool cluster_bus_speaks_tls(void);
/* Worker 0, about once a second: reads the TLS files again if a setting has changed. */
void cluster_bus_cron(void);
uint16_t cluster_bus_port(void);

#endif
