/* shard/offload/scrub.h: what the node shares with the scrubs of the offload files. */
#ifndef MOON_OFFLOAD_SCRUB_H
#define MOON_OFFLOAD_SCRUB_H

#include <stdint.h>

extern struct tier_scrubs {
    _Atomic uint64_t round;          /* Raising it makes each shard read its file once more. */
    _Atomic uint64_t damaged_blocks; /* The damaged blocks that still hold values. */
    _Atomic uint64_t mended_blocks;
} tier_scrubs;

#endif
