#include "engines/engines.h"

#include "engines/cdc/images.h"
#include "engines/graph/graph.h"
#include "engines/search/search.h"
#include "engines/temporal/temporal.h"
#include "engines/txn/draft.h"
#include "engines/vset/vset.h"
#include "engines/workspace/workspace.h"

/* A line each. An engine's number in the log (engine.id) is never given again:
 *
 *    1  search
 *    2  vector sets; key type 6
 *    3  graphs; key type 7
 *    4  transactions
 *    5  workspaces
 *    8  before-images of change capture
 *    9  history of keys
 *       key type 8: message queues (node/queue)
 *   63  of tests (tests/lib/probe_engine.c) */
const struct engine *const engines[] = {
    &search_engine,    &vset_engine,     &graph_engine, &txn_engine,
    &workspace_engine, &temporal_engine, &cdc_engine,   NULL,
};
