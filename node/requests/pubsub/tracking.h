/* node/requests/pubsub/tracking.h: client-side caching (CLIENT TRACKING): connections keep copies of keys
 * and get invalidation messages when those change. A connection's tracking state belongs to its
 * worker. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_TRACKING_H
#define MOON_NODE_REQUESTS_PUBSUB_TRACKING_H

#include "node/core/worker.h"

enum tracking_how {
    /* The client is notified of all keys with its prefixes, whatever it has read. */
    TRACKING_BCAST = 1 << 0,
    TRACKING_OPTIN = 1 << 1, /* Only reads after CLIENT CACHING YES are tracked. */
    TRACKING_OPTOUT = 1 << 2,
    TRACKING_NOLOOP = 1 << 3, /* The client is not notified of its own changes. */
    TRACKING_BROKEN = 1 << 4, /* The REDIRECT target connection has closed. */
    TRACKING_CACHING_YES = 1 << 5,
    TRACKING_CACHING_NO = 1 << 6,
};
struct tracking { /* Per-connection state, which exists only while tracking is on. */
    uint32_t how;
    bool scripts;       /* The reads of the connection's scripts and EXECs are being tracked. */
    bool keeps;         /* The client caches what its current request reads. */
    uint64_t version;   /* A number that changes with each CLIENT TRACKING ON. */
    struct for_conn to; /* The REDIRECT target. Its id is 0 if there is none. */
    /* CLIENT CACHING applies to the request after this value of conn.commands. */
    uint64_t caching_at;
    uint64_t wrote_in_batch; /* The worker.batch_id of the last write, or 0. */
};
static inline struct tracking *tracking_of(const struct conn *c)
{
    return c->module[CONN_MODULE(tracking)];
}

/* Turns tracking off, for CLIENT TRACKING OFF, RESET and closing. */
void tracking_leave(struct conn *c);

/* Sends an invalidation to c, which tracks. `keys` is a RESP array, or empty for all keys. */
void tracking_report(struct conn *c, struct bytes keys);

/* ---- Tracking in proxy mode. A client's connections on other nodes (peers) track keys for it
 * (node/cluster/proxy/listeners.c). They push each invalidation back as the array of its keys, or as an
 * empty push. */
/* Writes the @TRACK command, which makes another node track with the options in `t`, or stop if `t`
 * is NULL. With `is_late` that node first invalidates all keys. */
void tracking_write_for_peer(const struct conn *c, const struct tracking *t, bool is_late,
                             struct buf *out);
cmd_run_conn tracking_run_for_peer; /* Runs @TRACK, which has no reply. */
/* Says whether the client of the peer c caches what it reads next. No request may be under way. */
void tracking_set_keeps(struct conn *c, bool keeps);

/* An invalidation from tracked.c. It is followed by one struct entry for each of the `readers`, and
 * then by the key. */
struct tracking_news {
    uint64_t by;
    uint64_t readers;
    bool is_about_all; /* The readers must drop all their keys. */
};
void tracking_hear_key(struct worker *w, struct bytes body);

/* ---- Turning tracking on (tracking_cmd.c) */
/* Number of connections with tracking on. A connection is counted before the shards start to
 * report changes for it. */
extern _Atomic uint64_t tracking_clients;
/* Makes w's shard report its changes from now on. Call it on w's thread. */
void tracking_listen(struct worker *w);

#endif
