#include "engines/engines.h"

/* Has one member for each engine id, so a duplicate id is a compile error. */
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
