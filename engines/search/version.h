/* engines/search/version.h: whether an index has changed, for transactions that have searched it. */
#ifndef MOON_SEARCH_VERSION_H
#define MOON_SEARCH_VERSION_H

#include "shard/base/bytes.h"

struct db_key;
struct shard;
/* Differs after each change of the index's documents on that shard, and after each change of any definition. */
uint64_t search_index_version(struct shard *s, uint8_t db, struct bytes name);
/* Has the key a prefix of any index? */
bool search_covers(struct shard *s, const struct db_key *key);

#endif
