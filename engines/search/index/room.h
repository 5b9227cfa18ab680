/* engines/search/index/room.h: keeps the indexes of a shard within memory.
 *
 * What indexing allocates is measured while it runs (allowance.h). An index that outgrows its
 * workspace or the process is suspended: an empty index takes its place, which takes no documents
 * and refuses queries. Keys are not affected. A query builds it again once there is more room. */
#ifndef MOON_SEARCH_INDEX_ROOM_H
#define MOON_SEARCH_INDEX_ROOM_H

#include "engines/search/index/index.h"

static inline bool room_is_suspended(const struct index *ix)
{
    return ix->suspension.cause != NOT_SUSPENDED;
}

/* Replaces a bare definition by a whole one, for an index that takes the place of `old`, if any.
 * Returns the suspension with which that index begins, which has a cause if there is no room. */
struct suspension room_complete(struct engine_state *e, struct definition **def,
                                const struct index *old);

/* Bracket work that adds to an index. If room_end() returns false, `ix` has been dropped, and a
 * suspended index has replaced it. */
void room_begin(struct index *ix);
bool room_end(struct index *ix);
/* Returns true if a document may be added. If the workspace or the process has no room at all, it suspends
 * `ix`, like room_end(). Otherwise each of many indexes would take its first step beyond the limit. */
bool room_for_document(struct index *ix);
/* One pass over the indexes of a document, during which the shard does nothing else. It starts zeroed. */
struct index_pass {
    uint64_t tenant, began_ticks, cpu_ns, ns;
    uint32_t indexes;
};
/* These return false, and suspend `ix`, if the pass has held up the shard long enough and `ix` has much to do
 * for a workspace with a BYTES quota. `r`, `was` and `now` may be NULL. */
bool room_has_time_to_read(struct index *ix, const struct record *r, struct index_pass *pass);
bool room_has_time_to_change(struct index *ix, const struct values *was, const struct values *now,
                             struct index_pass *pass);
/* Like room_begin() and room_end(), for work that only reads a document. A lack of memory must not
 * pass for a fault of the document, which the index would then silently lack. */
void room_begin_reading(struct index *ix);
MUST_CHECK bool room_end_reading(struct index *ix);
/* Like index_wants(). It also returns false if the FILTER has lacked memory, which suspends `ix`. */
bool room_wants(struct index *ix, uint8_t db, const struct record *r);
/* Like room_wants() and room_to_read(), but a lack of memory only makes them return false. The first
 * then also sets *lacks_memory. */
bool room_try_wants(struct index *ix, const struct record *r, bool *lacks_memory);
MUST_CHECK bool room_try_to_read(struct index *ix, const struct record *r);
/* Reads the fields of a document into the engine's `now`. Returns false if that has suspended the index. */
MUST_CHECK bool room_to_read(struct index *ix, const struct record *r);
/* Returns true if the index may copy `bytes` of a document. Otherwise it suspends `ix`, like room_end(). */
bool room_for_copy(struct index *ix, size_t bytes);
/* Returns true if the old values of a document of `document_bytes` may take `bytes` while it
 * changes, for all its indexes so far. Otherwise it suspends `ix`, like room_end(). */
bool room_for_old_values(struct index *ix, size_t bytes, size_t document_bytes);

/* Call it after `failed` was suspended at this document. If the document is costly, it suspends all
 * indexes of the workspace that read much of it. */
void room_blame(const struct index *failed, const struct db_key *key, const struct record *r);
/* These note what may make room for suspended indexes: a change of a key that one covers, and the
 * drop of an index. */
struct engine_change;
void room_note_change(struct index *ix, const struct engine_change *c);
void room_note_drop(const struct index *dropped);

/* Call it when keys or saved words have grown by `bytes` in a load or on a replica, where no write can be refused.
 * If memory is short, it suspends and frees the shard's largest indexes, and then has the other shards do so. */
void room_for_keys(struct engine_state *e, size_t bytes);
void room_yield_if_asked(struct engine_state *e);
/* Frees at once the dropped indexes that were created in that loop iteration or later, unless
 * queries still read them. search.c defines it. */
void search_free_dropped(struct engine_state *e, uint64_t first_turn);

/* Returns `ix`, or else a new index that scans its keys, if `ix` is suspended and may fit now. */
struct index *room_resume(struct index *ix);
/* Returns true after adding the error for a query to `why`, if the index is suspended. */
bool room_refuses(const struct index *ix, struct buf *why);
/* Like room_refuses(), and the error replaces the shard's answer. */
bool room_refuses_answer(const struct index *ix, struct buf *out);

#endif
