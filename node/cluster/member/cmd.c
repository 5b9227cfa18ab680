/* node/cluster/member/cmd.c: the CLUSTER subcommands of Redis, and READWRITE. They run on the
 * connection's worker. Read-only ones are answered from the worker's slot map
 * (cluster/topology/show.h). Changes are checked against that map, in Redis's order of errors,
 * and then passed to cluster_change(). */
#include <stdio.h>

#include "cluster/topology/show.h"
#include "engines/cdc/group.h"
#include "node/cluster/member/change.h"
#include "node/cluster/member/cluster_priv.h"
#include "node/cluster/migration/migration.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/core/text.h"
#include "node/operator/admin/info.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/rt/sock.h"

#define SHOWN_BYTES 128 /* An error quotes at most this much of an argument. */

static int shown_len(struct bytes b)
{
    return (int)(b.len < SHOWN_BYTES ? b.len : SHOWN_BYTES);
}

static const struct slotmap *map_of(const struct call *c)
{
    return call_conn(c)->worker->map;
}

static const struct slotmap_node *me_of(const struct call *c)
{
    return &map_of(c)->nodes[call_conn(c)->worker->map_me];
}

/* A placeholder for the group of a node that has none, such as a replica that was forgotten or
 * whose primary was reset. */
static const struct slotmap_group no_group;

static const struct slotmap_group *group_at(const struct call *c, const struct slotmap_node *n)
{
    return n->group != SLOTMAP_NONE ? &map_of(c)->groups[n->group] : &no_group;
}

static const struct slotmap_group *group_of(const struct call *c)
{
    return group_at(c, me_of(c));
}

static bool is_replica(const struct call *c, const struct slotmap_node *n)
{
    return n->group != SLOTMAP_NONE && &map_of(c)->nodes[group_at(c, n)->primary] != n;
}

static bool is_off(struct call *c)
{
    reply_error(c->reply, "ERR This instance has cluster support disabled");
    return false;
}

bool cluster_is_on(struct call *c)
{
    return map_of(c) != NULL || is_off(c);
}

/* Clients probe with Redis's subcommands, so an address that passes for one Redis refuses those.
 * Moon's own, such as TAGRULES, work there too. */
static bool is_on(struct call *c)
{
    return one_address.is_standalone(call_conn(c)) ? is_off(c) : cluster_is_on(c);
}

/* ---- read-only subcommands */

static struct cluster_view open_view(const struct call *c)
{
    return cluster_view_open(call_conn(c)->worker, cluster_client_of(call_conn(c)).tls);
}

static void with_view(struct call *c, void (*show)(const struct cluster_view *v, struct reply *r))
{
    if (!is_on(c)) return;
    struct cluster_view v = open_view(c);
    show(&v, c->reply);
    cluster_view_close(&v);
}

static void run_info(struct call *c)
{
    with_view(c, cluster_show_info);
}

static void run_nodes(struct call *c)
{
    with_view(c, cluster_show_nodes);
}

static void run_slots(struct call *c)
{
    with_view(c, cluster_show_slots);
}

static void run_shards(struct call *c)
{
    with_view(c, cluster_show_shards);
}

static void run_myid(struct call *c)
{
    with_view(c, cluster_show_myid);
}

static void run_myshardid(struct call *c)
{
    with_view(c, cluster_show_myshardid);
}

static void run_links(struct call *c)
{
    if (is_on(c)) cluster__show_links(c->reply);
}

static void run_keyslot(struct call *c)
{
    if (is_on(c)) cluster_show_keyslot(c->argv[2], c->reply);
}

/* Returns the index of the node with this id, or SLOTMAP_NONE. */
static uint16_t find_node(const struct call *c, struct bytes text)
{
    struct topo_id id;
    return topo_id_parse(text, &id) ? slotmap_node_find(map_of(c), id) : SLOTMAP_NONE;
}

/* If the node is unknown, replies with an error and returns false. */
static bool known_node(struct call *c, struct bytes text)
{
    if (find_node(c, text) != SLOTMAP_NONE) return true;
    reply_errorf(c->reply, "ERR Unknown node %.*s", shown_len(text), (const char *)text.data);
    return false;
}

static void run_count_failure_reports(struct call *c)
{
    if (!is_on(c) || !known_node(c, c->argv[2])) return;
    struct cluster_view v = open_view(c);
    reply_i64(c->reply, v.peers[find_node(c, c->argv[2])].reports);
    cluster_view_close(&v);
}

static void run_replicas(struct call *c)
{
    if (!is_on(c)) return;
    struct cluster_view v = open_view(c);
    cluster_show_replicas(&v, c->argv[2], c->reply);
    cluster_view_close(&v);
}

/* ---- the keys of a slot. The worker that has the slot builds the reply. */

