/* node/data/persistence/lives.h: the ancestry (shard/base/ancestry.h) of this node's WAL. Each start of
 * the node begins an era with a random id, and positions are the timestamps of WAL frames. So a
 * clone or a rolled-back disk can be told from the data that a backup, a second site or the cluster
 * saw. Any thread may call these functions once the node has loaded its data. */
#ifndef MOON_NODE_DATA_PERSISTENCE_LIVES_H
#define MOON_NODE_DATA_PERSISTENCE_LIVES_H

#include "shard/base/ancestry.h"

/* Begins this start's era after the WAL's newest frame, and stores it in the file `ancestry`. It
 * blocks. If it is not called or fails, the ancestry is empty. */
void lives_begin(int64_t recovered_us);
/* Stores how far the WAL has come, before a checkpoint replaces it. The checkpoint of a node
 * without keys has no frame that would tell. It blocks. */
void lives_save(void);
/* The file `ancestry` also shows that the node has had a WAL. lives_note_wal() creates it for a WAL
 * that was switched on after the start. Both block. */
void lives_note_wal(void);
bool lives_had_wal(void);
/* Returns the mark of a frame that this process has written. */
struct ancestry_mark lives_mark(int64_t stamp_us);
/* Appends the text of the newest eras, up to that frame. 0 means a frame of the last moments. */
void lives_describe(int64_t stamp_us, struct buf *out);
/* Tells whether the WAL that this process found at its start contains the mark. */
enum ancestry_answer lives_contained(struct ancestry_mark seen);

#endif
