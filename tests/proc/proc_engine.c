/* Builds moon with the test engine (probe_engine.h). The list of engines is defined here, so the
 * linker does not take the normal list from the archive. */
#include "node/main.c"

#include "engines/cdc/images.h"
#include "engines/engines.h"
#include "engines/queue/queue.h"
#include "engines/rules/rules.h"
#include "engines/txn/draft.h"
#include "engines/workspace/workspace.h"
#include "tests/lib/probe_engine.h"

/* The node cannot run without the four engines after probe_engine. */
const struct engine *const engines[] = {
    &probe_engine, &rules_engine, &workspace_engine, &txn_engine, &cdc_engine, &queue_engine, NULL};
