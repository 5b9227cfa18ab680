/* shard/script/script.h: EVAL and its family. One Lua state per shard, made at its first script; the scripts that were
 * sent are known to the whole node. The one room that knows Lua. */
#ifndef MOON_SCRIPT_SCRIPT_H
#define MOON_SCRIPT_SCRIPT_H

#include "shard/exec/spec.h"

struct buf;
struct shard;
struct request;
struct cross;

#define SCRIPT_NO_SLOT UINT16_MAX
/* How scripts find the commands they name; set once, before any shard runs. */
struct script_host {
    /* Returns NULL if there is no such command. */
    const struct cmd_spec *(*find)(struct bytes name);
    const struct cmd_spec *(*find_sub)(const struct cmd_spec *container, struct bytes name);
    /* Returns the error if the command may not run on this node, and otherwise NULL. `wrote` tells
     * whether the calling script has written. */
    const char *(*refuse)(const struct request *rq, bool wrote);
    /* Before that, for a caller in a workspace: rewrites the request, or returns the error. */
    const char *(*confine)(struct shard *s, struct bytes scope, struct request *rq);
    /* The prefix of the workspace whose client sent the running command. May be NULL. */
    struct bytes (*caller_scope)(void);
    /* This is like `refuse` for a whole script, judged by what its flags say that it needs. If it
     * is NULL, every script may run. */
    const char *(*refuse_script)(bool writes, bool fresh_data);
    bool (*in_cluster)(void); /* The flag no-cluster depends on this. NULL means false. */
    /* This is like `refuse`, but checks only permissions and logs nothing. */
    bool (*allows)(const struct request *rq);
    /* A command about all keys of all shards, or of one that is to be found. */
    void (*run_spread)(struct cross *s, const struct request *rq, struct reply *reply);
    /* The script on s needs keys on these shards, which it does not hold. Returns true if they were
     * added to s->run.cross, where they stay until the script ends. Returns false if they are not
     * available. If `may_repeat` is set, the script must then end, and its caller runs it again. */
    bool (*widen)(struct shard *s, uint64_t shards, bool may_repeat);
    /* The script is about to do the first thing that cannot be repeated. Returns false if it must
     * end and run again instead. NULL always allows it. */
    bool (*commits)(struct shard *s);
    /* True if the command needs an offloaded value. The script is then to end, and runs again when
     * the value is in memory. It is asked only before the script commits. May be NULL. */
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
    /* The first such script of the node has begun to take long, or the last one has ended. May be NULL. */
    void (*set_busy)(bool on);
    /* Returns true if the node is stopping, so that the script must end. A script that has written
     * cannot end early, and then this may not return. NULL means false. */
    bool (*stops)(bool wrote);
    const char *version; /* the value of redis.REDIS_VERSION */
};
/* The text of each library of functions. They belong to no key: who saves all keys saves them beside. Any thread. */
void script_each_library(void (*each)(void *ctx, struct bytes text), void *ctx);
struct script_counts {
    uint32_t scripts, libraries, functions;
};
/* Returns the counts for the whole node. Any thread may call it. */
void script_count(struct script_counts *out);
/* Returns the error that waiting clients get while a script runs long. */
const char *script_busy(void);
void script_set_host(const struct script_host *host);
/* Frees what this shard holds: its Lua state and its functions. On its thread, before shard_fini(). */
void script_close(struct shard *s);
/* EVAL, EVALSHA or FCALL of what has the flag no-writes. Any thread. */
bool script_says_no_writes(const struct request *rq);
/* Returns true if the script has flags, and no-writes is not among them. */
bool script_says_writes(const struct request *rq);
/* Does what FUNCTION FLUSH does. No shard may be running a script. */
void script_forget_libraries(void);
/* Makes the script of an EVAL known by its hash without running it. A text that does not compile is ignored. */
void script_learn(struct shard *s, struct bytes text, struct bytes scope);
/* Appends the text of the script with that hash. Returns false if the node does not know it. Any thread. */
bool script_text_of(struct bytes sha, struct buf *out);
bool script_is_by_hash(const struct cmd_spec *spec); /* True for EVALSHA and EVALSHA_RO. */
/* Forgets the node's scripts, as SCRIPT FLUSH. Any thread. */
void script_flush(void);

/* All libraries of functions, as files of Redis hold them. Any thread. */
void script_save_libraries(struct buf *out);

extern const struct cmd_table script_cmds, function_cmds;

#endif