struct slot_query {
    uint16_t slot;
    uint8_t db;
    bool names;    /* True for GETKEYSINSLOT, false for COUNTKEYSINSLOT. */
    uint64_t most; /* The most names to return. */
};

struct slot_names {
    struct reply reply;
    uint64_t left;
};

static void add_name(void *ctx, struct record *r)
{
    struct slot_names *n = ctx;
    if (n->left == 0) return;
    n->left--;
    reply_bulk(&n->reply, record_key(r));
}

static void slot_on_worker(struct worker *w, void *arg, struct buf *out)
{
    const struct slot_query *q = arg;
    if (slot_shard(q->slot, node.shards) != w->index) return;
    uint64_t keys = db_slot_count(w->shard.ks, q->db, q->slot);
    struct slot_names n = {.reply = {.out = out, .proto = 2},
                           .left = keys < q->most ? keys : q->most};
    if (!q->names) {
        reply_i64(&n.reply, (int64_t)keys);
        return;
    }
    /* Reply an error if only other databases have keys in the slot. A resharding tool that knows
     * only database 0 would take the slot for empty and give it away, leaving those keys here. */
    if (keys == 0 && q->db == 0 && migration_is_migrating(w, q->slot) &&
        cluster_slot_keys(&w->shard, q->slot) > 0) {
        reply_error(
            &n.reply,
            "ERR The slot still has keys in other databases than 0. SELECT those and MIGRATE them, "
            "or end this move with CLUSTER SETSLOT and use `moonctl slots move`");
        return;
    }
    reply_array(&n.reply, (int64_t)n.left);
    db_slot_each(w->shard.ks, q->db, q->slot, add_name, &n);
}

static void slot_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct slot_query *q = arg;
    (void)count;
    if (!c->reply->muted) reply_raw(c->reply, answers[slot_shard(q->slot, node.shards)]);
    mem_free(MEM_EXEC, q, sizeof *q);
}

static void ask_slot(struct call *c, struct slot_query query)
{
    struct slot_query *q = mem_alloc(MEM_EXEC, sizeof *q);
    *q = query;
    q->db = c->db;
    worker_everywhere(c, slot_on_worker, slot_join, q);
}

static void run_countkeysinslot(struct call *c)
{
    struct slot_query q = {.names = false};
    if (is_on(c) && cluster_parse_slot(c->argv[2], &q.slot, c->reply)) ask_slot(c, q);
}

static void run_getkeysinslot(struct call *c)
{
    struct slot_query q = {.names = true};
    if (is_on(c) && cluster_parse_slot_count(c->argv[2], c->argv[3], &q.slot, &q.most, c->reply))
        ask_slot(c, q);
}

/* ---- ADDSLOTS, DELSLOTS and FLUSHSLOTS */

struct slot_set {
    uint64_t bits[SLOT_COUNT / 64];
};

static bool set_has(const struct slot_set *set, uint32_t slot)
{
    return set->bits[slot / 64] >> (slot % 64) & 1;
}

static void set_add(struct slot_set *set, uint32_t slot)
{
    set->bits[slot / 64] |= UINT64_C(1) << (slot % 64);
}

static bool parse_slot(struct call *c, uint32_t i, uint16_t *out)
{
    int64_t slot;
    if (num_parse_i64(c->argv[i], &slot) && slot >= 0 && slot < SLOT_COUNT) {
        *out = (uint16_t)slot;
        return true;
    }
    reply_error(c->reply, "ERR Invalid or out of range slot");
    return false;
}

/* Adds a range to `set`. Like Redis, it checks first each slot's owner and then whether the slot
 * was named twice. On false it has replied with an error. */
static bool take_range(struct call *c, bool del, uint16_t first, uint16_t last,
                       struct slot_set *set)
{
    for (uint32_t slot = first; slot <= last; slot++) {
        bool owned = map_of(c)->group_of[slot] != SLOTMAP_NONE;
        const char *fault = del && !owned        ? "is already unassigned"
                            : !del && owned      ? "is already busy"
                            : set_has(set, slot) ? "specified multiple times"
                                                 : NULL;
        if (fault != NULL) {
            reply_errorf(c->reply, "ERR Slot %u %s", slot, fault);
            return false;
        }
        set_add(set, slot);
    }
    return true;
}

/* Proposes moving the slots from group `from` to group `to`. An all-zero id stands for
 * "unowned". */
static void assign(struct call *c, const struct slot_set *set, struct topo_id from,
                   struct topo_id to)
{
    struct topo_range *ranges = mem_alloc(MEM_CLUSTER, TOPOLOGY_RANGES_MAX * sizeof *ranges);
    struct topo_slot_assign a = {.ranges = ranges, .group = to, .expect_owner = from};
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (!set_has(set, slot)) continue;
        if (slot == 0 || !set_has(set, slot - 1)) ranges[a.ranges_count++].first = (uint16_t)slot;
        ranges[a.ranges_count - 1].last = (uint16_t)slot;
    }
    cluster_change(c, &(struct cluster_change){.type = TOPO_SLOT_ASSIGN, .assign = a});
    mem_free(MEM_CLUSTER, ranges, TOPOLOGY_RANGES_MAX * sizeof *ranges);
}

