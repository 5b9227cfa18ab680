/* node/offload/offload.h: requests wait, unparsed, until the cold values that they name are in memory. */
#ifndef MOON_NODE_OFFLOAD_OFFLOAD_H
#define MOON_NODE_OFFLOAD_OFFLOAD_H

#include <limits.h>

#include "node/worker.h"

extern char offload_dir[PATH_MAX];

#endif
