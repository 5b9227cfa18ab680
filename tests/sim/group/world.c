/* tests/sim/group/world.c: the nodes, network, Raft log and faults of the world in world.h. */
#include "tests/sim/group/world.h"

#include <stdio.h>

#include "shard/base/assert.h"
#include "tests/sim/group/process.h"

#define FAULTY_MS 12000u
/* This long after the last fault began, all members must be in sync and writes must be answered. */
#define HEAL_MS 30000u
#define PATIENCE_MS 2500u

const char world_not_healed[] = "the group has not healed";
static const struct topo_id group_id = {{0x77}};

uint64_t world_clock(const struct world_node *n)
{
    return UINT64_C(100000) * (n->index + 1) + n->world->now_ms * n->clock_permille / 1000;
}

static const struct topo_group *the_group(const struct world *w)
{
    return topology_group_find(w->topology, group_id);
}

/* ---- the network */

static void send_packet(struct world *w, struct packet packet)
{
    const struct world_node *from = &w->nodes[packet.from];
    if (w->now_ms < from->cut_ms[packet.to]) return;
    if (w->faulty && world_draw(w, 100) < w->loss_percent) return;
    uint32_t copies = w->faulty && world_draw(w, 100) == 0 ? 2 : 1;
    for (uint32_t i = 0; i < copies && w->packets_count < COUNT_OF(w->packets); i++) {
        bool slow = i > 0 || w->now_ms < from->slow_ms[packet.to];
        packet.due_ms = w->now_ms + (slow ? world_draw(w, 2000) : 0);
        w->packets[w->packets_count++] = packet;
    }
}

static void deliver(struct world *w)
{
    for (uint32_t i = w->packets_count; i-- > 0;) {
        struct world_node *to = &w->nodes[w->packets[i].to];
        if (w->packets[i].due_ms > w->now_ms || w->now_ms < to->paused_ms) continue;
        struct packet p = w->packets[i];
        w->packets[i] = w->packets[--w->packets_count];
        if (to->group != NULL) group_receive(to->group, w->nodes[p.from].me.node, &p.heartbeat);
    }
}

/* ---- The Raft log */

static struct buf encode(uint32_t type, const void *body)
{
    struct buf entry;
    buf_init(&entry, MEM_CLUSTER);
    enum rc rc = topology_entry_encode(&(struct topology_entry){.type = type}, body, &entry);
    assert(rc == RC_OK);
    return entry;
}

static bool apply_next(struct world *w, struct topology *t)
{
    struct topology_result result;
    uint64_t index = topology_version(t) + 1;
    enum rc rc = topology_apply(t, index, buf_bytes(&w->entries[index]), &result);
    assert(rc == RC_OK && result.verdict != TOPOLOGY_UNREADABLE);
    return result.verdict == TOPOLOGY_APPLIED;
}

static bool commit(struct world *w, struct buf entry)
{
    assert(topology_version(w->topology) + 1 < COUNT_OF(w->entries));
    w->entries[topology_version(w->topology) + 1] = entry;
    return apply_next(w, w->topology);
}

static bool has_all(const struct world_node *n, const uint16_t *versions)
{
    for (uint16_t key = 0; key < HISTORY_KEYS; key++)
        if (!history_contains(n->world, n->process->version(key), versions[key])) return false;
    return true;
}

static bool has_all_seen(const struct world_node *n)
{
    return has_all(n, n->world->history.seen);
}

/* Returns true if the node has a complete copy with everything that clients have seen. */
static bool is_complete(const struct world_node *n)
{
    struct lineage lineage;
    return n->process->lineage(&lineage) && has_all_seen(n);
}

/* Returns true if the two nodes have diverged: each has writes of some replication stream that the
 * other lacks, and nothing shows which node lost data. */
static bool have_parted(const struct world_node *a, const struct world_node *b)
{
    struct lineage x, y;
    return a->process->lineage(&x) && b->process->lineage(&y) && (x.flags & LINEAGE_CUT) == 0 &&
           lineage_compare(&x, &y) == LINEAGE_PARTED;
}

/* Returns true if cluster/failover/README.md allows this promotion to lose what clients have seen.
 * In the sync modes, that needs a recovery from a damaged disk while no in-sync member has an
 * intact one. */
