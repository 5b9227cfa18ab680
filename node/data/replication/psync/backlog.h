/* node/data/replication/psync/backlog.h: this node's PSYNC stream: its replication IDs, its most
 * recent bytes, and the replicas that read them. Several threads use it, so one lock guards all
 * of it. Callers of the functions below hold that lock. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_BACKLOG_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_BACKLOG_H

#include "node/data/replication/role.h"
#include "shard/ds/byte_window.h"

/* The length of a replication ID, and also of the marker that ends a streamed snapshot. */
#define REPL_ID_LEN 40u

enum replica_state {
    REPLICA_WAITS,  /* The replica waits for a snapshot to begin. */
    REPLICA_COPIES, /* The snapshot is being sent. */
    REPLICA_LOADS,  /* The snapshot was sent; the stream starts after the replica's first ACK. */
    REPLICA_ONLINE,
    REPLICA_DROPPED, /* The replica's worker will close the connection. */
};
struct replica {
    struct replica *next;
    struct conn *conn; /* Only the replica's own worker may dereference this. */
    uint32_t worker;
    bool listed; /* The replica has sent SYNC or PSYNC, not just REPLCONF. */
    enum replica_state state;
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    bool takes_eof, takes_psync2, is_moon, takes_words, rdb_only,
        no_keys;        /* Options set by REPLCONF. */
    bool is_standby;    /* Its snapshot names a note in the WAL (node/data/site/notes.h). */
    bool is_old_import; /* It is moonctl 0.3.0 or older. */
    /* A bitmap of the slots that the replica wants in its snapshot, or NULL for all. */
    uint8_t *only_slots;
    bool old_sync; /* The replica used SYNC, so it never acknowledges. */
    /* The reply to PSYNC, and the snapshot's length line, were sent. */
    bool sent_reply, sent_length;
    uint64_t copied;      /* Snapshot bytes sent. */
    uint64_t sent, acked; /* Stream offsets sent and acknowledged. */
    int64_t synced;       /* Offset on the replica's disk, or -1 if it has not reported one. */
    int64_t heard_ms, within_limit_ms;
    /* Lag in bytes caused by the full sync, which does not count against the output limit. */
    uint64_t excused;
    uint64_t in_bytes; /* The connection's input byte count one second ago. */
};

struct backlog {
    /* The node's data is the result of stream `id` up to ring.end. Up to previous_end, the
     * stream was named previous_id. */
    char id[REPL_ID_LEN + 1], previous_id[REPL_ID_LEN + 1];
    int64_t previous_end; /* -1 if there is no previous ID. */
    struct byte_window ring;
    bool relays; /* The stream comes from a primary, and this node adds nothing to it. */
    uint8_t db;  /* The database selected at the end of the stream. */
    struct replica *replicas;
    int64_t used_ms; /* When the backlog was last in use, for repl-backlog-ttl. */
    uint64_t full_syncs, partial_syncs, partial_refusals;
};
extern struct backlog backlog;

void backlog_lock(void);
/* Releases the lock, and wakes the workers whose replicas have new data. */
void backlog_unlock(void);
bool backlog_is_locked(void); /* Returns true if this thread holds the lock. */
void backlog_set_state(struct replica *r, enum replica_state state);
void backlog_add(struct bytes b);
void backlog_wake(const struct replica *r);
void backlog_drop(struct replica *r, const char *why);
/* Continues the stream under `id`, or under a random ID if it is NULL. Replicas are disconnected
 * so that they learn the new ID. */
void backlog_rename(const char *id);
/* Begins a new stream with `id`, or with a random ID if it is NULL. All replicas then need a
 * full sync. */
void backlog_restart(const char *id, uint64_t offset);

static inline int64_t replication_now_ms(void)
{
    return (int64_t)(clock_mono_ns(&clock_real) / 1000000);
}

#endif
