/* raftlog/raftlog.h: one member of the Raft log, which takes a few small entries a second and never
 * clients' data. It is built on libraft, with Moon's own files and guards (README.md).
 *
 * It does no I/O of its own. Its inputs are rl_receive(), rl_tick() and completions of `io` (inside
 * io_turn()). Its outputs are opts.link and operations of `io`. The caller supplies the time. All
 * calls come from the thread that runs `io`. No callback runs inside rl_propose(), rl_change() or
 * rl_transfer(); any may run inside the other calls and io_turn(). A callback may call only
 * rl_propose() and rl_status().
 *
 * The first disk error stops the member permanently: nothing more is sent, applied or reported as
 * applied, and rl_status().failure gives the reason. The remedy is a restart with a working disk.
 * Syncs are never retried. */
#ifndef MOON_RAFTLOG_H
#define MOON_RAFTLOG_H

#include "shard/base/buf.h"
#include "shard/base/limits.h"
#include "shard/base/rc.h"

struct io;
struct rl;

/* A spare receives nothing, a standby receives the log, and a voter also votes. */
enum rl_role { RL_SPARE, RL_STANDBY, RL_VOTER };
struct rl_member {
    uint64_t id; /* Ids are positive, and are never reused for another node. */
    enum rl_role role;
    char address[RAFT_ADDRESS_BYTES_MAX];
};
struct rl_members {
    uint32_t count;
    struct rl_member at[RAFT_MEMBERS_MAX];
};

/* The state machine that the log feeds. It must be deterministic, so that all members agree. */
struct rl_machine {
    /* Applies each entry once, in the order of their indexes. Returns a result code (0 for
     * success), which must be the same on every member. A repeated proposal gets the same code. */
    uint32_t (*apply)(void *ctx, uint64_t index, struct bytes payload);
    void (*save)(void *ctx, struct buf *out);
    /* Replaces the state by a saved one, which holds all entries up to `index`. */
    MUST_CHECK enum rc (*restore)(void *ctx, uint64_t index, struct bytes saved);
    void *ctx;
};
struct rl_link {
    /* Sends a message of at most RAFT_MESSAGE_BYTES_MAX, which is borrowed for the call. Messages
     * may be lost, repeated or reordered. */
    void (*send)(void *ctx, uint64_t to, const char *address, struct bytes message);
    /* Called when the leader, the members or the health change. May be NULL. */
    void (*changed)(void *ctx);
    void *ctx;
};

struct rl_opts {
    struct io *io;
    /* The directory must exist and be locked. The string must outlive the member. */
    const char *dir;
    uint8_t cluster_id[16], node_id[20];
    uint64_t id;
    uint64_t now_ms;
    uint64_t seed; /* Seeds the election timeouts, and must differ between members. */
    struct rl_machine machine;
    struct rl_link link;
    /* For the following fields, 0 selects the default. */
    uint32_t heartbeat_ms; /* The default is 100. */
    /* The election timeout; by default 600. Each timeout is random, between this and twice this. */
    uint32_t election_ms;
    uint32_t snapshot_entries; /* A snapshot is due after this many entries; by default 4,096. */
    uint32_t
        snapshot_bytes; /* A snapshot is also due after this many bytes; by default 8 MiB at most. */
    /* The most entries kept from before a snapshot; by default 4,096. */
    uint32_t trailing_entries;
    uint32_t segment_bytes; /* The default is 4 MiB. */
};

/* Creates the directory (an absolute path) if needed, and keeps other processes out of it until
 * rl_unlock(). Blocks. On RC_LOCKED or RC_IO, why_out has the reason. */
MUST_CHECK enum rc rl_lock(struct io *io, const char *dir, int *fd_out, char *why_out,
                           size_t why_bytes);
void rl_unlock(struct io *io, int fd); /* Does nothing if fd is -1. */

/* These calls block, and need a directory whose log is not open. Those that return an int return 0
 * or -errno. */
bool rl_identity(struct io *io, const char *dir, uint8_t cluster_out[16],
                 uint8_t node_out[20]); /* Returns false if there is no log. */
/* Erases the log. Its identity is erased last, so that after a crash rl_identity() still finds the
 * log and the caller erases it again. */
int rl_erase(struct io *io, const char *dir);
/* Reads the files and changes none. RC_CORRUPT: a start would fail. With `is_open` any thread may
 * check the log of a running member, and damage counts even where a second copy makes up for it. */
#define RL_WHY_BYTES 768u
MUST_CHECK enum rc rl_check(struct io *io, const char *dir, bool is_open, char *why_out,
                            size_t why_bytes);
/* Renames the files of a damaged log to dropped-…, and writes a log that ends before the damage. */
MUST_CHECK enum rc rl_repair(struct io *io, const char *dir, char *why_out, size_t why_bytes);
int rl_sync_dir(struct io *io, const char *dir);
int rl_read_file(struct io *io, const char *path, struct buf *out);

/* Reads the directory, which blocks, and starts as a follower. A lone voter leads when this
 * returns. On RC_CORRUPT, RC_IO or RC_INVALID (the log of another node or cluster), why_out names
 * the file and offset. */
MUST_CHECK enum rc rl_open(const struct rl_opts *opts, struct rl **out, char *why_out,
                           size_t why_bytes);
/* The initial state of a new log: what rl_machine.save() would produce at that index. */
struct rl_origin {
    uint64_t index;
    struct bytes saved;
};
/* Writes the first members of a new cluster into an empty directory. Each of them calls this with
 * the same list before rl_open(). A node that joins later starts with an empty directory instead.
 * Returns RC_EXISTS if the directory is not empty. If `origin` is NULL, the state is empty. */
