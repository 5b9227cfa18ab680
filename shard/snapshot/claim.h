/* shard/snapshot/claim.h: a snapshot copies an element whole. Near the limit of the process, shards
 * therefore take turns with large ones. Each walk keeps the size of its claim, which begins at 0. */
#ifndef MOON_SNAPSHOT_CLAIM_H
#define MOON_SNAPSHOT_CLAIM_H

#include <stdbool.h>
#include <stdint.h>

#define SNAP_LARGE_BYTES (512u << 10) /* Anything smaller needs no claim. */

/* Claims room to build and pass on an element of at most that size. Returns false if another walk's
 * claim must end first. */
bool snap_claim(uint64_t *claim, uint64_t element_bytes);
/* If the claim was used, this returns the freed pages that the next shard needs. */
void snap_claim_end(uint64_t *claim, bool was_used);

#endif
