/* shard/exec/exec.h: the API of a data command: find keys, change them, log the effects, reply.
 *
 * A command runs to completion on the thread that holds its keys' shard. It first checks
 * arguments and types, replying any error, and only then changes data and notifies. WAL space is
 * reserved before run() is called, from the size of the request. Only a command whose effects
 * may be larger has to call exec_reserve().
 *
 *   struct change c;
 *   if (!exec_open_as(x, key, VALUE_HASH, &c)) return;   // WRONGTYPE was replied
 *   … hash_set(&c.e.record, field, value) …              // the record may move
 *   exec_commit(x, &c, NOTIFY_HASH, "hset");             // table, counters, event
 *   exec_log_same(x, &c);                                // or exec_log(x, &c, OP_…, args, n)
 *
 * An effect is the deterministic form of a change, stored as a WAL record.
 * Replay runs the same functions with x->replay set, replies muted and x->now_ms
 * 0. */
#ifndef MOON_EXEC_EXEC_H
#define MOON_EXEC_EXEC_H

#include "shard/base/arena.h"
#include "shard/base/rng.h"
#include "shard/db/db.h"
#include "shard/exec/spec.h"
#include "shard/resp/reply.h"

enum opcode {
    OP_NONE = 0,
#define X(number, name) OP_##name = number,
#include "shard/exec/opcode.def"
#undef X
};

enum notify_class { /* Classes of keyspace events, one per letter of notify-keyspace-events. */
                    NOTIFY_GENERIC = 1 << 2,
                    NOTIFY_STRING = 1 << 3,
                    NOTIFY_LIST = 1 << 4,
                    NOTIFY_SET = 1 << 5,
                    NOTIFY_HASH = 1 << 6,
                    NOTIFY_ZSET = 1 << 7,
                    NOTIFY_EXPIRED = 1 << 8,
                    NOTIFY_EVICTED = 1 << 9,
                    NOTIFY_STREAM = 1 << 10,
                    NOTIFY_KEY_MISS = 1 << 11,
                    NOTIFY_MODULE = 1 << 13, /* Events on key types of engines. */
                    NOTIFY_NEW = 1 << 14,
                    NOTIFY_OVERWRITTEN = 1 << 15,
                    NOTIFY_TYPE_CHANGED = 1 << 16,
                    NOTIFY_ARRAY = 1 << 12,
                    /* Not an event class but an option: hash events also list the affected
                     * fields. */
                    NOTIFY_FIELDS = 1 << 17,
};

/* A borrowed list of hash fields: `count` names, `step` apart, starting at `first`. */
struct exec_fields {
    const struct bytes *first;
    uint32_t count, step;
};

/* A keyspace event. It is reported after its command has run and logged all its effects. It may be
 * sent to clients only when that command's reply could be sent: after the end of the loop
 * iteration, and once shard_released() has reached lsn. */
struct exec_event {
    struct exec_event *next;
    struct shard *shard; /* The shard that owns the key. */
    struct db_key key;   /* Like the whole event, it is valid only during the callback. */
    enum notify_class cls;
    const char *name;
    struct exec_fields fields; /* The hash fields concerned; count is 0 if they are not named. */
    uint64_t lsn;              /* The latest position of that shard's WAL, or 0 without a WAL. */
    struct record *copy; /* If it is set, this is no event, but a record to free at that time. */
};

/* A value that moves to another key. Engines are notified of both keys. */
struct exec_move {
    const struct db_key *from, *to;
};

/* Per-client options for key access. */
enum exec_access {
    ACCESS_NO_TOUCH = 1,    /* CLIENT NO-TOUCH: reads do not update LRU/LFU. */
    ACCESS_EXPIRED = 2,     /* CLIENT IMPORT-SOURCE: expired keys remain visible. */
    ACCESS_ONE_ADDRESS = 4, /* The client is in proxy mode, and sees the cluster as one server. */
    ACCESS_FIELDS = 32,     /* Set only inside exec_read_fields() and exec_open_fields(). */
    /* The command comes from Redis's AOF or replication stream, where it succeeded. */
    ACCESS_FOREIGN = 64,
    ACCESS_SCOPED = 128, /* WS AUTH: key names carry a prefix that the client does not see. */
};

