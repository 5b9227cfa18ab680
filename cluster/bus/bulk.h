/* cluster/bus/bulk.h: connections for bulk data, such as replication streams and proxied
 * requests. They arrive on the bus port and go through the same TLS handshake and hello as a
 * control link. The bus then hands the socket over, so that other threads carry the data. These
 * functions run on the control thread. */
#ifndef MOON_CLUSTER_BUS_BULK_H
#define MOON_CLUSTER_BUS_BULK_H

#include "cluster/bus/bus.h"
#include "shard/base/buf.h"

struct tls;

/* Connection kinds, which are part of the protocol. Replication uses one connection (a flow) per
 * shard of the primary, of kind BUS_KIND_FLOW + shard. */
#define BUS_KIND_FLOW 256u
#define BUS_KIND_PROXY 200u /* Carries the RESP requests of one proxied client. */
/* A connection that carries the requests of all clients of one worker. Its kind is this number plus
 * the dialling worker's index. */
#define BUS_KIND_LINK 128u
static inline bool bus_kind_is_link(uint32_t kind)
{
    return kind >= BUS_KIND_LINK && kind < BUS_KIND_LINK + SHARDS_MAX;
}
static inline bool bus_kind_is_bulk(uint32_t kind)
{
    if (kind == BUS_KIND_PROXY || bus_kind_is_link(kind)) return true;
    return kind >= BUS_KIND_FLOW && kind < BUS_KIND_FLOW + SHARDS_MAX;
}

/* A connection that is handed over. The receiver owns fd, tls and unsent. After the hello, the
 * side that dialled sends first. */
struct bus_bulk {
    struct bus_node node;
    uint32_t kind;
    uint64_t tag; /* The tag passed to bus_dial_bulk(). */
    int fd;
    struct tls *tls; /* NULL for plain text. */
    /* The rest of the handshake, not yet encrypted. The connection's new owner must send it
     * first. */
    struct buf unsent;
};
typedef void bus_bulk_taker(const struct bus_bulk *bulk);
/* Registers the receiver of bulk connections. They are refused until there is one. */
void bus_take_bulk(struct bus *b, bus_bulk_taker *taker);
/* Dials a peer. It must have a control link, unless those are opened on demand. A failure is not
 * reported. */
void bus_dial_bulk(struct bus *b, struct topo_id peer, uint32_t kind, uint64_t tag);

#endif
