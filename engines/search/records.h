/* engines/search/records.h: the WAL records that the search engine logs (catalog.c). */
#ifndef MOON_SEARCH_RECORDS_H
#define MOON_SEARCH_RECORDS_H

#include "shard/exec/spec.h"

enum {                      /* kinds of WAL records; arguments */
       RECORD_DEFINE = 1,   /* number, name, options of FT.CREATE …: made, or with more fields */
       RECORD_DROP = 2,     /* number, name */
       RECORD_ALIAS = 3,    /* number, other name, name: it may have been another's */
       RECORD_UNALIAS = 4,  /* number, other name */
       RECORD_WORDS = 5,    /* number, dictionary, words: they are in it */
       RECORD_UNWORDS = 6,  /* likewise: they are no more */
       RECORD_SYNONYMS = 7, /* number, index, group, words: they are in it */
       RECORD_GRAPH = 13,   /* 0, index, field, piece, records: links of vectors (graphs.c) */
       RECORD_DROP_SCOPE = 14,  /* number, prefix of a workspace: its indexes and dictionaries go */
       RECORD_CLEAR = 15,       /* none: all is gone, and numbers begin again */
       RECORD_SAVED_WORDS = 16, /* 0, index, head, body: a piece of its words (index/saved.h) */
};

/* The checks of arguments that the catalog of a cluster shares with the commands. They return NULL or the error. */
struct args;
const char *search_alter_fault(struct args *a); /* takes the words up to the first new field */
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
/* Drops the indexes that go with a flush of that database (-1: of all), likewise. False: an error was replied. */
bool search_flush_scope(struct exec *x, struct bytes scope, int32_t db);

#endif