/* How replaying a WAL record differs from running a request. Recovery at startup sets all these
 * flags. A serving replica (shard_apply()) has its own WAL, tasks and clock, and sets only
 * REPLAY_RECORD. */
enum exec_replay {
    /* Expiry was already decided when the record was logged: now_ms is 0, no key is expired, and no
     * deadline is in the past. A record about all slots means the slots of the WAL that it came
     * from. */
    REPLAY_RECORD = 1 << 0,
    REPLAY_UNLOGGED = 1 << 1, /* The record is already in this node's WAL, so nothing is logged. */
    /* The keys that the record creates count as never used, for LRU/LFU. */
    REPLAY_UNSTAMPED = 1 << 2,
    REPLAY_FREES = 1 << 3, /* Memory is freed at once, since no client waits and no task runs. */
    REPLAY_AT_START = REPLAY_RECORD | REPLAY_UNLOGGED | REPLAY_UNSTAMPED | REPLAY_FREES,
};
struct exec_share { /* The slots of WAL number `log` on a node with `logs` shards. */
    uint16_t log, logs;
};

struct block_run;
struct shard; /* Defined in shard.h. Commands need only this header. */
struct cross; /* Defined in cross.h. */

struct exec {
    struct shard *shard;
    struct keyspace *ks;
    const struct cmd_spec *spec;
    const struct bytes *argv; /* Valid only while the command runs. */
    uint32_t argc;
    struct reply *reply;
    struct arena *scratch; /* Reset after the command. */
    struct rng *rng;
    int64_t now_ms;    /* The wall clock as the worker last read it. It is 0 during replay. */
    struct db_key key; /* The first key, with the hash and slot that routing computed. */
    uint32_t shard_index, shards;
    uint16_t databases;
    /* proto-max-bulk-len: the longest string that a command may create. */
    uint64_t string_bytes_max;
    uint8_t replay; /* Bits of enum exec_replay; 0 for a client's request. */
    /* During replay, the record came from WAL number replay_log of replay_logs. A record about
     * all slots means that WAL's slots. */
    uint16_t replay_log, replay_logs;
    /* During replay, restricts a record about all slots to the slots that also belong to every WAL
     * in this list. */
    const struct exec_share *parts;
    uint32_t parts_count;
    bool in_script;         /* A script called the command through redis.call. */
    uint8_t access;         /* Bits of enum exec_access. */
    struct block_run *wait; /* Set if the command may block (block.h); NULL if it must not. */
    /* Set if the keys are on several shards. `shard` and `ks` then follow the key last accessed. */
    struct cross *cross;
    /* Events to report when the command ends, allocated in `scratch`. */
    struct exec_event *events, **events_tail;
    struct exec_fields fields;    /* The fields that subsequent hash events name. */
    const struct exec_move *move; /* Set while a value moves to another key; otherwise NULL. */
};

/* Returns the time against which expiry is checked: now, or 0 for a client that may see expired
 * keys. */
static inline int64_t exec_passed_ms(const struct exec *x)
{
    return unlikely(x->access & ACCESS_EXPIRED) ? 0 : x->now_ms;
}

/* Returns a key name as replies and errors show it: without the client's workspace prefix. */
struct bytes exec_shown(const struct exec *x, struct bytes key);
/* Returns the name, hash and slot of a key in the current database. The first key is already
 * hashed; others are hashed here. */
struct db_key exec_key(const struct exec *x, struct bytes name);
struct db_key exec_key_db(const struct exec *x, struct bytes name, uint8_t db);

/* ---- Reading a key
 *
 * exec_read() returns a key's record or NULL, and counts a keyspace hit or miss. An expired key
 * reads as absent and is deleted. */
struct record *exec_read(struct exec *x, struct bytes key);
/* Like exec_read(), without updating LRU/LFU. For TYPE, TTL and EXISTS. */
struct record *exec_look(struct exec *x, struct bytes key);
/* For internal lookups: updates neither LRU/LFU nor the hit and miss counts. */
struct record *exec_peek(struct exec *x, const struct db_key *key);
/* Returns VALUE_NONE if the key is absent. */
enum value_type exec_peek_type(struct exec *x, const struct db_key *key);
/* Returns false after replying WRONGTYPE. Otherwise *record_out is the record, or NULL if the
 * key is absent. */
