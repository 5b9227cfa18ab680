/* node/data/site/notes.h: a source's side of a standby: notes in its WAL that tie a copy, a moment or
 * facts about its keys to a position in its changes (shard/rdb/standby_event.h). */
#ifndef MOON_NODE_DATA_SITE_NOTES_H
#define MOON_NODE_DATA_SITE_NOTES_H

#include "node/core/worker.h"

/* True if this node has a WAL of its own writes, and all members can read notes. Any worker may call this and the next. */
bool notes_are_possible(void);
/* Returns a number that rises with each move of keys between groups, or 0 while one is under way. */
uint64_t notes_layout(void);
/* Logs a note, and names it in the auxiliary fields of the snapshot that begins. The shards are paused. */
void notes_mark_snapshot(struct buf *about);
cmd_run_conn notes_run_note;

#endif