static bool may_lose(struct world *w, const struct world_node *promoted,
                     const struct world_proposal *p)
{
    const struct topo_group *g = the_group(w);
    bool intact = false, parted = true, any_damaged = false;
    if (w->mode == TOPO_ASYNC) return p->cause != TOPO_PLANNED;
    if (p->cause != TOPO_RECOVER || has_all_seen(promoted)) return false;
    for (uint32_t i = 0; i < g->members_count; i++) {
        const struct world_node *n = world_node_of(w, g->members[i].node);
        any_damaged |= n->damaged;
        if (g->members[i].standing == TOPO_OUTSIDE || n->damaged || !is_complete(n)) continue;
        intact = true;
        parted &= have_parted(promoted, n);
    }
    if (!intact) return any_damaged;
    w->counts->parted += parted;
    return parted;
}

/* Marks the nodes that must set their data files aside, because they hold acknowledged writes that
 * the promoted node lacks. */
static void note_debts(struct world *w, const struct world_node *promoted)
{
    bool loses = !has_all_seen(promoted);
    w->counts->lossy += loses && w->mode != TOPO_ASYNC;
    for (struct world_node *n = w->nodes; n < w->nodes + w->nodes_count; n++) {
        n->aside_due = loses && w->persistent && is_complete(n);
        memcpy(n->owed, w->history.seen, sizeof n->owed);
    }
}

/* Clears a node's duty to set its files aside if the promoted node has the writes in question. From
 * then on those writes count as seen by clients. */
static void forgive_debts(struct world *w, const struct world_node *promoted)
{
    for (struct world_node *n = w->nodes; n < w->nodes + w->nodes_count; n++) {
        if (!n->aside_due || !has_all(promoted, n->owed)) continue;
        n->aside_due = false;
        for (uint16_t key = 0; key < HISTORY_KEYS; key++)
            if (w->history.seen[key] == 0) w->history.seen[key] = n->owed[key];
    }
}

static void note_in_sync(struct world *w)
{
    const struct topo_group *g = the_group(w);
    for (uint32_t i = 0; i < g->members_count; i++) {
        struct world_node *n = world_node_of(w, g->members[i].node);
        if (g->members[i].standing != TOPO_IN_SYNC || n->group == NULL ||
            g->members[i].incarnation != n->me.incarnation)
            continue;
        n->damaged = false;
        if (n->aside_due) history_violation(w, "a member has thrown acknowledged writes away");
    }
}

static void decide(struct world *w, const struct world_proposal *p)
{
    struct world_counts before = *w->counts;
    bool loses = p->type == TOPO_PROMOTE && may_lose(w, &w->nodes[p->node], p);
    /* Sometimes the promoted member is the last to learn of its promotion. */
    if (p->type == TOPO_PROMOTE && w->faulty && world_draw(w, 3) == 0)
        world_node_of(w, the_group(w)->primary)->log_deaf_ms = w->now_ms + world_draw(w, 3000);
    bool applied = commit(w, p->entry);
    if (w->nodes[p->node].proposal == p->number)
        w->nodes[p->node].proposal_index = topology_version(w->topology);
    if (!applied) *w->counts = before;
    if (!applied) return;
    SAY(w, "log: %s (cause %u) of node %u: epoch %u, %u in sync", topology_entry_name(p->type),
        p->cause, p->node, (unsigned)the_group(w)->epoch, topo_group_isr(the_group(w)));
    w->counts->shrinks += p->type == TOPO_ISR_SHRINK;
    w->counts->grows += p->type == TOPO_ISR_GROW;
    w->counts->promotions[p->cause] += p->type == TOPO_PROMOTE;
    if (p->type == TOPO_PROMOTE) forgive_debts(w, &w->nodes[p->node]);
    if (loses) note_debts(w, &w->nodes[p->node]);
    if (loses) history_forget(w);
    if (p->type == TOPO_ISR_GROW || p->type == TOPO_PROMOTE) note_in_sync(w);
}

static void run_log(struct world *w)
{
    for (uint32_t i = w->proposals_count; i-- > 0 && w->now_ms >= w->no_quorum_ms;) {
        struct world_proposal p = w->proposals[i];
        if (p.due_ms > w->now_ms) continue;
        w->proposals[i] = w->proposals[--w->proposals_count];
        decide(w, &p);
    }
}