/* Makes the slots unowned. In Redis, DELSLOTS changes one node's view, but here it changes the
 * whole cluster, so it refuses to take a slot from another node that is serving it. */
static void delete_slots(struct call *c, const struct slot_set *set)
{
    uint16_t slot = 0;
    while (!set_has(set, slot))
        slot++;
    const struct slotmap_group *owner = &map_of(c)->groups[map_of(c)->group_of[slot]];
    const struct slotmap_node *primary = &map_of(c)->nodes[owner->primary];
    if (primary == me_of(c) || primary->down)
        assign(c, set, owner->id, no_group.id);
    else
        reply_errorf(c->reply, "ERR Slot %u is served by node %s: send the command there", slot,
                     topo_id_hex(primary->info.id).text);
}

static void change_set(struct call *c, bool del, const struct slot_set *set)
{
    if (del)
        delete_slots(c, set);
    else if (is_replica(c, me_of(c)))
        reply_error(c->reply, "ERR A replica cannot have slots: send the command to a master");
    else
        assign(c, set, no_group.id, group_of(c)->id);
}

static bool is_marked(const struct call *c, uint16_t slot)
{
    const struct worker *w = call_conn(c)->worker;
    return migration_is_importing(w, slot) || migration_is_migrating(w, slot);
}

static bool holds_keys(const struct call *c, uint16_t slot)
{
    if (!barrier_begin(call_conn(c)->worker)) return true;
    bool holds = cluster_slot_keys(&node.workers[slot_shard(slot, node.shards)]->shard, slot) > 0;
    barrier_end();
    return holds;
}

static void set_slot_node(struct call *c, uint16_t slot, const struct slotmap_node *to);
static cmd_run_conn run_addslots, run_delslots;

/* Handles two patterns of `redis-cli --cluster fix`, and returns false for anything else. The
 * tool claims a slot with DELSLOTS and ADDSLOTS in one MULTI, which becomes a single change of
 * owner. It then sends DELSLOTS to other nodes that have keys of the slot, to correct their
 * view, which needs no action here. */
static bool settles_owner(struct call *c, bool del, uint16_t slot)
{
    struct request other;
    const struct slotmap_group *owner = slotmap_owner(map_of(c), slot);
    if (owner == NULL) return false;
    bool claims = multi_neighbour(call_conn(c), del ? 1 : -1, &other) && other.argc == 3 &&
                  other.spec->run_conn == (del ? run_addslots : run_delslots) &&
                  bytes_equal(other.argv[2], c->argv[2]);
    if (claims && !del)
        set_slot_node(c, slot, me_of(c));
    else if (claims || (del && owner != group_of(c) && !map_of(c)->nodes[owner->primary].down &&
                        holds_keys(c, slot)))
        reply_ok(c->reply);
    else
        return false;
    return true;
}

static void change_slots(struct call *c, bool del)
{
    struct slot_set set = {{0}};
    uint16_t slot;
    if (!is_on(c)) return;
    for (uint32_t i = 2; i < c->argc; i++)
        if (!parse_slot(c, i, &slot)) return;
    if (c->argc == 3 && settles_owner(c, del, slot)) return;
    for (uint32_t i = 2; i < c->argc; i++)
        if (!parse_slot(c, i, &slot) || !take_range(c, del, slot, slot, &set)) return;
    change_set(c, del, &set);
}

static void change_ranges(struct call *c, bool del)
{
    struct slot_set set = {{0}};
    if (!is_on(c)) return;
    if (c->argc % 2 == 1) {
        reply_errorf(c->reply, "ERR wrong number of arguments for '%s' command",
                     commands_full_name(c->spec));
        return;
    }
    for (uint32_t i = 2; i < c->argc; i += 2) {
        uint16_t first, last;
        if (!parse_slot(c, i, &first) || !parse_slot(c, i + 1, &last)) return;
        if (first > last) {
            reply_errorf(c->reply, "ERR start slot number %u is greater than end slot number %u",
                         first, last);
            return;
        }
        if (!take_range(c, del, first, last, &set)) return;
    }
    change_set(c, del, &set);
}

static void run_addslots(struct call *c)
{
    change_slots(c, false);
}

static void run_delslots(struct call *c)
{
    change_slots(c, true);
}

static void run_addslotsrange(struct call *c)
{
    change_ranges(c, false);
}

static void run_delslotsrange(struct call *c)
{
    change_ranges(c, true);
}

/* Collects the slots of this node's group. Returns false if there are none or this node is a
 * replica. */
