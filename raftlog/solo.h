/* raftlog/solo.h: the Raft log of a single node. It has the same files, entries and state machine
 * as raftlog.h, but no Raft: whatever is on disk is applied. So the files of a lone voter can be
 * opened either way.
 *
 * All calls and callbacks run on the thread that runs `io`. `done` is called inside io_turn(),
 * never inside solo_propose(). After the first disk error, proposals in flight end with RL_UNKNOWN
 * and no more are accepted, until a disk that was only full has room again. */
#ifndef MOON_RAFTLOG_SOLO_H
#define MOON_RAFTLOG_SOLO_H

#include "raftlog/raftlog.h"

struct solo;
struct solo_opts {
    struct io *io;
    /* An absolute path, which is created and locked. The string must outlive the log. */
    const char *dir;
    /* The caller has already locked the directory with rl_lock(), and it stays locked after the log
     * is closed. */
    bool locked;
    /* The identity of a new log. An existing log keeps its own. */
    uint8_t new_cluster_id[16], new_node_id[20];
    struct rl_machine machine;
    /* For the following fields, 0 selects the default. */
    uint32_t snapshot_entries; /* A snapshot is due after this many entries; by default 4,096. */
    /* The number of entries kept from before a snapshot; by default 4,096. */
    uint32_t trailing_entries;
    uint32_t segment_bytes; /* The default is 256 KiB. */
};

/* Reads the files and feeds the state machine, which blocks. Returns RC_CORRUPT, RC_IO, RC_INVALID
 * (the log has other members or a newer version) or RC_LOCKED (another process has it); why_out
 * then names the file and offset. */
MUST_CHECK enum rc solo_open(const struct solo_opts *opts, struct solo **out, char *why_out,
                             size_t why_bytes);
/* Waits for the operations in flight, and marks the log as closed. */
void solo_close(struct solo *s);
/* Must be called periodically. After an idle time it marks the last entries as synced. */
void solo_tick(struct solo *s);
void solo_rewrite(struct solo *s); /* As rl_rewrite(). */

/* As rl_propose(). */
MUST_CHECK enum rc solo_propose(struct solo *s, struct rl_call *call,
                                const struct rl_request *request, struct bytes payload);

struct solo_status {
    uint8_t cluster_id[16], node_id[20];
    uint64_t id;          /* The id of the only member. */
    uint64_t incarnation; /* A new incarnation, for this run's proposals. */
    uint64_t applied_index, snapshot_index, term;
    uint32_t queued;
    const char *failure; /* Why the log has stopped, or NULL. */
};
void solo_status(const struct solo *s, struct solo_status *out);

#endif
