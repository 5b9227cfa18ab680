/* shard/engine.h: the plug-in interface for engines: search, graph, queue, and any other module
 * that follows changes of keys (change capture, snapshots). An engine has one static const table of
 * hooks, and one state per shard, which only the thread working on that shard uses. An engine has
 * no direct access to connections, the node, files or clocks; it calls its host for what it needs.
 *
 *     struct engine_state { struct engine_host *host; … };
 *     static struct engine_state *open(struct engine_host *host) { …; engine_listen(host, true); … }
 *     const struct engine my_engine = {.name = "mine", .id = ENGINE_ID(my), .open = open,
 *                                      .close = close, .on_change = …};
 *
 * Each engine also needs a line in engines/engines.def. A hook left NULL costs nothing, and a node
 * in which no engine listens pays one predictable branch per change.
 *
 * A change of a key happens in this order: `admit`, `before`, the change itself, `on_change`, the
 * WAL record, keyspace events (exec.h), the reply. Replay follows the same path, but has no current
 * time, and reports a change in the form in which it was logged: an expired key as deleted, a
 * renamed key as deleted and written. */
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
    /* A rename is reported for both the old and the new key, in any order. The keys may be on
     * different shards. */
    ENGINE_RENAMED,
    ENGINE_MOVED, /* The key moved to another database. Reported for both keys, like a rename. */
};

/* One change of a key, as passed to `on_change`. Its pointers are valid only during that call. */
struct engine_change {
    const struct db_key *key;
    const struct record *record; /* The record as it is now, or NULL if the key is gone. */
    /* The record that was just deleted, still intact. NULL for other changes, where the `before`
     * hook has seen the old value. */
    const struct record *was;
    const struct db_key *other; /* The other key for RENAMED and MOVED, or else NULL. */
    enum engine_why why;
    enum value_type type_before; /* VALUE_NONE if the key did not exist. */
    int64_t expire_before_ms;    /* -1 if the key had no expiry time. */
    /* value_stored_bytes() before and after the change, or 0 if the key was absent. */
    size_t bytes_before, bytes;
    int64_t now_ms;   /* 0 during WAL replay. */
    bool is_replayed; /* It comes from the WAL, a snapshot or another node. */
};

struct engine_write {
    const struct db_key *key; /* NULL if the write has several keys or is a transaction. */
    size_t bytes;             /* A slight overestimate of the requests' size. */
};

struct request;

/* A WAL record that changes an engine's own state rather than a key. Each engine numbers its record
 * kinds and never reuses a number. */
struct engine_record {
    uint32_t kind;
    uint16_t slot; /* ENGINE_SLOT_ALL means all slots of the shard that logged it. */
    uint8_t db;
    const struct bytes *args; /* Owned by the caller. */
    uint32_t argc;
    /* During replay: the index of the shard that logged the record, and the number of shards at
     * that time. engine_owns_slot() tells from them which slots ENGINE_SLOT_ALL covers. */
    uint16_t log, logs;
};
#define ENGINE_SLOT_ALL UINT16_MAX
typedef void engine_put(void *to, const struct engine_record *u);

/* One shard's work on a query that was sent to all shards (engine_ask()). */
struct engine_answer {
    struct bytes question;
    /* NULL, or one flag per slot: true if the query must skip the slot's keys, because another node
     * answers for them. */
    const bool *hidden_slots;
    struct buf *out; /* This shard's part of the answer. */
    bool cancelled;  /* The client has gone, so long work should end now, with an error. */
    /* The engine's state between slices. It starts as NULL, and the engine frees it in the last
     * slice. */
    void *job;
    void *plan; /* What `plan_new` made for this question, or NULL. All shards get the same. */
    /* This call is the planning step before a round of answers, and `out` is not used. */
    bool plans;
    /* This slice runs on a different thread than the later slices, so it must not start a fiber. */
    bool is_borrowed;
};
#define ERR_CANCELLED "Query was cancelled: by QUERY KILL, or because the client has gone"
/* Called when all shards have answered, with their partial results in shard order. It writes the
 * reply, or starts another round with engine_ask(), whose join then replies. If the client has
 * disconnected, c->conn is NULL, the reply is muted, and no further round should be started. */
typedef void engine_join(struct call *c, void *arg, const struct bytes *parts, uint32_t count);

struct ask_reach;
struct shard;
/* Hooks of an engine that indexes keys. The node uses them to ensure that a query sees each
 * transaction completely or not at all. At most one engine has these hooks. A `query` is a request
 * of that engine that runs on all shards. */