static bool own_slots(const struct call *c, struct slot_set *set)
{
    *set = (struct slot_set){{0}};
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (map_of(c)->group_of[slot] == me_of(c)->group) set_add(set, slot);
    return group_of(c)->slots_count > 0 && !is_replica(c, me_of(c));
}

static void run_flushslots(struct call *c)
{
    struct slot_set set;
    if (!is_on(c)) return;
    if (cluster_keys() != 0)
        reply_error(c->reply, "ERR DB must be empty to perform CLUSTER FLUSHSLOTS.");
    else if (own_slots(c, &set))
        delete_slots(c, &set);
    else
        reply_ok(c->reply);
}

static void reply_usage(struct call *c)
{
    reply_errorf(
        c->reply,
        "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try CLUSTER HELP.",
        shown_len(c->argv[1]), (const char *)c->argv[1].data);
}

/* ---- CLUSTER SETSLOT */

static void mark_slot(struct call *c, uint16_t slot, uint8_t mark, struct topo_id peer)
{
    cluster_change(c, &(struct cluster_change){.type = TOPO_SLOT_MARK,
                                               .mark = {slot, mark, group_of(c)->id, peer}});
}

static void reply_bad_setslot(struct call *c)
{
    reply_error(c->reply,
                "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP");
}

static void set_slot_peer(struct call *c, uint16_t slot, bool migrating)
{
    bool mine = map_of(c)->group_of[slot] == me_of(c)->group;
    uint16_t peer = find_node(c, c->argv[4]);
    if (migrating && !mine)
        reply_errorf(c->reply, "ERR I'm not the owner of hash slot %u", slot);
    else if (!migrating && mine)
        reply_errorf(c->reply, "ERR I'm already the owner of hash slot %u", slot);
    else if (peer == SLOTMAP_NONE)
        reply_errorf(c->reply, "ERR I don't know about node %.*s", shown_len(c->argv[4]),
                     (const char *)c->argv[4].data);
    else if (is_replica(c, &map_of(c)->nodes[peer]))
        reply_error(c->reply, "ERR Target node is not a master");
    else if (cdc_marks_moves())
        reply_error(c->reply, "ERR The cluster has a change stream (CDC.SLOT LIST), which cannot "
                              "follow a move key by key: use "
                              "CLUSTER MIGRATESLOTS or `moonctl slots move`");
    else
        mark_slot(c, slot, migrating ? TOPO_MIGRATING : TOPO_IMPORTING,
                  group_at(c, &map_of(c)->nodes[peer])->id);
}

/* CLUSTER SETSLOT NODE. Only the source or the target of a move may take a slot from a live owner.
 * Tools send the command to all nodes, whose maps may be out of date. On the other nodes, the Raft
 * entry expects the new owner to have the slot already, and so merely confirms it. */
static void set_slot_node(struct call *c, uint16_t slot, const struct slotmap_node *to)
{
    const struct slotmap_group *owner = slotmap_owner(map_of(c), slot), *next = group_at(c, to);
    const struct topo_range range = {slot, slot};
    struct topo_slot_assign a = {&range, 1, next->id, next->id};
    bool claims = call_conn(c)->in_exec && to == me_of(c) && holds_keys(c, slot);
    if (owner != NULL && (claims || is_marked(c, slot) || map_of(c)->nodes[owner->primary].down))
        a.expect_owner = owner->id;
    if (is_replica(c, to) || next == &no_group)
        reply_error(c->reply, "ERR Target node is not a master");
    else if (owner == next && !is_marked(c, slot))
        reply_ok(c->reply);
    else if (owner == group_of(c) && owner != next && holds_keys(c, slot))
        reply_errorf(c->reply,
                     "ERR Can't assign hashslot %u to a different node while I still hold keys for "
                     "this hash slot.",
                     slot);
    else
        cluster_change(
            c, &(struct cluster_change){.type = TOPO_SLOT_ASSIGN, .assign = a, .sets_owner = true});
}

static void set_slot_named(struct call *c, uint16_t slot)
{
    if (known_node(c, c->argv[4]))
        set_slot_node(c, slot, &map_of(c)->nodes[find_node(c, c->argv[4])]);
}

static void run_setslot(struct call *c)
{
    uint16_t slot;
    if (!is_on(c) || !parse_slot(c, 2, &slot)) return;
    struct bytes action = c->argv[3];
    int64_t timeout;
    /* Valkey waits this long for replicas. Here the reply always waits for the Raft log. */
    if (c->argc >= 6 && bytes_is(c->argv[c->argc - 2], "timeout") &&
        num_parse_i64(c->argv[c->argc - 1], &timeout) && timeout >= 0)
        c->argc -= 2;
    if (is_replica(c, me_of(c)))
        reply_error(c->reply, "ERR Please use SETSLOT only with masters.");
    else if (c->argc == 5 && bytes_is(action, "migrating"))
        set_slot_peer(c, slot, true);
    else if (c->argc == 5 && bytes_is(action, "importing"))
        set_slot_peer(c, slot, false);
    else if (c->argc == 5 && bytes_is(action, "node"))
        set_slot_named(c, slot);
    else if (c->argc != 4 || !bytes_is(action, "stable"))
        reply_bad_setslot(c);
    else if (is_marked(c, slot))
        mark_slot(c, slot, TOPO_STABLE, no_group.id);
    else
        reply_ok(c->reply);
}

