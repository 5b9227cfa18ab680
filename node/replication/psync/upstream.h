/* node/replication/psync/upstream.h: the link to a primary, and its thread: handshake (upstream.c), snapshot (receive.c), commands
 * (stream.c). The thread may block; it reconnects until it is cancelled, then frees the struct. */
#ifndef MOON_NODE_REPLICATION_PSYNC_UPSTREAM_H
#define MOON_NODE_REPLICATION_PSYNC_UPSTREAM_H

#include "node/replication/options.h"
#include "node/replication/psync/backlog.h"
#include "node/replication/psync/follow.h"
#include "shard/link/link.h"

struct upstream;
typedef enum job_result upstream_job(struct worker *w, struct upstream *u, void *arg);

struct upstream {
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    atomic_bool cancelled;   /* set under the barrier: it changes nothing from then on */
    atomic_bool interrupted; /* the connection is to end */
    /* For INFO. */
    _Atomic uint32_t state; /* enum role_link */
    _Atomic int64_t heard_ms, down_ms;
    _Atomic uint64_t sync_bytes;
    /* Under the lock of follow.c. */
    upstream_job *job;
    void *job_arg;
    /* The thread's, and its jobs'. */
    struct link link;
    struct replication_opts opts;
    bool failover;
    char id[REPL_ID_LEN + 1]; /* empty: it has no stream to continue */
    uint64_t offset;
    uint8_t db;
    int64_t spoke_ms;
    char error[320], logged[320];
};

/* upstream.c: returns when it is cancelled or the node stops. */
void upstream_run(struct upstream *u);
bool upstream_goes_on(const struct upstream *u);
/* Why the connection ends; the first reason counts. Always false. */
bool upstream_fail(struct upstream *u, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Waits a moment for more bytes; those before link.used are dropped. False: the connection is over. */
MUST_CHECK bool upstream_receive(struct upstream *u);
MUST_CHECK bool upstream_line(struct upstream *u,
                              char out[static 256]); /* the next that is not empty */
static inline struct bytes upstream_unread(const struct upstream *u)
{
    return bytes_view(u->link.in.data + u->link.used, u->link.in.len - u->link.used);
}

/* follow.c: has worker 0 run the job until it is done. False: it failed, or was cancelled. */
MUST_CHECK bool upstream_call(struct upstream *u, upstream_job *job, void *arg);
/* receive.c: the snapshot that is u->id at u->offset becomes the node's data. */
MUST_CHECK bool upstream_load(struct upstream *u);
/* stream.c: applies commands until the connection is over. */
void upstream_stream(struct upstream *u);

#endif
