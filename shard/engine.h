/* shard/engine.h: the plug for engines: search, graph, queue, and whoever else follows the changes of keys (change
 * capture, snapshots). One static const table per engine, one state per shard, used only by the thread that works on
 * that shard. An engine never sees a connection, a node, a file or a clock: it asks its host.
 *
 *     struct engine_state { struct engine_host *host; … };
 *     static struct engine_state *open(struct engine_host *host) { …; engine_listen(host, true); … }
 *     const struct engine my_engine = {.name = "mine", .id = ENGINE_ID(my), .open = open, .close = close, .on_change = …};
 *
 * and a line in engines/engines.def. A function left NULL costs nothing, and a node in which no engine listens pays one
 * predictable branch per change.
 *
 * What happens to a key is told in this order: `admit`, `before`, the change itself, `on_change`, the log, events
 * (exec.h), the reply. Replay takes the same way; it knows no time, and what was logged as another command is told as
 * that one: an expired key as deleted, a renamed one as deleted and written. */
#ifndef MOON_ENGINE_H
#define MOON_ENGINE_H

#include "shard/base/buf.h"
#include "shard/base/info.h"
#include "shard/base/rc.h"
#include "shard/db/db.h"
#include "shard/exec/spec.h"
#include "shard/types/engine_value.h"

struct exec;
struct engine_host;  /* An engine's view of its shard (exec/engine.c). */
struct engine_state; /* An engine's own state for one shard. */

enum engine_why {
    ENGINE_WRITTEN, /* The value or its expiry has changed, or the key is new. */
    ENGINE_DELETED,
    ENGINE_EXPIRED,
    ENGINE_EVICTED,
    /* It is reported for the old key and the new one, in any order. They may be on two shards. */
    ENGINE_RENAMED,
    ENGINE_MOVED, /* The key has moved to another database, which is reported in the same way. */
};

/* All of it is borrowed for the call. */
struct engine_change {
    const struct db_key *key;
    const struct record *record; /* The record as it is now, or NULL if the key is gone. */
    /* A deleted record, which is still whole. Otherwise it is NULL, and `before` has shown the old
     * value. */
    const struct record *was;
    const struct db_key *other; /* The other key for RENAMED and MOVED, or else NULL. */
    enum engine_why why;
    enum value_type type_before; /* It is VALUE_NONE if there was no such key. */
    int64_t expire_before_ms;    /* It is -1 if there was no expiry. */
    size_t bytes_before, bytes;  /* These are value_stored_bytes(), or 0 without a key. */
    int64_t now_ms;              /* It is 0 in a replay. */
};

struct engine_write {
    const struct db_key *key; /* It is NULL if the write has several keys, or is a transaction. */
    size_t bytes;             /* The size of the requests, and a little more. */
};

struct request;

/* An effect on what an engine holds itself. Kinds are numbered by the engine and never reused. */
struct engine_record {
    uint32_t kind;
    uint16_t slot; /* ENGINE_SLOT_ALL means all slots of the shard that logged it. */
    uint8_t db;
    const struct bytes *args; /* The arguments are borrowed. */
    uint32_t argc;
    /* In a replay, these give the shard that logged it and the number of shards. ENGINE_SLOT_ALL
     * then means engine_owns_slot(). */
    uint16_t log, logs;
};
#define ENGINE_SLOT_ALL UINT16_MAX
typedef void engine_put(void *to, const struct engine_record *u);

/* One question to all shards, being answered by one of them. */
struct engine_answer {
    struct bytes question;
    /* NULL, or a flag for each slot whose keys another node answers for. */
    const bool *hidden_slots;
    struct buf *out; /* This shard's part of the answer. */
    bool cancelled;  /* The client has gone, so long work should end now, with an error. */
    /* The engine's state from slice to slice, which starts as NULL and which it frees in the
     * last. */
    void *job;
    void *plan; /* What `plan_new` made for this question, or NULL. All shards get the same. */
    bool plans; /* This is the step before a round, and `out` is not used. */
    bool
        is_borrowed; /* Another thread runs this slice than the next ones, so it must not start a fiber. */
};
#define ERR_CANCELLED "Query was cancelled: by QUERY KILL, or because the client has gone"
/* All parts are there, by shard: writes the reply, or asks again (engine_ask), and the reply is that of the last one. If the
 * client has gone c->conn is NULL and the reply is muted: then there is nobody to ask for. */
