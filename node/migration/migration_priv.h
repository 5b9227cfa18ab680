/* node/migration/migration_priv.h: between the files of this folder. */
#ifndef MOON_NODE_MIGRATION_MIGRATION_PRIV_H
#define MOON_NODE_MIGRATION_MIGRATION_PRIV_H

#include "node/cluster/cluster.h"
#include "node/migration/migration.h"

enum slot_state {
    SLOT_STABLE,
    SLOT_MIGRATING, /* these two by CLUSTER SETSLOT */
    SLOT_IMPORTING,
    SLOT_STAGED, /* an atomic migration copies it here */
    SLOT_FROZEN, /* its owner is about to change: requests wait, on both sides */
};

struct migration_worker {
    struct slotmap *map; /* that all below was derived from; held */
    uint16_t group;      /* ours in it */
    bool primary;
    bool exports, imports, freezes;   /* of atomic migrations; freezes: as the source */
    uint8_t state[SLOT_COUNT];        /* enum slot_state */
    struct migration_client *clients; /* that wait, have a turn, or are drained */

    bool hidden[SLOT_COUNT];
    bool hides,
        hide_due; /* the keyspace applies `hidden`; slots that have left are not in it yet */

    bool stale[SLOT_COUNT]; /* the keys of the slot are to be purged */
    uint32_t purge_slot;    /* none below it is stale */
    uint64_t purge_cursor;
    uint64_t judged; /* migrations that changed up to this version are in `stale` */

    /* Versions of maps, for other threads. */
    _Atomic uint64_t drained; /* all that this worker admitted by older maps has run */
    _Atomic uint64_t purged;  /* no slot that moves here has old keys on this shard */
    atomic_bool woken;
};
static inline struct migration_worker *migration__of(const struct worker *w)
{
    return part_state(w, migration);
}

#define EACH_MIGRATION(m, map)                                                                     \
    for (const struct topo_migration *m = (map)->migrations;                                       \
         m < (map)->migrations + (map)->migrations_count; m++)
#define EACH_SLOT(slot, m)                                                                         \
    for (const struct topo_range *r_ = (m)->ranges; r_ < (m)->ranges + (m)->ranges_count; r_++)    \
        for (uint32_t slot = r_->first; slot <= r_->last; slot++)
static inline bool migration_is_open(const struct topo_migration *m)
{
    return m->state < TOPO_MIG_DONE;
}

/* ---- migration.c */
bool migration__is_ours(const struct migration_worker *s, struct topo_id group);
/* The open migration from or to that group, or NULL. */
const struct topo_migration *migration__migration_of(const struct slotmap *map, uint16_t group);
/* Why an open migration can no longer be committed, or NULL. */
const char *migration__obstacle(const struct slotmap *map, const struct topo_migration *m);
bool migration__drained(uint64_t version); /* on all workers; any thread */
bool migration__ready(uint64_t version);   /* drained and purged */

/* ---- clients.c */
bool migration__is_asking(const struct conn *c);
/* The request is parsed again at the next news. False: it has waited too long. */
MUST_CHECK bool migration__hold(struct conn *c);
/* One request at a time runs in a slot that is marked as migrating. False: c waits for its turn. */
MUST_CHECK bool migration__take_turn(struct conn *c, uint16_t slot, bool is_migrate);
/* In c's turn: has the worker of the slot count the missing ones of `names`, which are encoded as arguments of a unit.
 * False: c waits for that, and asks again. */
MUST_CHECK bool migration__ask_missing(struct conn *c, struct bytes names, uint32_t *missing_out);
void migration__answer_missing(struct worker *w);
uint32_t migration__count_missing(struct shard *s, struct bytes names);
bool migration__is_in_turn(uint16_t slot); /* somebody is; any thread */
void migration__begin_drain(struct conn *c);
/* Ends turns; `news`: and lets those who wait try again. True: the drain is over. */
bool migration__visit_clients(struct worker *w, bool news);
void migration__client_closed(struct conn *c);

/* ---- admit.c: tells a waiter or subscriber of slots that were served here in `before`, and are not in its worker's map */
void migration__redirect(struct conn *c, const struct migration_worker *before);

/* ---- hide.c */
void migration__hide_staged(struct worker *w);   /* after a new map */
void migration__hide_departed(struct worker *w); /* also stops hiding when all is purged */

/* ---- import.c */
/* `states`: enum slot_state by slot. */
MUST_CHECK enum rc migration__apply_units(struct shard *s, const uint8_t *states,
                                          struct bytes units, struct buf *why);
void migration__run_import(struct call *c);
void migration__find_stale(struct worker *w); /* after a new map */
bool migration__may_purge(const struct worker *w);
void migration__purge(struct worker *w); /* a slice */

#endif
