/* engines/vset/vset.h: vector sets, as Redis 8 has them. */
#ifndef MOON_VSET_VSET_H
#define MOON_VSET_VSET_H

#include "shard/engine.h"

extern const struct engine vset_engine;

#endif
