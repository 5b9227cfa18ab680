/* node/cluster/migration/cmd.c: the commands of atomic slot migration, in both Valkey's and Redis's
 * syntax. They run on the client's worker, and only propose a plan or an abort to the Raft log,
 * or show the state in the slot map. */
#include "node/cluster/member/change.h"
#include "node/cluster/migration/export.h"

static const struct migration_worker *state_of(const struct call *c)
{
    return migration__of(call_conn(c)->worker);
}

static bool refuse(struct call *c, const char *error)
{
    reply_error(c->reply, error);
    return false;
}

static bool is_primary(struct call *c)
{
    return cluster_is_on(c) && (state_of(c)->primary ||
                                refuse(c, "ERR Slot migration can only be used on primary nodes."));
}

/* ---- Commands that propose or cancel a migration. */

struct selection {
    bool has[SLOT_COUNT];
    uint16_t owner;
};

/* Parses the slot ranges in argv[3 … end). Returns false after replying with an error. */
static bool select_slots(struct call *c, uint32_t end, struct selection *s)
{
    assert(end <= c->argc);
    const struct slotmap *map = state_of(c)->map;
    if (end < 5 || end % 2 == 0) return refuse(c, ERR_SYNTAX);
    for (uint32_t i = 3; i < end; i += 2) {
        uint64_t first, last;
        if (!num_parse_u64(c->argv[i], &first) || !num_parse_u64(c->argv[i + 1], &last) ||
            first > last || last >= SLOT_COUNT)
            return refuse(c, "ERR Invalid or out of range slot");
        if (i == 3) s->owner = map->group_of[first];
        for (uint64_t slot = first; slot <= last; slot++) {
            if (s->has[slot]) return refuse(c, "ERR The ranges of slots overlap");
            if (map->group_of[slot] != s->owner || s->owner == SLOTMAP_NONE)
                return refuse(c, "ERR The slots of a migration must all be served by one node");
            s->has[slot] = true;
        }
    }
    return true;
}

static void propose_plan(struct call *c, const struct selection *s, uint16_t target,
                         bool reports_id)
{
    assert(s->owner != SLOTMAP_NONE && target != SLOTMAP_NONE && s->owner != target);
    const struct slotmap *map = state_of(c)->map;
    struct topo_range *ranges = mem_alloc(MEM_CLUSTER, TOPOLOGY_RANGES_MAX * sizeof *ranges);
    struct topo_mig_plan p = {.ranges = ranges,
                              .source = map->groups[s->owner].id,
                              .source_epoch = map->groups[s->owner].epoch,
                              .target = map->groups[target].id,
                              .target_epoch = map->groups[target].epoch};
    for (uint16_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (s->has[slot] && (slot == 0 || !s->has[slot - 1])) ranges[p.ranges_count++].first = slot;
        if (s->has[slot]) ranges[p.ranges_count - 1].last = slot;
    }
    assert(p.ranges_count > 0 && p.ranges_count <= TOPOLOGY_RANGES_MAX);
    rng_secret(&p.id, sizeof p.id);
    struct topo_hex id = topo_id_hex(p.id);
    cluster_change(c, &(struct cluster_change){.type = TOPO_MIG_PLAN,
                                               .plan = p,
                                               .status = reports_id ? id.text : NULL,
                                               .as_bulk = reports_id});
    mem_free(MEM_CLUSTER, ranges, TOPOLOGY_RANGES_MAX * sizeof *ranges);
}

static bool may_plan(struct call *c, uint16_t source, uint16_t target, bool imports)
{
    const struct migration_worker *s = state_of(c);
    if (!imports && source != s->group) return refuse(c, "ERR Slots are not served by this node.");
    if (source == target) return refuse(c, "ERR The target is already the owner of the slots");
    return (migration__migration_of(s->map, source) == NULL &&
            migration__migration_of(s->map, target) == NULL) ||
           refuse(c, "ERR The source or the target is in another migration: wait for its end");
}

static void plan(struct call *c, uint32_t end, uint16_t target, bool imports)
{
    assert(state_of(c)->primary);
    struct selection *s = mem_zalloc(MEM_CLUSTER, sizeof *s);
    if (select_slots(c, end, s) && may_plan(c, s->owner, target, imports))
        propose_plan(c, s, target, imports);
    mem_free(MEM_CLUSTER, s, sizeof *s);
}

