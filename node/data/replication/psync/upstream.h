/* node/data/replication/psync/upstream.h: the link to a primary, and the thread that runs it:
 * handshake (upstream.c), snapshot (receive.c), commands (stream.c). The thread may block. It
 * reconnects until it is cancelled, and then frees the struct. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_UPSTREAM_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_UPSTREAM_H

#include "node/data/persistence/import/import.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/follow.h"
#include "shard/link/link.h"

struct upstream;
typedef enum job_result upstream_job(struct worker *w, struct upstream *u, void *arg);

struct upstream {
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    /* Set under the barrier to cancel the link, which changes no data afterwards. */
    atomic_bool cancelled;
    atomic_bool interrupted; /* Asks the thread to close the current connection. */
    /* INFO reads these fields. */
    _Atomic uint32_t state; /* An enum role_link. */
    _Atomic int64_t heard_ms, down_ms;
    _Atomic uint64_t sync_bytes;
    /* A write of the primary could not be applied, so replication has stopped. Only REPLICAOF
     * restarts it. */
    atomic_bool is_stopped;
    /* The pending job, guarded by the lock in follow.c. */
    upstream_job *job;
    void *job_arg;
    /* Only the link thread and its jobs use the fields below. */
    struct link link;
    struct replication_opts opts;
    struct import_writer writer;
    bool failover;
    char id[REPL_ID_LEN + 1]; /* The replication ID, or empty if there is no stream to continue. */
    uint64_t offset;
    uint8_t db;
    int64_t spoke_ms;
    char error[320], logged[320];
};

/* Runs the link until it is cancelled or the node shuts down (upstream.c). */
void upstream_run(struct upstream *u);
bool upstream_goes_on(const struct upstream *u);
/* Records why the connection must end, unless a reason is already set. Always returns false. */
bool upstream_fail(struct upstream *u, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Drops the input before link.used and waits briefly for more. Returns false if the connection
 * has ended. */
MUST_CHECK bool upstream_receive(struct upstream *u);
/* Reads the next non-empty line. */
MUST_CHECK bool upstream_line(struct upstream *u, char out[static 256]);
static inline struct bytes upstream_unread(const struct upstream *u)
{
    return bytes_view(u->link.in.data + u->link.used, u->link.in.len - u->link.used);
}

/* Has worker 0 run the job, and waits until it is done. Returns false if it failed or was
 * cancelled (follow.c). */
MUST_CHECK bool upstream_call(struct upstream *u, upstream_job *job, void *arg);
/* Receives a snapshot and makes it the node's data, at u->id and u->offset (receive.c). */
MUST_CHECK bool upstream_load(struct upstream *u);
/* Applies the primary's commands until the connection ends (stream.c). */
void upstream_stream(struct upstream *u);

#endif
