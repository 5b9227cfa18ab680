/* cluster/bus/bulk.c: hands bulk connections over from the control thread to other threads. The
 * socket moves as a duplicate descriptor, after the bus's event loop has released the original. No
 * byte is lost on the way: the new owner sends the acceptor's HELLO_OK, and the dialling side sends
 * nothing until it has received that. */
#include "cluster/bus/bulk.h"

#include <fcntl.h>
#include <unistd.h>

#include "cluster/bus/bus_priv.h"
#include "shard/rt/sock.h"

void bus_take_bulk(struct bus *b, bus_bulk_taker *taker)
{
    b->bulk_taker = taker;
    b->self.takes_bulk = true;
}

void bus_dial_bulk(struct bus *b, struct topo_id peer, uint32_t kind, uint64_t tag)
{
    char ip[64];
    uint16_t port = 0;
    const struct bus_peer *p = bus__peer(b, peer);
    if (p == NULL || (p->link == NULL && !b->on_demand) ||
        !bus__address_split(p->address, ip, sizeof ip, &port))
        return;
    if (b->opts.tls == NULL && !b->opts.plain_anywhere && sock_scope_of(ip) != SOCK_LOOPBACK)
        return;
    int fd = sock_connect_tcp(ip, port);
    if (fd < 0) return;
    struct bus_link *l = bus__link_open(b, fd, true, peer, false);
    if (l == NULL) {
        (void)close(fd);
        return;
    }
    l->talk.kind = kind;
    l->bulk_tag = tag;
}

void bus__bulk_up(struct bus_link *l)
{
    l->talk.phase = BUS_OVER;
    l->bulk_fd = fcntl(l->stream.fd, F_DUPFD_CLOEXEC, 0);
    bus__link_end(l);
}

void bus__bulk_gone(struct bus_link *l)
{
    if (l->bus->closing) {
        (void)close(l->bulk_fd);
        return;
    }
    l->bus->bulk_taker(&(struct bus_bulk){.node = l->talk.node,
                                          .kind = l->talk.kind,
                                          .tag = l->bulk_tag,
                                          .fd = l->bulk_fd,
                                          .tls = l->tls,
                                          .unsent = l->out});
    l->tls = NULL;
    buf_init(&l->out, MEM_CLUSTER);
}
