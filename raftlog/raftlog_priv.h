/* raftlog/raftlog_priv.h: the internals of a member.
 *
 * Every call from outside enters libraft a few times at most, and then runs rl__pump(). The pump
 * does what is not allowed inside libraft: it completes sends, starts proposals, delivers results
 * and retries held messages. A message leaves only when the term and vote under which it was sent
 * are on disk. */
#ifndef MOON_RAFTLOG_RAFTLOG_PRIV_H
#define MOON_RAFTLOG_RAFTLOG_PRIV_H

#include "raftlog/libraft_priv.h"
#include "raftlog/raftlog.h"
#include "raftlog/session_priv.h"
#include "raftlog/store_priv.h"
#include "shard/base/rng.h"

/* The workarounds for defects in libraft. README.md gives the reason for each. */
enum rl_guard {
    GUARD_OLD_TERM = 1,
    GUARD_STALE_RESULT = 2,
    GUARD_TAIL = 3,
    GUARD_ROLLBACK = 4,
    GUARD_CHANGE_FIRST = 5,
    GUARD_SAVE_MEMBERS = 6,
    GUARD_BUSY = 7,
    GUARD_OVERLAP = 8,
    GUARD_LATE_REJECTION = 9,
    GUARD_SIZE = 10,
    GUARD_PRE_VOTE = 11,
    GUARD_CHANGE = 12,
    GUARD_ONE_VOTE = 13,
    GUARD_LONE_TERM = 14,
    GUARD_NEW_VOTER = 15,
    GUARD_LOST_ENTRIES = 16,
    GUARD_LOST_PROMISES = 17,
};
#ifdef MOON_TEST
#define guard_on(g) ((rl_guards_off >> (g) & 1u) == 0)
#else
#define guard_on(g) true
#endif

/* A configuration, and the index of the entry that set it. */
struct members_at {
    uint64_t index;
    struct rl_members list;
};

struct log_copy {
    struct store_entry *entries; /* The entries own their payloads. */
    uint32_t count, cap;
    uint64_t first; /* The index of entries[0]. */
    uint64_t snapshot_index, snapshot_term;
    struct members_at snapshot_members;
};

/* What a leader knows of another member in its present term. */
struct follower {
    uint64_t id, stored;
    uint64_t announced; /* The commit index that was last sent to this follower. */
};

/* The fields that every message begins with. */
struct wire_head {
    uint8_t type;
    uint64_t from, to, term;
};
enum message_type {
    WIRE_APPEND = 1,
    WIRE_APPEND_RESULT,
    WIRE_VOTE,
    WIRE_VOTE_RESULT,
    WIRE_PIECE, /* A piece of a snapshot. */
    WIRE_TIMEOUT_NOW,
    WIRE_PIECE_ACK,
};
struct wire_append {
    uint64_t from, term, prev_index, prev_term, commit;
    const struct store_entry *entries; /* The entries' payloads point into the message. */
    uint32_t count;
};
struct wire_piece {
    uint64_t index, term, members_index; /* These describe the snapshot. */
    /* The size of the body (members, then data), and this piece's offset in it. */
    uint64_t total, offset;
    uint32_t members_bytes;
    struct bytes bytes;
};

struct held {
    struct held *next;
    uint32_t bytes;
    uint8_t data[];
};
struct out_message {
    struct out_message *next;
    /* The message is sent only after the write of term and vote numbered needs_meta is on disk. */
    uint64_t to, needs_meta;
    uint32_t bytes;
    char address[RAFT_ADDRESS_BYTES_MAX];
    uint8_t data[];
};

enum disk_kind { DISK_APPEND, DISK_TRUNCATE, DISK_META, DISK_SNAPSHOT, DISK_INSTALL };
/* An operation of the store. */
struct disk_op {
    struct store_op op;
    struct rl *rl;
    enum disk_kind kind;
    struct disk_op *next; /* Links the operations in flight, oldest first. */
    uint64_t term;        /* This member's term when the operation was submitted. */
    uint64_t last;        /* For DISK_APPEND: the last index. */
    uint64_t number;      /* For DISK_META: the number of the operation. */
    uint64_t leader;      /* For DISK_INSTALL: the sender of the snapshot. */
    void *request;        /* libraft's request, or NULL. */
    uint32_t entry_count;
    struct buf members, data;
    struct store_entry entries[];
};
struct send_done {
    struct send_done *next;
    struct raft_io_send *request;
    raft_io_send_cb cb;
};
struct snapshot_wanted {
    struct snapshot_wanted *next;
    struct raft_io_snapshot_get *request;
    raft_io_snapshot_get_cb cb;
};

/* A snapshot on its way to a member; one per member. */
struct piece_out {
    uint64_t to;
    struct store_snapshot snapshot; /* The snapshot's members and data point into `body`. */
    struct buf body;
    uint64_t offset, sent_ms, moved_ms, term;
    bool active;
};
/* A snapshot that is arriving from the leader. */
struct piece_in {
    uint64_t from, index, term, total;
    /* The snapshot is complete, and this state is kept only to answer repeated pieces. */
    bool whole;
    struct buf body;
};