static void register_node(struct world_node *n)
{
    struct topo_node_join join = {.node = {.id = n->me.node,
                                           .port = (uint16_t)(1 + n->index),
                                           .incarnation = n->me.incarnation,
                                           .level = TOPOLOGY_LEVEL}};
    n->registered = commit(n->world, encode(TOPO_NODE_JOIN, &join));
}

static void follow_log(struct world_node *n)
{
    struct world *w = n->world;
    if (!n->registered && w->now_ms >= n->log_mute_ms && w->now_ms >= w->no_quorum_ms)
        register_node(n);
    while (topology_version(n->topology) < topology_version(w->topology) &&
           w->now_ms >= n->log_deaf_ms && world_draw(w, 4) != 0)
        (void)apply_next(w, n->topology);
    bool decided = topology_version(n->topology) >= n->proposal_index;
    if (!n->proposing || (!decided && w->now_ms < n->proposal_until_ms)) return;
    n->proposing = false;
    group_proposed(n->group, decided);
}

/* ---- faults */

#define FAULT_NAME(name) #name,
static const char *const fault_names[] = {FAULTS(FAULT_NAME)};

/* Restarts the node with a damaged disk. The new process replays the disk at once, so that
 * may_lose() sees its keys, but it runs only from `until_ms` on. */
static void damage_node(struct world_node *n, bool power_loss, enum damage damage,
                        uint64_t until_ms)
{
    static const char *const names[] = {"whole", "emptied", "truncated", "repaired", "rolled back"};
    n->dead_ms = until_ms;
    if (n->group == NULL) return;
    group_free(n->group);
    n->group = NULL;
    n->damaged |= damage != UNDAMAGED || (power_loss && n->world->mode == TOPO_SYNC);
    n->aside_due &= damage == UNDAMAGED && !power_loss;
    n->world->counts->damages += damage != UNDAMAGED;
    process_kill(n, power_loss, damage);
    if (world_draw(n->world, 8) == 0) n->shards = 1 + world_draw(n->world, WORLD_SHARDS_MAX);
    SAY(n->world, "node %u %s, its disk is %s, and it will have %u shards", n->index,
        power_loss ? "loses power" : "is killed", names[damage], n->shards);
    process_start(n);
}

static void kill_node(struct world_node *n, bool power_loss, uint64_t until_ms)
{
    damage_node(n, power_loss, UNDAMAGED, until_ms);
}

static enum damage draw_damage(struct world *w)
{
    return (enum damage)(1 + world_draw(w, DAMAGES - 1));
}

/* Takes all nodes down together; they return in any order. The disk of `n` is damaged, and
 * sometimes that of another node. */
static void damage_while_all_down(struct world_node *n)
{
    struct world *w = n->world;
    bool power_loss = w->mode == TOPO_SYNC_FSYNC && world_draw(w, 2) == 0;
    for (struct world_node *each = w->nodes; each < w->nodes + w->nodes_count; each++)
        damage_node(each, power_loss,
                    each == n || world_draw(w, 8) == 0 ? draw_damage(w) : UNDAMAGED,
                    w->now_ms + world_draw(w, 4000));
}

static void cut_from_group(struct world_node *n, uint64_t until_ms)
{
    for (uint32_t i = 0; i < n->world->nodes_count; i++)
        n->cut_ms[i] = n->world->nodes[i].cut_ms[n->index] = until_ms;
}

static void pause_others(struct world_node *n, uint32_t ms)
{
    for (uint32_t i = 0; i < n->world->nodes_count; i++)
        if (i != n->index) n->world->nodes[i].paused_ms = n->world->now_ms + ms;
}

static uint32_t draw_minimum(struct world *w)
{
    if (w->focus.min_in_sync != 0) return w->focus.min_in_sync;
    return w->mode == TOPO_ASYNC ? 1 : 1 + world_draw(w, w->nodes_count == 4 ? 3 : 2);
}

