/* engines/search/version.h: what transactions need to know about the searches that they contain. */
#ifndef MOON_SEARCH_VERSION_H
#define MOON_SEARCH_VERSION_H

#include "shard/base/bytes.h"

struct db_key;
struct exec;
struct record;
struct request;
struct shard;
/* Differs after each change of the index's documents on that shard, and after each change of any definition. */
uint64_t search_index_version(struct shard *s, uint8_t db, struct bytes name);
/* Returns true if the key has a prefix of any index. */
bool search_covers(struct shard *s, const struct db_key *key);

/* Returns how many documents have changed on the shard since the last call. One that changed
 * several times in a row counts once. */
uint64_t search_take_changed(struct shard *s);

/* True if the request drops an index with its keys. Slices of that can run before it on all shards,
 * with its arguments. Each slice that leaves more to do raises search_unfinished_slices(). */
bool search_drops_keys(const struct request *rq);
/* True if the shard has so many documents that slices pay. Any thread may call it. */
bool search_may_have_many(const struct shard *s);
void search_run_drop_slice(struct exec *x);
uint64_t search_unfinished_slices(void);

/* The following functions take a request of the FT.* family that asks all shards. */
/* True if the key has a prefix of the request's index. */
bool search_reads_key(struct shard *s, const struct request *rq, struct bytes key);
bool search_follows_graphs(const struct request *rq);
/* True if the request matches documents, and its index has not yet read this shard's keys. */
bool search_is_building(struct shard *s, const struct request *rq);
/* Makes the request's index show `r` for a key that it reads, or nothing if r is NULL. The caller
 * holds the shard, and keeps both arguments, until it has withdrawn them. */
void search_show_uncommitted(struct shard *s, const struct request *rq, const struct db_key *key,
                             const struct record *r);
void search_withdraw_uncommitted(struct shard *s, const struct request *rq);
/* True if the request changes indexes in a way that the previous release cannot follow. */
bool search_is_new_change(const struct shard *s, const struct request *rq);

#endif