/* ---- CLUSTER SET-CONFIG-EPOCH and BUMPEPOCH */

static void set_epoch(struct call *c, uint64_t epoch, bool initial)
{
    char bumped[32];
    (void)snprintf(bumped, sizeof bumped, "BUMPED %llu", (unsigned long long)epoch);
    struct topo_group_epoch entry = {.group = group_of(c)->id, .epoch = epoch, .initial = initial};
    cluster_change(c, &(struct cluster_change){.type = TOPO_GROUP_EPOCH,
                                               .epoch = entry,
                                               .status = initial ? NULL : bumped});
}

static void run_set_config_epoch(struct call *c)
{
    int64_t epoch;
    if (!is_on(c)) return;
    if (!num_parse_i64(c->argv[2], &epoch))
        reply_error(c->reply, ERR_NOT_INT);
    else if (epoch < 0)
        reply_errorf(c->reply, "ERR Invalid config epoch specified: %lld", (long long)epoch);
    /* Inside EXEC a nonzero epoch is no error yet: an earlier CLUSTER RESET may clear it. */
    else if (group_of(c)->epoch != 0 && !call_conn(c)->in_exec)
        reply_error(c->reply, "ERR Node config epoch is already non-zero");
    else if (epoch == 0)
        reply_ok(c->reply);
    else
        set_epoch(c, (uint64_t)epoch, true);
}

static void run_bumpepoch(struct call *c)
{
    if (!is_on(c)) return;
    uint64_t epoch = group_of(c)->epoch;
    char still[32];
    (void)snprintf(still, sizeof still, "STILL %llu", (unsigned long long)epoch);
    /* A slot claimed earlier in this EXEC is not in the map yet, and will raise the epoch by
     * one. */
    bool may_have_claimed = call_conn(c)->in_exec && map_of(c)->nodes_count > 1;
    if (epoch == 0 || epoch < map_of(c)->epoch)
        set_epoch(c, map_of(c)->epoch + 1 + may_have_claimed, false);
    else
        reply_status(c->reply, still);
}

/* ---- CLUSTER RESET */

static void run_reset(struct call *c)
{
    if (!is_on(c)) return;
    bool hard = c->argc == 3 && bytes_is(c->argv[2], "hard");
    if (c->argc > 3) {
        reply_usage(c);
    } else if (c->argc == 3 && !hard && !bytes_is(c->argv[2], "soft")) {
        reply_error(c->reply, ERR_SYNTAX);
    } else if (cluster_keys() != 0 && group_of(c) != &no_group && !is_replica(c, me_of(c))) {
        reply_error(c->reply,
                    "ERR CLUSTER RESET can't be called with master nodes containing keys");
    } else if (hard || map_of(c)->nodes_count > 1) {
        cluster_change(c, &(struct cluster_change){.kind = CHANGE_RESET, .reset_id = hard});
    } else {
        /* The node is alone in its cluster, so a soft reset only has to release its slots. */
        run_flushslots(c);
    }
}

/* ---- SAVECONFIG, MEET, FORGET and REPLICATE */

static void run_saveconfig(struct call *c)
{
    if (is_on(c)) reply_ok(c->reply); /* Every acknowledged change is already on disk. */
}

static void meet(struct call *c, int64_t port, int64_t bus_port)
{
    char ip[64] = "";
    if (c->argv[2].len < sizeof ip) memcpy(ip, c->argv[2].data, c->argv[2].len);
    enum sock_scope scope = sock_scope_of(ip);
    bool is_port = port > 0 && port <= UINT16_MAX;
    if (is_port && c->argc == 4) bus_port = port + 10000;
    if (scope == SOCK_NO_ADDRESS || scope == SOCK_ANY || !is_port || bus_port <= 0 ||
        bus_port > UINT16_MAX)
        reply_errorf(c->reply, "ERR Invalid node address specified: %.*s:%lld",
                     shown_len(c->argv[2]), (const char *)c->argv[2].data, (long long)port);
    else
        cluster_change(
            c, &(struct cluster_change){.kind = CHANGE_MEET,
                                        .meet = bus_address_of(bytes_of(ip), (uint16_t)bus_port)});
}

