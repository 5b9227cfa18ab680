#include "engines/engines.h"

/* Two engines that took the same id do not compile. */
struct engine_ids_taken {
#define X(id, name) char by_##id;
#include "engines/engines.def"
#undef X
};

#define X(id, name) extern const struct engine name##_engine;
#include "engines/engines.def"
#undef X

const struct engine *const engines[] = {
#define X(id, name) &name##_engine,
#include "engines/engines.def"
#undef X
    NULL,
};
