/* node/cluster/member/settings.c: the settings of cluster mode and of the cluster bus. They are parsed
 * at startup and by CONFIG SET. */
#include <ctype.h>

#include "node/cluster/member/cluster.h"
#include "node/cluster/member/group.h"
#include "node/core/cluster_hooks.h"
#include "node/operator/config/rows.h"

struct cluster_opts cluster_opts;
uint32_t proxy_identity;

NAMES(mode_names, {"redirect", CLUSTER_MODE_REDIRECT}, {"proxy", CLUSTER_MODE_PROXY});
NAMES(identity_names, {"cluster", IDENTITY_CLUSTER}, {"standalone", IDENTITY_STANDALONE});
NAMES(endpoint_names, {"ip", CLUSTER_BY_IP}, {"hostname", CLUSTER_BY_HOSTNAME},
      {"unknown-endpoint", CLUSTER_BY_NOTHING});

static bool parse_bus_bind(struct bytes text, bool apply, const char **error_out)
{
    return config__parse_addresses(text, apply, cluster_opts.bus_bind, &cluster_opts.bus_bind_count,
                                   error_out);
}

static void print_bus_bind(struct buf *out)
{
    config__print_addresses(out, (const char (*)[64])cluster_opts.bus_bind,
                            cluster_opts.bus_bind_count);
}

/* An announced address appears in CLUSTER NODES, whose fields are separated by spaces and
 * commas. */
static bool check_announced(struct bytes text, const char **error_out)
{
    *error_out = "Addresses may not contain spaces, commas or control characters";
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] == ',' || text.data[i] >= 127) return false;
    return true;
}

static bool check_hostname(struct bytes text, const char **error_out)
{
    *error_out = "Hostnames must be less than 256 characters";
    if (text.len >= 256) return false;
    *error_out = "Hostnames may only contain alphanumeric characters, hyphens or dots";
    for (size_t i = 0; i < text.len; i++)
        if (!isalnum(text.data[i]) && text.data[i] != '-' && text.data[i] != '.') return false;
    return true;
}

/* Copies the first 255 bytes of availability-zone. For compatibility the setting accepts any
 * text. */
static void take_zone(void)
{
    config_text("availability-zone", cluster_opts.zone);
}

/* ---- cluster-join: seeds of the form host[:port][@bus-port], separated by blanks or commas */

static char seeds_text[CLUSTER_SEEDS_MAX * 272];

/* Cuts the separator at `mark`, if not NULL, and the port after it off the end of a seed.
 * Returns false if that is not a valid port. */
static bool take_port(struct bytes *seed, const uint8_t *mark, uint64_t *port_out)
{
    if (mark == NULL) return true;
    struct bytes digits = bytes_view(mark + 1, (size_t)(seed->data + seed->len - mark - 1));
    seed->len = (size_t)(mark - seed->data);
    return num_parse_u64(digits, port_out) && *port_out > 0 && *port_out <= UINT16_MAX;
}

static bool parse_seed(struct bytes seed, struct cluster_seed *out)
{
    uint64_t port = 0, bus_port = 0;
    if (!take_port(&seed, memrchr(seed.data, '@', seed.len), &bus_port)) return false;
    const uint8_t *colon = memrchr(seed.data, ':', seed.len);
    bool is_bare_ipv6 = colon != memchr(seed.data, ':', seed.len) && colon[-1] != ']';
    if (!take_port(&seed, is_bare_ipv6 ? NULL : colon, &port)) return false;
    if (seed.len > 2 && seed.data[0] == '[' && seed.data[seed.len - 1] == ']')
        seed = bytes_view(seed.data + 1, seed.len - 2);
    if (bus_port == 0 && port != 0) bus_port = port + 10000;
    if (seed.len == 0 || seed.len >= sizeof out->host || bus_port > UINT16_MAX) return false;
    for (size_t i = 0; i < seed.len; i++)
        if (!isalnum(seed.data[i]) && memchr("-._:", seed.data[i], 4) == NULL) return false;
    *out = (struct cluster_seed){.bus_port = (uint16_t)bus_port};
    memcpy(out->host, seed.data, seed.len);
    return true;
}

static bool parse_seeds(struct bytes text, bool apply, const char **error_out)
{
    struct cluster_seed seeds[CLUSTER_SEEDS_MAX];
    uint32_t count = 0;
    for (size_t at = 0, end = 0; at < text.len; at = ++end) {
        while (end < text.len && !isspace(text.data[end]) && text.data[end] != ',' &&
               text.data[end] != '"')
            end++;
        if (end == at) continue;
        *error_out = "at most 32 seeds; a few are enough for a cluster of any size";
        if (count == CLUSTER_SEEDS_MAX || text.len >= sizeof seeds_text) return false;
        *error_out =
            "a seed is written host, host:port or host:port@bus-port; an IPv6 address in brackets";
        if (!parse_seed(bytes_view(text.data + at, end - at), &seeds[count++])) return false;
    }
    if (!apply) return true;
    memcpy(cluster_opts.seeds, seeds, count * sizeof seeds[0]);
    cluster_opts.seeds_count = count;
    memset(seeds_text, 0, sizeof seeds_text);
    if (count > 0) memcpy(seeds_text, text.data, text.len);
    return true;
}