static void run_meet(struct call *c)
{
    int64_t port, bus_port = 0;
    if (!is_on(c)) return;
    if (c->argc > 5)
        reply_usage(c);
    else if (!num_parse_i64(c->argv[3], &port))
        reply_errorf(c->reply, "ERR Invalid base port specified: %.*s", shown_len(c->argv[3]),
                     (const char *)c->argv[3].data);
    else if (c->argc == 5 && !num_parse_i64(c->argv[4], &bus_port))
        reply_errorf(c->reply, "ERR Invalid bus port specified: %.*s", shown_len(c->argv[4]),
                     (const char *)c->argv[4].data);
    else
        meet(c, port, bus_port);
}

static void run_forget(struct call *c)
{
    struct cluster_change change = {.kind = CHANGE_FORGET};
    if (!is_on(c)) return;
    uint16_t at = find_node(c, c->argv[2]);
    if (!topo_id_parse(c->argv[2], &change.forget))
        (void)known_node(c, c->argv[2]);
    else if (at == call_conn(c)->worker->map_me)
        reply_error(c->reply, "ERR I tried hard but I can't forget myself...");
    else if (is_replica(c, me_of(c)) && at == group_of(c)->primary)
        reply_error(c->reply, "ERR Can't forget my master!");
    else
        cluster_change(c, &change);
}

/* The node becomes a spare, which keeps its copy until it gets another task. */
static void stop_replicating(struct call *c)
{
    struct topo_replica_remove remove = {.group = group_of(c)->id, .node = me_of(c)->info.id};
    if (c->argc != 4 || !bytes_is(c->argv[2], "no") || !bytes_is(c->argv[3], "one"))
        reply_error(c->reply, ERR_SYNTAX);
    else if (!is_replica(c, me_of(c)))
        reply_ok(c->reply);
    else
        cluster_change(c, &(struct cluster_change){.type = TOPO_REPLICA_REMOVE, .remove = remove});
}

static void run_replicate(struct call *c)
{
    if (!is_on(c)) return;
    if (c->argc > 3) {
        stop_replicating(c);
        return;
    }
    if (!known_node(c, c->argv[2])) return;
    const struct slotmap_node *me = me_of(c),
                              *primary = &map_of(c)->nodes[find_node(c, c->argv[2])];
    struct topo_replica_add add = {.group = group_at(c, primary)->id, .node = me->info.id};
    if (primary == me)
        reply_error(c->reply, "ERR Can't replicate myself");
    else if (is_replica(c, primary))
        reply_error(c->reply, "ERR I can only replicate a master, not a replica.");
    else if (!is_replica(c, me) && group_of(c) != &no_group &&
             (group_of(c)->slots_count > 0 || cluster_keys() > 0))
        reply_error(c->reply,
                    "ERR To set a master the node must be empty and without assigned slots.");
    else if (is_replica(c, me) && me->group == primary->group)
        reply_ok(c->reply);
    else
        cluster_change(c, &(struct cluster_change){.type = TOPO_REPLICA_ADD, .replica = add});
}

void cluster__reply_usage(struct call *c)
{
    reply_usage(c);
}

/* ---- READWRITE and HELP */

static void run_readwrite(struct call *c)
{
    if (!cluster_is_on(c)) return;
    call_conn(c)->session.readonly = false;
    reply_ok(c->reply);
}

