/* engines/workspace/units.h: the units that the workspace engine logs. Each says the whole state of one workspace, so a shard
 * that reads it from several logs ends as one that reads it once. */
#ifndef MOON_WORKSPACE_UNITS_H
#define MOON_WORKSPACE_UNITS_H

#define WORKSPACE_UNIT_ARGS_MAX 11

enum workspace_unit {
    WORKSPACE_UNIT_DEFINE = 1, /* the arguments of WS CREATE, with ID */
    WORKSPACE_UNIT_DROP = 2,   /* likewise; its keys follow as DEL */
    WORKSPACE_UNIT_COUNT =
        3, /* none: begins a snapshot's units, whose keys may be loaded already */
    WORKSPACE_UNIT_CLEAR = 4, /* none: no workspace is defined */
};

#endif
