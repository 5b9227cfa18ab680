/* engines/search/query/similar.h: what FT.CACHESEARCH, FT.RECOMMEND and FT.NAVIGATE share. Each
 * runs KNN searches over all shards, chooses documents, and returns them with the options of
 * FT.SEARCH. */
#ifndef MOON_SEARCH_QUERY_SIMILAR_H
#define MOON_SEARCH_QUERY_SIMILAR_H

#include "engines/search/query/find.h"

#define SIMILAR_K_MAX 1000u

/* Parses one of the command's own options. Returns false if the next argument is not one. A wrong
 * value is reported in `why`. */
typedef bool similar_option(void *ctx, struct args *a, struct buf *why);
/* Parses the options from argument `first` on. Returns the state of the reply, still without hits,
 * or NULL after an error reply. The command keeps its own state in that struct's arena, and ends
 * with asking_show_page() or asking_free(). */
MUST_CHECK struct asking *similar_new(struct call *c, uint32_t first, similar_option *own,
                                      void *ctx);
/* Builds a KNN search with the reply's options and `more`, for asking_begin(). Returns NULL after
 * sending an error and freeing the reply. */
MUST_CHECK struct asking *similar_search(struct call *c, struct asking *reply, struct bytes query,
                                         struct args more, asking_then *then, void *arg);
/* Replies with the error, and frees `reply`. */
void similar_refuse(struct call *c, struct asking *reply, const char *text);

/* ---- lookup.c */

/* Asks the shards for one field of these keys, in the index of `a`. An empty name means the first
 * field of that kind. */
void lookup_ask(struct call *c, const struct asking *a, enum field_kind kind, struct bytes field,
                struct args keys, engine_join *join, void *arg);
/* Like lookup_ask() without a field: only finds out which of the keys are documents. */
void lookup_ask_present(struct call *c, const struct asking *a, struct args keys, engine_join *join,
                        void *arg);
/* Merges the shards' answers: sets values[i] for each key i that is a document. A value points into
 * `parts`, and is empty if the field is missing. Returns false after an error reply, or if the
 * client has disconnected. */
MUST_CHECK bool lookup_join(struct call *c, const struct bytes *parts, uint32_t count,
                            struct field *field, struct bytes *values);

#endif