typedef void engine_join(struct call *c, void *arg, const struct bytes *parts, uint32_t count);

struct shard;
/* What the node needs to know of an engine that keeps indexes of keys, so that its queries see
 * transactions whole. At most one engine has these. A `query` is one of its requests to all shards. */
struct engine_indexes {
    bool (*is_query)(const struct cmd_spec *spec);
    /* Returns how many documents have changed on the shard since the last call. */
    uint64_t (*take_changed)(struct shard *s);
    bool (*reads_key)(struct shard *s, const struct request *query, struct bytes key);
    bool (*reads_engine_keys)(const struct request *query);
    /* True if the query would first have to wait until its index is built on that shard. */
    bool (*is_building)(struct shard *s, const struct request *query);
    /* True if the request deletes so many keys that it should run in slices. `slice` then runs in
     * its place on all shards, until `unfinished_slices` stays as it is. Any thread may ask
     * `has_many`. */
    bool (*deletes_keys)(const struct request *rq);
    bool (*has_many)(const struct shard *s);
    void (*slice)(struct exec *x);
    uint64_t (*unfinished_slices)(void);
};

struct engine {
    const char *name; /* The name of its section in INFO, and the prefix of its fields. */
    /* It is in every WAL record, from 1 to ENGINE_ID_MAX, and is never reused. 0 is the
     * keyspace. */
    uint8_t id;
    const struct cmd_table *cmds;    /* It is NULL if the engine has no commands. */
    const struct engine_type *types; /* Its key types (types/engine_value.h). */
    uint8_t types_count;

    /* Called once on the main thread, before any shard exists. */
    void (*init)(void);
    /* These run on the shard's thread. The state lives from before the first replayed WAL record
     * until after the last command. If both are NULL, the engine has no state. */
    struct engine_state *(*open)(
        struct engine_host *host); /* The state is small and fixed, so this cannot fail. */
    void (*close)(struct engine_state *e);

    /* These are called while the engine listens: engine_listen(). */

    /* Returns false to refuse a write with -OOM. It is called before anything is changed, for
     * commands that may need memory. */
    bool (*admit)(struct engine_state *e, const struct engine_write *w);
    /* The error for a write that must not run, or NULL. Of a command for all shards each must say the same. */
    const char *(*refusal)(struct engine_state *e, const struct request *rq);
    /* Returns true if the key must not be evicted. */
    bool (*keeps)(const struct engine_state *e, const struct db_key *key);
    /* A key is being opened for a change, and nothing has moved yet. Its old value, or NULL, can be
     * read for the last time. The key may stay unchanged after all. */
    void (*before)(struct engine_state *e, const struct db_key *key, const struct record *was);
    /* Returns true if `before` and `on_change` read this key's value. Otherwise the records that
     * they get may be cold (types/cold.h), and deleting or overwriting the key reads no disk. The
     * key may be another shard's. If this is NULL, they read all values. */
    bool (*needs_value)(const struct engine_state *e, const struct db_key *key);
    /* A value went to disk or came back, which changed its value_stored_bytes() by so much. */
    void (*resized)(struct engine_state *e, const struct db_key *key, int64_t bytes);
    /* Inside the commit of one key: bounded, cannot fail, logs nothing and changes no key. Long work: `work`. */
    void (*on_change)(struct engine_state *e, const struct engine_change *c);
    /* Is called once before database `db` is emptied (`with` is -1), or is swapped with the
     * database `with`. `slots` has a bit for each slot concerned, or is NULL for all of this
     * shard. */
    void (*flushed)(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots);

    /* FLUSHDB, or with db -1 FLUSHALL, is about to run as a request, not in a replay. The engine
     * may drop what it holds there, and logs that. It is called whether or not the engine listens,
     * and returns false after an error reply. */
    bool (*flush_request)(struct exec *x, int32_t db);

