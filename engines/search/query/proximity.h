/* SLOP and INORDER, and the attributes of the same names: the terms of an AND must stand near each other.
 *
 * Plain words become one phrase, which is the fastest. With a pattern, an OR, a phrase or a group
 * among its terms, the AND is evaluated as usual, and the positions of its terms are then compared
 * in the documents that it has found. That happens on the shard's thread.
 *
 * A phrase keeps a decoded block for each word that may appear in it, which a pattern of a million
 * words cannot afford. Checking afterwards also leaves scores and pruning unchanged, at the cost of
 * reading the posting lists twice. */
#ifndef MOON_SEARCH_QUERY_PROXIMITY_H
#define MOON_SEARCH_QUERY_PROXIMITY_H

#include "engines/search/query/find.h"

/* Gives the options of the command to each AND of the parsed query that has no attribute instead. */
void proximity_arrange(struct node *root, const struct find *f, struct arena *arena);
/* Sets n->proximity for an AND with `has_slop` whose kids are open, if it has terms to compare. */
void proximity_open(struct node *n, struct arena *arena);

enum narrowed { NARROWED, NARROWED_PARTLY, NARROWED_TOO_COSTLY };
#define ERR_TOO_MANY_PLACES                                                                        \
    "The query compares too many positions of words in one document: use fewer or narrower terms " \
    "in its phrases and with SLOP or INORDER"

/* Clears the bits of the documents in which the terms are too far apart, or out of order. With
 * `until` it remembers its verdicts on the window, and may stop at that time. It has then narrowed
 * partly, and the window must be evaluated again. With 0 it does neither. */
MUST_CHECK enum narrowed proximity_narrow(const struct node *n, struct doc_window *w,
                                          uint64_t until);
/* Evaluates a word, which may be a phrase that stops likewise. It then keeps *spare for its verdicts. */
MUST_CHECK enum narrowed proximity_look(struct node *n, struct doc_window *w, uint64_t until,
                                        struct verdicts **spare, struct arena *arena);

#endif
