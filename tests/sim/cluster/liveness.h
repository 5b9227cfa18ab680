/* tests/sim/cluster/liveness.h: checks that all groups keep serving while links are cut, one-way,
 * lossy or slow. Both functions exit on a failure, and otherwise return how many runs they made. */
#ifndef MOON_TESTS_SIM_CLUSTER_LIVENESS_H
#define MOON_TESTS_SIM_CLUSTER_LIVENESS_H

#include <stdbool.h>
#include <stdint.h>

uint32_t liveness_scenarios(void);
/* Runs random sets of faults. A single seed also prints its faults and each change of a node's state. */
uint32_t liveness_seeds(uint64_t first, uint32_t count, bool heavy_loss);

#endif
