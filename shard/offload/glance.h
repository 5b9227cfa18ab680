/* shard/offload/glance.h: private copies of cold values, for work that goes over all keys and must
 * neither block nor change which values are in memory. A copy is of the value as it was when it was
 * asked for. Each reader, which any address may name, looks at one value after another. */
#ifndef MOON_OFFLOAD_GLANCE_H
#define MOON_OFFLOAD_GLANCE_H

#include "shard/exec/shard.h"

/* Reads a little more of the value, and returns it once it is whole, or else NULL. It is valid until
 * the next call. *is_new_out tells that the reader was looking at another value, or none. */
const struct record *glance_read(const struct keyspace *ks, const void *reader,
                                 const struct record *cold, bool *is_new_out);
/* Lets go of the reader's copy. One that is not asked for goes by itself after some seconds. */
void glance_end(const struct keyspace *ks, const void *reader);

/* Reads the value in the background, and then calls `visit` with it and a copy of the note. Returns
 * false instead if too many notes wait. */
typedef void glance_visit(const struct shard *s, const struct record *value, struct bytes note);
bool glance_later(const struct keyspace *ks, const void *reader, const struct record *cold,
                  glance_visit *visit, struct bytes note);
extern _Atomic uint64_t glance_cpu_ns; /* The CPU time of that background work, on all shards. */

#endif
