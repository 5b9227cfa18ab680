/* tests/lib/probe_engine.h: an engine for tests. It keeps a digest of every key. That digest must
 * match the value that the next `before` hook sees, and the keyspace whenever `check` runs. The
 * engine also has its own data: counters, which are stored only in the WAL.
 *
 *   PROBE.ADD key n     adds n to the counter of that name, and returns the new value
 *   PROBE.CLEAR         resets all counters to 0
 *   PROBE.SUM           returns the sum of all counters on all shards, one counter per slice
 *   PROBE.CHECK         returns "ok" or a description of the problem, for each shard */
#ifndef MOON_TESTS_PROBE_ENGINE_H
#define MOON_TESTS_PROBE_ENGINE_H

#include "shard/engine.h"

extern const struct engine probe_engine;
extern const struct cmd_table probe_cmds;
extern const struct engine *const probe_engines[]; /* a list that contains only this engine */

/* Returns the hook calls since the previous probe_trace(), one on each line, such as "before k
 * string" or "written k string>string". The first call turns tracing on. */
const char *probe_trace(struct engine_state *e);
/* Returns the sum of the engine's counters on this shard. */
int64_t probe_sum(const struct engine_state *e);
/* Makes the engine refuse writes larger than `bytes`. 0 removes the limit. */
void probe_refuse_over(struct engine_state *e, size_t bytes);

#endif
