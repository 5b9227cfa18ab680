/* cluster/bus/bulk.h: connections for bulk data. They come to the bus port and pass the same TLS handshake and hello as a
 * control link; then the bus gives them away, so that other threads carry the data. On the bus's thread. */
#ifndef MOON_CLUSTER_BUS_BULK_H
#define MOON_CLUSTER_BUS_BULK_H

#include "cluster/bus/bus.h"
#include "shard/base/buf.h"

struct tls;

/* Kinds of connections, on the wire. Replication has one for each shard of the primary: BUS_KIND_FLOW + shard. */
#define BUS_KIND_FLOW 256u
#define BUS_KIND_PROXY 200u /* the requests of one client, in RESP */
static inline bool bus_kind_is_bulk(uint32_t kind)
{
    if (kind == BUS_KIND_PROXY) return true;
    return kind >= BUS_KIND_FLOW && kind < BUS_KIND_FLOW + SHARDS_MAX;
}

/* The taker owns fd, tls and unsent. The end that dialled speaks first. */
struct bus_bulk {
    struct bus_node node;
    uint32_t kind;
    uint64_t tag; /* as given to bus_dial_bulk() */
    int fd;
    struct tls *tls;   /* NULL: plain text */
    struct buf unsent; /* the end of the hello, not encrypted yet: to be sent first */
};
typedef void bus_bulk_taker(const struct bus_bulk *bulk);
void bus_take_bulk(struct bus *b, bus_bulk_taker *taker); /* until then they are refused */
/* Dials a peer that has a control link. Nobody is told if that fails. */
void bus_dial_bulk(struct bus *b, struct topo_id peer, uint32_t kind, uint64_t tag);

#endif
