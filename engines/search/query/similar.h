/* engines/search/query/similar.h: what FT.CACHESEARCH, FT.RECOMMEND and FT.NAVIGATE share. Each runs KNN searches over all shards,
 * chooses documents, and shows them with the options of FT.SEARCH. */
#ifndef MOON_SEARCH_QUERY_SIMILAR_H
#define MOON_SEARCH_QUERY_SIMILAR_H

#include "engines/search/query/find.h"

#define SIMILAR_K_MAX 1000u

/* Takes one of the command's own options; false: the next argument is none. A wrong value is told in `why`. */
typedef bool similar_option(void *ctx, struct args *a, struct buf *why);
/* Reads the options from argument `first` on, and returns the reply, without hits so far. The command keeps its state in the
 * reply's arena and ends with asking_show_page() or asking_free(). NULL: the error was replied. */
MUST_CHECK struct asking *similar_new(struct call *c, uint32_t first, similar_option *own,
                                      void *ctx);
/* A KNN search with the reply's options and `more`, for asking_begin(). NULL: the error was replied and the reply freed. */
MUST_CHECK struct asking *similar_search(struct call *c, struct asking *reply, struct bytes query,
                                         struct args more, asking_then *then, void *arg);
/* Replies the error and frees the reply. */
void similar_refuse(struct call *c, struct asking *reply, const char *text);

/* ---- lookup.c */

/* Asks for a field of these keys in the index of `a`. An empty name means the first field of that kind. */
void lookup_ask(struct call *c, const struct asking *a, enum field_kind kind, struct bytes field,
                struct args keys, engine_join *join, void *arg);
/* The same without a field: which of the keys are documents? */
void lookup_ask_present(struct call *c, const struct asking *a, struct args keys, engine_join *join,
                        void *arg);
/* Sets values[i] for each key i that is a document (empty: it lacks the field), borrowed from the parts. False: an error was
 * replied, or the client has gone. */
MUST_CHECK bool lookup_join(struct call *c, const struct bytes *parts, uint32_t count,
                            struct field *field, struct bytes *values);

#endif
