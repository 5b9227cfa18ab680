/* node/operator/config/network.c: the settings of listeners and connections. They are parsed at startup
 * and by CONFIG SET. */
#include <grp.h>
#include <stdio.h>
#include <sys/resource.h>

#include "node/core/client_evict.h"
#include "node/core/node.h"
#include "node/operator/config/config_priv.h"
#include "shard/base/num.h"

/* ---- Parsing and printing lists of addresses */

bool config__parse_addresses(struct bytes text, bool apply, char (*at)[64], uint32_t *count,
                             const char **error_out)
{
    char scratch[2048];
    struct bytes words[CONFIG_BIND_MAX];
    int n = text.len < sizeof scratch ? config__split(text, scratch, words, CONFIG_BIND_MAX) : -1;
    *error_out = "Too many bind addresses specified.";
    if (n < 0) return false;
    for (int i = 0; i < n; i++) {
        *error_out = "an address is longer than 63 characters";
        if (words[i].len >= sizeof at[0]) return false;
    }
    if (n == 1 && words[0].len == 0) n = 0;
    if (!apply) return true;
    *count = (uint32_t)n;
    for (int i = 0; i < n; i++) {
        if (words[i].len > 0) memcpy(at[i], words[i].data, words[i].len);
        at[i][words[i].len] = 0;
    }
    return true;
}

void config__print_addresses(struct buf *out, const char (*at)[64], uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        buf_addf(out, i == 0 ? "%s" : " %s", at[i]);
}

static bool parse_bind(struct bytes text, bool apply, const char **error_out)
{
    return config__parse_addresses(text, apply, config.bind, &config.bind_count, error_out);
}

static void print_bind(struct buf *out)
{
    config__print_addresses(out, (const char (*)[64])config.bind, config.bind_count);
}

/* ---- client-output-buffer-limit */

static const char *const class_names[CLIENT_CLASSES] = {"normal", "slave", "pubsub"};

static int client_class(struct bytes name)
{
    if (bytes_is(name, "replica")) return CLIENT_REPLICA;
    for (int i = 0; i < CLIENT_CLASSES; i++)
        if (bytes_is(name, class_names[i])) return i;
    return -1;
}

static bool parse_output_limit(struct bytes text, bool apply, const char **error_out)
{
    struct bytes words[4 * CLIENT_CLASSES];
    int n = config__words(text, words, 4 * CLIENT_CLASSES);
    *error_out = "Wrong number of arguments in buffer limit configuration.";
    if (n < 0 || n % 4 != 0) return false;
    for (int i = 0; i < n; i += 4) {
        uint64_t hard, soft;
        int64_t seconds;
        int class = client_class(words[i]);
        *error_out = "Invalid client class specified in buffer limit configuration.";
        if (class < 0) return false;
        *error_out = "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
        if (!num_parse_size(words[i + 1], &hard) || !num_parse_size(words[i + 2], &soft) ||
            !num_parse_i64(words[i + 3], &seconds) || seconds < 0 || seconds > UINT32_MAX)
            return false;
        if (!apply) continue;
        config.output_limit[class].hard = hard;
        config.output_limit[class].soft = soft;
        config.output_limit[class].soft_seconds = (uint32_t)seconds;
    }
    return true;
}

static void print_output_limit(struct buf *out)
{
    for (int i = 0; i < CLIENT_CLASSES; i++)
        buf_addf(out, "%s%s %llu %llu %u", i == 0 ? "" : " ", class_names[i],
                 (unsigned long long)config.output_limit[i].hard,
                 (unsigned long long)config.output_limit[i].soft,
                 config.output_limit[i].soft_seconds);
}

/* ---- maxclients */

uint32_t config_fit_clients(uint32_t want)
{
    struct rlimit limit;
    rlim_t files = (rlim_t)want + CONFIG_FILES_BESIDE_CLIENTS;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur >= files) return want;
    struct rlimit raised = {.rlim_cur = files,
                            .rlim_max = limit.rlim_max > files ? limit.rlim_max : files};
    if (setrlimit(RLIMIT_NOFILE, &raised) == 0) return want;
    raised = (struct rlimit){.rlim_cur = limit.rlim_max, .rlim_max = limit.rlim_max};
    (void)setrlimit(RLIMIT_NOFILE, &raised);
    if (limit.rlim_max >= files) return want;
    return limit.rlim_max > CONFIG_FILES_BESIDE_CLIENTS
               ? (uint32_t)(limit.rlim_max - CONFIG_FILES_BESIDE_CLIENTS)
               : 1;
}

