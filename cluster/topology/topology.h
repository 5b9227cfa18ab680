/* cluster/topology/topology.h: the replicated state that the Raft log builds: the nodes, their
 * groups (a primary and its replicas), the owner of each slot, the in-sync sets, the migrations,
 * and the definitions that all nodes share.
 *
 * It is a pure state machine with no clock, randomness, disk or Raft code, so the same entries
 * give the same state and hash on every node and in every build. One thread uses a topology at a
 * time: the control thread, or worker 0 outside cluster mode. Returned pointers are valid until
 * the next topology_apply() or topology_free(). */
#ifndef MOON_CLUSTER_TOPOLOGY_TOPOLOGY_H
#define MOON_CLUSTER_TOPOLOGY_TOPOLOGY_H

#include "cluster/topology/entry.h"

/* The newest feature level of this program, which can apply entries of this level and below. A
 * cluster starts at its founder's level, and CLUSTER UPGRADE FINISH raises it. The features of a
 * level are neither used nor sent while the cluster is below it, so until then every node can
 * return to the older program. */
#define TOPOLOGY_LEVEL LEVEL_0_4
/* The level of release 0.4. Whatever a member of 0.3 could not follow is used only while
 * `map->level` or topology_level() is at least this. */
#define LEVEL_0_4 5u
/* The level of release 0.3, and the lowest at which this program serves. A cluster below it rises
 * to it by itself, as soon as every member has started with a program that knows it. */
#define LEVEL_0_3 4u
/* The level of release 0.2. What was stored below it is read differently. */
#define LEVEL_0_2 3u

struct topology;

/* Creates an empty topology, whose first entry must be TOPO_CLUSTER_INIT. May return RC_NOMEM. */
MUST_CHECK enum rc topology_new(struct topology **out);
void topology_free(struct topology *t); /* Accepts NULL. */

/* ---- Applying the entries of the Raft log. */

enum topology_verdict {
    TOPOLOGY_APPLIED,
    TOPOLOGY_REFUSED,    /* A precondition failed; the result's text says which. */
    TOPOLOGY_UNREADABLE, /* The entry is malformed, or a field is out of bounds. */
    TOPOLOGY_TOO_NEW,    /* The entry needs a feature level that the cluster has not reached. */
    /* The request is from an earlier incarnation of its proposer, or is too old to tell whether
     * it was applied. */
    TOPOLOGY_STALE,
};

struct topology_result {
    enum topology_verdict verdict;
    /* The request is a duplicate: `verdict` is the original one, and nothing was done now. */
    bool repeated;
    /* The first reserved id (RESERVE), the node's number (NODE_JOIN, ABSORB) or the new epoch
     * (GROUP_EPOCH). */
    uint64_t value;
    /* Why the entry was not applied: one line, the same on every node. Empty if it was applied. */
    char text[240];
};

/* Applies the entry at `index` of the Raft log. Every entry gives a result and advances the
 * version, even a refused one. A refusal changes nothing else, except that its request is
 * remembered.
 *
 * After an error nothing has changed. RC_NOMEM: the call may be repeated. RC_UNSUPPORTED: this
 * program is too old for the cluster's feature level and must stop applying. RC_INVALID: `index`
 * is not above the version, which is a bug in the caller. */
MUST_CHECK enum rc topology_apply(struct topology *t, uint64_t index, struct bytes entry,
                                  struct topology_result *result);

/* ---- Saving, restoring and checking a whole topology. */

/* Appends a snapshot. Equal states give identical bytes. On RC_NOMEM, *out is unchanged. */
MUST_CHECK enum rc topology_snapshot(const struct topology *t, struct buf *out);
/* Builds a topology from a snapshot. It accepts exactly the bytes that topology_snapshot() can
 * write. Fails with RC_CORRUPT or RC_UNSUPPORTED (a newer format or feature level), which
 * why_out explains, or with RC_NOMEM. */
MUST_CHECK enum rc topology_restore(struct bytes snapshot, struct topology **out,
                                    struct buf *why_out);
/* Computes a checksum of the bytes that a snapshot would have. May return RC_NOMEM. */
MUST_CHECK enum rc topology_hash(const struct topology *t, uint64_t *out);
/* Checks every invariant of the topology, which is slow. On false, why_out names the one that is
 * violated. */
MUST_CHECK bool topology_check(const struct topology *t, struct buf *why_out);

/* ---- Reading the topology. */

uint64_t topology_version(const struct topology *t); /* The Raft index of the last entry. */
/* Returns the Raft index of the last entry that changed nodes, groups, slot owners or slot
 * marks. */
uint64_t topology_map_version(const struct topology *t);
uint64_t topology_hlc(const struct topology *t); /* The largest clock value of any entry. */
uint32_t topology_level(const struct topology *t);
struct topo_cluster_id topology_cluster_id(const struct topology *t);

struct topo_node {
    struct topo_node_info info; /* Its strings are inside this node's allocation. */
    uint64_t number;            /* A small number that is never reused; it is the node's Raft id. */
    bool down; /* The cluster has agreed that the node is down. A new incarnation starts as up. */
    /* The window that detects duplicate requests. Bit i of req_seen is set if the request with
     * counter req_highest - i was processed, and bit i of req_ok if it was not refused. */
    uint64_t req_incarnation, req_highest, req_seen, req_ok;
};
/* Returns the number of nodes. They are indexed in ascending order of their ids. */
uint32_t topology_nodes(const struct topology *t);
const struct topo_node *topology_node_at(const struct topology *t, uint32_t i);
const struct topo_node *topology_node_find(const struct topology *t, struct topo_id id);
/* Returns true if the id is among the last TOPOLOGY_FORGOTTEN_KEPT nodes that were forgotten. */
bool topology_forgot(const struct topology *t, struct topo_id id);