struct rl {
    struct raft raft;
    struct raft_io io;
    struct raft_fsm fsm;
    struct store store;
    struct rl_opts opts;
    struct rng rng;
    uint64_t now_ms;
    bool closing, failed, in_pump, report_changed;
    bool awaits_space; /* It has failed only because the disk is full. */
    bool wants_rewrite;
    char failure[STORE_WHY_MAX];

    raft_io_tick_cb tick;
    raft_io_recv_cb recv;
    raft_io_close_cb close_cb;

    /* The Raft state, as observed through libraft's calls. */
    int state;
    uint64_t term, vote;
    struct log_copy log;
    struct members_at members; /* The last configuration in the log, committed or not. */
    uint64_t stored, applied;

    /* The following fields belong to election.c. */
    uint64_t leader; /* The leader that this member follows, or 0. */
    /* Until this time the leader counts as alive, and candidates get no vote. */
    uint64_t leader_until_ms;
    uint64_t stand_ms, ticked_ms;
    /* What leaders have said since this member started. Its own disk may have been rolled back, and
     * so know less than the member once promised. */
    struct {
        uint64_t term; /* The latest term that is known to have a leader, or 0. */
        /* A log that has all committed entries ends at this index and term, or later. */
        uint64_t commit_index, commit_term;
    } heard;
    /* How far libraft's clock has been put ahead of the real one. */
    uint64_t skew_ms;
    /* The vote request that libraft is currently answering. */
    const struct raft_request_vote *ballot;

    /* The following fields belong to io.c. */
    /* When the disk was last seen to be idle or making progress. */
    uint64_t disk_ops_seen, disk_moved_ms;
    uint64_t meta_number, meta_done, last_mark_ms;
    struct disk_op *disk_first, *disk_last;
    struct send_done *sent_first, *sent_last;
    struct snapshot_wanted *wanted;
    struct out_message *out_first, *out_last;
    struct held *held;
    uint32_t held_count;
    uint64_t cap;    /* The highest index that an APPEND result sent now may report. */
    bool silent;     /* While this is set, the APPEND results that libraft sends are dropped. */
    bool installing; /* A snapshot from the leader is being written to disk. */
    struct piece_out piece_out[RAFT_MEMBERS_MAX];
    struct piece_in piece_in;

    /* The following fields are used while this member leads. */
    uint64_t lead_term; /* The term that this member leads, or 0. */
    /* The index of the barrier entry that starts the led term, or 0 if it is not appended yet. */
    uint64_t lead_from;
    uint64_t flight_last;
    struct follower followers[RAFT_MEMBERS_MAX];
    struct rl_call *queue_first, *queue_last; /* Proposals that have not been sent. */
    uint32_t queue_count;
    struct rl_call *flight_first, *flight_last_call;
    struct rl_call *done_first, *done_last;
    struct rl_call *change_call, *transfer_call;
    uint64_t change_after; /* The pending membership change will get a log index above this one. */
    uint64_t change_of;    /* The member that the pending change concerns. */
    uint64_t transfer_to, transfer_until_ms;
    /* libraft's requests have no callbacks, because 0.22 runs those only from its own event loop. */
    struct raft_barrier barrier;
    struct raft_apply batch[RAFT_BATCH_ENTRIES_MAX / LIBRAFT_ENTRIES_PER_CALL];
    struct raft_change change;
    struct raft_transfer transfer;

    /* The state that was last reported to the caller. */
    int seen_state;
    uint64_t seen_leader;
    bool seen_pending;

    /* The following fields belong to apply.c. */
    struct sessions sessions;
    uint64_t bytes_since_snapshot;
    uint64_t snapshots_taken, snapshots_installed, held_total, dropped;
};

/* ---- core.c */
void rl__pump(struct rl *rl);
void rl__stop(struct rl *rl, const char *why);
/* Completes the call whose proposal was just applied at rl->applied. */
void rl__proposal_applied(struct rl *rl, const struct rl_result *result);

/* ---- receive.c */
bool rl__deliver_held(struct rl *rl); /* Returns false if no held message could be delivered. */

/* ---- log.c */
uint64_t rl__last_index(const struct rl *rl);
/* Returns the entry at `index`, or NULL if the log does not have it. */
const struct store_entry *rl__entry(const struct rl *rl, uint64_t index);
/* Returns 0 if the term is unknown. */
uint64_t rl__term_of(const struct rl *rl, uint64_t index);
void rl__members_at(const struct rl *rl, uint64_t index, struct members_at *out);
/* Returns NULL if there is no such member. */
const struct rl_member *rl__member(const struct rl *rl, uint64_t id);
const char *rl__address_of(const struct rl *rl, uint64_t id);
void rl__log_add(struct rl *rl, struct store_entry entry); /* Copies the entry. */
void rl__log_truncate(struct rl *rl, uint64_t index);
/* These two functions return false if the snapshot's members cannot be decoded. */
bool rl__log_note_snapshot(struct rl *rl, const struct store_snapshot *s, uint64_t keep_from);
bool rl__log_reset(struct rl *rl, const struct store_snapshot *s, uint64_t first);
void rl__log_free(struct rl *rl);

