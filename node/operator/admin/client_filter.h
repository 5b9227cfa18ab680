/* node/operator/admin/client_filter.h: the filters that select connections for CLIENT LIST and CLIENT
 * KILL. A filter is parsed on the caller's worker and then read by all workers. */
#ifndef MOON_NODE_OPERATOR_ADMIN_CLIENT_FILTER_H
#define MOON_NODE_OPERATOR_ADMIN_CLIENT_FILTER_H

#include "node/core/conn.h"

struct client_filter;
/* Parses the conditions from argv[from] on, all of which must hold. With `kills` it follows the
 * rules of CLIENT KILL, which skips the caller by default. On NULL it has replied with an error. */
struct client_filter *client_filter_new(struct call *c, uint32_t from, bool kills);
/* Returns a filter that matches every connection. */
struct client_filter *client_filter_all(void);
/* Returns a filter that matches the connection with this remote address. */
struct client_filter *client_filter_address(struct bytes address);
void client_filter_free(struct client_filter *f);
/* Returns true if the filter matches. Call it on the worker of `c`. */
bool client_filter_takes(const struct client_filter *f, const struct conn *c);

#endif
