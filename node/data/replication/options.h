/* node/data/replication/options.h: the replication settings, defined in settings.c. Workers read them
 * directly; other threads read them under config_lock(). */
#ifndef MOON_NODE_DATA_REPLICATION_OPTIONS_H
#define MOON_NODE_DATA_REPLICATION_OPTIONS_H

#include <stdbool.h>
#include <stdint.h>

enum replica_load { LOAD_DISABLED, LOAD_ON_EMPTY, LOAD_SWAPDB };
struct replication_opts {
    char host[256]; /* The primary's host, or empty if there is none. */
    uint32_t port;
    char user[256], password[1024], announce_ip[256];
    uint32_t announce_port, priority;
    uint32_t load; /* An enum replica_load. */
    bool serve_stale, read_only, announced, sends_modules;
    uint32_t ping_s, timeout_s, min_replicas, max_lag_s;
    uint32_t compare_s;    /* compare-interval. */
    bool compares_nonstop; /* For tests: comparisons never rest. */
    uint64_t backlog_bytes;
    int64_t backlog_ttl_s;
    /* An external tool is copying another server into this one, so keys do not expire and are
     * not evicted. */
    bool import_mode;
};
extern struct replication_opts replication_opts;

#endif