struct engine_indexes {
    bool (*is_query)(const struct cmd_spec *spec);
    /* Returns how many documents have changed on the shard since the last call. */
    uint64_t (*take_changed)(struct shard *s);
    bool (*reads_key)(struct shard *s, const struct request *query, struct bytes key);
    bool (*reads_engine_keys)(const struct request *query);
    /* Says who can answer a question of engine_ask(), by that shard's definition of its index. */
    struct ask_reach (*reach)(struct shard *s, struct bytes question);
    /* True if the query would first have to wait until its index is built on that shard. */
    bool (*is_building)(struct shard *s, const struct request *query);
    /* `deletes_keys` and `has_many` identify a request that deletes so many keys that it should run
     * in slices. `slice` then runs in its place on all shards, repeatedly, until a run does not
     * increase `unfinished_slices`. Any thread may call `has_many`. */
    bool (*deletes_keys)(const struct request *rq);
    bool (*has_many)(const struct shard *s);
    void (*slice)(struct exec *x);
    uint64_t (*unfinished_slices)(void);
};

struct engine {
    const char *name; /* The name of its section in INFO, and the prefix of its fields. */
    /* The engine's id in its WAL records, from 1 to ENGINE_ID_MAX. Ids are never reused; 0 means
     * the keyspace. */
    uint8_t id;
    const struct cmd_table *cmds;    /* NULL if the engine has no commands. */
    const struct engine_type *types; /* Its key types (types/engine_value.h). */
    uint8_t types_count;

    /* Called once on the main thread, before any shard exists. */
    void (*init)(void);
    /* `open` and `close` run on the shard's thread. The state exists from before the first replayed
     * WAL record until after the last command. If both are NULL, the engine has no state. */
    struct engine_state *(*open)(
        struct engine_host *host); /* The state is small and fixed, so this cannot fail. */
    void (*close)(struct engine_state *e);

    /* The following hooks are called only while the engine listens (engine_listen()). */

    /* Returns false to refuse a write with -OOM. It is called before anything is changed, for
     * commands that may need memory. */
    bool (*admit)(struct engine_state *e, const struct engine_write *w);
    /* Returns the error for a write that must not run, or NULL. For a command that runs on all
     * shards, every shard must return the same result. */
    const char *(*refusal)(struct engine_state *e, const struct request *rq);
    /* Returns true if the key must not be evicted. */
    bool (*keeps)(const struct engine_state *e, const struct db_key *key);
    /* Called when a key is opened for a change, before anything is modified. This is the last
     * chance to read the old value (NULL for a new key). The command may still leave the key
     * unchanged. */
    void (*before)(struct engine_state *e, const struct db_key *key, const struct record *was);
    /* Returns true if `before` and `on_change` read this key's value. Otherwise the records that
     * they get may be cold (types/cold.h), and deleting or overwriting the key reads no disk. The
     * key may be another shard's. If this is NULL, they read all values. */
    bool (*needs_value)(const struct engine_state *e, const struct db_key *key);
    /* Called when a value was offloaded to disk or loaded back. `bytes` is the change of its
     * value_stored_bytes(). */
    void (*resized)(struct engine_state *e, const struct db_key *key, int64_t bytes);
    /* Called while a change of one key is committed. It must take bounded time, cannot fail, and
     * must not log or change any key. Defer long work to `work`. */
    void (*on_change)(struct engine_state *e, const struct engine_change *c);
    /* Called once before database `db` is emptied (`with` is -1) or swapped with the database
     * `with`. `slots` has a bit for each affected slot, or is NULL for all slots of this shard. */
    void (*flushed)(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots);

    /* Called before a client's FLUSHDB, or FLUSHALL (db is -1), but not during replay. The engine
     * may drop its own state for that database, and must log doing so. It is called whether or not
     * the engine listens, and returns false after an error reply. */
    bool (*flush_request)(struct exec *x, int32_t db);

