/* node/cluster/member/bus.c: turns settings into the options of the cluster bus, on worker 0. The bus
 * uses the same certificate files as the client port (tls-cert-file and so on). tls-cluster
 * decides whether it uses TLS; if that is not set, it does when there are certificates, and is
 * otherwise limited to loopback. */
#include "node/cluster/member/bus.h"

#include <stdio.h>

#include "node/cluster/member/cluster.h"
#include "node/core/certificates.h"
#include "node/operator/config/rows.h"
#include "node/operator/config/tls.h"
#include "shard/rt/sock.h"

/* Copies of the bind addresses, because the control thread reads them while CONFIG SET may change
 * `bind`. */
static char bind_texts[CONFIG_BIND_MAX][64];
static const char *binds[CONFIG_BIND_MAX];
static struct bus_address announce;
static bool speaks_tls; /* Set by worker 0 before the control thread starts. */

uint16_t cluster_bus_port(void)
{
    uint32_t port = config.port != 0 ? config.port : config.tls_port;
    return (uint16_t)(cluster_opts.port != 0 ? cluster_opts.port : port + 10000);
}

/* Distinguishes an explicit `tls-cluster no`, which allows plain text, from the default. */
static enum bus_tls_wish wish(void)
{
    if (tls_opts.cluster) return BUS_TLS_YES;
    return config__source_of("tls-cluster") != FROM_PRESET ? BUS_TLS_NO : BUS_TLS_UNSET;
}

static uint32_t take_binds(void)
{
    bool own = cluster_opts.bus_bind_count > 0;
    uint32_t count = own ? cluster_opts.bus_bind_count : config.bind_count;
    for (uint32_t i = 0; i < count; i++)
        binds[i] = memcpy(bind_texts[i], own ? cluster_opts.bus_bind[i] : config.bind[i],
                          sizeof bind_texts[i]);
    return count;
}

/* Works out the bus address to announce. It stays empty unless there is a specific numeric
 * address. */
static void take_announce(uint32_t binds_count)
{
    const char *ip = cluster_opts.announce_ip;
    if (ip[0] == '\0' && binds_count > 0) ip = binds[0][0] == '-' ? binds[0] + 1 : binds[0];
    enum sock_scope scope = sock_scope_of(ip);
    uint32_t port = cluster_opts.announce_bus_port;
    announce.text[0] = '\0';
    if (scope == SOCK_NO_ADDRESS || scope == SOCK_ANY) return;
    announce = bus_address_of(bytes_of(ip), port != 0 ? (uint16_t)port : cluster_bus_port());
}

bool cluster_bus_settings(struct bus_opts *out, char *why_out, size_t why_bytes)
{
    const struct tls_opts *t = &tls_opts;
    uint32_t count = take_binds();
    bool files =
        t->cert[0] != '\0' && t->key[0] != '\0' && (t->ca_file[0] != '\0' || t->ca_dir[0] != '\0');
    enum bus_mode mode = bus_mode_of(wish(), files, binds, count, why_out, why_bytes);
    if (mode == BUS_MODE_REFUSED) return false;
    if (mode == BUS_MODE_TLS && !certificates_load(CERTIFICATES_BUS, why_out, why_bytes))
        return false;
    speaks_tls = mode == BUS_MODE_TLS;
    take_announce(count);
    *out = (struct bus_opts){.announce = announce.text,
                             .binds = binds,
                             .binds_count = count,
                             .port = cluster_bus_port(),
                             .tls = speaks_tls ? certificates_of(CERTIFICATES_BUS) : NULL,
                             .tls_name_pattern = tls_opts.cluster_name,
                             .plain_anywhere = wish() == BUS_TLS_NO};
    return true;
}

bool cluster_bus_speaks_tls(void)
{
    return speaks_tls;
}

bool cluster_bus_is_ipv6(void)
{
    return announce.text[0] == '[';
}