MUST_CHECK bool exec_read_as(struct exec *x, struct bytes key, enum value_type type,
                             struct record **record_out);

/* Like exec_look() and exec_read(), for a key whose hash and slot are known. */
struct record *exec_look_at(struct exec *x, const struct db_key *key);
struct record *exec_read_at(struct exec *x, const struct db_key *key);

/* ---- Iterating over many keys
 *
 * MGET, MSET, DEL and the like iterate over their keys in order, while later keys are
 * prefetched:
 *
 *     struct exec_keys keys;
 *     exec_keys_begin(&keys, 1, 2);
 *     while (exec_keys_next(x, &keys)) … keys.key, x->argv[keys.arg + 1] … */
#define EXEC_KEYS_AHEAD 16u
struct exec_keys {
    /* The current key, valid until the next call. `arg` is its index in argv. */
    const struct db_key *key;
    uint32_t arg;
    uint32_t step, next, known, at;
    struct db_key ahead[EXEC_KEYS_AHEAD];
};
/* Prefetches keys into the CPU cache in sweeps: slots, then buckets, then records.
 * EXEC_KEYS_AHEAD keys at a time is best, and they may belong to different commands. The key
 * names are not read. */
void exec_load(const struct keyspace *ks, const struct db_key *keys, uint32_t count, bool writes);
void exec_keys_begin(struct exec_keys *k, uint32_t first, uint32_t step);
bool exec_keys_next(struct exec *x, struct exec_keys *k);

/* ---- Changing a key: open it, change its record, then commit or put it back */
struct change {
    struct db_key key;
    /* e.record is NULL if the key is absent. An expired key was deleted first. */
    struct db_entry e;
};
void exec_open(struct exec *x, struct bytes key, struct change *c);
void exec_open_at(struct exec *x, struct db_key key, struct change *c);
MUST_CHECK bool exec_open_as(struct exec *x, struct bytes key, enum value_type type,
                             struct change *c);
/* Reads or opens the hash or set in argv[1], for a command that accesses only the elements that it
 * names. Expired ones may remain. A write never sees one that it names, but a read must check
 * timed_is_expired(). */
MUST_CHECK bool exec_read_fields(struct exec *x, struct record **record_out);
MUST_CHECK bool exec_open_fields(struct exec *x, struct change *c);
/* Stores c->e.record in the keyspace and notifies watchers. Subscribers get `event`, such as
 * "hset", unless it is NULL. A collection that became empty is deleted instead, with "del" after
 * the event. If an insert finds no memory, it frees the new record, replies the error and
 * returns false; the caller must then log nothing. */
bool exec_commit(struct exec *x, struct change *c, enum notify_class cls, const char *event);
/* Makes the following allocations happen on that key's shard. Call it before building a value
 * whose key is opened only later. */
void exec_build_for(struct exec *x, struct bytes key);
/* True if both keys are on one shard, so that a record may move between them. */
bool exec_same_shard(const struct exec *x, const struct db_key *a, const struct db_key *b);
/* Replaces the key's value with `fresh`, and logs that. It takes ownership of `fresh`, which
 * must be built with the key's name after exec_build_for(). The caller has reserved
 * exec_value_log_bytes(fresh) plus twice the name. Returns false after replying an error. */
MUST_CHECK bool exec_put_value(struct exec *x, struct db_key key, struct record *fresh,
                               enum notify_class cls, const char *event);
/* Like exec_commit(), but does not trigger WATCH or wake blocked clients. It is for a stream's
 * consumer state. */
void exec_commit_aside(struct exec *x, struct change *c);
/* Like exec_commit_aside(), and not counted in rdb_changes_since_last_save either. */
void exec_commit_uncounted(struct exec *x, struct change *c);
/* Makes the clients that are blocked on the key try again. */
void exec_wake(struct exec *x, const struct change *c);
/* Replaces exec_commit() when memory ran out before anything changed. Frees a new record, which
 * may be NULL, and puts an existing one back, since the failed attempt may have moved it.
 * Replies the error; the caller logs nothing. */