static void run_migrateslots(struct call *c)
{
    struct topo_id id;
    uint32_t end = 3;
    if (!is_primary(c)) return;
    const struct slotmap *map = state_of(c)->map;
    while (end < c->argc && !bytes_is(c->argv[end], "node"))
        end++;
    uint16_t to =
        topo_id_parse(c->argv[c->argc - 1], &id) ? slotmap_node_find(map, id) : SLOTMAP_NONE;
    if (!bytes_is(c->argv[2], "slotsrange") || end + 2 > c->argc)
        reply_error(c->reply, ERR_SYNTAX);
    else if (end + 2 < c->argc)
        reply_error(c->reply,
                    "ERR Slots move to one node at a time: end the command after NODE node-id");
    else if (to == SLOTMAP_NONE)
        reply_error(c->reply, "ERR Unknown node name: see CLUSTER NODES");
    else if (map->nodes[to].group == SLOTMAP_NONE ||
             map->groups[map->nodes[to].group].primary != to)
        reply_error(c->reply, "ERR Target node is not a primary");
    else
        plan(c, end, map->nodes[to].group, false);
}

static void cancel(struct call *c, const struct topo_migration *m, bool counts)
{
    assert(migration_is_open(m));
    cluster_change(c, &(struct cluster_change){.type = TOPO_MIG_ABORT,
                                               .abort = {m->id, BYTES_LIT("cancelled")},
                                               .as_count = counts});
}

static void run_cancel(struct call *c)
{
    if (!is_primary(c)) return;
    const struct topo_migration *m = migration__migration_of(state_of(c)->map, state_of(c)->group);
    if (m != NULL)
        cancel(c, m, false);
    else
        reply_error(c->reply, "ERR No migrations ongoing");
}

/* ---- Commands that show the state of migrations. */

static void put_id(struct reply *r, const char *name, struct topo_id id)
{
    struct topo_hex hex = topo_id_hex(id);
    reply_pair(r, name, bytes_of(hex.text));
}

static void put_primary(struct call *c, const char *name, struct topo_id group)
{
    const struct slotmap *map = state_of(c)->map;
    uint16_t g = slotmap_group_find(map, group);
    if (g != SLOTMAP_NONE)
        put_id(c->reply, name, map->nodes[map->groups[g].primary].info.id);
    else
        reply_pair(c->reply, name, BYTES_LIT(""));
}

static void put_ranges(struct reply *r, const char *name, const struct topo_migration *m)
{
    struct buf text = {.tag = MEM_REPLY};
    for (uint32_t i = 0; i < m->ranges_count; i++)
        buf_addf(&text, "%s%u-%u", i > 0 ? " " : "", m->ranges[i].first, m->ranges[i].last);
    reply_pair(r, name, buf_bytes(&text));
    buf_free(&text);
}

static void put_state(struct reply *r, const struct topo_migration *m, const char *done,
                      const char *cancelled)
{
    const char *const names[] = {"",          "connecting", "snapshotting", "replicating",
                                 "switching", done,         "failed"};
    assert(m->state < COUNT_OF(names));
    reply_pair(r, "state",
               bytes_of(bytes_is(m->reason, "cancelled") ? cancelled : names[m->state]));
}

static void show_as_valkey(struct call *c, const struct topo_migration *m)
{
    struct reply *r = c->reply;
    reply_map(r, 10);
    put_id(r, "name", m->id);
    reply_pair(r, "operation",
               bytes_of(migration__is_ours(state_of(c), m->source) ? "EXPORT" : "IMPORT"));
    put_ranges(r, "slot_ranges", m);
    put_primary(c, "target_node", m->target);
    put_primary(c, "source_node", m->source);
    reply_pair_u64(r, "create_time", m->planned_hlc / 1000000);
    reply_pair_u64(r, "last_update_time", m->changed_hlc / 1000000);
    put_state(r, m, "success", "cancelled");
    reply_pair(r, "message", m->reason);
    reply_pair_u64(r, "sent_bytes", slot_export.planned == m->planned ? slot_export.sent_bytes : 0);
}

static void show_as_redis(struct call *c, const struct topo_migration *m)
{
    struct reply *r = c->reply;
    reply_map(r, 12);
    put_id(r, "id", m->id);
    put_ranges(r, "slots", m);
    put_primary(c, "source", m->source);
    put_primary(c, "dest", m->target);
    reply_pair(r, "operation",
               bytes_of(migration__is_ours(state_of(c), m->source) ? "migrate" : "import"));
    put_state(r, m, "completed", "canceled");
    reply_pair(r, "last_error", m->reason);
    reply_pair_u64(r, "retries", 0);
    reply_pair_u64(r, "create_time", m->planned_hlc / 1000);
    reply_pair_u64(r, "start_time", m->planned_hlc / 1000);
    reply_pair_u64(r, "end_time", migration_is_open(m) ? 0 : m->changed_hlc / 1000);
    reply_pair_u64(r, "write_pause_ms",
                   slot_export.planned == m->planned ? slot_export.pause_ms : 0);
}

/* Returns true if the migration has that ID. A NULL `name` matches any migration. */
static bool has_name(const struct topo_migration *m, const struct bytes *name)
{
    struct topo_id id;
    return name == NULL || (topo_id_parse(*name, &id) && topo_id_equal(id, m->id));
}

