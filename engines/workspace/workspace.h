/* engines/workspace/workspace.h: the catalog of workspaces. Only the thread that is working on the
 * shard may use it. */
#ifndef MOON_WORKSPACE_WORKSPACE_H
#define MOON_WORKSPACE_WORKSPACE_H

#include <stdatomic.h>

#include "shard/base/scope.h"
#include "shard/base/sha.h"
#include "shard/engine.h"

/* A key's place in its slot's table. The real size depends on the table's past, which differs between
 * copies, so every key counts the usual one. */
#define KEY_PLACE_BYTES 16

#define WORKSPACE_NAME_MAX 64u
#define WORKSPACE_TOKEN_MAX 1024u
#define WORKSPACE_NOT_FOUND "ERR workspace not found: WS LIST shows those that exist"
#define WORKSPACE_BAD_ID                                                                           \
    "ERR invalid workspace ID format: give the ID as WS CREATE or WS LIST shows it"

enum workspace_quota { QUOTA_KEYS, QUOTA_BYTES, QUOTA_OPS, QUOTAS };

struct workspace_definition {
    struct scope scope; /* The workspace's key prefix. Empty if no ID was given. */
    bool spread, has_token;
    uint8_t name_len;
    char name[WORKSPACE_NAME_MAX];
    char token_hash[SHA256_TEXT];
    int64_t quota[QUOTAS]; /* 0 means no quota. */
};

/* Counts round trips in windows of time (node/access/workspace/share.c). */
struct trip_meter {
    _Atomic uint64_t window;
    _Atomic uint32_t now, before;
};

struct workspace_totals { /* All shards of the node share these totals. */
    struct scope scope;
    uint64_t tenant; /* The workspace as budget.h names it. */
    uint32_t references;
    _Atomic int64_t keys, bytes, refusals;
    _Atomic int64_t history_bytes, index_bytes; /* Both are included in `bytes`. */
    _Atomic int64_t arriving_bytes;             /* What running large writes will add. */
    /* How many full-text and vector indexes of its graphs hold memory, and how many slow logs. */
    _Atomic int32_t graph_indexes, graph_slowlogs;
    /* The ops rate limit: past operations have used up the quota until this time. */
    _Atomic uint64_t ops_until_ns;
    _Atomic int64_t connections;
    _Atomic int64_t quota; /* BYTES, or 0 unless it is active. */
    /* Its parts of workspace__unused_quotas() and of the sums in memory_budget. */
    _Atomic int64_t unused, excess, keys_excess;
    _Atomic int64_t surplus; /* See shard/exec/evict.h. */
    atomic_bool is_replayed; /* It last grew by a replay, on a node that offloads. */
    atomic_bool
        overflows; /* A replay took it above its quota, and no client has made it grow since. */
    /* Since its last write, a new quota, a definition or a suspended index may have left it above its
     * quota. No keys are evicted for a large excess of that kind. */
    atomic_bool is_squeezed;
    _Atomic int64_t credit_base; /* See workspace_has_credit(). It is 0 while it is unknown. */
    _Atomic uint64_t dead_letters_turn; /* See engines/queue/dead_letters.c. */
    /* The workspace's slow commands have used up its share of worker time until this time. */
    _Atomic uint64_t paid_until_ns;
    /* The workspace's multi-shard holds have used up their free allowance until this time. */
    _Atomic uint64_t free_until_ns;
    struct trip_meter trips;
    /* The state of a sliced flush: how many flushes have begun, whether one is running, and whether
     * a shard needs another slice. */
    _Atomic uint32_t flushes;
    _Atomic bool flushing, flush_has_more;
    /* When the last flush ended, and since when the oldest request behind it had waited. */
    _Atomic uint64_t flushed_ms, oldest_behind_ms;
    /* The workers that may still run requests that were admitted before the flush began. */
    _Atomic uint64_t unsettled;
};

struct workspace_usage {
    int64_t keys, bytes;
};

enum workspace_state {
    WORKSPACE_UNDEFINED, /* Keys with this prefix exist, but no definition. */
    WORKSPACE_ACTIVE,
    WORKSPACE_DROPPED,
};

struct workspace { /* A workspace on one shard. */
    struct workspace_definition def;
    enum workspace_state state;
    struct workspace_totals *totals;
    struct database_usage *usage; /* An array indexed by database. */
    uint32_t databases;
    uint32_t empty_s; /* How many seconds the workspace has been inactive and without keys. */
    uint64_t purge_cursor;
    uint64_t pass; /* The event-loop iteration in which the workspace last ran commands. */
    uint32_t iteration_commands, unmetered_trips;
    /* When the workspace's latest turn began, and when its round trips were last summed. */
    uint64_t turn_ticks, metered_ns;
    struct flush_position {
        /* The value of totals->flushes, and the database that is being flushed. */
        uint32_t flush, db;
        uint64_t cursor;
    } flushed_to;
};

extern const struct engine workspace_engine;
struct shard;

/* ---- catalog.c. Pointers are valid until the end of the event-loop iteration. */
/* Returns NULL for an unknown workspace. */
struct workspace *workspace_find(const struct shard *s, struct bytes scope);
struct workspace *workspace_active(const struct shard *s, struct bytes scope);
/* Returns the i-th workspace, oldest first, or NULL past the last one. */
struct workspace *workspace_at(const struct shard *s, uint32_t i);
/* Logs and applies a definition, ACTIVE or DROPPED, in a command that runs on every shard. */
void workspace_put(struct exec *x, const struct workspace_definition *def,
                   enum workspace_state state);
/* Forgets workspaces that were dropped long ago; call it once a second. Returns true if inactive
 * ones remain. */