void exec_abandon(struct exec *x, struct change *c);
/* Replaces exec_commit() when nothing changed. Puts an existing record back, since it may have
 * moved, and frees a new one. No notification is sent. */
void exec_put_back(struct exec *x, struct change *c);
/* Deletes the open key and frees its value, in slices if it is large. `event` is "del",
 * "expired" or the like, or NULL for none. */
void exec_delete(struct exec *x, struct change *c, enum notify_class cls, const char *event);
/* Reports a keyspace event in addition to the one that exec_commit() reports. */
void exec_notify(struct exec *x, const struct db_key *key, enum notify_class cls,
                 const char *event);
/* Sets the fields that the following NOTIFY_HASH events name. */
void exec_name_fields(struct exec *x, const struct bytes *first, uint32_t count, uint32_t step);
/* Reports "overwritten", and "type_changed" if the types differ, when a value of type `now`
 * replaces one of type `was`. It reports nothing if `was` is VALUE_NONE. */
void exec_notify_replaced(struct exec *x, const struct db_key *key, enum value_type was,
                          enum value_type now);
/* These two notify WATCH and the engines. exec_touch_removed() is for a key that vanished
 * without exec_delete(), because its record moved to another key. Call exec_touch_db() before a
 * database is emptied (`with` is -1) or gets the contents of database `with`. */
void exec_touch_removed(struct exec *x, struct change *c);
void exec_touch_db(struct exec *x, uint8_t db, int32_t with);
/* Frees a record that is in no table. A large one is freed in slices, so the shard never stalls. */
void exec_free_record(struct exec *x, struct record *r);
/* Like exec_free_record(), for a command that has just built a value of similar size. If the
 * background task is behind, the record is freed at once, so that a pipeline cannot create copies
 * faster than they are freed. */
void exec_free_copy(struct exec *x, struct record *r);
/* Like exec_free_record(), for the record that c's key had before a commit replaced it. */
void exec_free_replaced(struct exec *x, const struct change *c, struct record *r);
/* Like exec_free_replaced(), for a command that has built the whole new value. It may free at once,
 * as exec_free_copy() does. */
void exec_free_rebuilt(struct exec *x, const struct change *c, struct record *r);

/* ---- Blocking commands (block.h)
 *
 * A blocking command parses its arguments and reads its keys. If they have no data for it, it calls
 * exec_wait(). Otherwise it calls exec_take_reply() and makes the change. */

/* Blocks until one of the `count` keys from argv[first] holds a value of this type. Returns
 * false if the command must not block, as in EXEC or a script; it then replies as after a
 * timeout. */
MUST_CHECK bool exec_wait(struct exec *x, enum value_type type, uint32_t first, uint32_t count);
/* Narrows the range of keys in argv to those that this run of a blocking command should try. */
void exec_wait_keys(const struct exec *x, uint32_t *first, uint32_t *count);
/* Like exec_wait(), but the command also runs again when a key is deleted or changes its type. */
MUST_CHECK bool exec_wait_any(struct exec *x, enum value_type type, uint32_t first, uint32_t count);
/* Like exec_wait_any(), for one key whose waiters all compete for the same items. If the key has no
 * item for this waiter, its other waiters are not tried. */
MUST_CHECK bool exec_wait_in_line(struct exec *x, enum value_type type, uint32_t place);
/* Saves a copy of `data` for the later runs of a blocking command, which read it with
 * exec_kept(). Call it before exec_wait(). Returns false after replying that memory ran out. In
 * the first run exec_kept() is empty. */
MUST_CHECK bool exec_keep(struct exec *x, struct bytes data);
struct bytes exec_kept(const struct exec *x);
/* Claims the right to answer the blocked client. Call it before a blocking command's first
 * change. If it returns false, another thread has answered the client: change nothing. Any reply
 * is then discarded. */
MUST_CHECK bool exec_take_reply(struct exec *x);
/* Replies the error, and returns false. */
static inline bool exec_refuse(struct exec *x, const char *error)
{
    reply_error(x->reply, error);
    return false;
}
/* Validates argument i as a timeout in seconds. Returns false after replying an error. */
MUST_CHECK bool exec_arg_timeout(struct exec *x, uint32_t i);
/* Validates `text` as a timeout in milliseconds. Returns NULL, or the error text. */
const char *exec_refuses_wait_ms(const struct exec *x, struct bytes text);

