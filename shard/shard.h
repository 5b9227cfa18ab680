/* shard/shard.h: a shard's face for copies of it: replication, slot migration, checkpoints, change capture. All of it on the
 * thread that works on the shard.
 *
 *     log_cursor_open(s, &from, &c), shard_on_log(s, &me)        the log, while it is written: journal/cursor.h
 *     shard_tap_add(s, &tap), snap_effects_begin(&walk)          effects as they are made; all keys as effects
 *     log_decoder_next(d, &unit, &why), shard_apply(t, &unit, …)  into another shard that serves: exec/replay.h */
#ifndef MOON_SHARD_H
#define MOON_SHARD_H

#include "shard/exec/replay.h"
#include "shard/exec/tap.h"
#include "shard/journal/cursor.h"
#include "shard/snapshot/effects.h"

/* As journal_cursor_open(), of this shard's log or any of an ended generation; who listens by shard_on_log() is told of
 * what files bring. Shows no part of a transaction before all its parts are safe. RC_UNSUPPORTED: there is no log. */
MUST_CHECK enum rc log_cursor_open(struct shard *s, const struct log_pos *from,
                                   struct log_cursor **out);
/* Where log number `log` begins in the first generation after `after` (0: the oldest). RC_NOTFOUND: none follows. */
MUST_CHECK enum rc shard_log_begin(const struct shard *s, uint64_t after, uint32_t log,
                                   struct log_pos *out);

#endif