/* A member's standing: in the in-sync set (commits wait for it), eligible (out of that set, but
 * it has all acknowledged writes and may be promoted), or outside (neither). */
enum topo_standing { TOPO_OUTSIDE = 0, TOPO_IN_SYNC = 1, TOPO_ELIGIBLE = 2 };
struct topo_group_member {
    struct topo_id node;
    /* The member's incarnation when it got its `standing`; 0 for TOPO_OUTSIDE. */
    uint64_t incarnation;
    uint8_t standing; /* An enum topo_standing. */
};
struct topo_group {
    struct topo_id id;
    uint8_t mode;
    uint32_t min_isr;
    uint64_t epoch;
    /* Counts promotions. Together with the group's id it identifies one primary's version of the
     * group's data. */
    uint64_t history;
    /* How many of the last promotions have kept every acknowledged write. It is not stored, so a node that
     * has loaded a snapshot may know of fewer. */
    uint32_t lossless;
    struct topo_id primary;
    struct topo_group_member *members; /* Sorted by node id, and includes the primary. */
    uint32_t members_count, members_room;
    uint32_t slots_count;
    /* The group's number in this process's slot table. Other nodes may use another number. */
    uint16_t handle;
};
/* Returns the number of groups. They are indexed in ascending order of their ids. */
uint32_t topology_groups(const struct topology *t);
const struct topo_group *topology_group_at(const struct topology *t, uint32_t i);
const struct topo_group *topology_group_find(const struct topology *t, struct topo_id id);
/* Returns the group that the node is a member of, or NULL. */
const struct topo_group *topology_group_of(const struct topology *t, struct topo_id node);
uint32_t topo_group_isr(const struct topo_group *g);

/* Returns the group that owns the slot, or NULL if it is unowned. */
const struct topo_group *topology_owner(const struct topology *t, uint16_t slot);
/* Finds the first run of slots with the same owner at or after `from`, skipping unowned slots.
 * Returns false if there is none. */
MUST_CHECK bool topology_next_range(const struct topology *t, uint32_t from,
                                    struct topo_range *range, const struct topo_group **owner_out);

/* The MIGRATING and IMPORTING marks that CLUSTER SETSLOT puts on a slot. A change of owner
 * clears them. */
struct topo_slot_marks {
    uint16_t slot;
    struct topo_id migrating_to; /* The group that the owner is migrating the slot to. */
    /* The importing group, and the group that it imports from. */
    struct topo_id importing_to, importing_from;
};
/* Returns the number of marked slots. They are indexed in slot order. */
uint32_t topology_marks(const struct topology *t);
const struct topo_slot_marks *topology_mark_at(const struct topology *t, uint32_t i);

struct topo_migration {
    struct topo_id id;
    const struct topo_range *ranges;
    uint32_t ranges_count;
    struct topo_id source, target;
    uint64_t source_epoch, target_epoch;
    uint8_t state; /* An enum topo_mig_state. */
    uint64_t planned, changed, planned_hlc, changed_hlc;
    struct bytes position, reason;
};
/* Returns the number of migrations: the open ones and the last TOPOLOGY_MIGRATIONS_KEPT finished
 * ones. They are indexed in ascending order of their ids. */
uint32_t topology_migrations(const struct topology *t);
const struct topo_migration *topology_migration_at(const struct topology *t, uint32_t i);
const struct topo_migration *topology_migration_find(const struct topology *t, struct topo_id id);

enum topo_section { TOPO_CONFIG = 1, TOPO_ACL = 2, TOPO_FUNCTIONS = 3, TOPO_CATALOG = 4 };
#define TOPO_SECTIONS 5u
struct topo_item {
    uint8_t section;
    uint32_t kind; /* An enum topo_catalog in the TOPO_CATALOG section, otherwise 0. */
    struct bytes name, value;
    uint64_t version, hlc; /* The Raft index and clock of the entry that wrote the item. */
};
/* Returns the number of items. They are indexed in ascending order of section, kind and name. */
uint32_t topology_items(const struct topology *t);
const struct topo_item *topology_item_at(const struct topology *t, uint32_t i);
const struct topo_item *topology_item_find(const struct topology *t, enum topo_section section,
                                           uint32_t kind, struct bytes name);
/* Returns the index at which the items of this section and kind begin. */
uint32_t topology_items_from(const struct topology *t, enum topo_section section, uint32_t kind);
/* The generation is the Raft index of the last DEFINE, or 0. It is stored as the version of a
 * definition with this reserved name. */
#define TOPOLOGY_GENERATION "!"
uint64_t topology_generation(const struct topology *t);
/* Returns the Raft index of the last entry that changed the section. */
uint64_t topology_section_version(const struct topology *t, enum topo_section section);

/* ---- Joining another cluster. */

/* Fills in the body of the ABSORB entry with which another cluster takes in the only node of `t`
 * and its slots (CLUSTER MEET, redis-cli --cluster create). Users, libraries, settings and the
 * catalog are not included; the node gets those of the cluster that it joins.
 *
 * `ranges` must have space for TOPOLOGY_RANGES_MAX. *out points into it and to strings of `t`.
 * Returns false unless `t` has exactly one node. */
MUST_CHECK bool topology_absorb_body(const struct topology *t, struct topo_range *ranges,
                                     struct topo_absorb *out);

#endif
