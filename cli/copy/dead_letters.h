/* cli/copy/dead_letters.h: the key of a queue's dead letters has another name if the queue has a tag
 * rule (engines/queue/dead_letters.c). A target with other rules would not find it. */
#ifndef MOON_CLI_COPY_DEAD_LETTERS_H
#define MOON_CLI_COPY_DEAD_LETTERS_H

#include "cli/copy/sink.h"

/* True if the snapshot's current key is a queue that has a rule in the source or the target only. */
bool dead_letters_need_renaming(const struct snapshot *from);
/* Both take such a queue. Renaming overwrites nothing, and says what it has done or could not do. */
void dead_letters_rename(struct sink *s, uint32_t db, struct bytes queue);
void dead_letters_warn(struct bytes queue);

#endif
