/* node/core/conn_memory.h: how much memory the process may use. Any thread may call the functions
 * that take no connection. */
#ifndef MOON_NODE_CORE_CONN_MEMORY_H
#define MOON_NODE_CORE_CONN_MEMORY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

uint64_t machine_memory_bytes(void);
/* Returns the smallest of physical memory, the cgroup limit and the rlimits. The value is cached
 * for a second; now_ms is the wall clock. */
uint64_t process_memory_bytes(int64_t now_ms);
/* Returns how many of `cpus` shards take at most a tenth of the process's memory, or 1. That is half of
 * the usual margin above maxmemory. */
uint32_t shards_for_memory(uint32_t cpus);
/* Returns false, and logs why, if so many shards would leave the process too little to work with. */
bool shards_fit_memory(uint32_t shards);
#define RECEIVE_BUFFER_BYTES (16u << 10)
/* Returns how many buffers each worker gets for the input of its connections. */
uint32_t receive_buffers_for_memory(void);

struct conn;
/* A workspace pays for its input, so its connections must not receive megabytes in one iteration. Call
 * this when c enters one, and when its socket has moved to another worker. */
void conn_pace(struct conn *c);
/* The same for a connection that enters a workspace with its next request. */
void conn_pace_early(struct conn *c);

#endif