static bool check_live_maxclients(struct bytes text, const char **error_out)
{
    static char error_text[128];
    uint64_t want;
    /* The general check for the setting's type reports this error. */
    if (!num_parse_u64(text, &want)) return true;
    uint32_t fits = config_fit_clients((uint32_t)want);
    if (fits >= want) return true;
    (void)snprintf(error_text, sizeof error_text,
                   "The operating system is not able to handle the specified number of clients, "
                   "try with %u",
                   fits);
    *error_out = error_text;
    return false;
}

static bool check_socket_group(struct bytes text, const char **error_out)
{
    char name[sizeof config.unixsocketgroup] = "";
    *error_out = "there is no such group";
    if (text.len == 0) return true;
    if (text.len >= sizeof name) return false;
    memcpy(name, text.data, text.len);
    return getgrnam(name) != NULL;
}

static void apply_clients_limit(void)
{
    (void)client_evict_configure();
}

static void apply_bulk(void)
{
    atomic_store_explicit(&node.shared.string_bytes_max, config.proto_max_bulk_len,
                          memory_order_relaxed);
}

// clang-format off
static const struct directive rows[] = {
    {.name = "bind", .type = CONFIG_LIST, LIVE, .listens = true, .preset = "* -::*", .parse = parse_bind, .print = print_bind},
    WORDS("bind-source-addr", "", ADVICE("the kernel chooses the address of outgoing links")),
    U32("port", config.port, "6379", 0, 65535, LIVE, .listens = true),
    TEXT("unixsocket", config.unixsocket, "", START, FIXED),
    {.name = "unixsocketperm", .type = CONFIG_OCTAL, START, FIXED, .preset = "0", .target = &config.unixsocketperm, .max = 0777},
    TEXT("unixsocketgroup", config.unixsocketgroup, "", START, .check = check_socket_group),
    U32("tcp-backlog", config.tcp_backlog, "511", 0, INT32_MAX, START, FIXED),
    U32("tcp-keepalive", config.tcp_keepalive_s, "300", 0, INT32_MAX, LIVE),
    U32("timeout", config.timeout_s, "0", 0, INT32_MAX, LIVE),
    U32("maxclients", config.maxclients, "10000", 1, UINT32_MAX, LIVE, .check_live = check_live_maxclients),
    BOOL("protected-mode", config.protected_mode, "yes", LIVE),
    TEXT("requirepass", config.requirepass, "", LIVE, .sensitive = true, .shared = true),
    SIZE("client-query-buffer-limit", config.client_query_buffer_limit, "1073741824", 1 << 20, INT64_MAX, LIVE),
    {.name = "client-output-buffer-limit", .type = CONFIG_LIST, LIVE, .preset = "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60", .parse = parse_output_limit, .print = print_output_limit, .repeats = true},
    SIZE("maxmemory-clients", client_evict_opts.limit, "0", -100, INT64_MAX, LIVE, .percent = true, .applied = apply_clients_limit),
    SIZE("proto-max-bulk-len", config.proto_max_bulk_len, "536870912", 1 << 20, STRING_BYTES_MAX, LIVE, .applied = apply_bulk),
    NUMBER("client-default-resp", "2", 2, 3, ADVICE("clients ask for RESP3 by HELLO 3")),
    NUMBER("max-new-connections-per-cycle", "10", 1, 1000, NONE),
    NUMBER("max-new-tls-connections-per-cycle", "1", 1, 1000, NONE),
    NUMBER("io-threads", "1", 1, 256, ADVICE("shards do that work: see shards")),
    FLAG("io-threads-do-reads", "no", NONE),
    NUMBER("prefetch-batch-max-size", "16", 0, 128, NONE),
    NUMBER("events-per-io-thread", "2", I32, NONE),
    NUMBER("rdma-port", "0", 0, 65535, ADVICE("there is no RDMA")),
    WORDS("rdma-bind", "", .several = true, ADVICE("there is no RDMA")),
    NUMBER("socket-mark-id", "0", 0, UINT32_MAX, FIXED, ADVICE(NULL)),
    U32("client-write-timeout-ms", config.client_write_timeout_ms, "60000", 0, INT32_MAX, LIVE),
};
// clang-format on

CONFIG_SUBJECT(network);
