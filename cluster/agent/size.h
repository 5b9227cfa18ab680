/* cluster/agent/size.h: what slots weigh, and how much memory their move takes on the target. The
 * functions are pure. */
#ifndef MOON_CLUSTER_AGENT_SIZE_H
#define MOON_CLUSTER_AGENT_SIZE_H

#include <stdint.h>

#define SIZES_LEVEL 3u /* Programs of this feature level or later weigh the slots that they move. */

struct slot_size {
    uint64_t bytes, keys;
};
struct move_size {
    uint64_t bytes;   /* The bytes that stay on the target. */
    uint64_t transit; /* The extra buffer memory that the largest value needs while it arrives. */
};

/* Only a slot's total is known, so its largest value is taken to be four times the average. A
 * value is buffered twice on its way. */
static inline struct move_size move_size_with(struct move_size move, struct slot_size slot)
{
    uint64_t transit = 2 * (slot.keys > 4 ? slot.bytes / slot.keys * 4 : slot.bytes);
    return (struct move_size){move.bytes + slot.bytes,
                              transit > move.transit ? transit : move.transit};
}

#endif
