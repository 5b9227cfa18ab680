/* cli/copy/indexes.h: the search indexes of a Redis source, made on a target by their ordinary commands. Each primary of a Redis
 * Cluster has all indexes, so a command that was run already is no error. The thread that uses the sink calls these functions. */
#ifndef MOON_CLI_COPY_INDEXES_H
#define MOON_CLI_COPY_INDEXES_H

#include "cli/copy/sink.h"

/* Runs the commands of a snapshot's RDB_COMMANDS. With `replaces`, an index of the same name is dropped first. What the target
 * refuses is left out in silence, because the survey has named it. */
void indexes_load(struct sink *s, struct bytes commands, bool replaces);
/* Runs a command of Redis's replication stream, and prints a warning if the target refuses it. Returns false if the command does
 * not define anything of the search engine. */
bool indexes_replay(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc);
/* Tries the words of an FT.CREATE under another name, and drops that index again. Returns the error, which lasts until the sink's
 * next call, or no bytes. */
struct bytes indexes_try(struct sink *s, const struct bytes *argv, uint32_t argc);

#endif
