/* A node that has the engine for tests: moon, but for the list of engines, which stands here and so is not taken out of
 * the archive. */
#include "node/main.c"

#include "engines/cdc/images.h"
#include "engines/engines.h"
#include "engines/queue/queue.h"
#include "engines/txn/draft.h"
#include "engines/workspace/workspace.h"
#include "tests/lib/probe_engine.h"

/* The node needs the other four. */
const struct engine *const engines[] = {&probe_engine, &workspace_engine, &txn_engine,
                                        &cdc_engine,   &queue_engine,     NULL};
