/* cli/copy/dead_letters.h: gives the dead letters of queues the names that the target's tag rules ask for
 * (shard/base/dead_name.h). An import keeps the source's names until the cutover, so that the two
 * sites compare equal. The standby knows that, and does not answer that a queue has none. */
#ifndef MOON_CLI_COPY_DEAD_LETTERS_H
#define MOON_CLI_COPY_DEAD_LETTERS_H

#include "cli/copy/sink.h"

/* A follower calls this before it writes a key, with the source's rules. */
void dead_letters_notice(struct sink *s, const struct tag_rules *from, struct bytes key);
/* Scans the target, and renames the streams. Returns false if a queue is left without its own. */
bool dead_letters_rename(struct sink *s, struct buf *said);
/* Does that for a promoted standby, if it needs it. */
bool dead_letters_finish_import(const struct peer *target, struct buf *said);

#endif
