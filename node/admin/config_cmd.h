/* node/admin/config_cmd.h: what the catalog of a cluster uses of CONFIG SET. */
#ifndef MOON_NODE_ADMIN_CONFIG_CMD_H
#define MOON_NODE_ADMIN_CONFIG_CMD_H

#include <stdbool.h>

struct call;
struct directive;

/* Checks the names and values of a call of CONFIG SET, on the worker of its connection. False: replied. */
bool config_check_pairs(struct call *c);
/* Setting it opens ports or reads certificates. */
bool config_needs_listeners(const struct directive *d);

#endif
