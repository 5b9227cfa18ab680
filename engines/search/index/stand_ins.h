/* engines/search/index/stand_ins.h: versions of documents that an index shows although the keyspace
 * does not hold them. There are two kinds: a hash without the fields that have expired but are not
 * deleted yet, as on a replica; and a TXN's uncommitted version, for one query of that TXN. All
 * functions run on the thread that holds the shard. */
#ifndef MOON_SEARCH_INDEX_STAND_INS_H
#define MOON_SEARCH_INDEX_STAND_INS_H

#include "engines/search/index/index.h"
#include "shard/engine.h"

/* Returns the stand-in of a key, or else `stored`. NULL means that the key counts as absent. */
const struct record *stand_ins_choose(const struct index *ix, const struct db_key *key,
                                      const struct record *stored);
/* Returns the version of a key that a live index has indexed, or NULL. */
static inline const struct record *index_record(const struct index *ix, const struct db_key *key)
{
    const struct record *stored = engine_find(ix->host, key);
    return likely(ix->stand_ins == NULL) ? stored : stand_ins_choose(ix, key, stored);
}
uint64_t stand_ins_bytes(const struct index *ix);
/* Frees some of the index's stand-ins. Returns true if there are more. */
bool stand_ins_free_some(struct index *ix);

/* ---- Expired fields */

/* Call stand_ins_forget() before a key is reindexed, and stand_ins_watch() afterwards if the hash
 * has fields with a TTL. */
void stand_ins_forget(struct index *ix, const struct db_key *key);
void stand_ins_watch(struct index *ix, const struct db_key *key, const struct record *r);
/* Removes expired hash fields from the index, working until the deadline `until`. Returns true if
 * none is left, or if the index has been suspended (room.h). */
bool stand_ins_expire(struct index *ix, uint64_t until);

/* ---- Uncommitted versions. The caller must hold the shard until stand_ins_withdraw(). */

/* Makes the index show `r` for the key, or hide the key if `r` is NULL. `key` and `r` are not
 * copied. It may suspend the index, which withdraws all versions. */
void stand_ins_show(struct index *ix, const struct db_key *key, const struct record *r);
void stand_ins_withdraw(struct index *ix);

#endif
