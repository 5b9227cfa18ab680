/* tests/lib/probe_engine.h: an engine for tests. It follows all keys: a digest of each, which must be what `before` shows
 * the next time, and what the keyspace holds whenever `check` looks. And it has something of its own, counters, which are
 * in the log only.
 *
 *   PROBE.ADD key n     adds to the counter of that name, replies what it is now
 *   PROBE.CLEAR         all counters are 0
 *   PROBE.SUM           of all counters of all shards, one counter per slice
 *   PROBE.CHECK         "ok", or what is wrong, for each shard */
#ifndef MOON_TESTS_PROBE_ENGINE_H
#define MOON_TESTS_PROBE_ENGINE_H

#include "shard/engine.h"

extern const struct engine probe_engine;
extern const struct cmd_table probe_cmds;
extern const struct engine *const probe_engines[]; /* a list that contains only this engine */

/* Calls since the last time, one per line: "before k string\nwritten k string>string\n". The first call begins it. */
const char *probe_trace(struct engine_state *e);
int64_t probe_sum(const struct engine_state *e); /* Returns the sum of its counters. */
/* From now on writes of more bytes than this are refused. 0: none is. */
void probe_refuse_over(struct engine_state *e, size_t bytes);

#endif
