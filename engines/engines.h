/* engines/engines.h: the engines of this node and their ids: engines.def. */
#ifndef MOON_ENGINES_H
#define MOON_ENGINES_H

#include "shard/engine.h"

#define ENGINE_ID(name) ENGINE_ID_##name
enum {
#define X(id, name) ENGINE_ID(name) = id,
#include "engines/engines.def"
#undef X
};

extern const struct engine *const engines[]; /* All engines, followed by NULL. */

#endif
