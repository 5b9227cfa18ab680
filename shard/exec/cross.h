/* shard/exec/cross.h: commands over keys of several shards. One thread holds the run tokens of those shards
 * (node/dispatch/hold.h) and runs the command on their keyspaces and logs in place, by the same code as on one shard: exec finds
 * the shard of a key by its slot (exec.c). */
#ifndef MOON_EXEC_CROSS_H
#define MOON_EXEC_CROSS_H

#include "shard/exec/shard.h"

struct cross {
    struct shard *
        home; /* of the thread that works here: its scratch, random numbers and statistics are used */
    struct shard *shard[SHARDS_MAX]; /* all of the node */
    uint32_t count;
    uint64_t mask; /* shards whose keys are named: they have a part of what is logged */
    /* The shards that the thread holds: those of the mask, home, and those that were only looked at before. */
    uint64_t held;
    /* The shards that a script has taken since it began. Each keeps the time at which it was taken. */
    uint64_t added;
    /* All shards are held, and every key lock belongs to this command. */
    bool alone;
    bool in_tx;
    bool inside; /* of a script that runs on home; until cross_end() */
    /* Something that leaves by way of home, a reply or a message, must wait for the whole transaction. */
    bool binds_home;
    /* The number of a transaction whose shards are settled at its end; else 0. */
    uint64_t open_txid;
    int64_t home_ms, others_ms;
};

/* home, shard, count, mask, alone and inside are filled in. One time is taken for all shards; but inside of a script its own
 * shard, on which nobody else has looked at anything since it began, stays at that time. */
void cross_begin(struct cross *s);
void cross_end(struct cross *s);
/* Before a write: each shard of the mask evicts as it would before a write of its own. */
void cross_make_room(struct cross *s);
/* Room in all logs concerned; see shard_admit(). False: the error was replied. */
MUST_CHECK bool cross_admit(struct cross *s, uint32_t flags, size_t log_bytes, struct reply *reply);
/* What is logged between the two is replayed whole or not at all. */
void cross_tx_begin(struct cross *s, uint64_t txid);
void cross_tx_end(struct cross *s);
/* The same for scripts, whose shards are not known beforehand. At the end only these shards get a part: those that have logged
 * something, and those whose data may have been read before it was safe. It takes over a group that home has open. */
void cross_tx_begin_open(struct cross *s, uint64_t txid);
/* A script goes on with these shards too, which the thread holds. */
void cross_add(struct cross *s, uint64_t shards);
/* Runs and counts a command, unsplit, whatever its spread. */
void cross_run(struct cross *s, const struct request *rq, struct reply *reply);
/* The same on the data of one shard alone: commands about all its keys. `part`: another one counts the call. */
void cross_run_on(struct cross *s, uint32_t shard, const struct request *rq, struct reply *reply,
                  bool part);

/* Those who wait for keys that became ready on a held shard are served, before any thread goes on. */
void cross_serve(struct cross *s);
/* Keys of that shard that were kept until the shards of their targets are held. */
void cross_serve_kept(struct cross *s, struct shard *sh);

#endif
