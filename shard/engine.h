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
struct engine_host;  /* its shard, as one engine sees it: exec/engine.c */
struct engine_state; /* what an engine keeps for a shard: its own */

enum engine_why {
    ENGINE_WRITTEN, /* the value or its expiry is another one, or the key is new */
    ENGINE_DELETED,
    ENGINE_EXPIRED,
    ENGINE_EVICTED,
    ENGINE_RENAMED, /* told of both keys, the old one and the new one, in any order; they may lie on two shards */
    ENGINE_MOVED, /* to another database: likewise */
};

/* All of it is borrowed for the call. */
struct engine_change {
    const struct db_key *key;
    const struct record *record; /* as it is now; NULL: the key is gone */
    const struct record *was;   /* what is deleted, still whole; else NULL: `before` has shown it */
    const struct db_key *other; /* RENAMED, MOVED: the other key; else NULL */
    enum engine_why why;
    enum value_type type_before; /* VALUE_NONE: there was no such key */
    int64_t expire_before_ms;    /* -1: none */
    size_t bytes_before, bytes;  /* value_stored_bytes(); 0: no key */
    int64_t now_ms;              /* 0 in replay */
};

struct engine_write {
    const struct db_key *key; /* NULL: it has several, or is a transaction */
    size_t bytes;             /* of the requests, and some more */
};

struct request;

/* An effect on what an engine holds itself. Kinds are numbered by the engine and never reused. */
struct engine_record {
    uint32_t kind;
    uint16_t slot; /* ENGINE_SLOT_ALL: about all slots of the shard that logged it */
    uint8_t db;
    const struct bytes *args; /* borrowed */
    uint32_t argc;
    uint16_t log,
        logs; /* set for `apply` in replay: that shard, and how many there were. ENGINE_SLOT_ALL then means
                         * engine_owns_slot() */
};
#define ENGINE_SLOT_ALL UINT16_MAX
typedef void engine_put(void *to, const struct engine_record *u);

/* One question to all shards, being answered by one of them. */
struct engine_answer {
    struct bytes question;
    const bool *hidden_slots; /* NULL, or by slot: another node answers for these keys */
    struct buf *out;          /* this shard's part */
    bool cancelled;           /* the client has gone: long work should end now, with an error */
    void *
        job; /* the engine's own, NULL at first: what it keeps from slice to slice, and frees in the last */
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
    const char *name; /* as in INFO: its section, and the start of its fields' names */
    uint8_t id; /* in every WAL record: 1 … ENGINE_ID_MAX, never reused. 0 is the keyspace */
    const struct cmd_table *cmds;    /* NULL: none */
    const struct engine_type *types; /* of keys: types/engine_value.h */
    uint8_t types_count;

    /* Called once on the main thread, before any shard exists. */
    void (*init)(void);
    /* On the shard's thread. The state lives from before the first replayed WAL record to after the last command. Both
     * NULL: it has no state. */
    struct engine_state *(*open)(
        struct engine_host *host); /* small and fixed: cannot fail, as mem_alloc() */
    void (*close)(struct engine_state *e);

    /* These are called while the engine listens: engine_listen(). */

    /* May this write begin? Asked before anything is changed, of commands that may need memory. False: -OOM. */
    bool (*admit)(struct engine_state *e, const struct engine_write *w);
    /* The error for a write that must not run, or NULL. Of a command for all shards each must say the same. */
    const char *(*refusal)(struct engine_state *e, const struct request *rq);
    /* True: the key is not evicted. */
    bool (*keeps)(const struct engine_state *e, const struct db_key *key);
    /* A key is opened to be changed, and nothing has moved yet: its old value (NULL: none) can be read for the last
     * time. It may stay as it is after all. */
    void (*before)(struct engine_state *e, const struct db_key *key, const struct record *was);
    /* Do `before` and `on_change` look at this key's value? If not, the records that they get may be cold (types/cold.h), and
     * deleting or overwriting it reads no disk. The key may be another shard's. NULL: they do. */
    bool (*needs_value)(const struct engine_state *e, const struct db_key *key);
    /* A value went to disk or came back, which changed its value_stored_bytes() by so much. */
    void (*resized)(struct engine_state *e, const struct db_key *key, int64_t bytes);
    /* Inside the commit of one key: bounded, cannot fail, logs nothing and changes no key. Long work: `work`. */
    void (*on_change)(struct engine_state *e, const struct engine_change *c);
    /* Before it is done: database `db` is emptied (with: -1), or databases db and `with` change places, which is told
     * once. `slots`: bits of those concerned; NULL: all of this shard. */
    void (*flushed)(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots);

