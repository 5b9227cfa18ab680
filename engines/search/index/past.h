/* engines/search/index/past.h: FT.SEARCH … AS_OF runs on a view: a second index over copies of the hashes as they were at that time. */
#ifndef MOON_SEARCH_INDEX_PAST_H
#define MOON_SEARCH_INDEX_PAST_H

#include "engines/search/search.h"

/* Does a slice of building a view of `live` at a time. *view is NULL at first, and is kept for the
 * caller until past_release(). Returns the view's index when it is ready. After NULL, call again
 * unless `why` has an error. */
struct index *past_prepare(struct engine_state *e, const struct index *live, int64_t at_ms,
                           struct view **view, uint64_t until, struct buf *why);
void past_release(struct view *v);
/* Returns a copy of the hash at that time, which the caller frees. NULL means that there was none,
 * or that `why` has an error. */
struct record *past_hash(struct engine_state *e, const struct index *live, const struct db_key *key,
                         int64_t at_ms, struct buf *why);

/* For a live index or an AS_OF view, these return a document's record, and the time against which
 * expiry is checked. */
const struct record *index_hash(const struct index *ix, const struct doc *doc);
/* False if index_hash() never reads the disk. A view of the past has its own copies of the documents. */
bool index_may_be_offloaded(const struct index *ix);
/* Returns false if the document is on disk, and starts reading it (engine_prefetch()). */
bool index_prefetch(const struct index *ix, const struct doc *doc);
int64_t index_time_ms(const struct engine_host *host, const struct index *ix);

/* Starts or stops recording the history of the index's keys. */
void past_retain(struct exec *x, const struct definition *def, bool on);
/* Returns false after an error reply. */
bool past_may_retain(struct exec *x, const struct definition *def);
void past_drop_views(struct engine_state *e, const struct index *live);
/* Returns true if there is more to do. */
bool past_work(struct engine_state *e, uint32_t budget_us);
uint64_t past_bytes(const struct engine_state *e);
void past_free(struct engine_state *e);

#endif
