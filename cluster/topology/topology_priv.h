/* cluster/topology/topology_priv.h: the data structures of a topology, shared by the files that
 * apply entries to it. Only the thread that owns the topology uses them.
 *
 * Every handler works in three phases, so that a failure leaves nothing half done. It checks the
 * preconditions, allocates the memory that the change needs, and only then makes the change,
 * which cannot fail.
 *
 * A node, migration or item is one allocation, with its strings after the struct; changing a
 * string of a node or item replaces the allocation. Groups keep their address and are changed in
 * place. The slot table refers to groups by 16-bit handles that are local to this process, so it
 * takes 32 KiB. */
#ifndef MOON_CLUSTER_TOPOLOGY_TOPOLOGY_PRIV_H
#define MOON_CLUSTER_TOPOLOGY_TOPOLOGY_PRIV_H

#include "cluster/topology/topology.h"
#include "shard/base/ancestry.h"
#include "shard/base/assert.h"
#include "shard/base/limits.h"

/* An array of pointers, usually sorted. Its capacity (`room`) is reserved before an insertion,
 * so that inserting cannot fail. */
struct topology_list {
    void **at;
    uint32_t count, room;
};
/* Reserves space for one more element. */
MUST_CHECK bool topology__list_room(struct topology_list *l);
void topology__list_insert(struct topology_list *l, uint32_t index, void *p);
void topology__list_remove(struct topology_list *l, uint32_t index);
/* Returns the index where `key` is, or where it would be inserted; *found_out tells which. The
 * callback is called as compare(key, element). */
uint32_t topology__list_find(const struct topology_list *l, const void *key,
                             int (*compare)(const void *key, const void *element), bool *found_out);

#define NO_HANDLE 0xffffu /* The handle of an unowned slot. */
static_assert(TOPOLOGY_GROUPS_MAX < NO_HANDLE, "a handle is 16 bits");

struct topology {
    bool initialised;
    struct topo_cluster_id cluster_id;
    uint32_t level;
    uint64_t version, map_version, hlc;
    /* The Raft index of the last entry that may have added, removed or updated a node. It is not
     * stored in snapshots. */
    uint64_t nodes_version;
    uint64_t next_node_number, next_coordinator;
    uint64_t section_version[TOPO_SECTIONS];
    struct topology_list nodes, groups, migrations, items;
    struct topology_list handles; /* Maps a handle to its group; NULL for a free handle. */
    uint16_t slot_handle[SLOT_COUNT];
    struct topo_slot_marks *marks;
    uint32_t marks_count, marks_room;
    /* The most recently forgotten nodes, oldest first. */
    struct topo_member forgotten[TOPOLOGY_FORGOTTEN_KEPT];
    uint32_t forgotten_count;
    uint64_t items_bytes;
    /* The versions that this topology has had since it was created or restored. An era is a value of
     * `hlc`, which is a proposer's clock in microseconds, so another history has other eras. */
    struct ancestry ancestry;
};

/* The context of the entry that is being applied. */
struct change {
    struct topology *t;
    uint64_t index;
    const struct topology_entry *entry;
    struct topology_result *result;
};

/* A handler returns one of these to reject its entry: as refused if a precondition failed, or as
 * unreadable if it is malformed. Both return RC_OK, because a rejection is a valid result. */
