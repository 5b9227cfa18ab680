/* shard/snapshot/spill.h: a queue of records in a nameless file of the data directory. It holds
 * what a checkpoint must take at once and has no memory for. The file is encrypted if the WAL is.
 * It runs on the shard's thread, and its calls block until the page cache has answered. */
#ifndef MOON_SNAPSHOT_SPILL_H
#define MOON_SNAPSHOT_SPILL_H

#include "shard/journal/journal.h"

struct spill;
/* If this or spill_add() fails, spill_move() returns the error. */
struct spill *spill_new(void);
void spill_add(struct spill *s, const struct journal_head *head, const struct bytes *args,
               uint32_t argc);
/* Moves the oldest records to `log`. Returns RC_AGAIN if more remain, and RC_OK if none does. Any
 * other result means that records are lost. */
MUST_CHECK enum rc spill_move(struct spill *s, struct journal *log);
void spill_free(struct spill *s);

#endif
