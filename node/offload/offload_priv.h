/* node/offload/offload_priv.h: what the files of this folder share. */
#ifndef MOON_NODE_OFFLOAD_OFFLOAD_PRIV_H
#define MOON_NODE_OFFLOAD_OFFLOAD_PRIV_H

#include "node/offload/offload.h"
#include "shard/offload/tier.h"
#include "shard/rt/inbox.h"

/* Keys of one shard that a connection's next requests need. It goes to that shard, comes back when the values are pinned in
 * memory, and goes there again when the requests have run. Requests are numbered as conn.commands counts them. */
struct claim {
    struct inbox_link link;
    struct claim *next;    /* of its connection */
    struct client *client; /* for the home worker only */
    enum { CLAIM_ASKS, CLAIM_GRANTED, CLAIM_OVER } stage;
    uint32_t home, shard;
    uint32_t pinned, unready;
    uint64_t first, last; /* the request whose turn it is; the last one with a key here */
    uint64_t put_off;     /* the first later one whose value is too large to read ahead; 0: none */
    struct buf keys, names;
};

struct offload { /* of a worker */
    struct tier *tier;
    struct client *active; /* those that have claims, or wait for memory */
    struct timer recheck;
    uint64_t memory_hits, disk_hits, write_waits; /* others read them with stat_get() */
    _Alignas(64) struct inbox claims;
};

static inline struct offload *offload_of(const struct worker *w)
{
    return part_state(w, offload);
}

/* ---- claim.c */
struct claim *claim__new(struct client *client, uint32_t home, uint32_t shard, uint64_t first);
void claim__add(struct claim *claim, const struct db_key *key, uint64_t request);
void claim__ask(struct claim *claim);
void claim__end(struct claim *claim);
void claim__take_all(struct worker *w);

/* ---- offload.c */
void offload__granted(struct claim *claim);

#endif
