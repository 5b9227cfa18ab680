/* node/workspace/settings.c: the settings of workspaces. They are parsed at startup and by
 * CONFIG SET. */
#include "node/config/rows.h"
#include "node/workspace/workspace_priv.h"

static const struct directive rows[] = {
    U32("workspace-time-share", workspace__time_share, "20", 1, 100, LIVE),
    BOOL("workspace-protect-latency", workspace__protects_latency, "yes", LIVE),
};

CONFIG_SUBJECT(workspaces);
