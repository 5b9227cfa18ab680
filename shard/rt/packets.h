/* shard/rt/packets.h: the kernel's counts of the packets that a TCP connection has sent. */
#ifndef MOON_RT_PACKETS_H
#define MOON_RT_PACKETS_H

#include <stdint.h>

/* The counts wrap around. `sent` includes the packets that were sent again. `resent` falls when the
 * receiver reports that it had such a packet already, and had only been slow to say so. */
struct packets {
    uint32_t sent, resent;
};
/* Returns zeros if the kernel does not tell. */
struct packets packets_of(int fd);

#endif
