/* node/core/client_evict.h: the maxmemory-clients setting. When all connections together exceed it,
 * each worker closes the ones that use the most memory. */
#ifndef MOON_NODE_CORE_CLIENT_EVICT_H
#define MOON_NODE_CORE_CLIENT_EVICT_H

#include <stdbool.h>
#include <stdint.h>

extern struct client_evict_opts {
    int64_t limit; /* In bytes. A negative value is a percentage of maxmemory; 0 means no limit. */
} client_evict_opts;

/* Returns the number of connections closed so far. Any thread may call it. */
uint64_t client_evicted_count(void);
/* Returns the limit, or 0 if there is none. Any thread may call it. */
uint64_t client_evict_limit_bytes(void);
/* Applies a changed maxmemory-clients limit. Always returns true. */
bool client_evict_configure(void);

#endif
