/* engines/search/records.h: the WAL records that the search engine logs (catalog.c). */
#ifndef MOON_SEARCH_RECORDS_H
#define MOON_SEARCH_RECORDS_H

#include "shard/exec/spec.h"

/* The kinds of WAL records, with their arguments. `number` is the catalog's change number. */
enum {
    /* number, name, options of FT.CREATE: creates an index, or adds fields. */
    RECORD_DEFINE = 1,
    RECORD_DROP = 2, /* number, name: drops an index. */
    /* number, alias, name: sets an alias, which may have named another index. */
    RECORD_ALIAS = 3,
    RECORD_UNALIAS = 4, /* number, alias: removes an alias. */
    RECORD_WORDS = 5,   /* number, dictionary, words: adds the words. */
    RECORD_UNWORDS = 6, /* number, dictionary, words: removes the words. */
    /* number, index, group, words: adds the words to a group of synonyms. */
    RECORD_SYNONYMS = 7,
    /* 0, index, field, piece, records: saved links of a vector graph (graphs.c). */
    RECORD_GRAPH = 13,
    /* number, prefix of a workspace: drops that workspace's indexes and dictionaries. */
    RECORD_DROP_SCOPE = 14,
    RECORD_CLEAR = 15, /* No arguments: drops everything, and resets the change number. */
    /* 0, index, head, body: a piece of the index's saved posting lists (index/saved.h). */
    RECORD_SAVED_WORDS = 16,
    /* number, index, then pairs of group and word: synonyms of an index with a very long name. */
    RECORD_SYNONYM_PAIRS = 17,
};

/* Argument checks that both the commands and the cluster's catalog use. They return NULL or an
 * error message. */
struct args;
/* Consumes FT.ALTER's arguments up to the first new field. */
const char *search_alter_fault(struct args *a);
struct definition;
/* True if the first field that FT.ALTER adds, which is next in `a`, is already in the
 * definition. */
bool search_has_altered(const struct definition *d, const struct args *a);
/* Reads the options of FT.DROPINDEX, FT.DROP and their variants. */
const char *search_drop_fault(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                              bool *deletes_out);
/* The reply of a drop with DD that has dropped the index, but has not deleted all its keys. */
#define ERR_DOCUMENTS_KEPT                                                                         \
    "ERR the index is dropped, but there was no memory to find and delete all its documents. "     \
    "Find the rest with SCAN, and check each key before you delete it: some may not be documents"
/* True for FT._CREATEIFNX and similar variants, which reply OK if their work is already done. */
bool search_may_repeat(const struct cmd_spec *spec);
const char *search_synonyms_fault(struct bytes group, const struct bytes *words, uint32_t count);
const char *search_words_fault(const struct bytes *words, uint32_t count);

/* Returns what a shard keeps of the arguments of FT.CREATE once they are parsed, or 0 for other commands and wrong arguments. */
size_t search_parsed_bytes(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc);
/* What indexes without their documents, synonyms, aliases and dictionaries take on one shard: those of one workspace, and those of
 * all that have a BYTES quota. */
struct defined_bytes {
    int64_t own, all;
};
struct shard;
struct defined_bytes search_defined_bytes(const struct shard *s, struct bytes scope);
/* True if an index of that workspace has a VECTOR field. */
bool search_has_vectors(const struct shard *s, struct bytes scope);

/* FT._CREATEIFNX and the two drop commands, with the meaning that they have in a Redis server's AOF
 * or replication stream. */
cmd_run search_replay_create, search_replay_drop;

/* Logs and applies RECORD_DROP_SCOPE, in a command that runs on every shard. */
void search_drop_scope(struct exec *x, struct bytes scope);
/* Logs and applies the drop of the workspace's indexes that a flush of `db` (-1 for all) removes.
 * Returns false after an error reply. */
bool search_flush_scope(struct exec *x, struct bytes scope, int32_t db);

#endif