static void run_help(struct call *c)
{
    static const char *const lines[] = {
        "CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        "ADDSLOTS <slot> [<slot> ...]",
        "    Assign slots to current node.",
        "ADDSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
        "    Assign slots which are between <start-slot> and <end-slot> to current node.",
        "BUMPEPOCH",
        "    Advance the cluster config epoch.",
        "COUNT-FAILURE-REPORTS <node-id>",
        "    Return number of failure reports for <node-id>.",
        "COUNTKEYSINSLOT <slot>",
        "    Return the number of keys in <slot>.",
        "DELSLOTS <slot> [<slot> ...]",
        "    Delete slots information from current node.",
        "DELSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
        "    Delete slots information which are between <start-slot> and <end-slot> from current "
        "node.",
        "FAILOVER [FORCE|TAKEOVER]",
        "    Promote current replica node to being a master.",
        "FORGET <node-id>",
        "    Remove a node from the cluster.",
        "GETKEYSINSLOT <slot> <count>",
        "    Return key names stored by current node in a slot.",
        "GROUP (INFO|MODE <async|sync|sync-fsync> [MIN-IN-SYNC <count>])",
        "    Show who is in sync in this node's group, or set when its writes are acknowledged.",
        "FLUSHSLOT <slot> [ASYNC|SYNC]",
        "    Delete the keys of a slot of this node.",
        "FLUSHSLOTS",
        "    Delete current node own slots information.",
        "INFO",
        "    Return information about the cluster.",
        "KEYSLOT <key>",
        "    Return the hash slot for <key>.",
        "MEET <ip> <port> [<bus-port>]",
        "    Connect nodes into a working cluster.",
        "MYID",
        "    Return the node id.",
        "MYSHARDID",
        "    Return the node's shard id.",
        "NODES",
        "    Return cluster configuration seen by node. Output format:",
        "    <id> <ip:port> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...",
        "REPLICATE <node-id>",
        "    Configure current node as replica to <node-id>.",
        "RESET [HARD|SOFT]",
        "    Reset current node (default: soft).",
        "SET-CONFIG-EPOCH <epoch>",
        "    Set config epoch of current node.",
        "MIGRATESLOTS SLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...] NODE <id>",
        "    Move slots of this node with their keys to another node.",
        "GETSLOTMIGRATIONS",
        "    List the running and recent migrations of this node.",
        "CANCELSLOTMIGRATIONS",
        "    Cancel the running migration of this node.",
        "MIGRATION (IMPORT <start slot> <end slot> [...]|STATUS [ID <id>]|CANCEL (ID <id>|ALL))",
        "    The same three, sent to the node that gets the slots.",
        "SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|STABLE|NODE <node-id>)",
        "    Set slot state.",
        "REPLICAS <node-id>",
        "    Return <node-id> replicas.",
        "SAVECONFIG",
        "    Force saving cluster configuration on disk.",
        "SLOTS",
        "    Return information about slots range mappings. Each range is made of:",
        "    start, end, master and replicas IP addresses, ports and ids",
        "SHARDS",
        "    Return information about slot range mappings and the nodes associated with them.",
        "DEFINITIONS (SETTINGS|UNSET <name>|ASIDE|DISCARD|LOCAL)",
        "    Show or remove settings of the whole cluster, and definitions that lost a merge.",
        "ROTATESECRET",
        "    Draw a new secret for the members of the cluster.",
        "TAGRULES (ADD <rule>|DEL <rule>|LIST)",
        "    Change or show the rules that keep all keys of a prefix in one slot.",
        "TRANSACTIONS",
        "    List the parts of transactions across nodes that this node has.",
        "UPGRADE (STATUS|FINISH)",
        "    Show the feature levels of the cluster and its nodes, or raise that of the cluster.",
        "LINKS",
        "    Return information about all network links between this node and its peers.",
        "    Output format is an array where each array element is a map containing attributes of "
        "a link",
        "HELP",
        "    Prints this help.",
    };
    if (is_on(c)) reply_text_lines(c->reply, lines, COUNT_OF(lines));
}

/* ---- INFO */

void cluster_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_i64(w, "cluster_enabled", config.cluster_enabled && !info_is_standalone());
}

