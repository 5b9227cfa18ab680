/* node/offload/offload.h: with disk offload, a connection's worker stalls its requests until the
 * cold values that they name are back in memory, so that the shard does not block on the disk. */
#ifndef MOON_NODE_OFFLOAD_OFFLOAD_H
#define MOON_NODE_OFFLOAD_OFFLOAD_H

#include <limits.h>

#include "node/worker.h"

extern char offload_dir[PATH_MAX];

#endif
