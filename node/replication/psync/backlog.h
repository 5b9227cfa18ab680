/* node/replication/psync/backlog.h: the PSYNC stream of this node: its IDs, its newest bytes, and the replicas that read them.
 * All of it is under one lock, which the callers of the functions below hold. */
#ifndef MOON_NODE_REPLICATION_PSYNC_BACKLOG_H
#define MOON_NODE_REPLICATION_PSYNC_BACKLOG_H

#include "node/replication/role.h"
#include "shard/ds/byte_window.h"

#define REPL_ID_LEN 40u /* also of the mark that ends a snapshot */

enum replica_state {
    REPLICA_WAITS,  /* for a snapshot to begin */
    REPLICA_COPIES, /* is sent the snapshot */
    REPLICA_LOADS,  /* has it; the stream follows its first ACK */
    REPLICA_ONLINE,
    REPLICA_DROPPED, /* its worker closes the connection */
};
struct replica {
    struct replica *next;
    struct conn *conn; /* only its worker follows this */
    uint32_t worker;
    bool listed; /* it has sent SYNC or PSYNC, not only REPLCONF */
    enum replica_state state;
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    bool takes_eof, takes_psync2, is_moon, rdb_only, no_keys; /* by REPLCONF */
    bool old_sync;                                            /* SYNC: never acknowledges */
    bool told_offset, told_length;                            /* of the snapshot */
    uint64_t copied;                                          /* bytes of the snapshot */
    uint64_t sent, acked;                                     /* offsets */
    int64_t synced;                                           /* on its disk; -1: not said */
    int64_t heard_ms, within_limit_ms;
    uint64_t excused;  /* bytes that it is behind because of its full sync */
    uint64_t in_bytes; /* of its connection, a second ago */
};

struct backlog {
    /* The data is what the stream `id` has built up to ring.end. Up to previous_end it was called previous_id. */
    char id[REPL_ID_LEN + 1], previous_id[REPL_ID_LEN + 1];
    int64_t previous_end; /* -1: none */
    struct byte_window ring;
    bool relays; /* the stream is a primary's: this node adds nothing of its own */
    uint8_t db;  /* selected at its end */
    struct replica *replicas;
    int64_t used_ms; /* when it last had a replica or a primary */
    uint64_t full_syncs, partial_syncs, partial_refusals;
};
extern struct backlog backlog;

void backlog_lock(void);
void backlog_unlock(void);    /* wakes the workers whose replicas have something new */
bool backlog_is_locked(void); /* by this thread */
void backlog_set_state(struct replica *r, enum replica_state state);
void backlog_add(struct bytes b);
void backlog_wake(const struct replica *r);
void backlog_drop(struct replica *r, const char *why);
/* The stream goes on under another ID (NULL: a new one). Replicas reconnect to learn it. */
void backlog_rename(const char *id);
/* Another stream begins (NULL: a new one): all replicas need a full sync. */
void backlog_restart(const char *id, uint64_t offset);

static inline int64_t replication_now_ms(void)
{
    return (int64_t)(clock_mono_ns(&clock_real) / 1000000);
}

#endif
