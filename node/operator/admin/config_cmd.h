/* node/operator/admin/config_cmd.h: the checks of CONFIG SET that node/cluster/catalog also uses for cluster-wide
 * settings. They run on the connection's worker. */
#ifndef MOON_NODE_OPERATOR_ADMIN_CONFIG_CMD_H
#define MOON_NODE_OPERATOR_ADMIN_CONFIG_CMD_H

#include <stdbool.h>

struct call;
struct directive;

/* Checks the names and values of a CONFIG SET. On false it has replied with an error. */
bool config_check_pairs(struct call *c);
/* Returns true if changing the setting opens ports or reads certificates. */
bool config_needs_listeners(const struct directive *d);

#endif
