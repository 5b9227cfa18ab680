/* node/pubsub/tracking.h: connections that keep copies of keys and are told when these change (CLIENT TRACKING). */
#ifndef MOON_NODE_PUBSUB_TRACKING_H
#define MOON_NODE_PUBSUB_TRACKING_H

#include "node/worker.h"

enum tracking_how {
    TRACKING_BCAST = 1 << 0, /* told of all keys that begin with its prefixes, whatever it read */
    TRACKING_OPTIN = 1 << 1, /* told of what it read behind CLIENT CACHING YES */
    TRACKING_OPTOUT = 1 << 2,
    TRACKING_NOLOOP = 1 << 3, /* not of what it changed itself */
    TRACKING_BROKEN = 1 << 4, /* who is to be told in its place is gone */
    TRACKING_CACHING_YES = 1 << 5,
    TRACKING_CACHING_NO = 1 << 6,
};
struct tracking { /* of a connection; NULL: it has asked for nothing */
    uint32_t how;
    bool scripts;        /* what its scripts and EXECs read is remembered, now */
    struct for_conn to;  /* REDIRECT; id 0: none */
    uint64_t caching_at; /* CLIENT CACHING counts for the request behind this one */
};
static inline struct tracking *tracking_of(const struct conn *c)
{
    return c->part[CONN_PART(tracking)];
}

void tracking_leave(struct conn *c); /* CLIENT TRACKING OFF, RESET */

/* ---- tracked.c: a key has changed. Then `readers` struct entry, and the key. */
struct tracking_news {
    uint64_t by;
    uint64_t readers;
};
void tracking_hear_key(struct worker *w, struct bytes body);

/* ---- tracking_cmd.c */
extern _Atomic uint64_t tracking_clients; /* counted before all shards listen for them */
void tracking_listen(
    struct worker *w); /* on its thread: from now on its shard's changes are told */

#endif
