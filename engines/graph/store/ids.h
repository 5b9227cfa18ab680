/* engines/graph/store/ids.h: the ids of new nodes and edges. Each open TXN writes to a private copy
 * of a graph, and its client has seen the ids that it gave out. Other writers leave those ids free,
 * so that the TXN can run its commands again on the changed graph and get the same ones. */
#ifndef MOON_GRAPH_STORE_IDS_H
#define MOON_GRAPH_STORE_IDS_H

#include "shard/base/buf.h"

struct graph_txn;

/* The ids that one TXN has given to nodes ([0]) and to edges ([1]). It starts zeroed. */
struct graph_new_ids {
    struct id_list {
        struct buf ids;       /* An array of uint32_t, in the order of creation. */
        size_t used_bytes;    /* The part of `ids` that was given out since the last rewind. */
        uint32_t first, last; /* The lowest and the highest id that was ever in the list. */
    } of[2];
    struct id_list uuids; /* The random bytes of the TXN's first UUIDs. */
};

/* The writer `t` takes its new ids from `own` while those last and are free, and then adds to it. */
void graph_record_ids(struct graph_txn *t, struct graph_new_ids *own);
/* The writer `t` leaves the ids of another TXN free. Call this before t creates anything. */
void graph_avoid_ids(struct graph_txn *t, const struct graph_new_ids *other);
/* Fills `out` with secret random bytes, or with those that a TXN's earlier run got. `t` may be NULL. */
void graph_draw_uuid(struct graph_txn *t, uint8_t *out, size_t len);
void graph_ids_rewind(struct graph_new_ids *own);
void graph_ids_free(struct graph_new_ids *own);

#endif
