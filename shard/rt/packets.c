/* shard/rt/packets.c: reads TCP_INFO, on any thread. It needs the kernel's own header, which
 * conflicts with the one that sock.c uses. */
#include "shard/rt/packets.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

struct packets packets_of(int fd)
{
    struct tcp_info info = {0};
    socklen_t size = sizeof info;
    (void)getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size);
    return (struct packets){info.tcpi_data_segs_out,
                            info.tcpi_total_retrans - info.tcpi_dsack_dups};
}
