/* cli/copy/definitions.h: recreates a source's indexes, dictionaries, workspaces, retention rules
 * and libraries on a target, by their ordinary commands. Each group of a cluster has all of them,
 * so one that already exists is not an error. */
#ifndef MOON_CLI_COPY_DEFINITIONS_H
#define MOON_CLI_COPY_DEFINITIONS_H

#include "cli/copy/sink.h"

/* Engine ids as in docs/internals/formats. They never change. */
enum { ENGINE_SEARCH = 1, ENGINE_WORKSPACE = 5, ENGINE_HISTORY = 9 };
enum {
    SEARCH_INDEX = 1,
    SEARCH_DROP,
    SEARCH_ALIAS,
    SEARCH_UNALIAS,
    SEARCH_WORDS,
    SEARCH_UNWORDS,
    SEARCH_SYNONYMS
};
enum { WORKSPACE_DEFINE = 1, WORKSPACE_DROP };
enum { HISTORY_RULE = 1, HISTORY_ENTRY, HISTORY_FORGET, HISTORY_SLOT };

/* Returns the name of the index, dictionary, prefix or workspace prefix that the WAL record defines
 * or drops. Its data is NULL if the record does neither. It may point into `scratch`. */
struct bytes definition_name(const struct wal_record *u, char scratch[static 40]);
/* Creates the definition on the target. Returns false if an index of that name already existed.
 * A workspace must precede its keys: its quotas refuse none of them, but limit their indexes. */
bool definition_apply(struct sink *s, const struct wal_record *u);
/* Sends FT.ALTER with the index definition's arguments after the first `known`. */
void definition_extend(struct sink *s, const struct wal_record *u, uint32_t known);
void library_load(struct sink *s, struct bytes code);
/* Sends a command that may already have been run for another group. Returns false if it had
 * been. */
bool definition_call(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc);
/* Like definition_call(), but if the target does not support the command, this returns the error
 * instead of failing the sink. */
struct bytes definition_try(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc);

#endif
