/* cli/copy/definitions.h: indexes, dictionaries, workspaces, retention rules and libraries of a source, made on a target by their
 * ordinary commands. Each group of a cluster has all of them, so what exists already is no error. */
#ifndef MOON_CLI_COPY_DEFINITIONS_H
#define MOON_CLI_COPY_DEFINITIONS_H

#include "cli/copy/sink.h"

/* The numbers of docs/internals/formats, which never change. */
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

/* The index, dictionary, prefix or workspace's prefix that the WAL record defines or drops. NULL data: it does neither.
 * `scratch` may hold the bytes. */
struct bytes definition_name(const struct wal_record *u, char scratch[static 40]);
/* Returns false if an index of that name was there already. `with_quotas`: of a workspace. */
bool definition_apply(struct sink *s, const struct wal_record *u, bool with_quotas);
/* FT.ALTER for the words of the index beyond the first `known`. */
void definition_extend(struct sink *s, const struct wal_record *u, uint32_t known);
void library_load(struct sink *s, struct bytes code);
/* For a command that may have been run already on behalf of another group. Returns false if it was. */
bool definition_call(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc);
/* The same, but if the target cannot take the command at all, this returns its error instead of failing the sink. */
struct bytes definition_try(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc);

#endif
