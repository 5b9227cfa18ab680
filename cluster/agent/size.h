/* cluster/agent/size.h: the memory size of slots, and how much memory moving them takes on the
 * target. The functions are pure. */
#ifndef MOON_CLUSTER_AGENT_SIZE_H
#define MOON_CLUSTER_AGENT_SIZE_H

#include <stdint.h>

struct slot_size {
    uint64_t bytes, keys;
};
struct move_size {
    uint64_t bytes;   /* The bytes that stay on the target. */
    uint64_t transit; /* The extra buffer memory that the largest value needs while it arrives. */
};

/* Adds a slot to the size of a move. Only the slot's total size is known, so its largest value is
 * estimated as four times the average. A value is buffered twice in transit. */
static inline struct move_size move_size_with(struct move_size move, struct slot_size slot)
{
    uint64_t transit = 2 * (slot.keys > 4 ? slot.bytes / slot.keys * 4 : slot.bytes);
    return (struct move_size){move.bytes + slot.bytes,
                              transit > move.transit ? transit : move.transit};
}

#endif
