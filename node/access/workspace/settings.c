/* node/access/workspace/settings.c: the settings of workspaces. They are parsed at startup and by
 * CONFIG SET. */
#include "node/access/workspace/workspace_priv.h"
#include "node/operator/config/rows.h"

NAMES(pause_names, {"no", PAUSE_AFTER_NONE}, {"long", PAUSE_AFTER_LONG}, {"yes", PAUSE_AFTER_ALL});

static const struct directive rows[] = {
    U32("workspace-time-share", workspace__time_share, "20", 1, 100, LIVE),
    ENUM("workspace-protect-latency", workspace__pauses_after, pause_names, "long", LIVE),
};

CONFIG_SUBJECT(workspaces);
