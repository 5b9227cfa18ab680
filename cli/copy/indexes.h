/* cli/copy/indexes.h: recreates the search indexes of a Redis source on a target, by their ordinary
 * commands. Each primary of a Redis Cluster has all indexes, so a command that was already run is
 * not an error. The thread that uses the sink calls these functions. */
#ifndef MOON_CLI_COPY_INDEXES_H
#define MOON_CLI_COPY_INDEXES_H

#include "cli/copy/sink.h"

/* Runs the commands of a snapshot's RDB_COMMANDS. With `replaces`, an index of the same name is
 * dropped first. Commands that the target refuses are skipped silently, because survey.c has
 * already reported them. */
void indexes_load(struct sink *s, struct bytes commands, bool replaces);
/* Runs a command of Redis's replication stream, and prints a warning if the target refuses it.
 * Returns false if it is not a search definition command. */
bool indexes_replay(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc);
/* Tests an FT.CREATE on the target under another index name, and drops that index again. Returns
 * the error, valid until the sink's next call, or empty text. */
struct bytes indexes_try(struct sink *s, const struct bytes *argv, uint32_t argc);

#endif