bool workspaces_sweep(const struct shard *s);
/* Returns the totals of a workspace, or NULL if it is unknown. They stay valid until they are
 * released. Any thread may call the functions that take no shard but only totals. */
struct workspace_totals *workspace_retain_totals(uint64_t tenant);
void workspace_release_totals(struct workspace_totals *t);
/* Adds up the BYTES quotas of the workspaces that have keys on this node. Any thread may call it. */
int64_t workspace_quotas_in_use(void);

/* ---- definition.c. Parsers return NULL or the error. */
const char *workspace_parse(const struct bytes *argv, uint32_t argc,
                            struct workspace_definition *out);
/* Parses the name/value pairs of WS QUOTA. */
const char *workspace_parse_quotas(const struct bytes *argv, uint32_t argc,
                                   struct workspace_definition *def);
/* Writes a definition as a WAL record of that kind, with the arguments of WS CREATE. */
void workspace_write(const struct workspace_definition *def, uint32_t kind, engine_put *put,
                     void *to);
bool workspace_token_fits(const struct workspace_definition *def, struct bytes token);

/* ---- usage.c */
/* Adds a change in the size of a key's history to its workspace's usage, if the key is in one. */
void workspace_count_history(const struct shard *s, struct bytes key, int64_t bytes);
/* Adds a change in the size of a search index to its workspace's usage, if the index is in one. */
void workspace_count_index(const struct shard *s, struct bytes name, int64_t bytes);
void workspace_totals_count_index(struct workspace_totals *t, int64_t bytes);
int64_t workspace_keys_in(const struct workspace *ws,
                          uint32_t db); /* Counts the keys on this shard. ws may be NULL. */

/* ---- quota.c */
struct reply;
/* Returns the quota that this growth would exceed, or QUOTAS if none. */
enum workspace_quota workspace_exceeded(const struct workspace *ws, struct workspace_usage growth);
/* workspace_admits() and workspace_has_room() return false after replying with the quota error. The
 * latter is for a commit that adds these keys and bytes. */
bool workspace_admits(const struct workspace *ws, struct workspace_usage growth,
                      struct reply *reply);
bool workspace_has_room(struct shard *s, struct bytes scope, int64_t keys, int64_t bytes,
                        struct reply *reply);
/* The same for a small write that was admitted a while ago, perhaps with many others. A cache evicts only
 * when it admits, so this leaves it a sixteenth of its quotas. */
bool workspace_takes_late(struct shard *s, struct bytes scope, int64_t keys, struct reply *reply);

/* Says that the key has been moved here. Its value may have been on disk, and may return there. */
void workspace_note_arrival(const struct shard *s, struct bytes key);
/* Returns true if a workspace may keep `bytes` more of what can exceed its quota: indexes and history.
 * `scope` may be empty. */
bool workspace_may_exceed(const struct shard *s, struct bytes scope, int64_t bytes);
bool workspace_totals_may_exceed(const struct workspace_totals *t, int64_t bytes);
/* Like workspace_may_exceed() for keys: dead letters, pending entries and the result of one write. */
bool workspace_keys_may_exceed(const struct shard *s, struct bytes scope, int64_t bytes);
/* True if loaded values, among others, have taken the workspace further than keys may. */
bool workspace_is_overloaded(const struct shard *s, struct bytes scope);
/* Returns false if a write that is not refused at a full quota must wait all the same: its `bytes` could
 * make a loaded value too large to return to disk, and the workspace is overloaded. */
bool workspace_may_grow_value(const struct shard *s, const struct record *r, size_t bytes);
/* For a value on disk: the room that its workspace needs for workspace_may_grow_value() to hold once it is loaded, or 0. */
size_t workspace_room_to_load(const struct shard *s, const struct record *r, size_t bytes);
/* True for the writes that a full workspace needs to get smaller. No quota refuses them. */
bool workspace_runs_when_full(const struct cmd_spec *spec);
/* A workspace that may not grow can still run writes that seldom make it grow, such as an overwrite or a
 * lease. They are measured: they have credit until they have added a small part of the quota with these `bytes`, and
 * deletions pay that back. A write that was allowed to grow renews the credit. */
bool workspace_has_credit(struct workspace_totals *t, int64_t bytes);
void workspace_renew_credit(struct workspace_totals *t);
/* Returns true if a bound connection may lease messages for the first time, and otherwise replies the
 * error. The node supplies it. */
extern bool (*workspace_takes_leases)(const struct shard *s, struct bytes scope,
                                      struct reply *reply);
/* Returns the bytes of its values that lie above the quota until they are offloaded. */
int64_t workspace_leaving_bytes(const struct shard *s, struct bytes scope);

/* ---- keys.c. The last argument of each command begins with the workspace's prefix. */
cmd_run workspace_run_keys, workspace_run_dbsize, workspace_run_randomkey, workspace_run_flush,
    workspace_run_flush_slice;
/* Set in a cluster. Marks the slots that other nodes count for this DBSIZE, in SLOT_COUNT bytes of
 * MEM_REPLY that the caller frees. Returns NULL if the request is about this node alone. */
extern bool *(*workspace_foreign_slots)(const struct exec *x);
/* Returns true if the process has room to delete keys with names of this total size in one step. */
bool workspace_may_flush_at_once(const struct shard *s, size_t names_bytes);
/* Returns false if the workspace is dropped, and there is no room to delete its rest in one step. It is for a
 * command that runs on all shards in their order, of which the first decides. */
bool workspace_may_purge_at_once(const struct exec *x, struct bytes scope);
/* Deletes a dropped workspace's keys from up to `buckets` hash buckets, except those whose
 * history does not fit. Returns true to be called again. */
bool workspace_purge(struct exec *x, struct workspace *ws, uint32_t buckets);

#endif
