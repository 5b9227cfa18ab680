/* node/replication/options.h: the settings of replication (settings.c). Threads other than workers read them
 * under config_lock(). */
#ifndef MOON_NODE_REPLICATION_OPTIONS_H
#define MOON_NODE_REPLICATION_OPTIONS_H

#include <stdbool.h>
#include <stdint.h>

enum replica_load { LOAD_DISABLED, LOAD_ON_EMPTY, LOAD_SWAPDB };
struct replication_opts {
    char host[256]; /* of the primary; empty: none */
    uint32_t port;
    char user[256], password[1024], announce_ip[256];
    uint32_t announce_port, priority;
    uint32_t load; /* enum replica_load */
    bool serve_stale, read_only, announced, sends_modules;
    uint32_t ping_s, timeout_s, min_replicas, max_lag_s;
    uint64_t backlog_bytes;
    int64_t backlog_ttl_s;
    bool import_mode; /* a tool copies another server, which says when keys go */
};
extern struct replication_opts replication_opts;

#endif