    /* FLUSHDB, or with db -1 FLUSHALL, is about to run as a request, not in replay. The engine may drop what it holds there, and
     * logs that. It is called whether or not the engine listens. False: it has replied an error. */
    bool (*flush_request)(struct exec *x, int32_t db);

    /* What engine_log() wrote, in replay. rc: it cannot be read; the node does not start then. An engine whose live
     * changes take the same way cannot differ after a restart. */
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
    const struct engine_indexes *indexes; /* NULL: it keeps none */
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
    uint64_t (*memory)(const struct engine_state *e); /* bytes, for INFO */
    void (*info)(const struct engine_state *const *shards, uint32_t count, struct info_writer *w);

    /* Walks the structure; tests call it, DEBUG may. False: why. */
    bool (*check)(const struct engine_state *e, struct buf *why_out);
};
#define ENGINE_ID_MAX 63u

/* ---- what the host offers, on the shard's thread */

/* Whether it is told of changes, from now on; not at first. An engine without definitions should not listen. Not while
 * a key is open. */
void engine_listen(struct engine_host *host, bool on);
/* `work` is called, from the next turn on. */
void engine_wake(struct engine_host *host);
/* The same from any thread, until the engine's state is closed. */
void engine_rouse(struct engine_host *host);
int64_t engine_now_ms(
    const struct engine_host *host); /* not for `apply`: it must do the same at any time */
/* A key as it is; expired ones are there until they are deleted. Borrowed until the next change. */
const struct record *engine_find(const struct engine_host *host, const struct db_key *key);
/* The same without reading the disk: the record may be cold. */
const struct record *engine_peek(const struct engine_host *host, const struct db_key *key);
/* db_scan(), for building up what it keeps of keys that were there before it listened: a few buckets per slice of `work`. */
uint64_t engine_scan(const struct engine_host *host, uint8_t db, uint64_t cursor,
                     void (*each)(void *ctx, struct record *r), void *ctx);
/* The records of a scan may be cold. This calls `each` with r, or with a resident copy that lasts for the call. */
void engine_with_value(const struct engine_host *host, struct record *r,
                       void (*each)(void *ctx, struct record *r), void *ctx);
/* For `needs_value`. */
bool engine_needs_no_value(const struct engine_state *e, const struct db_key *key);
/* Is the slot one that a WAL record about ENGINE_SLOT_ALL means here? */
bool engine_owns_slot(const struct engine_host *host, const struct engine_record *u, uint16_t slot);
/* Writes a WAL record of its own to the log, for `apply`. In a command of CMD_WRITE there is room for as much as its
 * arguments take (exec_reserve(): for more); elsewhere engine_reserve() comes first. The reply waits for it as for any
 * other WAL record. */
void engine_log(struct engine_host *host, const struct engine_record *u);
/* False: the log takes nothing now; try again later. */
MUST_CHECK bool engine_reserve(struct engine_host *host, size_t bytes);
/* Of the shard that x works on: that of the key opened or read last. */
struct engine_state *engine_state_of(const struct exec *x, const struct engine *engine);

/* For a command of an engine about all shards (run_conn, SPREAD_CONN, not CMD_FAST): each answers its part in slices,
 * then `join` replies, when what the parts show is as durable as appendfsync says. The question is copied. The parts
 * are of one moment on each shard only if `answer` takes one slice, and never of one moment on all. */
void engine_ask(struct call *c, const struct engine *engine, struct bytes question,
                engine_join *join, void *arg);

#endif
