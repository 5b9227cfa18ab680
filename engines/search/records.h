/* engines/search/records.h: the WAL records that the search engine logs (catalog.c). */
#ifndef MOON_SEARCH_RECORDS_H
#define MOON_SEARCH_RECORDS_H

#include "shard/exec/spec.h"

/* The kinds of WAL records, with their arguments. `number` is that of the catalog's change. */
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
    RECORD_GRAPH = 13, /* 0, index, field, piece, records: links of vectors (graphs.c) */
    /* number, prefix of a workspace: drops its indexes and dictionaries. */
    RECORD_DROP_SCOPE = 14,
    RECORD_CLEAR = 15,       /* no arguments: drops everything, and restarts the numbers. */
    RECORD_SAVED_WORDS = 16, /* 0, index, head, body: a piece of its words (index/saved.h) */
};

/* The checks of arguments that the catalog of a cluster shares with the commands. They return NULL or the error. */
struct args;
const char *search_alter_fault(struct args *a); /* Consumes the words up to the first new field. */
struct definition;
/* True if the first field of FT.ALTER, at which `a` stands, is in the definition. */
bool search_has_altered(const struct definition *d, const struct args *a);
/* Reads the options of FT.DROPINDEX, FT.DROP and their variants. */
const char *search_drop_fault(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                              bool *deletes_out);
/* True for FT._CREATEIFNX and its like, which answer OK if their work is done already. */
bool search_may_repeat(const struct cmd_spec *spec);
const char *search_synonyms_fault(struct bytes group, const struct bytes *words, uint32_t count);
const char *search_words_fault(const struct bytes *words, uint32_t count);

/* FT._CREATEIFNX and the two drops, as they are meant in the log of a Redis server. */
cmd_run search_replay_create, search_replay_drop;

/* Logs and applies RECORD_DROP_SCOPE, in a command that runs on every shard. */
void search_drop_scope(struct exec *x, struct bytes scope);
/* Does the same for the indexes that a flush of that database (all for -1) drops. Returns false
 * after an error reply. */
bool search_flush_scope(struct exec *x, struct bytes scope, int32_t db);

#endif
