/* engines/search/loading.h: the calls by which the node notifies the search engine of snapshots and
 * of loading them. A function that takes a shard runs on the thread that holds that shard. */
#ifndef MOON_SEARCH_LOADING_H
#define MOON_SEARCH_LOADING_H

#include <stdbool.h>
#include <stdint.h>

struct engine_record;
struct segment;
struct shard;
struct shard_shared;

/* While any shard of the node is loading, saved vector links and posting lists may still arrive on
 * a slower one. So while this is on, the shard links no vectors, and indexes with saved posting
 * lists wait. */
void search_set_loading(struct shard *s, bool on);

/* Reports that slots may have stopped being hidden, so their large documents are whole. */
void search_note_arrival(struct shard *s);
/* FT.DROPINDEX DD has deleted a key that a migration is copying to this node. That copy may lag, and the
 * source may keep the key, so no further records may be applied to it. The migration resets this. */
extern _Atomic bool search_has_deleted_arrivals;

/* Leaves the posting lists out of the snapshot that has just begun, for a reader that cannot use
 * them. */
void search_leave_out_words(struct shard *s);

/* True if a large index has been built since the last checkpoint, so that a restart would build it
 * again. Any thread may ask. */
bool search_wants_checkpoint(const struct shard_shared *node, uint32_t shards);
void search_note_checkpoint(struct shard *s); /* Reports that a checkpoint begins. */

/* For loads that apply all engine records in one step: adds a record with saved posting lists to
 * the caller's own list, on any thread. Returns false if the record is of another kind. */
bool search_collect_words(struct segment **list, uint8_t engine, const struct engine_record *u);
/* Hands the collected segments to the node of shard `s`, and empties the list. Each shard takes its
 * share when the load ends. */
void search_offer_words(struct segment **list, const struct shard *s);
void search_discard_words(struct segment **list);
/* Returns true while a shard has yet to free indexes for the keys of another. */
bool search_owes_memory(void);

#endif
