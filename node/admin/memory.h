/* node/admin/memory.h: what MEMORY and INFO say alike. */
#ifndef MOON_NODE_ADMIN_MEMORY_H
#define MOON_NODE_ADMIN_MEMORY_H

#include <stdint.h>

/* All shards are there, and no data yet. */
uint64_t memory_at_start(void);
/* The most that was used whenever somebody asked, `used` included. */
uint64_t memory_peak(uint64_t used);

#endif