static void print_seeds(struct buf *out)
{
    buf_addf(out, "%s", seeds_text);
}

// clang-format off
static const struct directive rows[] = {
    BOOL("cluster-enabled", config.cluster_enabled, "no", START, FIXED),
    ENUM("cluster-mode", cluster_opts.mode, mode_names, "redirect", LIVE, .stating_matters = true),
    U32("cluster-proxy-port", config.proxy_port, "0", 0, 65535, START),
    U32("cluster-proxy-tls-port", config.proxy_tls_port, "0", 0, 65535, START),
    ENUM("cluster-proxy-identity", proxy_identity, identity_names, "cluster", LIVE),
    BOOL("cluster-allow-cross-slot", cluster_opts.cross_slot, "yes", LIVE, .shared = true),
    BOOL("cluster-proxy-split-keys", cluster_opts.proxy_splits_keys, "no", LIVE),
    BOOL("cluster-proxy-split-multi", cluster_opts.proxy_splits_multi, "no", LIVE),
    WORDS("cluster-config-file", "nodes.conf", FIXED),
    {.name = "cluster-node-timeout", .type = CONFIG_I64, LIVE, .shared = true, .preset = "15000", .target = &cluster_opts.node_timeout_ms, .max = INT64_MAX, .applied = cluster_group_settings_changed},
    U32("cluster-lease-time", cluster_group_settings.lease_ms, "1000", GROUP_LEASE_MS_MIN, GROUP_LEASE_MS_MAX, LIVE, .applied = cluster_group_settings_changed),
    BOOL("cluster-async-lease", cluster_group_settings.async_lease, "yes", LIVE, .shared = true, .applied = cluster_group_settings_changed),
    U32("cluster-voter-timeout", cluster_opts.voter_timeout_ms, "60000", 0, INT32_MAX, LIVE, .shared = true),
    {.name = "cluster-join", .type = CONFIG_LIST, START, .preset = "", .parse = parse_seeds, .print = print_seeds},
    U32("cluster-initial-nodes", cluster_opts.initial_nodes, "0", 0, TOPOLOGY_NODES_MAX, START),
    U32("cluster-initial-replicas", cluster_opts.initial_replicas, "0", 0, TOPOLOGY_MEMBERS_MAX - 1, START),
    BOOL("cluster-witness", cluster_opts.witness, "no", START),
    WORDS("availability-zone", "", LIVE, .applied = take_zone),
    TEXT("cluster-machine", cluster_opts.machine, "", START, .check = check_announced),
    U32("cluster-port", cluster_opts.port, "0", 0, 65535, START, FIXED),
    {.name = "cluster-bus-bind", .type = CONFIG_LIST, START, .before_cluster = true, .preset = "", .parse = parse_bus_bind, .print = print_bus_bind},
    NUMBER("cluster-replica-validity-factor", "10", I32, ALSO("cluster-slave-validity-factor")),
    NUMBER("cluster-migration-barrier", "1", I32, NONE),
    FLAG("cluster-allow-replica-migration", "yes", NONE),
    BOOL("cluster-require-full-coverage", cluster_opts.full_coverage, "yes", LIVE),
    BOOL("cluster-allow-reads-when-down", cluster_opts.reads_when_down, "no", LIVE),
    FLAG("cluster-allow-pubsubshard-when-down", "yes", NONE),
    BOOL("cluster-replica-no-failover", cluster_group_settings.no_failover, "no", LIVE, .applied = cluster_group_settings_changed, ALSO("cluster-slave-no-failover")),
    TEXT("cluster-announce-ip", cluster_opts.announce_ip, "", LIVE, .check = check_announced),
    U32("cluster-announce-port", cluster_opts.announce_port, "0", 0, 65535, LIVE),
    U32("cluster-announce-tls-port", cluster_opts.announce_tls_port, "0", 0, 65535, LIVE),
    U32("cluster-announce-bus-port", cluster_opts.announce_bus_port, "0", 0, 65535, LIVE),
    TEXT("cluster-announce-hostname", cluster_opts.announce_hostname, "", LIVE, .check = check_hostname),
    WORDS("cluster-announce-human-nodename", "", NONE),
    WORDS("cluster-announce-client-ipv4", "", NONE),
    WORDS("cluster-announce-client-ipv6", "", NONE),
    ENUM("cluster-preferred-endpoint-type", cluster_opts.endpoint, endpoint_names, "ip", LIVE),
    WORDS("cluster-link-sendbuf-limit", "0", NONE),
    WORDS("cluster-slot-stats-enabled", "no", .several = true, .or_none = true),
    NUMBER("cluster-blacklist-ttl", "60", INT64_MIN, INT64_MAX, NONE),
    NUMBER("cluster-ping-interval", "0", I64, .hidden = true),
    NUMBER("cluster-databases", "1", 1, INT32_MAX, NONE),
};
// clang-format on

CONFIG_SUBJECT(cluster);
