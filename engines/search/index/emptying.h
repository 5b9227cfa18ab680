/* FT.DROPINDEX with DD in slices, on each shard (engines/search/DESIGN.md).
 *
 * Taking each document out of its index would cost ten times as much as deleting its key. So the
 * first slice replaces the index by an empty one that reads no keys, and keeps the old one as the
 * list of the keys to delete. Searches wait meanwhile, as they do for any index that is being built. */
#ifndef MOON_SEARCH_INDEX_EMPTYING_H
#define MOON_SEARCH_INDEX_EMPTYING_H

#include "engines/search/search.h"

/* True while the index's keys are being deleted. If no slice has run for a while, the deletion is
 * abandoned, and the remaining keys are indexed again. */
bool emptying_goes_on(struct index *ix);
/* Deletes the keys that remain after the slices. Sets *keeps if a key has stayed because the FILTER
 * lacked memory. Returns false after replying with an error. */
MUST_CHECK bool emptying_finish(struct exec *x, struct index *ix, bool *keeps);
/* Returns the index whose documents are being deleted in the place of this one, or NULL. */
struct index *emptying_original(const struct index *ix);
void emptying_end(struct index *ix); /* Does nothing if the index is not being emptied. */
void emptying_delete_key(struct exec *x, struct bytes name);

#endif
