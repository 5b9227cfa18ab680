/* node/cluster/migration/migration_priv.h: each worker's view of the moving slots, and the functions
 * shared by this folder. They run on that worker unless a comment says otherwise. */
#ifndef MOON_NODE_CLUSTER_MIGRATION_MIGRATION_PRIV_H
#define MOON_NODE_CLUSTER_MIGRATION_MIGRATION_PRIV_H

#include "node/cluster/member/cluster.h"
#include "node/cluster/migration/migration.h"

enum slot_state {
    SLOT_STABLE,
    SLOT_MIGRATING, /* CLUSTER SETSLOT sets SLOT_MIGRATING and SLOT_IMPORTING. */
    SLOT_IMPORTING,
    SLOT_STAGED, /* An atomic migration is copying the slot to this group. */
    SLOT_FROZEN, /* The owner is about to change, so requests wait on both sides. */
};

struct migration_worker {
    struct slotmap *map; /* The map that the fields below derive from. A reference is held. */
    uint16_t group;      /* This node's group in `map`. */
    bool primary;
    /* This group's role in atomic migrations. `freezes`: it is the source, and the slots are
     * frozen. */
    bool exports, imports, freezes;
    uint64_t began_ms; /* Since when it has exported or imported. */
    bool gives;        /* This node is the primary, and a slot is leaving it in either way. */
    uint8_t state[SLOT_COUNT]; /* An enum slot_state for each slot. */
    /* Clients whose request is postponed, waits for a slot's lock (its "turn"), or was admitted
     * under an older map and is still in flight. */
    struct migration_client *clients;

    bool hidden[SLOT_COUNT];
    /* `hides`: the keyspace is applying `hidden`. `hide_due`: departed slots are not yet added
     * to it. */
    bool hides, hide_due;

    bool stale[SLOT_COUNT]; /* Slots whose keys must be purged. */
    uint32_t purge_slot;    /* No slot below this one has keys left to purge. */
    uint64_t purge_cursor;
    uint64_t judged; /* `stale` reflects all migrations that changed up to this map version. */

    /* Map versions, published for other threads. */
    /* All requests that this worker admitted under older maps have run. */
    _Atomic uint64_t drained;
    /* As of this version, no incoming slot has leftover keys on this shard. */
    _Atomic uint64_t purged;
    _Atomic uint64_t replicated; /* Worker 0 sets this field: see migration__replicated(). */
    atomic_bool woken;
};
static inline struct migration_worker *migration__of(const struct worker *w)
{
    return module_state(w, migration);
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

/* ---- The state of migrations according to the slot map (migration.c). */
bool migration__is_ours(const struct migration_worker *s, struct topo_id group);
/* Returns the unfinished migration from or to that group, or NULL. */
const struct topo_migration *migration__migration_of(const struct slotmap *map, uint16_t group);
/* Returns why an unfinished migration can no longer commit, or NULL. */
const char *migration__obstacle(const struct slotmap *map, const struct topo_migration *m);
/* Returns true if all workers have drained up to map `version`: the requests that they admitted
 * under older maps have run. Any thread may call it. */
bool migration__drained(uint64_t version);
/* Returns true if all workers have run the requests admitted before map `version`, and have purged
 * leftover keys as of that version. */
bool migration__ready(uint64_t version);

/* ---- Waiting for the source's replicas (replicas.c). */
void migration__follow_replicas(struct worker *w); /* Worker 0 calls it in each iteration. */
/* Returns true if the in-sync replicas have all that was written until the drain of map `version`.
 * It has a meaning only while a slot is leaving. Any thread may call it. */
bool migration__replicated(uint64_t version);

/* ---- The migration state of connections (clients.c). */
bool migration__is_asking(const struct conn *c);
/* Postpones the request until the next wakeup. Returns false if it has waited too long. */
MUST_CHECK bool migration__hold(struct conn *c);
/* Takes the slot's turn, a FIFO lock that lets one request at a time run in a slot marked by
 * CLUSTER SETSLOT. Returns false if `c` must wait. */
MUST_CHECK bool migration__take_turn(struct conn *c, uint16_t slot, bool is_migrate);
/* Asks the slot's worker how many of `names` (encoded like WAL record arguments) do not exist. `c`
 * must hold the slot's lock (its "turn"). Returns false if `c` must wait for the answer and then
 * call again. */
MUST_CHECK bool migration__ask_missing(struct conn *c, struct bytes names, uint32_t *missing_out);
void migration__answer_missing(struct worker *w);
uint32_t migration__count_missing(struct shard *s, uint8_t db, struct bytes names);
/* Returns true if a client holds or waits for the slot's FIFO lock (its "turn"). Any thread may
 * call it. */
bool migration__is_in_turn(uint16_t slot);
void migration__begin_drain(struct conn *c);
/* Releases the slot locks of finished requests and, with `news`, lets waiting clients retry.
 * Returns true if no request admitted under an older map is still in flight. */
bool migration__visit_clients(struct worker *w, bool news);
void migration__client_closed(struct conn *c);

/* ---- After a change of owner (admit.c). migration__redirect() redirects a blocked client, and
 * unsubscribes a sharded subscriber, whose slots were served here in `before` but are not in the
 * worker's new map. */
void migration__redirect(struct conn *c, const struct migration_worker *before);

/* ---- Hiding the keys of slots that are arriving or have left (hide.c). */
/* Hides the slots that are being imported. Call it after adopting a new map. */
void migration__hide_staged(struct worker *w);
/* Hides the slots that have left, and stops hiding once their keys are purged. */
void migration__hide_departed(struct worker *w);

/* ---- Applying imported records and purging leftover keys (import.c). */
/* Applies the source's records to this shard. `states` has an enum slot_state for each slot. */
MUST_CHECK enum rc migration__apply_records(struct shard *s, const uint8_t *states,
                                            struct bytes records, struct buf *why);
void migration__run_import(struct call *c);
/* Finds the slots to purge. Call it after adopting a new map. */
void migration__find_stale(struct worker *w);
bool migration__may_purge(const struct worker *w);
void migration__purge(struct worker *w); /* Purges keys for one time slice. */

#endif
