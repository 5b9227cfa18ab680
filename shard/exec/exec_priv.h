/* shard/exec/exec_priv.h: what the files of exec/ share. */
#ifndef MOON_EXEC_EXEC_PRIV_H
#define MOON_EXEC_EXEC_PRIV_H

#include "shard/base/rc.h"
#include "shard/engine.h"
#include "shard/exec/exec.h"
#include "shard/exec/shard.h"

/* Added to every reservation: unit heads, decimal forms of times, the DEL of an expired key found on
 * the way (its name is among the request's bytes, so twice the request is asked for). */
#define EXEC_RESERVE_SLACK 256
/* Beside enum exec_replay: the unit is of a TXN that commits now, so history records it at the time of the shard. */
#define REPLAY_COMMIT 0x80u

/* The open key is past its time: logs DEL, deletes, tells "expired". */
/* Fields of an open hash whose time has come go, up to `max` of them, the earliest first; and the key, if none is left. The
 * log has room for a small unit. */
void exec__expire_fields(struct exec *x, struct change *c, uint64_t max);
void exec__expire_open(struct exec *x, struct change *c);
void exec__reply_refused(struct reply *reply, enum rc rc);
/* The command's name in lower case. */
void exec__name(const struct exec *x, char out[static 64]);
/* exec_log_piece() and exec_value_log_bytes_as() of a stream. */
struct stream_pieces;
bool exec__log_stream(struct exec *x, const struct change *c, struct stream_pieces *p, bool begun);
size_t exec__stream_log_bytes(const struct record *r, struct bytes key);
/* The command is over: tells its events. */
COLD void exec__tell_events(struct exec *x);
/* exec_peek() where no command runs: it may find that the key has expired. The record may be cold. */
struct record *exec__peek_outside(struct exec *x, const struct db_key *key);
/* Reserves memory in the log of s for a command that runs on `home`. Once its transaction has begun, a disk that refuses is no
 * error: the effects wait in memory, like all that was appended. */
static inline enum rc shard__reserve(const struct shard *home, struct shard *s, size_t bytes)
{
    enum rc rc = s->journal == NULL ? RC_OK : journal_reserve(s->journal, bytes);
    return unlikely(rc != RC_OK) && rc != RC_NOMEM && home->runs_to_end ? RC_OK : rc;
}
/* Adds a unit to the log of s. */
void shard__log(struct shard *s, struct journal_head head, const struct bytes *args, uint32_t argc);
/* engine.c: those that listen. `was`: deleted, still whole. */
COLD void engine__changed(struct exec *x, struct change *c, enum engine_why why,
                          const struct record *was);
COLD void engine__flushed(struct exec *x, uint8_t db, int32_t with);
COLD bool engine__admits(struct shard *s, const struct engine_write *w);
void engine__open_all(struct shard *s, const struct engine *const *table);
void engine__close_all(struct shard *s);
/* In replay (replay.c). Does a unit about all slots mean this slot; all of this shard's? If not, a live copy logs which. */
bool exec__is_meant(const struct exec *x, uint16_t slot);
bool exec__means_all(const struct exec *x);
void exec__log_some(struct exec *x, uint8_t db, enum opcode op, const struct bytes *args,
                    uint32_t argc);
/* tap.c: a unit for the taps; a group of units for the log and the taps. */
void shard__tell_taps(struct shard *s, const struct journal_head *head, const struct bytes *args,
                      uint32_t argc);
void shard__group_begin(struct shard *s);
void shard__group_end(struct shard *s);
/* What the reply of a command that just ran waits for, if shard.waits. */
void shard__gate(struct shard *s, const struct cmd_spec *spec);
/* While commands span shards (cross.c): the shard of a slot; x works on it from now on; room in all logs. */
COLD struct shard *exec__core_of(const struct exec *x, uint16_t slot);
COLD void exec__switch_shard(struct exec *x, uint16_t slot);
COLD enum rc exec__reserve_cross(struct exec *x, size_t bytes);
/* The run of a command that may wait is over: what it replied answers whoever waits, or is void. */
void exec__close_run(struct exec *x, struct block_run *run);
/* Keys kept for those who wait are looked at again. */
void shard__serve_again(struct shard *s);
void shard__serve_fini(struct shard *s);
/* evict.c. At the begin of a pass: how much there is to free, and whether anything can be. */
void shard__weigh(struct shard *s);
void shard__evict_init(struct shard *s);
void shard__evict_start(struct shard *s); /* the data is loaded */
void shard__evict_fini(struct shard *s);
void shard__compaction_init(struct shard *s);
void shard__compaction_start(struct shard *s);
void shard__compaction_fini(struct shard *s);
void shard__upkeep_init(struct shard *s);
void shard__upkeep_fini(struct shard *s);
/* An internal request (expiry): no spec, replies dropped. */
void shard__exec_init(struct shard *s, struct exec *x, struct reply *reply);

#endif
