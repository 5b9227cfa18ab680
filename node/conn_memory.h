/* node/conn_memory.h: how much memory the process may have. */
#ifndef MOON_NODE_CONN_MEMORY_H
#define MOON_NODE_CONN_MEMORY_H

#include <stdint.h>

uint64_t machine_memory_bytes(void);
/* The least of machine, container and rlimits, read once a second. Any thread; now_ms: the wall clock. */
uint64_t process_memory_bytes(int64_t now_ms);

#endif
