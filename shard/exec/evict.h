/* shard/exec/evict.h: eviction by workspace. These functions run on the thread that works on the shard. */
#ifndef MOON_EXEC_EVICT_H
#define MOON_EXEC_EVICT_H

#include "shard/base/bytes.h"

struct shard;

/* Evicts one key that begins with `scope` and is none of the `spared` names.
 * False: the policy evicts nothing, no such key was found, or a transaction is running. */
bool shard_evict_from(struct shard *s, struct bytes scope, const struct bytes *spared,
                      uint32_t count);
/* That workspace is over its quota. While `still` says so, its keys are the first to go when the node is full. */
typedef bool shard_overdrawn(const struct shard *s, struct bytes scope);
void shard_note_overdrawn(struct shard *s, struct bytes scope, shard_overdrawn *still);

/* Around a write of a workspace with a quota. It may turn out to be overdrawn, so other shards evict nothing for a large one yet. */
void shard_note_tenant_write(struct shard *s, bool runs);

#endif
