/* shard/exec/exec_priv.h: internal declarations of shard/exec. All of this code runs on the thread
 * that holds the shard's run token. */
#ifndef MOON_EXEC_EXEC_PRIV_H
#define MOON_EXEC_EXEC_PRIV_H

#include "shard/base/planted.h"
#include "shard/base/rc.h"
#include "shard/engine.h"
#include "shard/exec/exec.h"
#include "shard/exec/shard.h"

/* Added to every WAL reservation, for record headers, times in decimal, and the DEL of an
 * expired key that the command comes across. That key's name is part of the request, so twice
 * the request's size is reserved. */
#define EXEC_RESERVE_SLACK 256
/* An extra bit for enum exec_replay: the record belongs to a TXN that is committing now, so key
 * history stores it with the shard's current time. */
#define REPLAY_COMMIT 0x80u

/* Deletes up to `max` expired fields of the open hash, earliest first, and the key if no field
 * remains. The caller has reserved WAL space for a small record. */
void exec__expire_fields(struct exec *x, struct change *c, uint64_t max);
/* Deletes the open key because it has expired: logs DEL and reports "expired". */
void exec__expire_open(struct exec *x, struct change *c);
void exec__reply_refused(struct reply *reply, enum rc rc);
/* Copies the command's name in lower case. */
void exec__name(const struct exec *x, char out[static 64]);
/* The next two functions implement exec_log_piece() and exec_value_log_bytes_as() for streams. */
struct stream_pieces;
bool exec__log_stream(struct exec *x, const struct change *c, struct stream_pieces *p, bool begun);
size_t exec__stream_log_bytes(const struct record *r, struct bytes key);
/* Reports the keyspace events of a command that has finished. */
COLD void exec__publish_events(struct exec *x);
/* Like exec_peek(), outside any command. It may expire the key. The record may be cold, that is,
 * its value may be on disk. */
struct record *exec__peek_outside(struct exec *x, const struct db_key *key);
/* Reserves memory in the WAL of s for a command that runs on shard `home`. Once the command's
 * transaction has begun, a disk error does not stop it: its effects wait in memory, like everything
 * already appended. */
static inline enum rc shard__reserve(const struct shard *home, struct shard *s, size_t bytes)
{
    if (planted(CUT_LARGE) && s->journal != NULL &&
        journal_lsn(s->journal) - journal_safe_lsn(s->journal) > (32u << 20))
        return RC_NOMEM;
    enum rc rc = s->journal == NULL ? RC_OK : journal_reserve(s->journal, bytes);
    return unlikely(rc != RC_OK) && rc != RC_NOMEM && home->runs_to_end ? RC_OK : rc;
}
/* Appends a record to the WAL of s. */
void shard__log(struct shard *s, struct journal_head head, const struct bytes *args, uint32_t argc);
/* engine.c: notify the listening engines. `was` is the deleted record, still intact, or NULL. */
COLD void engine__changed(struct exec *x, struct change *c, enum engine_why why,
                          const struct record *was);
COLD void engine__flushed(struct exec *x, uint8_t db, int32_t with);
COLD bool engine__admits(struct shard *s, const struct engine_write *w);
bool engine__any_judges(const struct shard *s); /* Some listener may refuse a write. */
void engine__open_all(struct shard *s, const struct engine *const *table);
void engine__close_all(struct shard *s);
/* Helpers for replaying a WAL record about all slots (replay.c). exec__is_meant() tells whether the
 * record covers this slot, and exec__means_all() whether it covers all slots of this shard. If it
 * covers only some, a replica logs it with exec__log_some(), which stores those slots. */
bool exec__is_meant(const struct exec *x, uint16_t slot);
bool exec__means_all(const struct exec *x);
void exec__log_some(struct exec *x, uint8_t db, enum opcode op, const struct bytes *args,
                    uint32_t argc);
/* tap.c: passes a WAL record to the taps, and opens or closes an atomic group in the WAL and the
 * taps. */
void shard__notify_taps(struct shard *s, const struct journal_head *head, const struct bytes *args,
                        uint32_t argc);
void shard__group_begin(struct shard *s);
void shard__group_end(struct shard *s);
/* Sets the WAL position that the reply of the command just run waits for. Call it only if
 * shard.waits is set. */
void shard__note_commit_wait(struct shard *s, const struct cmd_spec *spec);
/* For cross-shard commands (cross.c): find a slot's shard, switch x to that shard, and reserve
 * space in the WALs of all the command's shards. */
COLD struct shard *exec__core_of(const struct exec *x, uint16_t slot);
COLD void exec__switch_shard(struct exec *x, uint16_t slot);
COLD enum rc exec__reserve_cross(struct exec *x, size_t bytes);
/* Returns true after an error reply, if the blocked command's workspace has no memory left for its
 * reply. `key` is one of its keys. */
struct waiter;
bool exec__refuses_waiter(const struct request *rq, const struct waiter *waiter, struct bytes key,
                          struct reply *reply);
/* Ends a run of a blocking command. Unless the command blocks, this claims the right to answer the
 * client, or discards the reply if another thread has answered. */
void exec__close_run(struct exec *x, struct block_run *run);
void shard__serve_fini(struct shard *s);
/* evict.c: at the start of a loop iteration, works out how much memory to free and whether
 * eviction is possible. */
void shard__weigh(struct shard *s);
void shard__evict_init(struct shard *s);
void shard__evict_start(struct shard *s); /* Starts eviction, once the data is loaded. */
void shard__evict_fini(struct shard *s);
void shard__compaction_init(struct shard *s);
void shard__compaction_start(struct shard *s);
void shard__compaction_fini(struct shard *s);
void shard__upkeep_init(struct shard *s);
void shard__upkeep_fini(struct shard *s);
/* Sets up x for internal work such as expiry, which has no command spec. */
void shard__exec_init(struct shard *s, struct exec *x, struct reply *reply);

#endif
