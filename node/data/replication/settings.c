/* node/data/replication/settings.c: the table of replication settings. The configuration code reads
 * it at startup and for CONFIG GET and SET. */
#include "node/data/persistence/import/import.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/role.h"
#include "node/operator/config/rows.h"

struct replication_opts replication_opts;

NAMES(diskless_names, {"disabled", LOAD_DISABLED}, {"on-empty-db", LOAD_ON_EMPTY},
      {"swapdb", LOAD_SWAPDB}, {"flushdb", LOAD_DISABLED}, {"flush-before-load", LOAD_DISABLED});
/* The values of propagation-error-behavior, which are accepted for compatibility and have no
 * effect. */
NAMES(propagation_names, {"ignore", 0}, {"panic", 0}, {"panic-on-replicas", 0});

static bool parse_replicaof(struct bytes text, bool apply, const char **error_out)
{
    struct bytes words[2];
    char host[ROLE_HOST_BYTES] = "";
    uint32_t port = 0;
    int n = config__words(text, words, 2);
    *error_out = "wrong number of arguments: a host and a port";
    if (n != 0 && n != 2) return false;
    *error_out = "Invalid master port";
    if (n == 2 && !replication_read_port(words[1], &port)) return false;
    *error_out = "Invalid master host: give a host name or an address";
    if (n == 2 && !replication_read_host(words[0], host)) return false;
    if (!apply) return true;
    memcpy(replication_opts.host, host, sizeof host);
    replication_opts.port = port;
    return true;
}

static void print_replicaof(struct buf *out)
{
    if (replication_opts.host[0] != 0)
        buf_addf(out, "%s %u", replication_opts.host, replication_opts.port);
}

static void apply_import_mode(void)
{
    static bool holds;
    if (holds == replication_opts.import_mode) return;
    holds = replication_opts.import_mode;
    node.shared.key_holds ^= KEY_HOLD_IMPORT;
}

/* Setting min-replicas-to-write to 0 also reopens a site that is closed to writes. Release 0.1.0
 * closed a site with this setting, and its manual says to reopen it this way. */
static void apply_min_replicas(void)
{
    role_count_replicas();
    if (replication_opts.min_replicas == 0 && !worker_is_self(NULL) && !node_loading())
        role_site.open_soon();
}

// clang-format off
static const struct directive rows[] = {
    {.name = "replicaof", .type = CONFIG_LIST, .preset = "", START, FIXED, ALSO("slaveof"), .off = "no one", .parse = parse_replicaof, .print = print_replicaof},
    TEXT("primaryauth", replication_opts.password, "", LIVE, ALSO("masterauth"), .sensitive = true),
    TEXT("primaryuser", replication_opts.user, "", LIVE, ALSO("masteruser"), .sensitive = true),
    BOOL("replica-serve-stale-data", replication_opts.serve_stale, "yes", LIVE, ALSO("slave-serve-stale-data")),
    BOOL("replica-read-only", replication_opts.read_only, "yes", LIVE, ALSO("slave-read-only")),
    FLAG("repl-diskless-sync", "yes", NONE),
    NUMBER("repl-diskless-sync-delay", "5", I32, NONE),
    NUMBER("repl-diskless-sync-max-replicas", "0", I32, NONE),
    ENUM("repl-diskless-load", replication_opts.load, diskless_names, "disabled", LIVE, .denied_loading = true),
    FLAG("dual-channel-replication-enabled", "no", NONE),
    U32("repl-ping-replica-period", replication_opts.ping_s, "10", 1, INT32_MAX, LIVE, ALSO("repl-ping-slave-period")),
    U32("repl-timeout", replication_opts.timeout_s, "60", 1, INT32_MAX, LIVE),
    BOOL("repl-send-module-types", replication_opts.sends_modules, "yes", LIVE),
    FLAG("repl-disable-tcp-nodelay", "no", NONE),
    SIZE("repl-backlog-size", replication_opts.backlog_bytes, "10485760", 1, INT64_MAX, LIVE, .least = 16384, .most = INT64_MAX),
    NUMBER("repl-backlog-ttl", "3600", I64, LIVE, .target = &replication_opts.backlog_ttl_s),
    U32("replica-priority", replication_opts.priority, "100", 0, INT32_MAX, LIVE, ALSO("slave-priority")),
    BOOL("replica-announced", replication_opts.announced, "yes", LIVE),
    TEXT("replica-announce-ip", replication_opts.announce_ip, "", LIVE, ALSO("slave-announce-ip")),
    U32("replica-announce-port", replication_opts.announce_port, "0", 0, 65535, LIVE, ALSO("slave-announce-port")),
    U32("min-replicas-to-write", replication_opts.min_replicas, "0", 0, INT32_MAX, LIVE, ALSO("min-slaves-to-write"), .applied = apply_min_replicas),
    U32("min-replicas-max-lag", replication_opts.max_lag_s, "10", 0, INT32_MAX, LIVE, .applied = role_count_replicas, ALSO("min-slaves-max-lag")),
    U32("compare-interval", replication_opts.compare_s, "60", 0, INT32_MAX, LIVE),
    BOOL("compare-nonstop", replication_opts.compares_nonstop, "no", LIVE, .hidden = true),
    BOOL("import-mode", replication_opts.import_mode, "no", LIVE, .applied = apply_import_mode),
    BOOL("import-skip-refused", import_skips_refused, "no", LIVE),
    FLAG("replica-lazy-flush", "yes", ALSO("slave-lazy-flush")),
    FLAG("replica-ignore-maxmemory", "yes", ALSO("slave-ignore-maxmemory")),
    FLAG("replica-ignore-disk-write-errors", "no", NONE),
    CHOICE("propagation-error-behavior", propagation_names, "ignore", NONE),
};
// clang-format on

CONFIG_SUBJECT(replication);