static void strike(struct world_node *n, enum fault fault)
{
    struct world *w = n->world;
    uint32_t other = (n->index + 1 + world_draw(w, w->nodes_count - 1)) % w->nodes_count;
    uint64_t until = w->now_ms + world_draw(w, world_draw(w, 3) == 0 ? 1000 : 6000);
    struct topo_group_epoch epoch = {.group = group_id, .epoch = the_group(w)->epoch + 1};
    struct topo_group_mode mode = {group_id, (uint8_t)w->mode, draw_minimum(w)};
    SAY(w, "%s of node %u (other: %u) until %u", fault_names[fault], n->index, other,
        (unsigned)until);
    w->counts->faults++;
    // clang-format off
    switch (fault) {
    case FAULT_KILL:        kill_node(n, false, until); break;
    case FAULT_POWER_LOSS:  kill_node(n, true, until); break;
    case FAULT_PAUSE:       n->paused_ms = until; break;
    case FAULT_PAUSE_CTL:   n->ctl_paused_ms = until; break;
    case FAULT_PAUSE_SHARD: n->shard_paused_ms[world_draw(w, n->shards)] = until; break;
    case FAULT_ISOLATE:     cut_from_group(n, until); n->log_deaf_ms = n->log_mute_ms = until; break;
    case FAULT_CUT_FROM_GROUP: cut_from_group(n, until); pause_others(n, world_draw(w, 2) * 2200); break;
    case FAULT_CUT:         n->cut_ms[other] = w->nodes[other].cut_ms[n->index] = until; break;
    case FAULT_CUT_ONE_WAY: n->cut_ms[other] = until; break;
    case FAULT_SLOW:        w->nodes[other].slow_ms[n->index] = until; break;
    case FAULT_CUT_STREAM:  w->nodes[other].stream_cut_ms = until; break;
    case FAULT_RESET_STREAM: sockets_break(n, 0); break;
    case FAULT_LOG_DEAF:    n->log_deaf_ms = until; break;
    case FAULT_LOG_MUTE:    n->log_mute_ms = until; break;
    case FAULT_NO_QUORUM:   w->no_quorum_ms = until; break;
    case FAULT_DISK_FULL:   n->disk_full_ms = until; break;
    case FAULT_DISK_SLOW:   n->disk_slow_ms = until; break;
    case FAULT_LARGE_WRITE: n->large_write_due = true; break;
    case FAULT_NEW_EPOCH:   (void)commit(w, encode(TOPO_GROUP_EPOCH, &epoch)); break;
    case FAULT_NEW_MINIMUM: (void)commit(w, encode(TOPO_GROUP_MODE, &mode)); break;
    case FAULT_HANDOVER:
    case FAULT_FORCE:
        if (w->nodes[other].group != NULL)
            group_request(w->nodes[other].group, fault == FAULT_FORCE ? GROUP_FORCE : GROUP_HANDOVER);
        break;
    case FAULT_SNAPSHOT_OF_DISK: disk_take_snapshot(n); break;
    case FAULT_DAMAGE:      damage_node(n, false, draw_damage(w), until); break;
    case FAULT_DAMAGE_WHILE_ALL_DOWN: damage_while_all_down(n); break;
    case FAULT_COUNT: break;
    case FAULT_POWER_LOSS_OF_ALL:
        for (uint32_t i = 0; i < w->nodes_count; i++) {
            until = w->now_ms + world_draw(w, 4000);
            kill_node(&w->nodes[i], world_draw(w, 3) != 0, until);
        }
    }
    // clang-format on
}

/* Injects up to two faults of the given kinds. Half of all faults are aimed at the primary. */
static void strike_some(struct world *w, uint32_t kinds)
{
    for (uint32_t count = world_draw(w, 3); count > 0;) {
        enum fault fault = (enum fault)world_draw(w, FAULT_COUNT);
        if ((kinds >> fault & 1) == 0) continue;
        struct world_node *any = &w->nodes[world_draw(w, w->nodes_count)];
        strike(world_draw(w, 2) == 0 ? any : world_node_of(w, the_group(w)->primary), fault);
        count--;
    }
}

/* ---- Outputs of a node's group state machine */

static void send_heartbeat(void *ctx, struct topo_id to, const struct group_heartbeat *heartbeat)
{
    struct world_node *n = ctx;
    send_packet(n->world, (struct packet){.from = n->index,
                                          .to = world_node_of(n->world, to)->index,
                                          .heartbeat = *heartbeat});
}