    /* Replays a record that engine_log() wrote. If it returns an error, the node does not start.
     * Making live changes through the same code guarantees the same state after a restart. */
    enum rc (*apply)(struct engine_state *e, const struct engine_record *u);
    /* Emits records from which `apply` can rebuild the engine's state outside the keyspace. A
     * checkpoint needs them because the older WAL is then deleted. Keep the output small: all
     * shards are paused meanwhile. */
    void (*restate)(const struct engine_state *e, engine_put *put, void *to);
    /* For state that is too large for `restate`. `freeze` takes a snapshot for a checkpoint, dump
     * or full sync, or releases it if `on` is false. `save` emits the next few WAL records of that
     * snapshot, each about one slot, and returns true if more remain. */
    void (*freeze)(struct engine_state *e, bool on);
    bool (*save)(struct engine_state *e, engine_put *put, void *to);
    /* Called before the node becomes a copy of another node. Drops all state that `restate` would
     * emit, and logs doing so. */
    void (*clear)(struct engine_state *e);
    /* Runs one slice of the background work requested by engine_wake(). Returns true if more
     * remains. */
    bool (*work)(struct engine_state *e, uint32_t budget_us);
    /* Moves a few blocks of the engine's state (shard/base/compact.h). Returns false at the end of a
     * lap over all of it; the next call begins another. */
    bool (*compact)(struct engine_state *e);
    /* Runs one slice of this shard's share of a query (engine_ask()). Returns true if more
     * remains. */
    bool (*answer)(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
    const struct engine_indexes *indexes; /* NULL if the engine keeps no indexes. */
    /* The querying thread may itself run the first slice for a sleeping shard, instead of waking
     * it. */
    bool answers_borrowed;
    /* Hooks for query work that is done once per node, not on each shard. If `plan_new` returns a
     * plan, one shard's `answer` is called with `plans` set before each round of answers. After a
     * round, `plan_again` returns true to discard its partial results and run another. These three
     * hooks run on the querying thread. */
    void *(*plan_new)(struct bytes question, uint32_t shards);
    bool (*plan_again)(void *plan);
    void (*plan_free)(void *plan);
    /* Optional. For a query that another node sent, extracts the first arguments of the client's
     * command, for QUERY LIST. Returns their count. */
    uint32_t (*first_args)(struct bytes question, struct bytes *args_out, uint32_t count_max);

    /* Any thread may call `memory` and `info` while the shards run, so they may only read counters,
     * with stat_get(). The shard updates those with stat_bump(). */
    /* Returns the engine's memory use in bytes, for INFO. */
    uint64_t (*memory)(const struct engine_state *e);
    void (*info)(const struct engine_state *const *shards, uint32_t count, struct info_writer *w);

    /* Checks the structure, for tests and DEBUG. If it returns false, why_out says why. */
    bool (*check)(const struct engine_state *e, struct buf *why_out);
};
#define ENGINE_ID_MAX 63u

/* ---- The host's functions for engines, on the shard's thread. */

/* Turns notifications of changes on or off; they start off. An engine without definitions should
 * not listen. No key may be open. */
void engine_listen(struct engine_host *host, bool on);
/* Schedules the engine's `work` hook, starting with the next event-loop iteration. */
void engine_wake(struct engine_host *host);
/* Like engine_wake(), but any thread may call it, until the engine's state is closed. */
void engine_wake_remote(struct engine_host *host);
/* Returns the current time. `apply` must not use it, because replay must not depend on when it
 * runs. */
int64_t engine_now_ms(const struct engine_host *host);
/* Returns a key's record, even if it has expired but is not yet deleted. The pointer is valid until
 * the next change. */
const struct record *engine_find(const struct engine_host *host, const struct db_key *key);
/* Like engine_find(), but never reads the disk, so the record may be cold (its value offloaded). */
const struct record *engine_peek(const struct engine_host *host, const struct db_key *key);
/* Like db_scan(), for indexing keys that existed before the engine listened. Scan a few buckets in
 * each slice of `work`. */
uint64_t engine_scan(const struct engine_host *host, uint8_t db, uint64_t cursor,
                     void (*each)(void *ctx, struct record *r), void *ctx);
/* A scanned record may be cold (its value offloaded). This calls `each` with r if it is in memory,
 * or else with a loaded copy that is valid during the call. */
void engine_with_value(const struct engine_host *host, struct record *r,
                       void (*each)(void *ctx, struct record *r), void *ctx);
/* A ready-made `needs_value` hook for engines that never read values. */
bool engine_needs_no_value(const struct engine_state *e, const struct db_key *key);
/* Returns true if the WAL record `u`, whose slot is ENGINE_SLOT_ALL, applies to `slot` on this
 * shard. */
bool engine_owns_slot(const struct engine_host *host, const struct engine_record *u, uint16_t slot);
/* Appends an engine record to the WAL, for `apply` to replay. A CMD_WRITE command has WAL space
 * reserved for the size of its arguments, and can get more with exec_reserve(). Any other caller
 * must call engine_reserve() first. The reply waits for this record as for any other. */
void engine_log(struct engine_host *host, const struct engine_record *u);
/* Reserves WAL space. Returns false if the WAL currently refuses writes; try again later. */
MUST_CHECK bool engine_reserve(struct engine_host *host, size_t bytes);
/* Returns the engine's state on x's current shard: the shard of the key that was last opened or
 * read. */
struct engine_state *engine_state_of(const struct exec *x, const struct engine *engine);

/* Sends a query to all shards, for an engine command with run_conn and SPREAD_CONN and without
 * CMD_FAST. `question` is copied. Each shard computes its partial result in slices. `join` then
 * replies, once the data read is as durable as appendfsync requires. A partial result is a
 * consistent snapshot of its shard only if `answer` takes one slice, and the shards are never read
 * at one common moment. */
void engine_ask(struct call *c, const struct engine *engine, struct bytes question,
                engine_join *join, void *arg);

#endif
