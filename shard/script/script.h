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
    const struct cmd_spec *(*find)(struct bytes name); /* NULL: there is none */
    const struct cmd_spec *(*find_sub)(const struct cmd_spec *container, struct bytes name);
    /* NULL: it may run in this node; else the error. `wrote`: the script that calls it has. */
    const char *(*refuse)(const struct request *rq, bool wrote);
    /* Before that, for a caller in a workspace: rewrites the request, or returns the error. */
    const char *(*confine)(struct shard *s, struct bytes scope, struct request *rq);
    /* The prefix of the workspace whose client sent the running command. May be NULL. */
    struct bytes (*caller_scope)(void);
    /* The same as `refuse` about a whole script, by what its flags say that it needs. NULL: all may run. */
    const char *(*refuse_script)(bool writes, bool fresh_data);
    bool (*in_cluster)(void); /* for the flag no-cluster; NULL: never */
    bool (*allows)(
        const struct request *rq); /* the same about rights alone, and nothing is noted */
    /* A command about all keys of all shards, or of one that is to be found. */
    void (*run_spread)(struct cross *s, const struct request *rq, struct reply *reply);
    /* The script that runs on s wants keys of these shards, which are not among its own. True: they are in s->run.cross until its
     * caller ends the script. False: they cannot be had; if it `may_repeat` it is to end, and its caller runs it again. */
    bool (*widen)(struct shard *s, uint64_t shards, bool may_repeat);
    /* The script is about to do the first thing that cannot be done twice. False: as above. NULL: it always may. */
    bool (*commits)(struct shard *s);
    /* True if the command needs an offloaded value. The script is then to end, and runs again when
     * the value is in memory. It is asked only before the script commits. May be NULL. */
    bool (*waits_for_disk)(struct shard *s, const struct request *rq);
    /* In cluster mode: why the command must not run here; NULL: it may. *slot: of the keys so far, SCRIPT_NO_SLOT at first;
     * those of the command must be of it, too. NULL: they need not. */
    const char *(*refuse_keys)(const struct request *rq, uint16_t *slot);
    /* A command of the node's that needs no connection, as PUBLISH. False: it is none. NULL: there are none. */
    bool (*run_here)(struct shard *s, const struct request *rq, struct reply *reply);
    /* A script takes long: hears who waits on this thread. NULL: nobody does. */
    void (*listen)(void);
    /* The first such script of the node has begun to take long, or the last one has ended. May be NULL. */
    void (*set_busy)(bool on);
    /* The node stops, and the script is to end. If it has written it cannot, and this may not return. NULL: it never does. */
    bool (*stops)(bool wrote);
    const char *version; /* redis.REDIS_VERSION */
};
/* The text of each library of functions. They belong to no key: who saves all keys saves them beside. Any thread. */
void script_each_library(void (*each)(void *ctx, struct bytes text), void *ctx);
struct script_counts {
    uint32_t scripts, libraries, functions;
};
void script_count(struct script_counts *out); /* what the node knows; any thread */
/* What those are told, while a script takes long. */
const char *script_busy(void);
void script_set_host(const struct script_host *host);
/* Frees what this shard holds: its Lua state and its functions. On its thread, before shard_fini(). */
void script_close(struct shard *s);
/* EVAL, EVALSHA or FCALL of what has the flag no-writes. Any thread. */
bool script_says_no_writes(const struct request *rq);
bool script_says_writes(const struct request *rq); /* it has flags, and not that one */
void script_forget_libraries(void); /* likewise, as FUNCTION FLUSH; no shard runs a script */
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
