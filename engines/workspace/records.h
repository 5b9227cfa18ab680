/* engines/workspace/records.h: the WAL records that the workspace engine logs. Each says the whole state of one workspace, so a shard
 * that reads it from several logs ends as one that reads it once. */
#ifndef MOON_WORKSPACE_RECORDS_H
#define MOON_WORKSPACE_RECORDS_H

#define WORKSPACE_RECORD_ARGS_MAX 11

enum workspace_record {
    WORKSPACE_RECORD_DEFINE = 1, /* the arguments of WS CREATE, with ID */
    WORKSPACE_RECORD_DROP = 2,   /* likewise; its keys follow as DEL */
    WORKSPACE_RECORD_COUNT =
        3, /* none: begins a snapshot's WAL records, whose keys may be loaded already */
    WORKSPACE_RECORD_CLEAR = 4, /* none: no workspace is defined */
};

#endif
