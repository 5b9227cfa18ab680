/* node/data/offload/offload_priv.h: what the files of this folder share. A fetch (a request to load and
 * pin values) belongs to one worker at a time, and travels through the workers' inboxes. */
#ifndef MOON_NODE_DATA_OFFLOAD_OFFLOAD_PRIV_H
#define MOON_NODE_DATA_OFFLOAD_OFFLOAD_PRIV_H

#include "node/core/worker.h"
#include "shard/offload/tier.h"
#include "shard/rt/inbox.h"

/* The keys on one shard that a connection's next requests need. A fetch goes to that shard, and
 * comes back when the values are pinned in memory. After the requests have run, it goes there
 * again to unpin them. Requests are numbered by conn.commands. */
struct fetch {
    struct inbox_link link;
    struct fetch *next;    /* Links the fetches of one connection. */
    struct client *client; /* Only the connection's own worker may access the client. */
    enum { FETCH_ASKS, FETCH_GRANTED, FETCH_OVER } stage;
    uint32_t home, shard;
    uint32_t pinned, unready;
    /* The numbers of the connection's next request, and of its last request with a key in this
     * fetch. */
    uint64_t first, last;
    uint64_t put_off; /* The first later request whose value is too large to read ahead, or 0. */
    struct buf keys, names;
    size_t
        asked; /* The offset in `keys` of the next wave. A workspace's keys are pinned in waves. */
    uint64_t loaded_bytes;
    /* What the request `first` has loaded on all shards, with its earlier fetches. It is in the client. */
    _Atomic uint64_t *request_bytes;
    /* What its workspace is charged: the most that the values may take, and once loaded their size. */
    uint64_t charged_bytes;
    bool is_bound;     /* The connection is in a workspace. */
    bool is_too_large; /* The values do not fit into memory together, so the request must fail. */
};

struct offload { /* Per-worker state. */
    struct tier *tier;
    /* The clients that have values pinned or being loaded, or that wait for memory. */
    struct client *active;
    struct timer recheck;
    uint64_t memory_hits, disk_hits, write_waits; /* Other threads read these with stat_get(). */
    _Alignas(64) struct inbox fetches;
};

static inline struct offload *offload_of(const struct worker *w)
{
    return module_state(w, offload);
}

/* ---- Creating fetches and sending them to shards (fetch.c) */
struct fetch *fetch__new(struct client *client, uint32_t home, uint32_t shard, uint64_t first);
void fetch__add(struct fetch *fetch, const struct db_key *key, uint64_t request);
void fetch__ask(struct fetch *fetch);
void fetch__end(struct fetch *fetch);
void fetch__take_all(struct worker *w);

/* ---- Receiving fetches back on the connection's worker (offload.c) */
void offload__granted(struct fetch *fetch);
/* Opens each shard's disk tier when disk-offload is switched on for the first time. */
void offload__apply_switch(void);

#endif