static bool propose(void *ctx, uint32_t type, const void *body)
{
    struct world_node *n = ctx;
    struct world *w = n->world;
    if (w->proposals_count == COUNT_OF(w->proposals)) return false;
    n->proposing = true;
    n->proposal++;
    n->proposal_index = UINT64_MAX;
    n->proposal_until_ms = w->now_ms + PATIENCE_MS;
    if (n->log_mute_ms > n->proposal_until_ms) return true;
    bool late = w->faulty && type != TOPO_GROUP_EPOCH && world_draw(w, 6) == 0;
    uint64_t due_ms = w->now_ms + (late ? world_draw(w, 2 * PATIENCE_MS) : 0);
    w->proposals[w->proposals_count++] = (struct world_proposal){
        .entry = encode(type, body),
        .node = n->index,
        .type = type,
        .cause = type == TOPO_PROMOTE ? ((const struct topo_promote *)body)->cause : 0,
        .number = n->proposal,
        .due_ms = due_ms > n->log_mute_ms ? due_ms : n->log_mute_ms};
    w->in_transition |= type != TOPO_GROUP_EPOCH;
    return true;
}

static void obey(void *ctx, const struct group_orders *orders)
{
    struct world_node *n = ctx;
    n->process->obey(orders);
    SAY(n->world, "node %u: %s, role %u, service %u, epoch %u", n->index,
        group_status(n->group).state, orders->role, orders->service, (unsigned)orders->epoch);
}

static void set_lease(void *ctx, uint64_t until_ms)
{
    ((struct world_node *)ctx)->process->set_lease(until_ms);
}

/* ---- nodes */

static void start_node(struct world_node *n)
{
    n->group = group_new(&(struct group_outputs){send_heartbeat, propose, obey, set_lease, n});
    n->me.incarnation++;
    n->registered = n->proposing = false;
}

/* Plays the operator, who sends TAKEOVER as `moonctl health` advises. That happens once all members
 * are back and none can prove that its copy is complete. */
static void give_consent(struct world_node *n)
{
    struct group_status s = group_status(n->group);
    bool has_copy = false;
    if (s.recovery != RECOVERY_UNPROVEN || s.request_pending || n->world->faulty) return;
    for (const struct world_node *m = n->world->nodes; m < n->world->nodes + n->world->nodes_count;
         m++) {
        if (m->group == NULL || group_status(m->group).recovery != RECOVERY_UNPROVEN) return;
        has_copy |= group_status(m->group).has_best_copy;
    }
    if (has_copy ? !s.has_best_copy : n->index != 0) return;
    SAY(n->world, "the operator sends TAKEOVER to node %u", n->index);
    n->world->counts->consents++;
    n->world->accepts_half_copy |= !has_copy;
    group_request(n->group, GROUP_TAKEOVER);
}

static void step_node(struct world_node *n)
{
    struct world *w = n->world;
    struct group_report report;
    if (w->now_ms < n->dead_ms || w->now_ms < n->paused_ms) return;
    if (n->group == NULL) start_node(n);
    n->process->run_workers();
    if (w->now_ms < n->ctl_paused_ms) return;
    follow_log(n);
    const struct topo_group *known = topology_group_find(n->topology, group_id);
    n->process->run_ctl(known != NULL ? world_node_of(w, known->primary)->index : 0);
    n->process->report(&report);
    struct group_inputs in = {.now_ms = world_clock(n),
                              .topology = n->topology,
                              .me = n->me,
                              .settings = {.lease_ms = WORLD_LEASE_MS, .restart_wait_ms = 2000},
                              .report = &report};
    (void)group_step(n->group, &in);
    give_consent(n);
}

/* ---- One run */

static struct topology *new_topology(void)
{
    struct topology *t;
    enum rc rc = topology_new(&t);
    assert(rc == RC_OK);
    return t;
}

