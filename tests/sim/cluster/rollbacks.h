/* tests/sim/cluster/rollbacks.h: rolls any subset of a cluster's nodes back to disk snapshots. */
#ifndef MOON_TESTS_SIM_CLUSTER_ROLLBACKS_H
#define MOON_TESTS_SIM_CLUSTER_ROLLBACKS_H

#include <stdint.h>

/* Runs `count` seeds, and returns that number. */
uint32_t rollbacks_seeds(uint64_t first, uint32_t count);

#endif
