/* engines/search/version.h: what transactions need to know about the searches that they contain. */
#ifndef MOON_SEARCH_VERSION_H
#define MOON_SEARCH_VERSION_H

#include "shard/base/bytes.h"

struct db_key;
struct exec;
struct record;
struct request;
struct shard;
/* Returns a number that changes with each change of the index's documents on that shard, and with
 * each change of any definition. */
uint64_t search_index_version(struct shard *s, uint8_t db, struct bytes name);
/* Returns true if the key matches a prefix of any index. */
bool search_covers(struct shard *s, const struct db_key *key);

/* Returns how many documents have changed on the shard since the last call. One that changed
 * several times in a row counts once. */
uint64_t search_take_changed(struct shard *s);

/* True if the request drops an index together with its keys. The keys can be deleted beforehand, in
 * slices that run on all shards with the request's arguments. Each slice that leaves work over
 * increments search_unfinished_slices(). */
bool search_drops_keys(const struct request *rq);
/* True if the shard has enough documents to make deleting in slices worthwhile. Any thread may call
 * it. */
bool search_may_have_many(const struct shard *s);
void search_run_drop_slice(struct exec *x);
uint64_t search_unfinished_slices(void);

/* The following functions take a request of the FT.* family that asks all shards. */
/* True if the key matches a prefix of the request's index. */
bool search_reads_key(struct shard *s, const struct request *rq, struct bytes key);
bool search_follows_graphs(const struct request *rq);
/* True if the request searches documents, and its index has not finished scanning this shard's
 * keys. */
bool search_is_building(struct shard *s, const struct request *rq);
/* Makes the request's index show the uncommitted value `r` for a key, or hide the key if `r` is
 * NULL. The caller must hold the shard, and keep `key` and `r` valid, until it withdraws them. */
void search_show_uncommitted(struct shard *s, const struct request *rq, const struct db_key *key,
                             const struct record *r);
void search_withdraw_uncommitted(struct shard *s, const struct request *rq);

#endif