    /* Applies in a replay what engine_log() wrote. If it returns an error, the node does not start.
     * An engine whose live changes take the same path cannot differ after a restart. */
    enum rc (*apply)(struct engine_state *e, const struct engine_record *u);
    /* A checkpoint begins, after which the log before it goes: says again what `apply` has to know and no key tells. Little:
     * all shards wait. */
    void (*restate)(const struct engine_state *e, engine_put *put, void *to);
    /* For state that is too large for `restate`. `freeze` marks the moment of a checkpoint, dump or full sync, or (off) gives it
     * up. `save` says a few WAL records of that moment, each about one slot; true: call again. */
    void (*freeze)(struct engine_state *e, bool on);
    bool (*save)(struct engine_state *e, engine_put *put, void *to);
    /* The node is about to become a copy of another: forgets all that `restate` would say, and logs that it did. */
    void (*clear)(struct engine_state *e);
    /* A slice of what engine_wake() asked for; true: call again. */
    bool (*work)(struct engine_state *e, uint32_t budget_us);
    /* A slice of this shard's part of an answer (engine_ask); true: call again. */
    bool (*answer)(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
    const struct engine_indexes *indexes; /* It is NULL if the engine keeps no indexes. */
    bool answers_borrowed; /* The thread that asks may run the first slice of a sleeping shard. */
    /* For work that a node does once, not on each shard. If `plan_new` returns a plan, each round of answers follows a call of
     * `answer` with `plans` on one shard. After a round, `plan_again` says whether to discard its parts and run another. These
     * three run on the thread that asks. */
    void *(*plan_new)(struct bytes question, uint32_t shards);
    bool (*plan_again)(void *plan);
    void (*plan_free)(void *plan);
    /* NULL, or finds the first arguments of the command behind another node's question, for QUERY LIST. Returns how many. */
    uint32_t (*first_args)(struct bytes question, struct bytes *args_out, uint32_t count_max);

    /* Any thread, while the shards work: numbers kept by stat_bump() and read by stat_get() only. */
    uint64_t (*memory)(const struct engine_state *e); /* Returns its bytes, for INFO. */
    void (*info)(const struct engine_state *const *shards, uint32_t count, struct info_writer *w);

    /* Checks the structure, for tests and DEBUG. If it returns false, why_out says why. */
    bool (*check)(const struct engine_state *e, struct buf *why_out);
};
#define ENGINE_ID_MAX 63u

/* ---- The host's functions for engines, on the shard's thread. */

/* Turns notifications of changes on or off; they start off. An engine without definitions should
 * not listen. No key may be open. */
void engine_listen(struct engine_host *host, bool on);
/* `work` is called, from the next turn on. */
void engine_wake(struct engine_host *host);
/* The same from any thread, until the engine's state is closed. */
void engine_wake_remote(struct engine_host *host);
/* `apply` must not use it, since that must do the same at any time. */
int64_t engine_now_ms(const struct engine_host *host);
/* A key as it is; expired ones are there until they are deleted. Borrowed until the next change. */
const struct record *engine_find(const struct engine_host *host, const struct db_key *key);
/* The same without reading the disk: the record may be cold. */
const struct record *engine_peek(const struct engine_host *host, const struct db_key *key);
/* Is like db_scan(), for indexing keys that existed before the engine listened. Scan a few buckets
 * in each slice of `work`. */
uint64_t engine_scan(const struct engine_host *host, uint8_t db, uint64_t cursor,
                     void (*each)(void *ctx, struct record *r), void *ctx);
/* The records of a scan may be cold. This calls `each` with r, or with a resident copy that lasts for the call. */
void engine_with_value(const struct engine_host *host, struct record *r,
                       void (*each)(void *ctx, struct record *r), void *ctx);
/* For `needs_value`. */
bool engine_needs_no_value(const struct engine_state *e, const struct db_key *key);
/* Returns true if a WAL record about ENGINE_SLOT_ALL covers this slot here. */
bool engine_owns_slot(const struct engine_host *host, const struct engine_record *u, uint16_t slot);
/* Writes a WAL record of its own to the log, for `apply`. In a command of CMD_WRITE there is room for as much as its
 * arguments take (exec_reserve(): for more); elsewhere engine_reserve() comes first. The reply waits for it as for any
 * other WAL record. */
void engine_log(struct engine_host *host, const struct engine_record *u);
/* Returns false if the WAL takes nothing now, so try again later. */
MUST_CHECK bool engine_reserve(struct engine_host *host, size_t bytes);
/* Returns the state on the shard that x works on, which is that of the key opened or read last. */
struct engine_state *engine_state_of(const struct exec *x, const struct engine *engine);

/* For a command of an engine about all shards (run_conn, SPREAD_CONN, not CMD_FAST): each answers its part in slices,
 * then `join` replies, when what the parts show is as durable as appendfsync says. The question is copied. The parts
 * are of one moment on each shard only if `answer` takes one slice, and never of one moment on all. */
void engine_ask(struct call *c, const struct engine *engine, struct bytes question,
                engine_join *join, void *arg);

#endif
