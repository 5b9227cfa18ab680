/* A node that has the engine for tests: moon, but for the list of engines, which stands here and so is not taken out of
 * the archive. */
#include "node/main.c"

#include "engines/cdc/images.h"
#include "engines/engines.h"
#include "engines/txn/draft.h"
#include "engines/workspace/workspace.h"
#include "tests/lib/probe_engine.h"

/* Every worker needs the other three. */
const struct engine *const engines[] = {&probe_engine, &workspace_engine, &txn_engine, &cdc_engine,
                                        NULL};
