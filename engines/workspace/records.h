/* engines/workspace/records.h: the WAL records that the workspace engine logs. Each says the whole state of one workspace, so a shard
 * that reads it from several logs ends as one that reads it once. */
#ifndef MOON_WORKSPACE_RECORDS_H
#define MOON_WORKSPACE_RECORDS_H

#define WORKSPACE_RECORD_ARGS_MAX 11

enum workspace_record {
    WORKSPACE_RECORD_DEFINE = 1, /* Its arguments are those of WS CREATE, with ID. */
    WORKSPACE_RECORD_DROP = 2,   /* Its arguments are the same, and its keys follow as DELs. */
    /* It has no arguments, and begins a snapshot's records, whose keys may be loaded already. */
    WORKSPACE_RECORD_COUNT = 3,
    WORKSPACE_RECORD_CLEAR = 4, /* It has no arguments, and undefines all workspaces. */
};

#endif
