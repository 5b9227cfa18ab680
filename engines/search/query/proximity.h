/* SLOP and INORDER, and the query attributes of the same names: the terms of an AND must occur near
 * each other.
 *
 * Plain words are turned into one phrase, which is the fastest way. If the terms include a pattern,
 * an OR, a phrase or a group, the AND is evaluated as usual, and the positions of its terms are
 * then compared in the documents that it has found. That happens on the shard's thread.
 *
 * A phrase keeps a decoded block for each word that may appear in it, which is too much for a
 * pattern of a million words. Checking afterwards also leaves scores and pruning unchanged, at the
 * cost of reading the posting lists twice. */
#ifndef MOON_SEARCH_QUERY_PROXIMITY_H
#define MOON_SEARCH_QUERY_PROXIMITY_H

#include "engines/search/query/find.h"

/* Applies the command's SLOP and INORDER to each AND of the parsed query that does not set them by
 * attributes. */
void proximity_arrange(struct node *root, const struct find *f, struct arena *arena);
/* Sets n->proximity for an AND with `has_slop`, if it has terms to compare. Its children must have
 * been opened. */
void proximity_open(struct node *n, struct arena *arena);

enum narrowed { NARROWED, NARROWED_PARTLY, NARROWED_TOO_COSTLY };
#define ERR_TOO_MANY_PLACES                                                                        \
    "The query compares too many positions of words in one document: use fewer or narrower terms " \
    "in its phrases and with SLOP or INORDER"

/* Clears the bits of the documents in which the terms are too far apart, or out of order. If
 * `until` is not 0, it caches its results for the window and may stop at that deadline. It then
 * returns NARROWED_PARTLY, and the window must be evaluated again. */
MUST_CHECK enum narrowed proximity_narrow(const struct node *n, struct doc_window *w,
                                          uint64_t until);
/* Evaluates a word or phrase node. A phrase may stop at the deadline `until`, like
 * proximity_narrow(); it then takes over *spare to cache its results. */
MUST_CHECK enum narrowed proximity_look(struct node *n, struct doc_window *w, uint64_t until,
                                        struct verdicts **spare, struct arena *arena);

#endif