/* Lists this group's migrations, newest first. */
static void list(struct call *c, const struct bytes *name,
                 void (*show)(struct call *c, const struct topo_migration *m))
{
    const struct migration_worker *s = state_of(c);
    struct reply_later head = reply_later(c->reply, '*');
    int64_t count = 0;
    for (uint64_t before = UINT64_MAX;; count++) {
        const struct topo_migration *next = NULL;
        EACH_MIGRATION (m, s->map) {
            if (m->planned < before && (next == NULL || m->planned > next->planned) &&
                has_name(m, name) &&
                (migration__is_ours(s, m->source) || migration__is_ours(s, m->target)))
                next = m;
        }
        if (next == NULL) break;
        show(c, next);
        before = next->planned;
    }
    reply_later_done(c->reply, head, count);
}

static void run_list(struct call *c)
{
    if (cluster_is_on(c)) list(c, NULL, show_as_valkey);
}

static void run_migration(struct call *c)
{
    if (!cluster_is_on(c)) return;
    const struct migration_worker *s = state_of(c);
    const struct topo_migration *m = migration__migration_of(s->map, s->group);
    const struct bytes *name = c->argc == 5 && bytes_is(c->argv[3], "id") ? &c->argv[4] : NULL;
    bool selects = name != NULL || (c->argc == 4 && bytes_is(c->argv[3], "all"));
    if (bytes_is(c->argv[2], "import")) {
        if (is_primary(c)) plan(c, c->argc, s->group, true);
    } else if (bytes_is(c->argv[2], "status") && (selects || c->argc == 3)) {
        list(c, name, show_as_redis);
    } else if (!bytes_is(c->argv[2], "cancel") || !selects) {
        reply_error(c->reply, ERR_SYNTAX);
    } else if (m != NULL && has_name(m, name)) {
        cancel(c, m, true);
    } else {
        reply_i64(c->reply, 0);
    }
}

static void run_importslots(struct call *c)
{
    if (!is_primary(c)) return;
    migration__run_import(c);
}

static void run_asking(struct call *c)
{
    if (!cluster_is_on(c)) return;
    migration_asking(call_conn(c));
    reply_ok(c->reply);
}

// clang-format off
#define ADMIN(more) .flags = CMD_ADMIN | CMD_NOSCRIPT | (more), .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster"
static const struct cmd_spec subs[] = {
    {.name = "CANCELSLOTMIGRATIONS", .run_conn = run_cancel, .arity = 2, ADMIN(CMD_STALE), .since = "9.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Cancels the migration of slots from or to this node.", .syntax = ""},
    {.name = "GETSLOTMIGRATIONS", .run_conn = run_list, .arity = 2, ADMIN(CMD_STALE), .since = "9.0.0", .complexity = "O(N), N the number of migrations", .preset = PRESET_ADMIN,
     .tips = "nondeterministic_output", .summary = "Lists the running and recent migrations of this node's slots.", .syntax = ""},
    {.name = "IMPORTSLOTS", .run_conn = run_importslots, .arity = 5, ADMIN(CMD_WRITE | CMD_NO_MULTI | CMD_SKIP_SLOWLOG), .since = "9.0.0", .complexity = "O(N), N the bytes of the effects", .preset = PRESET_ADMIN, .temporal = HISTORY_RECORDED,
     .summary = "Internal: carries the data of a migration to its target.", .syntax = "id <EFFECTS units | SYNC version | ROOM bytes>"},
    {.name = "MIGRATESLOTS", .run_conn = run_migrateslots, .arity = -4, ADMIN(CMD_STALE), .since = "9.0.0", .complexity = "O(N), N the number of slots", .preset = PRESET_ADMIN,
     .summary = "Starts an atomic migration of slots to another node.", .syntax = "SLOTSRANGE start-slot end-slot [start-slot end-slot ...] NODE node-id"},
    {.name = "MIGRATION", .run_conn = run_migration, .arity = -3, ADMIN(CMD_STALE), .since = "8.4.0", .complexity = "O(N), N the number of slots", .preset = PRESET_ADMIN,
     .summary = "Starts, cancels or shows atomic migrations of slots to this node.",
     .syntax = "<IMPORT start-slot end-slot [start-slot end-slot ...] | CANCEL <ID task-id | ALL> | STATUS [ID task-id | ALL]>"},
};
static const struct cmd_spec rows[] = {
    {.name = "ASKING", .run_conn = run_asking, .arity = 1, .flags = CMD_FAST, .acl = ACL_CONNECTION, .group = "cluster", .preset = PRESET_SESSION, .traits = TRAIT_SETS_MODE, .since = "3.0.0", .complexity = "O(1)", .summary = "Says that the next command is about a slot that is being imported.", .syntax = ""},
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table migration_cmds = {.rows = rows, .count = COUNT_OF(rows)};
