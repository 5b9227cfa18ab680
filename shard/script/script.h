/* shard/script/script.h: EVAL and related commands. Each shard has one Lua state, created for its
 * first script. The script cache is shared by the whole node. This is the only folder that uses
 * Lua. */
#ifndef MOON_SCRIPT_SCRIPT_H
#define MOON_SCRIPT_SCRIPT_H

#include "shard/exec/spec.h"

struct buf;
struct shard;
struct request;
struct cross;

#define SCRIPT_NO_SLOT UINT16_MAX
enum script_call {
    SCRIPT_CALL_RUNS,   /* The command runs as usual. */
    SCRIPT_CALL_DONE,   /* The host has run the command, and has replied. */
    SCRIPT_CALL_LEAVES, /* The script cannot go on here. */
};
/* The node's callbacks for scripts, such as finding a command by name. They are set once, before
 * any shard runs. */
struct script_host {
    /* Returns NULL if there is no such command. */
    const struct cmd_spec *(*find)(struct bytes name);
    const struct cmd_spec *(*find_sub)(const struct cmd_spec *container, struct bytes name);
    /* Returns the error if the command may not run on this node, and otherwise NULL. `wrote` tells
     * whether the calling script has written. */
    const char *(*refuse)(const struct request *rq, bool wrote);
    /* Called before `refuse` if the client is in a workspace. Rewrites the request for that
     * workspace, or returns the error. */
    const char *(*confine)(struct shard *s, struct bytes scope, struct request *rq);
    /* Returns the key prefix of the workspace whose client sent the running command. This hook may
     * be NULL. */
    struct bytes (*caller_scope)(void);
    /* Like `refuse`, but for a whole script, based on its declared flags. If this hook is NULL,
     * every script may run. */
    const char *(*refuse_script)(bool writes, bool fresh_data);
    /* True in cluster mode, where scripts with the flag no-cluster are refused. A NULL hook means
     * false. */
    bool (*in_cluster)(void);
    /* This is like `refuse`, but checks only permissions and logs nothing. */
    bool (*allows)(const struct request *rq);
    /* Runs a command that covers all shards, such as KEYS, or that must find its shard, such as
     * SCAN. */
    void (*run_spread)(struct cross *s, const struct request *rq, struct reply *reply);
    /* Runs SCAN with the cursors of the one address. `held` is NULL if the script has only s. */
    void (*scan_cluster)(struct shard *s, struct cross *held, const struct request *rq,
                         struct reply *reply);
    /* The script on s needs keys on these shards, which it does not hold. Returns true if they were
     * added to s->run.cross, where they stay until the script ends. Returns false if they are not
     * available. If `may_repeat` is set, the script must then end, and its caller runs it again. */
    bool (*widen)(struct shard *s, uint64_t shards, bool may_repeat);
    /* Called before the script's first action that cannot be repeated. Returns false if the script
     * must end and run again instead. A NULL hook always allows it. */
    bool (*commits)(struct shard *s);
    /* True if the command needs an offloaded value. The script must then end, and runs again when
     * the value is in memory. It is called only while the script can still be repeated. May be
     * NULL. */
    bool (*waits_for_disk)(struct shard *s, const struct request *rq);
    /* In cluster mode, returns why the command must not run here, or NULL if it may. *slot is the
     * slot of the script's keys so far, initially SCRIPT_NO_SLOT, and the command's keys must be in
     * it too. If `slot` is NULL, they need not be. */
    const char *(*refuse_keys)(const struct request *rq, uint16_t *slot);
    /* Runs a node command that needs no connection, such as PUBLISH. Returns false if the command
     * is not one of those. It may be NULL. */
    bool (*run_here)(struct shard *s, const struct request *rq, struct reply *reply);
    /* Serves the connections that wait on this thread while a script runs long. It may be NULL. */
    void (*listen)(void);
    /* Called when the node's first script exceeds busy-reply-threshold, and when the last such
     * script ends. May be NULL. */
    void (*set_busy)(bool on);
    /* Returns true if the node is stopping, so that the script must end. A script that has written
     * cannot end early, and then this call may never return. A NULL hook means false. */
    bool (*stops)(bool wrote);
    /* A script across nodes runs on a shard without a keyspace, and these two serve it. The first
     * runs a command that it calls, or returns false if that needs no other node. The second returns
     * false if the script must end at once, as it must if `killed` is an error and not NULL. */
    bool (*call_across)(struct shard *s, const struct request *rq, struct reply *reply);
    bool (*goes_on_across)(struct shard *s, const char *killed);
    /* The next four hooks keep an undo list for a script that may turn out to need another node.
     * `undo_begins` may be NULL, and returns true if the script gets one. */
    bool (*undo_begins)(struct shard *s);
    /* Called before each command runs. After SCRIPT_CALL_LEAVES, `undo_all` must succeed. */
    enum script_call (*undo_call)(struct shard *s, const struct request *rq, struct reply *reply);
    /* Takes back all that the script has done, and has it run again across nodes. Returns false if
     * that is no longer possible, or if it only `is_late` and may go on. */
    bool (*undo_all)(bool is_late);
    void (*undo_ends)(struct shard *s); /* Called inside the script's atomic group. */
    const char *version;                /* the value of redis.REDIS_VERSION */
};
/* Calls `each` with the source of every function library. Libraries belong to no key, so a snapshot
 * must save them separately. Any thread may call it. */
void script_each_library(void (*each)(void *ctx, struct bytes text), void *ctx);
struct script_counts {
    uint32_t scripts, libraries, functions;
};
/* Returns the counts for the whole node. Any thread may call it. */
void script_count(struct script_counts *out);
/* Returns the error that waiting clients get while a script runs long. */
const char *script_busy(void);
void script_set_host(const struct script_host *host);
/* Frees the shard's Lua state and compiled functions. Call it on the shard's thread, before
 * shard_fini(). */
void script_close(struct shard *s);
size_t script_state_bytes(const struct shard *s); /* The memory of the shard's Lua state. */
/* True for an EVAL, EVALSHA or FCALL whose script or function has the flag no-writes. Any thread
 * may call it. */
bool script_says_no_writes(const struct request *rq);
/* Returns true if the script has flags, and no-writes is not among them. */
bool script_says_writes(const struct request *rq);
bool script_allows_oom(const struct request *rq); /* True if the script has the flag allow-oom. */
/* Returns true if the script's text proves that it uses only its declared keys, or does not compile. */
bool script_keeps_to_keys(struct shard *s, const struct request *rq, struct bytes scope);
/* Does what FUNCTION FLUSH does. No shard may be running a script. */
void script_forget_libraries(void);
/* Adds an EVAL's script to the cache without running it. Source that does not compile is
 * ignored. */
void script_learn(struct shard *s, struct bytes text, struct bytes scope);
/* Appends the source of the script with that hash. Returns false if the node does not know it. Any
 * thread may call it. */
bool script_text_of(struct bytes sha, struct buf *out);
bool script_is_by_hash(const struct cmd_spec *spec); /* True for EVALSHA and EVALSHA_RO. */
/* Empties the node's script cache, like SCRIPT FLUSH. Any thread may call it. */
void script_flush(void);

/* Appends all function libraries in the RDB format. Any thread may call it. */
void script_save_libraries(struct buf *out);

extern const struct cmd_table script_cmds, function_cmds;

#endif