static void build(struct world *w)
{
    w->mode = (enum topo_mode)(TOPO_ASYNC + world_draw(w, 3));
    if (w->focus.mode != 0) w->mode = w->focus.mode;
    w->persistent = w->mode != TOPO_ASYNC || world_draw(w, 2) == 0;
    w->nodes_count = 2 + world_draw(w, WORLD_NODES_MAX - 1);
    if (w->focus.nodes != 0) w->nodes_count = w->focus.nodes;
    /* Only some runs have transactions, because with them a repaired WAL leads to a full sync. */
    w->has_transactions = world_draw(w, 4) == 0;
    /* With 100, reads queue behind writes. */
    w->commands_per_write = world_draw(w, 4) == 0 ? 100 : 3;
    w->loss_percent = world_draw(w, 3) == 0 ? world_draw(w, 30) : 0;
    w->topology = new_topology();
    (void)commit(w, encode(TOPO_CLUSTER_INIT, &(struct topo_cluster_init){{{1}}, TOPOLOGY_LEVEL}));
    for (uint32_t i = 0; i < w->nodes_count; i++) {
        struct world_node *n = &w->nodes[i];
        *n = (struct world_node){.world = w,
                                 .index = i,
                                 .me.node = {{(uint8_t)(i + 1)}},
                                 .clock_permille = 1000 + 100 * world_draw(w, 2),
                                 .topology = new_topology()};
        n->shards = 1 + world_draw(w, WORLD_SHARDS_MAX);
        SAY(w, "node %u has %u shards", i, n->shards);
        process_start(n);
        start_node(n);
        register_node(n);
        struct topo_group_create create = {group_id, (uint8_t)w->mode, draw_minimum(w), n->me};
        struct topo_replica_add add = {group_id, n->me.node};
        (void)commit(w,
                     i == 0 ? encode(TOPO_GROUP_CREATE, &create) : encode(TOPO_REPLICA_ADD, &add));
    }
    SAY(w, "mode %u, %u nodes, at least %u in sync", w->mode, w->nodes_count,
        the_group(w)->min_isr);
}

static void tear_down(struct world *w)
{
    for (uint32_t i = 0; i < w->nodes_count; i++) {
        if (w->nodes[i].group != NULL) group_free(w->nodes[i].group);
        w->nodes[i].process->free();
        disk_close_logs(&w->nodes[i].disk);
        buf_free(&w->nodes[i].disk.recovered);
        buf_free(&w->nodes[i].disk.snapshot);
        topology_free(w->nodes[i].topology);
    }
    for (uint64_t i = 1; i <= topology_version(w->topology); i++)
        buf_free(&w->entries[i]);
    for (uint32_t i = 0; i < w->proposals_count; i++)
        buf_free(&w->proposals[i].entry);
    topology_free(w->topology);
    mem_free(MEM_CLUSTER, w, sizeof *w);
}

/* Returns true if writes are answered again, and all members are in sync with the same keys. */
static bool is_healed(struct world *w)
{
    if (w->history.written_ms <= FAULTY_MS || topo_group_isr(the_group(w)) < w->nodes_count)
        return false;
    for (uint32_t i = 0; i < w->nodes_count; i++) {
        if (w->nodes[i].group == NULL) return false;
        for (uint16_t key = 0; key <= HISTORY_KEYS; key++)
            if (w->nodes[i].process->version(key) != w->nodes[0].process->version(key))
                return false;
    }
    return has_all_seen(&w->nodes[0]);
}

const char *world_run(uint64_t seed, struct world_focus focus, bool loud,
                      struct world_counts *counts)
{
    struct world *w = mem_zalloc(MEM_CLUSTER, sizeof *w);
    rng_seed(&w->rng, seed);
    w->focus = focus;
    w->loud = loud;
    w->counts = counts;
    build(w);
    /* Each seed uses a random subset of the kinds of faults, so that rare faults occur together. */
    uint32_t kinds = focus.faults != 0 ? focus.faults : 1 + world_draw(w, (1u << FAULT_COUNT) - 1);
    uint32_t steps_per_fault = 20 + world_draw(w, 80);
    while (w->violation == NULL && !is_healed(w)) {
        w->now_ms += WORLD_STEP_MS;
        w->faulty = w->now_ms < FAULTY_MS;
        if (w->faulty && world_draw(w, w->in_transition ? 3 : steps_per_fault) == 0)
            strike_some(w, kinds);
        w->in_transition = false;
        for (uint32_t i = 0; i < w->nodes_count; i++) {
            step_node(&w->nodes[i]);
            deliver(w);
            run_log(w);
        }
        if (w->now_ms > FAULTY_MS + HEAL_MS) w->violation = world_not_healed;
    }
    const char *violation = w->violation;
    SAY(w, "%s", violation != NULL ? violation : "healed");
    tear_down(w);
    return violation;
}
