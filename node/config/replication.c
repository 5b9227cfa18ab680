/* Settings of replicas and of who they follow. */
#include "node/config/rows.h"
#include "node/replication/options.h"
#include "node/replication/role.h"
#include "shard/base/num.h"

struct replication_opts replication_opts;

/* Without effect here: only the names count. */
NAMES(diskless_names, {"disabled", 0}, {"on-empty-db", 0}, {"swapdb", 0});
NAMES(propagation_names, {"ignore", 0}, {"panic", 0}, {"panic-on-replicas", 0});

static bool check_replicaof(struct bytes text, const char **error_out)
{
    struct bytes words[2];
    int64_t port;
    int n = config__words(text, words, 2);
    *error_out = "wrong number of arguments: a host and a port";
    if (n == 0) return true;
    if (n != 2) return false;
    *error_out = "Invalid master port";
    return num_parse_i64(words[1], &port) && port >= 0 && port <= 65535;
}

#define LATER "replication is not there yet"

// clang-format off
static const struct directive rows[] = {
    WORDS("replicaof", "", FIXED, ALSO("slaveof"), REFUSED(LATER), .several = true, .off = "no one", .check = check_replicaof),
    WORDS("primaryauth", "", ALSO("masterauth"), .sensitive = true),
    WORDS("primaryuser", "", ALSO("masteruser"), .sensitive = true),
    BOOL("replica-serve-stale-data", replication_opts.serve_stale, "yes", LIVE, ALSO("slave-serve-stale-data")),
    BOOL("replica-read-only", replication_opts.read_only, "yes", LIVE, ALSO("slave-read-only")),
    FLAG("repl-diskless-sync", "yes", NONE),
    NUMBER("repl-diskless-sync-delay", "5", I32, NONE),
    NUMBER("repl-diskless-sync-max-replicas", "0", I32, NONE),
    CHOICE("repl-diskless-load", diskless_names, "disabled", .denied_loading = true),
    FLAG("dual-channel-replication-enabled", "no", NONE),
    NUMBER("repl-ping-replica-period", "10", 1, INT32_MAX, ALSO("repl-ping-slave-period")),
    NUMBER("repl-timeout", "60", 1, INT32_MAX, NONE),
    FLAG("repl-disable-tcp-nodelay", "no", NONE),
    BYTES("repl-backlog-size", "10485760", 1, INT64_MAX, .least = 16384, .most = INT64_MAX),
    NUMBER("repl-backlog-ttl", "3600", I64, NONE),
    U32("replica-priority", replication_opts.priority, "100", 0, INT32_MAX, LIVE, ALSO("slave-priority")),
    BOOL("replica-announced", replication_opts.announced, "yes", LIVE),
    WORDS("replica-announce-ip", "", ALSO("slave-announce-ip")),
    NUMBER("replica-announce-port", "0", 0, 65535, ALSO("slave-announce-port")),
    U32("min-replicas-to-write", replication_opts.min_replicas, "0", 0, INT32_MAX, LIVE, ALSO("min-slaves-to-write"), .applied = role_count_replicas),
    U32("min-replicas-max-lag", replication_opts.max_lag_s, "10", 0, INT32_MAX, LIVE, .applied = role_count_replicas, ALSO("min-slaves-max-lag")),
    FLAG("replica-lazy-flush", "yes", ALSO("slave-lazy-flush")),
    FLAG("replica-ignore-maxmemory", "yes", ALSO("slave-ignore-maxmemory")),
    FLAG("replica-ignore-disk-write-errors", "no", NONE),
    CHOICE("propagation-error-behavior", propagation_names, "ignore", NONE),
};
// clang-format on

CONFIG_SUBJECT(replication);
