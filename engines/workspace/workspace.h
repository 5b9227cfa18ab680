/* engines/workspace/workspace.h: the catalog of workspaces. All of it is for the thread that works on the shard. */
#ifndef MOON_WORKSPACE_WORKSPACE_H
#define MOON_WORKSPACE_WORKSPACE_H

#include <stdatomic.h>

#include "shard/base/scope.h"
#include "shard/base/sha.h"
#include "shard/engine.h"

#define WORKSPACE_NAME_MAX 64u
#define WORKSPACE_TOKEN_MAX 1024u
#define WORKSPACE_NOT_FOUND "ERR workspace not found: WS LIST shows those that exist"
#define WORKSPACE_BAD_ID                                                                           \
    "ERR invalid workspace ID format: give the ID as WS CREATE or WS LIST shows it"

enum workspace_quota { QUOTA_KEYS, QUOTA_BYTES, QUOTA_OPS, QUOTAS };

struct workspace_definition {
    struct scope scope; /* It is empty if no ID was given. */
    bool spread, has_token;
    uint8_t name_len;
    char name[WORKSPACE_NAME_MAX];
    char token_hash[SHA256_TEXT];
    int64_t quota[QUOTAS]; /* 0 means no quota. */
};

/* Counts round trips in windows of time (node/workspace/share.c). */
struct trip_meter {
    _Atomic uint64_t window;
    _Atomic uint32_t now, before;
};

struct workspace_totals { /* All shards of the node share these totals. */
    struct scope scope;
    uint32_t references;
    _Atomic int64_t keys, bytes, refusals;
    _Atomic int64_t history_bytes, index_bytes; /* These are parts of `bytes`. */
    _Atomic uint64_t ops_until_ns; /* The operations so far have used the quota up to this time. */
    _Atomic int64_t connections;
    _Atomic uint64_t
        paid_until_ns; /* Its slow commands have used its share of the time up to then. */
    _Atomic uint64_t free_until_ns; /* Its holds have used their free allowance up to then. */
    struct trip_meter trips;
    /* A flush in slices: how many have begun, whether one runs, whether a shard wants another slice. */
    _Atomic uint32_t flushes;
    _Atomic bool flushing, flush_has_more;
};

struct workspace_usage {
    int64_t keys, bytes;
};

enum workspace_state {
    WORKSPACE_UNDEFINED, /* Only keys with its prefix are known. */
    WORKSPACE_ACTIVE,
    WORKSPACE_DROPPED,
};

struct workspace { /* A workspace on one shard. */
    struct workspace_definition def;
    enum workspace_state state;
    struct workspace_totals *totals;
    struct workspace_usage *usage; /* It is indexed by database. */
    uint32_t databases;
    uint32_t empty_s; /* The seconds for which it has been inactive and without keys. */
    uint64_t purge_cursor;
    uint64_t pass; /* The event-loop iteration in which it last ran commands. */
    uint32_t iteration_commands, unmetered_trips;
    /* When that turn began, and when its round trips were last added up. */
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
/* The oldest comes first, and NULL after the last. */
struct workspace *workspace_at(const struct shard *s, uint32_t i);
/* Logs and applies a definition, ACTIVE or DROPPED, in a command that runs on every shard. */
void workspace_put(struct exec *x, const struct workspace_definition *def,
                   enum workspace_state state);
/* Forgets workspaces that are long gone; call it once a second. Returns true if some are not
 * active. */
bool workspaces_sweep(const struct shard *s);

/* ---- definition.c. Parsers return NULL or the error. */
const char *workspace_parse(const struct bytes *argv, uint32_t argc,
                            struct workspace_definition *out);
/* The pairs of WS QUOTA. */
const char *workspace_parse_quotas(const struct bytes *argv, uint32_t argc,
                                   struct workspace_definition *def);
/* Says it as a WAL record of that kind, whose arguments are those of WS CREATE. */
void workspace_write(const struct workspace_definition *def, uint32_t kind, engine_put *put,
                     void *to);
bool workspace_token_fits(const struct workspace_definition *def, struct bytes token);

/* ---- usage.c */
/* The history of a key, which may be in no workspace, has grown or shrunk. */
void workspace_count_history(const struct shard *s, struct bytes key, int64_t bytes);
/* Does the same for the search index of that name. */
void workspace_count_index(const struct shard *s, struct bytes name, int64_t bytes);
int64_t workspace_keys_in(const struct workspace *ws,
                          uint32_t db); /* Counts the keys on this shard. ws may be NULL. */

/* ---- quota.c */
struct reply;
/* Returns QUOTAS if none is exceeded. */
enum workspace_quota workspace_exceeded(const struct workspace *ws, struct workspace_usage growth);
/* These return false after replying with the refusal. The second is for a commit that adds this
 * much. */
bool workspace_admits(const struct workspace *ws, struct workspace_usage growth,
                      struct reply *reply);
bool workspace_has_room(struct shard *s, struct bytes scope, int64_t keys, int64_t bytes,
                        struct reply *reply);

/* ---- keys.c. The last argument of each command begins with the workspace's prefix. */
cmd_run workspace_run_keys, workspace_run_dbsize, workspace_run_randomkey, workspace_run_flush,
    workspace_run_flush_slice;
/* Deletes the keys of a dropped workspace that it finds in this many buckets. Returns true to be
 * called again. */
bool workspace_purge(struct exec *x, struct workspace *ws, uint32_t buckets);

#endif
