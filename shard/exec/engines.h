/* shard/exec/engines.h: what recovery and the node do with the engines of a shard. Engines themselves, and who writes
 * one, need shard/engine.h only. */
#ifndef MOON_EXEC_ENGINES_H
#define MOON_EXEC_ENGINES_H

#include "shard/engine.h"

struct journal_unit;
struct shard;

/* In `before`: the command that opens the key, if it does so by exec_open_as(); else NULL. */
extern _Thread_local const struct exec *engine_opener;

struct shard *engine_shard(const struct engine_host *host);
/* For work in slices. False: the value is cold and being read; engine_find() would block until a later slice. */
bool engine_prefetch(const struct engine_host *host, const struct db_key *key);
void engines_resized(const struct shard *s, const struct db_key *key, int64_t bytes);
/* Does an engine look at the value of that key when it changes? */
bool engines_need_value(const struct shard *s, const struct db_key *key);
/* The `keeps` and `refusal` of all engines that listen. */
bool engines_keep(const struct shard *s, uint8_t db, struct bytes name);
bool engines_refuse(const struct shard *s, const struct request *rq,
                    struct reply *reply); /* true: replied */
/* The `flush_request` of all engines. */
MUST_CHECK bool engines_flush_request(struct exec *x, int32_t db);
/* NULL: this program does not have that engine. */
struct engine_state *engine_state_on(const struct shard *s, const struct engine *engine);

/* A unit whose engine byte is not 0, in replay. False: *why_out says what is wrong with it. */
MUST_CHECK bool engine_apply(struct shard *s, const struct journal_unit *u, const char **why_out);

/* What a checkpoint or a dump has to hold of all engines beside the keys (engine.h, `restate`). */
typedef void engines_told(void *to, uint8_t engine, const struct engine_unit *u);
void engines_restate(const struct shard *s, engines_told *told, void *to);
/* The large part of that, in steps (engine.h, `freeze` and `save`). */
void engines_freeze(struct shard *s, bool on);
bool engines_save(struct shard *s, engines_told *told, void *to);
/* Drops all of that, logged. On all shards in one transaction. */
void engines_clear(struct shard *s);

/* This shard's part of an answer: `done` is called after each slice with its duration, there and then or from a later turn of
 * the reactor; `last`: all of it is in `out`. Question, out and `cancelled`, which any thread may set, stay until then. */
typedef void engine_answered(struct shard *s, void *ctx, uint64_t ticks, bool last);
void engine_answer_begin(struct shard *s, const struct engine *engine, struct bytes question,
                         const bool *hidden_slots, const _Atomic bool *cancelled, struct buf *out,
                         engine_answered *done, void *ctx);

/* How engine_ask() reaches the shards; set once, before any shard runs. */
typedef void engine_ask_all(struct call *c, const struct engine *engine, struct bytes question,
                            engine_join *join, void *arg);
void engine_set_ask(engine_ask_all *ask);

/* Walks the structures of all engines of a shard, on its thread: tests. */
MUST_CHECK bool engines_check(const struct shard *s, struct buf *why_out);

/* Any thread. What they tell INFO, each in a section of its own. */
void engines_write_info(const struct shard *const *shards, uint32_t count, struct info_writer *w);

#endif
