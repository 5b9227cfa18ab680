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
/* Prepares a TCP listener for clients, so that their sockets can shrink in a small container. */
void fit_listener_to_memory(int fd);

struct conn;
/* A workspace pays for its input, so its connections must not receive megabytes in one iteration. Call
 * this when c enters one, and when its socket has moved to another worker. */
void conn_pace(struct conn *c);
/* The same for a connection that enters a workspace with its next request. */
void conn_pace_early(struct conn *c);
/* Fits c's socket to the free memory, charges c's workspace for what waits in it, and returns the size of that input. */
size_t conn__charge_socket(struct conn *c);
/* Nobody pays for a client that has not logged in, or whose first request may yet enter a workspace. Closes it and
 * returns false if memory is short. */
bool conn__keeps_anonymous_input(struct conn *c);
/* True if c's workspace can pay for c keeping `bytes` of input. */
bool conn__affords_input(const struct conn *c, size_t bytes);
/* True if c has left many push messages unread, and connections take much of the process. */
bool conn_hoards_messages(const struct conn *c);
/* Returns the headroom that the push messages for c, a client outside workspaces, must leave to the quotas. */
size_t conn__must_leave(const struct conn *c);
/* True if c is a peer that may keep its input whatever its workspace holds. */
bool conn__keeps_peer_input(const struct conn *c);

#endif
