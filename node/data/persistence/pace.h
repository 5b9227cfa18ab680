/* node/data/persistence/pace.h: keeps the shards of a start together in the time of the WAL. Each
 * function runs on the shard's own thread. */
#ifndef MOON_PERSISTENCE_PACE_H
#define MOON_PERSISTENCE_PACE_H

#include "shard/exec/shard.h"

/* Waits a moment. Returns false if the start has failed or is being stopped. */
typedef bool pace_wait(struct shard *s);

void pace_begin(struct shard *s, struct shard_replay *replay, pace_wait *wait);
void pace_end(const struct shard *s);
/* Says that the shard cannot finish its record until another one has come further. */
void pace_note_blocked(const struct shard *s);

#endif