enum rc topology__refuse(struct change *c, const char *fmt, ...) PRINTF_LIKE(2, 3);
enum rc topology__unreadable(struct change *c, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Turns the result of topology__refuse() into `true`, for the refuse_*() functions, which return
 * true if they refused the entry: return refused(topology__refuse(...)). */
static inline bool refused(enum rc rc)
{
    return rc == RC_OK;
}

/* Describes an entry type: how its body is decoded, and which function applies it. */
struct topology_handler {
    const char *name;
    uint32_t level;
    const struct wire_type *body;
    enum rc (*apply)(struct change *c, const void *body);
};
/* Returns NULL for an unknown type. */
const struct topology_handler *topology__handler(uint32_t type);

#define X(number, name, body, level)                                                               \
    enum rc topology__apply_##name(struct change *c, const void *body);
TOPOLOGY_ENTRIES(X)
#undef X

/* ---- The tables that map protobuf messages to structs (wire.c). */

/* Declares the wire table of each body and snapshot record, named after its struct. */
#define X(body) extern const struct wire_type body##_wire;
#define TOPOLOGY_BODIES(X)                                                                         \
    X(topo_cluster_init)                                                                           \
    X(topo_node_join)                                                                              \
    X(topo_node_update)                                                                            \
    X(topo_node_health)                                                                            \
    X(topo_node_forget)                                                                            \
    X(topo_absorb)                                                                                 \
    X(topo_feature_level)                                                                          \
    X(topo_group_create)                                                                           \
    X(topo_group_delete)                                                                           \
    X(topo_group_mode)                                                                             \
    X(topo_group_epoch)                                                                            \
    X(topo_replica_add)                                                                            \
    X(topo_replica_remove)                                                                         \
    X(topo_isr_shrink)                                                                             \
    X(topo_isr_grow)                                                                               \
    X(topo_promote)                                                                                \
    X(topo_slot_assign)                                                                            \
    X(topo_slot_mark)                                                                              \
    X(topo_mig_plan)                                                                               \
    X(topo_mig_step)                                                                               \
    X(topo_mig_commit)                                                                             \
    X(topo_mig_abort)                                                                              \
    X(topo_item_put)                                                                               \
    X(topo_item_drop)                                                                              \
    X(topo_definition)                                                                             \
    X(topo_define)                                                                                 \
    X(topo_reserve_ids)                                                                            \
    X(topo_range)                                                                                  \
    X(topo_node_info)                                                                              \
    X(topo_group_member)                                                                           \
    X(topology_entry)                                                                              \
    X(snap_head)                                                                                   \
    X(topo_node)                                                                                   \
    X(topo_member)                                                                                 \
    X(snap_group)                                                                                  \
    X(topo_slot_marks)                                                                             \
    X(topo_migration)                                                                              \
    X(topo_item)                                                                                   \
    X(snap_end)
TOPOLOGY_BODIES(X)
#undef X

struct snap_head {
    struct topo_cluster_id cluster_id;
    uint64_t version, map_version, hlc;
    uint32_t level;
    uint64_t next_node_number, next_coordinator;
    uint64_t config_version, acl_version, function_version, catalog_version;
};
struct snap_group {
    struct topo_group group; /* Only the fields listed in wire.c are stored. */
    const struct topo_range *slots;
    uint32_t slots_count;
};
struct snap_end {
    uint64_t records;
};

/* ---- Nodes (nodes.c). */

/* Allocates a copy of a node, including its strings. Returns NULL if out of memory. */
struct topo_node *topology__node_new(const struct topo_node *like);
void topology__node_free(struct topo_node *n);
uint32_t topology__node_place(const struct topology *t, struct topo_id id, bool *found_out);
/* Returns NULL for an unknown id. */
struct topo_node *topology__node(const struct topology *t, struct topo_id id);
/* Validates a node's information. Returns NULL, or a static text that says what is wrong. */
const char *topology__info_fault(const struct topo_node_info *info);

/* ---- Groups and their members (groups.c). */

struct topo_group *topology__group_new(const struct topo_group *like, uint32_t members_room);
void topology__group_free(struct topo_group *g);
uint32_t topology__group_place(const struct topology *t, struct topo_id id, bool *found_out);
struct topo_group *topology__group(const struct topology *t, struct topo_id id);
struct topo_group *topology__group_having(const struct topology *t, struct topo_id node);
struct topo_group_member *topology__member(const struct topo_group *g, struct topo_id node);
/* Reserves space for one more group and its handle. */
MUST_CHECK bool topology__group_room(struct topology *t);
/* Inserts a group. Call topology__group_room() first. */
void topology__group_insert(struct topology *t, struct topo_group *g);
/* Removes the group and frees it. */
void topology__group_remove(struct topology *t, struct topo_group *g);
/* Returns why the group cannot be removed (a migration or a slot mark refers to it), or NULL. */
const char *topology__group_use(const struct topology *t, const struct topo_group *g);
MUST_CHECK bool topology__member_room(struct topo_group *g);
/* Inserts a member. Call topology__member_room() first. */
void topology__member_insert(struct topo_group *g, struct topo_group_member m);
void topology__member_remove(struct topo_group *g, struct topo_id node);
/* Validates a group's mode and min_isr. Returns NULL, or a text that says what is wrong. */
const char *topology__mode_fault(uint8_t mode, uint32_t min_isr);

/* ---- Slot owners, slot marks and migrations (slots.c). */

struct topo_group *topology__owner(const struct topology *t, uint16_t slot);
/* Returns the first slot after `slot` that has a different owner, or SLOT_COUNT. Unowned slots
 * count as having the same owner. */
uint32_t topology__run_end(const struct topology *t, uint32_t slot);
void topology__give(struct topology *t, struct topo_range range, struct topo_group *g);
/* Checks that there is at least one range, and that the ranges ascend and hold only valid slots.
 * Returns NULL, or a text that says what is wrong. */
const char *topology__ranges_fault(const struct topo_range *ranges, uint32_t count);
struct topo_migration *topology__migration_new(const struct topo_migration *like);
void topology__migration_free(struct topo_migration *m);
uint32_t topology__migration_place(const struct topology *t, struct topo_id id, bool *found_out);
static inline bool topology__migration_open(const struct topo_migration *m)
{
    return m->state < TOPO_MIG_DONE;
}
/* Returns the index in t->marks where the slot's marks are, or would be inserted. */
uint32_t topology__mark_place(const struct topology *t, uint16_t slot, bool *found_out);
MUST_CHECK bool topology__mark_room(struct topology *t);
void topology__mark_insert(struct topology *t, uint32_t place, struct topo_slot_marks m);

/* ---- Items, the named values that all nodes share (items.c). */

struct topo_item *topology__item_new(const struct topo_item *like);
void topology__item_free(struct topo_item *item);
uint32_t topology__item_place(const struct topology *t, const struct topo_item *key,
                              bool *found_out);
static inline uint64_t topology__item_bytes(const struct topo_item *item)
{
    return sizeof *item + item->name.len + item->value.len;
}

#endif
