/* shard/exec/engines.h: how recovery and the node call the engines of a shard. Engines
 * themselves need only shard/engine.h. Unless noted, these functions run on the thread that
 * holds the shard's run token. */
#ifndef MOON_EXEC_ENGINES_H
#define MOON_EXEC_ENGINES_H

#include "shard/engine.h"

struct journal_record;
struct shard;

/* During an engine's `before` hook, this is the command that opens the key, if it uses
 * exec_open_as() or changes only the expiry. Otherwise it is NULL. */
extern _Thread_local const struct exec *engine_opener;

struct shard *engine_shard(const struct engine_host *host);
/* Returns false if the key's value is on disk, and starts loading it. engine_find() would block on
 * that read, so sliced work should try again in a later slice. */
bool engine_prefetch(const struct engine_host *host, const struct db_key *key);
/* True while a query runs inside a transaction. No other query goes on until it has ended. */
bool engine_is_held(const struct engine_host *h);
void engines_resized(const struct shard *s, const struct db_key *key, int64_t bytes);
/* True if some engine needs that key's value when the key changes. */
bool engines_need_value(const struct shard *s, const struct db_key *key);
/* These two functions call the `keeps` and `refusal` hooks of all engines that listen to
 * changes. */
bool engines_keep(const struct shard *s, uint8_t db, struct bytes name);
/* Returns true after replying an engine's refusal. */
bool engines_refuse(const struct shard *s, const struct request *rq, struct reply *reply);
/* Calls the `flush_request` hook of all engines. */
MUST_CHECK bool engines_flush_request(struct exec *x, int32_t db);
/* Returns NULL if this program was built without that engine. */
struct engine_state *engine_state_on(const struct shard *s, const struct engine *engine);

/* Replays a WAL record that belongs to an engine. On failure *why_out says what is wrong with
 * it. */
MUST_CHECK bool engine_apply(struct shard *s, const struct journal_record *u, const char **why_out);

/* Emits the engines' state outside the keyspace, for a checkpoint or dump (`restate` in
 * shard/engine.h). */
typedef void engines_visitor(void *to, uint8_t engine, const struct engine_record *u);
void engines_restate(const struct shard *s, engines_visitor *visit, void *to);
/* These two functions emit, in steps, the bulky part of the engines' state outside the keyspace
 * (`freeze` and `save` in shard/engine.h). */
void engines_freeze(struct shard *s, bool on);
bool engines_save(struct shard *s, engines_visitor *visit, void *to);
/* Does one step of the engines' `compact`, from the engine *at on, which starts at 0. Returns false
 * when all have ended their laps. */
bool engines_compact(struct shard *s, uint32_t *at);
/* Drops all engine state outside the keyspace, and logs that. Call it on all shards in one
 * transaction. */
void engines_clear(struct shard *s);

/* engine_answer_begin() computes this shard's part of an engine query, in slices. `done` is
 * called after each slice with its duration, either at once or from a later loop iteration. With
 * `last`, `out` is complete. What `answer` points to, and `cancelled`, must stay valid until then. Any
 * thread may set `cancelled`. */
typedef void engine_answered(struct shard *s, void *ctx, uint64_t ticks, bool last);
void engine_answer_begin(struct shard *s, const struct engine *engine, struct engine_answer answer,
                         const _Atomic bool *cancelled, engine_answered *done, void *ctx);

/* Runs one slice of an engine query, for a caller that keeps the shard paused until the answer is
 * complete. Offloaded values are then read synchronously. Returns true if there is more to do. */
bool engine_answer_held(struct shard *s, const struct engine *engine, struct engine_answer *a,
                        uint32_t budget_us);

/* Schedules the engines woken by engine_wake_remote(). The shard's thread must call it before
 * sleeping whenever s->has_woken_engine is set. */
void engines_run_remote_wakes(struct shard *s);

/* The function by which engine_ask() reaches all shards. It is set once, before any shard runs. */
typedef void engine_ask_all(struct call *c, const struct engine *engine, struct bytes question,
                            engine_join *join, void *arg);
void engine_set_ask(engine_ask_all *ask);

/* During an engine_join callback: the buffers holding the partial results of this node's shards, if
 * the callback may take them over. */
struct engine_joined {
    struct buf *parts;
    uint32_t count;
};
extern _Thread_local struct engine_joined engine_joined;
/* Transfers the buffer that contains `part` to the caller, which saves copying a large result.
 * Returns false if the buffer cannot be transferred. */
bool engine_take_part(struct bytes part, struct buf *out);

/* Checks the invariants of all engines of a shard, for tests. */
MUST_CHECK bool engines_check(const struct shard *s, struct buf *why_out);

/* Writes one INFO section per engine. Any thread may call it. */
void engines_write_info(const struct shard *const *shards, uint32_t count, struct info_writer *w);

#endif
