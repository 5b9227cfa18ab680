/* shard/exec/evict.h: eviction by workspace, and on all shards at once. These functions run on
 * the thread that holds the shard's run token. */
#ifndef MOON_EXEC_EVICT_H
#define MOON_EXEC_EVICT_H

#include "shard/base/bytes.h"

struct shard;

/* Evicts one key that begins with `scope` and is not among the `spared` names. Returns false if
 * the policy evicts nothing, no such key was found, or a transaction is running. */
bool shard_evict_from(struct shard *s, struct bytes scope, const struct bytes *spared,
                      uint32_t count);
/* Tells whether shard_evict_from() would find a key. */
bool shard_can_evict_from(struct shard *s, struct bytes scope, const struct bytes *spared,
                          uint32_t count);
/* shard_note_overdrawn() records that a workspace is over its quota. As long as `still` returns
 * true, its keys are the first to be evicted when the node is full. */
typedef bool shard_overdrawn(const struct shard *s, struct bytes scope);
void shard_note_overdrawn(struct shard *s, struct bytes scope, shard_overdrawn *still);

/* An offloaded value counts toward a quota with its size on disk, so loading it makes its workspace
 * grow. A surplus is what offloading should take off a workspace even while the node has memory to
 * spare. engines/workspace keeps this record, and shard/offload reads it. */
extern struct surpluses {
    _Atomic int64_t bytes;  /* The sum over all workspaces. */
    _Atomic uint64_t rises; /* How often one has grown. */
    shard_overdrawn *_Atomic has_one;
} surpluses;
/* Returns the size of the largest value that is offloaded under a BYTES quota. A snapshot or a start has
 * one cold value of each shard in memory, and those must fit together. */
size_t shard_offloaded_bytes_max(const struct shard *s);

/* Marks the start and end of a write by a workspace that has a quota. The workspace may have to pay
 * for the write by evicting its own keys, so other shards do not evict theirs for it yet. */
void shard_note_tenant_write(struct shard *s, bool runs);

/* True if the node is above maxmemory and its policy may evict. */
bool shard_node_must_evict(const struct shard *s);
/* True for five seconds after a write has found no room, unless maxmemory was raised or half of the
 * memory freed since. A node whose keys expire has room again and again. Any thread may ask. */
bool shard_node_refuses_writes(const struct shard *any);
/* True if the node makes room by evicting: it has done so, and refuses no write. Any thread may ask. */
bool shard_node_is_full_cache(const struct shard *any);
/* Lets every shard of the node evict for one slice. The caller holds all of them. */
void shard_evict_everywhere(const struct shard *any);

/* Soon frees the table heads that a removed key has left empty (upkeep.c). */
struct db_key;
void shard_release_tables(struct shard *s, const struct db_key *removed);

/* Returns the error for a write that lacks memory. It names the limit that applies, and is valid until the next call. */
const char *shard_oom_error(void);
#define ERR_OOM_PREFIX "OOM command not allowed when used memory > "

#endif
