/* node/data/persistence/bypass.h: lets the temporary node of `moonctl restore` pass keys from the
 * checkpoint to its dump without building them.
 *
 * If one record of the checkpoint creates a key and no other record names it, that record is the
 * key's final value. A first pass over the WAL finds such keys. The replay then writes them in RDB
 * form into memory, and the dump sends those bytes before the keyspace. Commands do not see these
 * keys, and only one dump has them, so a node that serves clients must not use this.
 *
 * A later record that may change keys without naming them, such as a flush or a swap, turns the
 * bypass off for its shard. */
#ifndef MOON_NODE_DATA_PERSISTENCE_BYPASS_H
#define MOON_NODE_DATA_PERSISTENCE_BYPASS_H

#include "node/core/worker.h"

struct shard_replay;

extern bool bypass_is_on; /* The hidden setting `replay-for-restore`. */

/* Each worker calls these around its replay. bypass_begin() makes the first pass. */
MUST_CHECK enum rc bypass_begin(struct worker *w, struct shard_replay *replay, struct buf *why);
void bypass_end(const struct worker *w);

/* Hands over the next piece of RDB, which the caller frees. Returns false if none is left. The
 * dump's thread calls it. */
MUST_CHECK bool bypass_take(struct buf *out);

#endif