MUST_CHECK enum rc rl_bootstrap(const struct rl_opts *opts, const struct rl_members *members,
                                const struct rl_origin *origin, char *why_out, size_t why_bytes);
/* Waits for the disk operation in flight and marks the log as closed. Unfinished calls end with
 * RL_UNKNOWN. */
void rl_close(struct rl *rl);
/* Replaces the files by a snapshot of the state in memory, as soon as all entries are applied. */
void rl_rewrite(struct rl *rl);
/* Frees the member without touching io, for use after a simulated power loss. */
void rl_abandon(struct rl *rl);

void rl_receive(struct rl *rl, uint64_t now_ms, struct bytes message);
/* Starts the waiting proposals at once. Otherwise the next tick or message starts them. */
void rl_run(struct rl *rl);
/* Makes a leader announce new commits now instead of with its next heartbeat. Must not be called
 * from a callback. */
void rl_announce_commit(struct rl *rl);
/* Must be called about every 25 ms, which is the resolution of all timers. */
void rl_tick(struct rl *rl, uint64_t now_ms);
/* Reports that the connection to member `id` broke. If that is the leader, an election begins soon
 * unless a message from it arrives. */
void rl_link_lost(struct rl *rl, uint64_t id);

/* ---- Calls. The caller keeps a struct rl_call alive until its `done` runs, exactly once. */

enum rl_outcome {
    RL_APPLIED,    /* The proposal was applied at result.index, with result.code. */
    RL_NOT_LEADER, /* Nothing happened. result.leader names the leader, or is 0. */
    RL_UNKNOWN,    /* The proposal may or may not be applied. Propose the same request again. */
    /* Nothing happened: the proposer has a newer incarnation, or its done_below has already passed
     * this request. */
    RL_STALE,
    RL_REFUSED, /* Nothing happened: this proposer has too many unresolved requests. */
};
struct rl_result {
    enum rl_outcome outcome;
    uint32_t code;
    uint64_t index, leader;
};
struct rl_call {
    void (*done)(struct rl_call *call, const struct rl_result *result);
    /* The remaining fields are private. */
    struct rl_call *next;
    struct rl_result result;
    void *entry;
    size_t entry_bytes;
};

/* Identifies a proposal. If it is proposed again, it gets its former result and is not applied
 * again. */
struct rl_request {
    uint64_t node, incarnation; /* The proposer. A newer incarnation makes older ones stale. */
    uint64_t counter;           /* Counts a proposer's requests from 1. */
    uint64_t done_below;        /* The proposer has the results of all smaller counters. */
};
/* Proposes a copy of the payload. Returns RC_TOOBIG above RAFT_ENTRY_BYTES_MAX, RC_FULL if too many
 * proposals wait, or RC_CLOSED if the member has stopped. Otherwise `done` is called later. */
MUST_CHECK enum rc rl_propose(struct rl *rl, struct rl_call *call, const struct rl_request *request,
                              struct bytes payload);

enum rl_change_kind { RL_ADD, RL_ASSIGN, RL_REMOVE };
struct rl_change {
    enum rl_change_kind kind;
    uint64_t id;
    const char *address; /* For RL_ADD, which adds a spare. RL_ASSIGN then gives it a role. */
    enum rl_role role;   /* For RL_ASSIGN. */
    /* Some voter has failed, so it is enough that a majority of the voters has the previous
     * change. */
    bool some_failed;
};
/* Starts one membership change. Returns RC_AGAIN if the previous change has not reached all voters,
 * or this leader is new. Returns RC_INVALID if the member is unknown, unchanged or the leader
 * itself (transfer first), or if no voter would remain. */
MUST_CHECK enum rc rl_change(struct rl *rl, struct rl_call *call, const struct rl_change *change);
/* Transfers the leadership to a voter, or to any if `id` is 0. The call ends with RL_APPLIED when
 * that voter leads. Returns RC_AGAIN during another transfer, and RC_INVALID if there is no such
 * voter. */
MUST_CHECK enum rc rl_transfer(struct rl *rl, struct rl_call *call, uint64_t id);

enum rl_state { RL_STOPPED, RL_FOLLOWER, RL_CANDIDATE, RL_LEADER };
const char *rl_state_name(enum rl_state s); /* Returns "stopped", "follower" and so on. */
struct rl_status {
    enum rl_state state;
    uint64_t id, leader, term;
    uint64_t last_index, stored_index, commit_index, applied_index, snapshot_index;
    uint64_t members_index; /* The index of the entry that set these members. */
    bool members_pending;   /* The entry at members_index is not yet known to be committed. */
    bool ready;             /* This member leads, and has applied an entry of its term. */
    struct rl_members members;
    uint32_t queued; /* The number of proposals that are waiting or in flight. */
    uint64_t disk_ops, snapshots_taken, snapshots_installed, held, dropped;
    uint64_t disk_wait_ms; /* How long the disk operation in flight has taken so far. */
    const char *failure;   /* Why the member has stopped, or NULL. */
};
void rl_status(const struct rl *rl, struct rl_status *out);
/* Returns the incarnation in the node's last applied proposal, or 0 if there is none. */
uint64_t rl_incarnation(const struct rl *rl, uint64_t node);
/* Returns rl_status().failure, also during rl_close(). */
const char *rl_failure(const struct rl *rl);
/* Returns the leader that this member knows of, which may be itself, or 0. */
uint64_t rl_leader(const struct rl *rl);
/* Returns the Raft id of a message's claimed sender, or 0 if the message is malformed. */
uint64_t rl_message_from(struct bytes message);

/* ---- Test switches for the guards around libraft, which are numbered as in README.md */
#ifdef MOON_TEST
extern uint32_t rl_guards_off; /* Bit n switches guard n off. */
#endif

#endif