/* ---- WAL logging. The effects of one command on one shard are replayed atomically. */
void exec_log(struct exec *x, const struct change *c, enum opcode op, const struct bytes *args,
              uint32_t argc);
/* Logs the command's own arguments, from argv[1] on, under spec->opcode. */
void exec_log_same(struct exec *x, const struct change *c);
/* True if a command about all slots, such as FLUSHDB, applies to `slot` on this shard. It applies
 * to the shard's own slots; during replay, only to those that also belonged to the WAL that the
 * record came from. */
bool exec_owns_slot(const struct exec *x, uint16_t slot);
/* Logs WAL records that rebuild the whole value of c->e.record, for RENAME, COPY and the like.
 * They are ordinary effects in chunks, with the expiry last. The key must be absent or already
 * logged as deleted. The caller has reserved exec_value_log_bytes(record) and opened an atomic
 * group. */
void exec_log_value(struct exec *x, const struct change *c);
size_t exec_value_log_bytes(const struct record *r);
/* Like exec_value_log_bytes(), if the value is logged under another key. */
size_t exec_value_log_bytes_as(const struct record *r, struct bytes key);
/* WAL records between these two calls form an atomic group: replay applies all or none. A
 * command that logs more than one record must open one. Groups do not nest, but inside a
 * transaction (shard_tx_begin()) the records join the transaction's group. */
void exec_log_group_begin(struct exec *x);
void exec_log_group_end(struct exec *x);
/* Logs a WAL record that is not bound to one slot, for FLUSHDB or SWAPDB. */
void exec_log_all(struct exec *x, uint8_t db, enum opcode op, const struct bytes *args,
                  uint32_t argc);
/* Reserves more WAL space than the request's size implies. Returns false after replying an
 * error, and the command must then change nothing. */
MUST_CHECK bool exec_reserve(struct exec *x, size_t bytes);
/* A command that deletes many keys reserves this much for each, besides its name. */
#define DEL_RECORD_BYTES 48u
/* It has each name in memory this often: in its own list, and in the WAL's buffers. */
#define DEL_NAME_COPIES 3u
/* Reserves WAL space for a side effect of a read, on the shard of the key last accessed. If it
 * returns false, skip the side effect; nothing was replied. */
MUST_CHECK bool exec_try_reserve(struct exec *x, size_t bytes);
#define ERR_OLD_MEMBERS                                                                            \
    "ERR The cluster may still have members of release 0.3, which lack this feature. Run "         \
    "`moonctl cluster upgrade finish` first"
/* Asks for records that release 0.3 cannot replay. Returns false after an error reply if the
 * cluster may still have such a member. */
MUST_CHECK bool exec_may_log_new(struct exec *x);
/* Replies an error in place of what the command has replied so far. */
void exec_replace_reply(struct exec *x, const char *error);
/* Replies an OOM error after an allocation failed. It replaces any partial reply. */
void exec_reply_nomem(struct exec *x);

/* ---- Argument parsing. On bad input, each exec_arg_* function replies an error and returns
 * false. */
/* Parses argument i as an integer. The error is ERR_NOT_INT. */
MUST_CHECK bool exec_arg_i64(struct exec *x, uint32_t i, int64_t *out);
MUST_CHECK bool exec_arg_range(struct exec *x, uint32_t i, int64_t min, int64_t max,
                               const char *error, int64_t *out);
/* Parses argument i as a double. The error is ERR_NOT_FLOAT. */
MUST_CHECK bool exec_arg_double(struct exec *x, uint32_t i, double *out);
/* Replies "ERR wrong number of arguments for 'get' command", with this command's name. */
void exec_reply_arity(struct exec *x);
/* Replies "ERR invalid expire time in 'set' command", with this command's name. */
void exec_reply_bad_time(struct exec *x);
/* Parses an expiry argument into an absolute time, with Redis's errors and overflow rules.
 * unit_ms is 1000 or 1. With `absolute`, the argument counts from the Unix epoch instead of from
 * now. */
MUST_CHECK bool exec_arg_expire(struct exec *x, uint32_t i, int64_t unit_ms, bool absolute,
                                int64_t *when_ms_out);

#endif
