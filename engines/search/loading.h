/* engines/search/loading.h: what the node tells the search engine about snapshots and about loading
 * them. A function that takes a shard runs on the thread that holds it. */
#ifndef MOON_SEARCH_LOADING_H
#define MOON_SEARCH_LOADING_H

#include <stdbool.h>
#include <stdint.h>

struct engine_record;
struct segment;
struct shard;
struct shard_shared;

/* While any shard of the node loads, saved links and words may still come in on a slower one. So
 * the shard links no vectors, and indexes that have saved words wait. */
void search_set_loading(struct shard *s, bool on);

/* Keeps saved words out of the snapshot that has just begun, whose reader has no use for them. */
void search_leave_out_words(struct shard *s);

/* True if a large index has been built since the last checkpoint, so that a restart would build it
 * again. Any thread may ask. */
bool search_wants_checkpoint(const struct shard_shared *node, uint32_t shards);
void search_note_checkpoint(struct shard *s); /* Reports that a checkpoint begins. */

/* A load that applies all engine records in one step collects the saved words in a list of its own
 * instead, on any thread. This returns false if the record is of another kind. */
bool search_collect_words(struct segment **list, uint8_t engine, const struct engine_record *u);
/* Empties the list into the node of that shard. Each shard takes its share when it is told that the
 * load has ended. */
void search_offer_words(struct segment **list, const struct shard *s);
void search_discard_words(struct segment **list);

#endif
