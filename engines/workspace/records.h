/* engines/workspace/records.h: the WAL records that the workspace engine logs. Each holds the whole
 * state of one workspace, so applying it from several WALs has the same result as applying it
 * once. */
#ifndef MOON_WORKSPACE_RECORDS_H
#define MOON_WORKSPACE_RECORDS_H

#define WORKSPACE_RECORD_ARGS_MAX 11

enum workspace_record {
    WORKSPACE_RECORD_DEFINE = 1, /* Arguments: those of WS CREATE, with ID. */
    WORKSPACE_RECORD_DROP = 2,   /* Arguments as for DEFINE. The workspace's keys follow as DELs. */
    /* No arguments. Starts the workspace records of a snapshot, whose keys may have been loaded
     * already. */
    WORKSPACE_RECORD_COUNT = 3,
    WORKSPACE_RECORD_CLEAR = 4, /* No arguments. Removes all workspace definitions. */
};

#endif