/* ---- libraft.c */
void rl__raft_start(struct rl *rl);
void rl__raft_close(struct rl *rl);
/* Restarts libraft. None of its disk operations may be in flight. */
void rl__raft_restart(struct rl *rl);
void rl__after_call(struct rl *rl); /* Must follow each call that may change libraft's state. */
void rl__give_message(struct rl *rl, struct raft_message *m);
bool rl__is_transferring(struct rl *rl);
struct raft_entry *rl__entries_for_raft(const struct store_entry *entries, uint32_t count);
/* Builds a snapshot for libraft that has only metadata and no data. */
struct raft_snapshot *rl__snapshot_for_raft(const struct rl *rl);

/* ---- io.c */
void rl__io_init(struct rl *rl);
/* Runs the callbacks of sends. Returns false if there were none. */
bool rl__io_finish(struct rl *rl);
void rl__io_cancel(struct rl *rl);
void rl__set_vote(struct rl *rl, uint64_t term, uint64_t vote);
void rl__disk_truncate(struct rl *rl, uint64_t index);
void rl__disk_install(struct rl *rl, const struct store_snapshot *s, uint64_t leader);
bool rl__disk_appends(const struct rl *rl);
/* Returns true if an append of another term is in flight. */
bool rl__disk_other_term(const struct rl *rl, uint64_t term);
/* Returns true if libraft is waiting for a disk operation. */
bool rl__disk_calls_back(const struct rl *rl);
void rl__send(struct rl *rl, const struct raft_message *m);
void rl__queue_message(struct rl *rl, uint64_t to, struct bytes message);
void rl__send_ready(struct rl *rl);

/* ---- election.c */
void rl__election_tick(struct rl *rl);
void rl__reset_timer(struct rl *rl);
void rl__heard_leader(struct rl *rl, uint64_t id);
void rl__heard_commit(struct rl *rl, const struct wire_append *a);
void rl__lone_term(struct rl *rl);
void rl__receive_vote(struct rl *rl, struct raft_message *m);
void rl__amend_vote(struct rl *rl, struct raft_request_vote_result *result);

/* ---- guards.c. The two receive functions return false if the message must wait for the disk. */
bool rl__receive_append(struct rl *rl, struct wire_append a);
bool rl__receive_result(struct rl *rl, struct raft_message *m);
void rl__amend_append(struct raft_append_entries *a);
void rl__amend_result(struct rl *rl, struct raft_append_entries_result *result);
struct follower *rl__follower(struct rl *rl, uint64_t id); /* `id` must be a member. */
bool rl__may_change(struct rl *rl, const struct rl_change *change);

/* ---- members.c: libraft's encoding of configurations, validated when decoded */
bool members_decode(struct bytes in, struct rl_members *out);
void members_encode(const struct rl_members *m, struct buf *out); /* Appends to `out`. */
void members_from_raft(const struct raft_configuration *c, struct rl_members *out);
int members_role_to_raft(enum rl_role role);
int members_to_raft(const struct rl_members *m, struct raft_configuration *out);

/* ---- wire.c */
void wire_put(struct buf *out, const struct rl *rl, const struct raft_message *m);
void wire_put_piece(struct buf *out, const struct rl *rl, uint64_t to, uint64_t term,
                    const struct wire_piece *p);
void wire_put_ack(struct buf *out, const struct rl *rl, uint64_t to, uint64_t index,
                  uint64_t offset);
MUST_CHECK bool wire_head_get(const struct rl *rl, struct bytes message, struct wire_head *out);
/* Decodes an APPEND. `room` must have space for RAFT_BATCH_ENTRIES_MAX entries. */
MUST_CHECK bool wire_get_append(struct bytes message, struct store_entry *room,
                                struct wire_append *out);
/* Reads the results, requests for votes, and TIMEOUT_NOW. */
MUST_CHECK bool wire_get(struct bytes message, struct raft_message *out);
MUST_CHECK bool wire_get_piece(struct bytes message, struct wire_piece *out);
MUST_CHECK bool wire_get_ack(struct bytes message, uint64_t *index_out, uint64_t *offset_out);

/* ---- transfer.c: snapshots between members, in pieces */
void rl__pieces_send(struct rl *rl, uint64_t to);
void rl__installed(struct rl *rl, const struct disk_op *d);
void rl__pieces_tick(struct rl *rl);
void rl__pieces_receive(struct rl *rl, const struct wire_head *head, struct bytes message);
void rl__pieces_ack(struct rl *rl, const struct wire_head *head, struct bytes message);
void rl__pieces_free(struct rl *rl);

/* ---- apply.c */
void rl__fsm_init(struct rl *rl);
void rl__machine_save(struct rl *rl, struct buf *out);
MUST_CHECK bool rl__machine_restore(struct rl *rl, const struct store_snapshot *s);
void *rl__envelope(const struct rl_request *r, struct bytes payload, size_t *bytes_out);

/* ---- heap.c */
void rl__heap_use(void);

#endif