// clang-format off
static const struct cmd_spec cluster_subs[] = {
    {.name = "ADDSLOTS", .run_conn = run_addslots, .arity = -3, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(N) where N is the total number of hash slot arguments", .summary = "Assigns slots to this node.", .syntax = "slot [slot ...]"},
    {.name = "ADDSLOTSRANGE", .run_conn = run_addslotsrange, .arity = -4, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "7.0.0", .complexity = "O(N) where N is the total number of the slots between the start slot and end slot arguments.", .summary = "Assigns ranges of slots to this node.", .syntax = "start-slot end-slot [start-slot end-slot ...]"},
    {.name = "BUMPEPOCH", .run_conn = run_bumpepoch, .arity = 2, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Raises the configuration epoch.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "COUNT-FAILURE-REPORTS", .run_conn = run_count_failure_reports, .arity = 3, .flags = CMD_ADMIN | CMD_STALE, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(N) where N is the number of failure reports", .summary = "Returns how many nodes report a node as failing.", .syntax = "node-id", .tips = "nondeterministic_output"},
    {.name = "COUNTKEYSINSLOT", .run_conn = run_countkeysinslot, .arity = 3, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .traits = TRAIT_COUNTS_SLOT, .since = "3.0.0", .complexity = "O(1)", .summary = "Returns the number of keys in a slot.", .syntax = "slot"},
    {.name = "DELSLOTS", .run_conn = run_delslots, .arity = -3, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(N) where N is the total number of hash slot arguments", .summary = "Takes slots away from this node.", .syntax = "slot [slot ...]"},
    {.name = "DELSLOTSRANGE", .run_conn = run_delslotsrange, .arity = -4, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "7.0.0", .complexity = "O(N) where N is the total number of the slots between the start slot and end slot arguments.", .summary = "Takes ranges of slots away from this node.", .syntax = "start-slot end-slot [start-slot end-slot ...]"},
    {.name = "FLUSHSLOTS", .run_conn = run_flushslots, .arity = 2, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Takes all slots away from this node.", .syntax = ""},
    {.name = "FORGET", .run_conn = run_forget, .arity = 3, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Removes a node from the cluster.", .syntax = "node-id"},
    {.name = "GETKEYSINSLOT", .run_conn = run_getkeysinslot, .arity = 4, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .traits = TRAIT_COUNTS_SLOT, .since = "3.0.0", .complexity = "O(log(N)) where N is the number of requested keys", .summary = "Returns names of keys in a slot.", .syntax = "slot count", .tips = "nondeterministic_output"},
    {.name = "HELP", .run_conn = run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .since = "5.0.0", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "INFO", .run_conn = run_info, .arity = 2, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "3.0.0", .complexity = "O(1)", .summary = "Returns facts about the cluster as this node sees it.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "KEYSLOT", .run_conn = run_keyslot, .arity = 3, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_SECOND, .since = "3.0.0", .complexity = "O(N) where N is the number of bytes in the key", .summary = "Returns the slot of a key.", .syntax = "key"},
    {.name = "LINKS", .run_conn = run_links, .arity = 2, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .since = "7.0.0", .complexity = "O(N) where N is the total number of Cluster nodes", .summary = "Lists the connections to other nodes.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "MEET", .run_conn = run_meet, .arity = -4, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Joins the cluster of another node.", .syntax = "ip port [cluster-bus-port]", .history = "4.0.0:Added the optional `cluster_bus_port` argument."},
    {.name = "MYID", .run_conn = run_myid, .arity = 2, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "3.0.0", .complexity = "O(1)", .summary = "Returns the id of this node.", .syntax = ""},
    {.name = "MYSHARDID", .run_conn = run_myshardid, .arity = 2, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .since = "7.2.0", .complexity = "O(1)", .summary = "Returns the id of the group of this node.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "NODES", .run_conn = run_nodes, .arity = 2, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "3.0.0", .complexity = "O(N) where N is the total number of Cluster nodes", .summary = "Lists the nodes with their slots.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "REPLICAS", .run_conn = run_replicas, .arity = 3, .flags = CMD_ADMIN | CMD_STALE, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "5.0.0", .complexity = "O(1)", .summary = "Lists the replicas of a master.", .syntax = "node-id", .tips = "nondeterministic_output"},
    {.name = "REPLICATE", .run_conn = run_replicate, .arity = -3, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Makes this node a replica of a master, or a master without slots again.", .syntax = "<node-id | NO ONE>"},
    {.name = "RESET", .run_conn = run_reset, .arity = -2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_STALE, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(N) where N is the number of known nodes. The command may execute a FLUSHALL as a side effect.", .summary = "Makes this node forget the cluster.", .syntax = "[HARD | SOFT]"},
    {.name = "SAVECONFIG", .run_conn = run_saveconfig, .arity = 2, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Writes the state of the cluster to disk.", .syntax = ""},
    {.name = "SET-CONFIG-EPOCH", .run_conn = run_set_config_epoch, .arity = 3, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Sets the configuration epoch of a new node.", .syntax = "config-epoch"},
    {.name = "SETSLOT", .run_conn = run_setslot, .arity = -4, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .traits = TRAIT_COUNTS_SLOT, .since = "3.0.0", .complexity = "O(1)", .summary = "Sets the owner of a slot, or marks it for a move.", .syntax = "slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE> [TIMEOUT timeout]"},
    {.name = "SHARDS", .run_conn = run_shards, .arity = 2, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "7.0.0", .complexity = "O(N) where N is the total number of cluster nodes", .summary = "Lists the groups with their slots and nodes.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "SLAVES", .run_conn = run_replicas, .arity = 3, .flags = CMD_ADMIN | CMD_STALE, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .preset = PRESET_ADMIN, .since = "3.0.0", .complexity = "O(1)", .summary = "Lists the replicas of a master.", .syntax = "node-id", .tips = "nondeterministic_output"},
    {.name = "SLOTS", .run_conn = run_slots, .arity = 2, .flags = CMD_STALE, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .since = "3.0.0", .complexity = "O(N) where N is the total number of Cluster nodes", .summary = "Lists the ranges of slots with their nodes.", .syntax = "", .tips = "nondeterministic_output", .history = "4.0.0:Added node IDs.\n7.0.0:Added additional networking metadata field."},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .arity = -2, .group = "cluster", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "3.0.0", .complexity = "Depends on subcommand.", .summary = "A container for commands about the cluster.", .syntax = "", .subs = cluster_subs, .subs_count = COUNT_OF(cluster_subs)},
    {.name = "READWRITE", .run_conn = run_readwrite, .arity = 1, .flags = CMD_LOADING | CMD_STALE | CMD_FAST, .acl = ACL_CONNECTION, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .traits = TRAIT_SETS_MODE, .since = "3.0.0", .complexity = "O(1)", .summary = "Ends READONLY.", .syntax = ""},
};
// clang-format on

const struct cmd_table cluster_cmds = {.rows = rows, .count = COUNT_OF(rows)};
