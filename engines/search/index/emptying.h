/* FT.DROPINDEX with DD in slices, on each shard (ADR 152).
 *
 * Taking each document out of its index would cost ten times as much as deleting its key. So the
 * first slice replaces the index by an empty one that reads no keys, and keeps the old one as the
 * list of the keys to delete. Searches wait meanwhile, as they do for any index that is being built. */
#ifndef MOON_SEARCH_INDEX_EMPTYING_H
#define MOON_SEARCH_INDEX_EMPTYING_H

#include "engines/search/search.h"

/* True while the index is being emptied. If no slice has come for a while, this gives that up, and
 * the index then reads the keys that are left. */
bool emptying_goes_on(struct index *ix);
/* Deletes the keys that the slices have left. Returns false after replying an error. */
MUST_CHECK bool emptying_finish(struct exec *x, struct index *ix);
void emptying_end(struct index *ix); /* It does nothing if the index is not being emptied. */

#endif
