/* tests/sim/sim_agent.c: runs the agent's planner against the real topology, in a simple model of a
 * cluster. Nodes die, come back empty and are added; the declared shape changes; migrations abort.
 * All of the planner's entries must be accepted, and no group may lose its last copy. When the
 * faults end, the cluster must reach the declared shape and keep it.
 *
 *     sim_agent               the seeds of `make sim`
 *     sim_agent FIRST COUNT   other seeds; with a count of 1 every step is printed */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cluster/agent/plan.h"
#include "cluster/agent/survey.h"
#include "shard/base/rng.h"

#define HOSTS_MAX 160u
#define ROUNDS_WITH_FAULTS 60u
#define ROUNDS_MAX 1500u
#define QUIET_ROUNDS 12u   /* This is longer than any delay in the simulation. */
#define REPLACE_AFTER_S 8u /* One round is one second. */
/* The slots are divided into this many blocks. All slots of a block hold the same amount of
 * data. */
#define BLOCKS 64u

struct host {
    bool alive;
    bool took_last_copy; /* The host lost its disk while no replica was in sync. */
    uint32_t died, name;
    char zone[2], machine[16], hostname[24];
    struct node_vitals vitals;
};

static struct {
    uint64_t seed, jobs;
    struct rng rng;
    struct topology *t;
    struct host hosts[HOSTS_MAX];
    uint32_t hosts_count, names, zones, round;
    struct agent_shape shape;
    uint64_t slot_bytes[BLOCKS];
    bool faults, prints;
} w;
static uint32_t nodes_asked_for;

static void require(bool holds, const char *what)
{
    if (holds) return;
    printf("FAILED seed %" PRIu64 ", round %u: %s\nsim: 0 passed, 1 failed\n", w.seed, w.round,
           what);
    (void)fflush(stdout);
    _exit(1);
}

static uint32_t draw(uint32_t bound)
{
    return (uint32_t)rng_below(&w.rng, bound);
}

static struct topo_id fresh_id(void)
{
    uint64_t random = rng_next(&w.rng);
    struct topo_id id = {{0}};
    memcpy(id.bytes, &random, sizeof random);
    id.bytes[TOPO_ID_BYTES - 2] = 1;
    return id;
}

static struct host *host_of(struct topo_id id)
{
    return &w.hosts[id.bytes[TOPO_ID_BYTES - 1]];
}

static void apply(uint32_t type, const void *body)
{
    struct buf bytes = {.tag = MEM_TEST};
    struct topology_result result;
    struct topology_entry entry = {.type = type, .hlc = w.round * UINT64_C(1000000)};
    require(topology_entry_encode(&entry, body, &bytes) == RC_OK &&
                topology_apply(w.t, topology_version(w.t) + 1, buf_bytes(&bytes), &result) == RC_OK,
            "memory");
    require(result.verdict == TOPOLOGY_APPLIED, result.text);
    buf_free(&bytes);
}

static void put_item(const char *name, const struct wire_type *table, const void *value)
{
    struct buf bytes = {.tag = MEM_TEST};
    require(table == NULL || wire_encode(table, value, &bytes) == RC_OK, "memory");
    apply(TOPO_CATALOG_PUT, &(struct topo_item_put){.kind = TOPO_CATALOG_AGENT,
                                                    .name = bytes_of(name),
                                                    .value = buf_bytes(&bytes)});
    buf_free(&bytes);
}

/* ---- nodes */

static void start_node(uint32_t name)
{
    require(w.hosts_count < HOSTS_MAX, "the world has room for its nodes");
    struct host *h = &w.hosts[w.hosts_count];
    struct topo_id id = fresh_id();
    id.bytes[TOPO_ID_BYTES - 1] = (uint8_t)w.hosts_count++;
    *h = (struct host){.alive = true, .name = name, .zone = {(char)('a' + name % w.zones)}};
    (void)snprintf(h->machine, sizeof h->machine, "m%u", name % (2 * w.zones));
    (void)snprintf(h->hostname, sizeof h->hostname, "moon-%u", name);
    h->vitals = (struct node_vitals){
        .node = id, .incarnation = 1, .machine = bytes_of(h->machine), .flags = VITALS_PERSISTENT};
    apply(TOPO_NODE_JOIN, &(struct topo_node_join){{.id = id,
                                                    .incarnation = 1,
                                                    .hostname = bytes_of(h->hostname),
                                                    .az = bytes_of(h->zone),
                                                    .port = 6379,
                                                    .level = TOPOLOGY_LEVEL}});
    apply(TOPO_GROUP_CREATE, &(struct topo_group_create){fresh_id(), TOPO_ASYNC, 1, {id, 1}});
}

static bool is_leaving(struct topo_id id)
{
    return agent_item(w.t, agent_leave_name(id).text) != NULL;
}

static uint32_t live_copies(const struct topo_group *g)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < g->members_count; i++)
        count += g->members[i].standing == TOPO_IN_SYNC && host_of(g->members[i].node)->alive;
    return count;
}

static bool is_in_migration(const struct topo_group *g)
{
    for (uint32_t i = 0; i < topology_migrations(w.t); i++) {
        const struct topo_migration *m = topology_migration_at(w.t, i);
        if (m->state < TOPO_MIG_DONE &&
            (topo_id_equal(m->source, g->id) || topo_id_equal(m->target, g->id)))
            return true;
    }
    return false;
}

/* Kills a random node, but never the last copy of a group's data. Any data loss is therefore the
 * planner's fault. */
static void kill_some_node(bool comes_back_empty)
{
    struct topo_id id = topology_node_at(w.t, draw(topology_nodes(w.t)))->info.id;
    const struct topo_group *g = topology_group_of(w.t, id);
    struct host *h = host_of(id);
    if (!h->alive || topology_nodes(w.t) == 1) return;
    if (g != NULL && (g->slots_count > 0 || g->members_count > 1 || is_in_migration(g)) &&
        live_copies(g) <= 1)
        return;
    h->alive = false;
    h->died = w.round;
    if (comes_back_empty) start_node(h->name);
}

static bool awaits_revival(const struct topo_group *g)
{
    return g->slots_count > 0 && host_of(g->primary)->took_last_copy;
}

/* This is the only fault that destroys a group's last copy. The agent may then continue only if the
 * group is in async mode or has no keys. */
static void empty_a_lone_primary(void)
{
    const struct topo_group *g = topology_group_at(w.t, draw(topology_groups(w.t)));
    struct host *h = host_of(g->primary);
    if (g->slots_count == 0 || !h->alive || is_in_migration(g)) return;
    for (uint32_t i = 0; i < g->members_count; i++)
        if (g->members[i].standing != TOPO_OUTSIDE &&
            !topo_id_equal(g->members[i].node, g->primary))
            return;
    h->alive = false;
    h->took_last_copy = true;
    h->died = w.round;
    h->vitals.keys = g->mode == TOPO_ASYNC ? draw(2) : 0;
    start_node(h->name);
}

static void stop_replicas(const struct topo_group *g)
{
    for (uint32_t i = 0; i < g->members_count; i++) {
        struct host *h = host_of(g->members[i].node);
        if (!h->alive || h->name == host_of(g->primary)->name) continue;
        h->alive = false;
        h->died = w.round;
    }
}

static void declare(void)
{
    w.shape = (struct agent_shape){.primaries = 1 + draw(5),
                                   .replicas = draw(3),
                                   .mode = (uint8_t)draw(4),
                                   .min_in_sync = 1,
                                   .replace_after_s = REPLACE_AFTER_S};
    if (w.shape.mode >= TOPO_SYNC) w.shape.min_in_sync = 1 + draw(w.shape.replicas + 1);
    if (agent_shape_conflict(w.t, &w.shape) != NULL) w.shape.mode = TOPO_ASYNC;
    put_item(AGENT_SHAPE_NAME, &agent_shape_wire, &w.shape);
}

static void fault(void)
{
    uint32_t kind = draw(24);
    for (uint32_t i = 0; i < topology_groups(w.t); i++) {
        if (!awaits_revival(topology_group_at(w.t, i))) continue;
        if (kind < 2) stop_replicas(topology_group_at(w.t, i));
        return;
    }
    if (kind == 6 && topology_groups(w.t) > 0) empty_a_lone_primary();
    if (kind < 2) kill_some_node(kind == 0);
    if (kind == 2 || kind == 3) start_node(w.names++);
    if (kind == 4) declare();
    if (kind == 5 && topology_nodes(w.t) > 2)
        put_item(agent_leave_name(topology_node_at(w.t, draw(topology_nodes(w.t)))->info.id).text,
                 NULL, NULL);
}

static void supply_nodes(void)
{
    uint32_t staying = 0;
    for (uint32_t i = 0; i < topology_nodes(w.t); i++) {
        struct topo_id id = topology_node_at(w.t, i)->info.id;
        staying += host_of(id)->alive && !is_leaving(id);
    }
    for (uint32_t spares = draw(2); staying < w.shape.primaries * (w.shape.replicas + 1) + spares;
         staying++)
        start_node(w.names++);
}

/* ---- What groups and migrations do without the agent */

static void promote(const struct topo_group *g, struct topo_id to)
{
    struct topo_member heir = {to, 1}, drop[TOPOLOGY_MEMBERS_MAX];
    struct topo_promote entry = {.group = g->id,
                                 .epoch = g->epoch,
                                 .to = heir,
                                 .cause = TOPO_FAILOVER,
                                 .drop = drop,
                                 .fenced = &heir,
                                 .fenced_count = 1};
    for (uint32_t i = 0; i < g->members_count; i++)
        if (g->members[i].standing == TOPO_IN_SYNC && !topo_id_equal(g->members[i].node, to))
            drop[entry.drop_count++] = (struct topo_member){g->members[i].node, 1};
    apply(TOPO_PROMOTE, &entry);
}

static bool was_replaced(const struct host *h)
{
    for (const struct host *later = h + 1; later < w.hosts + w.hosts_count; later++)
        if (later->name == h->name) return true;
    return false;
}

static void take_over(const struct topo_group *g, struct topo_id to)
{
    const struct host *lost = host_of(g->primary);
    require(lost->took_last_copy, "no copy is given up that still exists");
    require(lost->vitals.keys == 0 ||
                (g->mode == TOPO_ASYNC && w.round >= lost->died + REPLACE_AFTER_S),
            "keys are given up only in async mode, after replace-after");
    for (uint32_t i = 0; i < g->members_count && lost->vitals.keys > 0; i++) {
        const struct host *h = host_of(g->members[i].node);
        require(h->alive || w.round >= h->died + REPLACE_AFTER_S ||
                    is_leaving(g->members[i].node) || was_replaced(h),
                "a stopped replica gets replace-after to return with its keys");
    }
    apply(TOPO_PROMOTE, &(struct topo_promote){.group = g->id,
                                               .epoch = g->epoch,
                                               .to = {to, 1},
                                               .cause = TOPO_RECOVER,
                                               .note = BYTES_LIT("agent")});
}

static void run_group(const struct topo_group *g)
{
    struct topo_member primary = {g->primary, 1};
    for (uint32_t i = 0; i < g->members_count; i++) {
        struct topo_member m = {g->members[i].node, 1};
        bool alive = host_of(m.node)->alive, in_sync = g->members[i].standing == TOPO_IN_SYNC;
        if (!host_of(primary.node)->alive) {
            if (!alive || g->members[i].standing == TOPO_OUTSIDE) continue;
            promote(g, m.node);
            return;
        }
        if (alive && !in_sync && (!w.faults || draw(3) == 0))
            apply(TOPO_ISR_GROW, &(struct topo_isr_grow){g->id, g->epoch, &m, 1, primary});
        if (!alive && in_sync)
            apply(TOPO_ISR_SHRINK,
                  &(struct topo_isr_shrink){g->id, g->epoch, &m, 1, primary, false});
    }
}

static void run_migration(const struct topo_migration *m)
{
    bool same_epochs = topology_group_find(w.t, m->source)->epoch == m->source_epoch &&
                       topology_group_find(w.t, m->target)->epoch == m->target_epoch;
    if (!same_epochs || (w.faults && draw(12) == 0))
        apply(TOPO_MIG_ABORT, &(struct topo_mig_abort){m->id, BYTES_LIT("a fault")});
    else if (m->state < TOPO_MIG_SWITCH)
        apply(TOPO_MIG_STEP, &(struct topo_mig_step){m->id, m->state, (uint8_t)(m->state + 1)});
    else
        apply(TOPO_MIG_COMMIT,
              &(struct topo_mig_commit){m->id, m->source_epoch, m->target_epoch, BYTES_LIT("end")});
}

static void weigh(const struct topo_group *g)
{
    struct node_vitals *v = &host_of(g->primary)->vitals;
    const struct topo_group *owner;
    struct topo_range r;
    if (v->slots == g->slots_count) return;
    v->slots = g->slots_count;
    v->data_bytes = 0;
    for (uint32_t from = 0; topology_next_range(w.t, from, &r, &owner); from = r.last + 1u)
        for (uint32_t slot = r.first; owner == g && slot <= r.last; slot++)
            v->data_bytes += w.slot_bytes[slot / (SLOT_COUNT / BLOCKS)];
}

static void run_world(void)
{
    for (uint32_t i = 0; i < topology_nodes(w.t); i++) {
        const struct topo_node *n = topology_node_at(w.t, i);
        const struct host *h = host_of(n->info.id);
        if (!h->alive && !n->down && w.round >= h->died + 3)
            apply(TOPO_NODE_HEALTH, &(struct topo_node_health){n->info.id, 1, true});
    }
    for (uint32_t i = 0; i < topology_groups(w.t); i++)
        run_group(topology_group_at(w.t, i));
    for (uint32_t i = 0; i < topology_migrations(w.t); i++)
        if (topology_migration_at(w.t, i)->state < TOPO_MIG_DONE)
            run_migration(topology_migration_at(w.t, i));
    for (uint32_t i = 0; i < topology_groups(w.t); i++) {
        const struct topo_group *g = topology_group_at(w.t, i);
        require(g->slots_count == 0 || live_copies(g) > 0 || awaits_revival(g),
                "every slot has a copy");
        weigh(g);
    }
}

/* ---- the agent */

static struct sighting look(void *ctx, struct topo_id node)
{
    const struct host *h = host_of(node);
    (void)ctx;
    return (struct sighting){h->alive, h->alive ? 0 : (w.round - h->died) * UINT64_C(1000),
                             &h->vitals};
}

static void remove_node(struct topo_id id)
{
    const struct topo_group *g = topology_group_of(w.t, id);
    if (g != NULL && !topo_id_equal(g->primary, id))
        apply(TOPO_REPLICA_REMOVE, &(struct topo_replica_remove){g->id, id});
    if (topology_nodes(w.t) == 1) start_node(w.names++);
    apply(TOPO_NODE_FORGET, &(struct topo_node_forget){id});
}

static void print_step(const struct agent_step *step)
{
    struct buf text = {.tag = MEM_TEST};
    agent_step_describe(step, &text);
    printf("%4u  %u x %u  %.*s\n", w.round, w.shape.primaries, w.shape.replicas + 1, (int)text.len,
           (const char *)text.data);
    buf_free(&text);
}

static void print_nodes(const struct agent_view *v)
{
    EACH_NODE(n, v)
    {
        const struct agent_group none = {0}, *g = n->group != NULL ? n->group : &none;
        printf("%s: zone %s, group %.4s%s, %u slots, mode %u/%u%s%s%s\n",
               agent_address_of(&n->topo->info).text, host_of(n->topo->info.id)->zone,
               topo_id_hex(g->id).text, g->primary == n ? " (primary)" : "", g->slots, g->mode,
               g->min_isr, n->alive ? "" : ", dead", n->leaving ? ", leaving" : "",
               n->in_sync ? "" : ", not in sync");
    }
}

static void take_step(const struct agent_view *v, const struct agent_step *step)
{
    static struct agent_entry entry;
    struct agent_job job = {.number = ++w.jobs, .action = step->action};
    if (step->group != NULL) job.group = step->group->id;
    if (w.prints) print_step(step);
    agent_step_entry(v, step, fresh_id(), &entry);
    if (entry.type != 0)
        apply(entry.type, &entry.body);
    else if (step->action == AGENT_PROMOTE)
        promote(topology_group_find(w.t, job.group), step->node->topo->info.id);
    else if (step->action == AGENT_TAKE_OVER)
        take_over(topology_group_find(w.t, job.group), step->node->topo->info.id);
    else
        remove_node(step->node->topo->info.id);
    put_item(agent_job_name(job.number).text, &agent_job_wire, &job);
}

/* Returns true if all members of the group are in one zone and the agent could fix that. Without a
 * spare node it must swap replicas between groups, so the group must be able to do without one
 * replica for a while. */
static bool could_be_spread(const struct agent_view *v, const struct agent_group *g)
{
    bool has_spare = false, spare_elsewhere = false, other_can_give = false;
    EACH_MEMBER_OF(m, g)
    {
        if (g->members == 1 || m->place.zone != g->primary->place.zone) return false;
    }
    EACH_GROUP(other, v)
    {
        bool elsewhere = true;
        EACH_MEMBER_OF(m, other)
        {
            elsewhere &= m->place.zone != g->primary->place.zone;
        }
        has_spare |= other->slots == 0;
        *(other->slots == 0 ? &spare_elsewhere : &other_can_give) |= elsewhere;
    }
    return has_spare ? spare_elsewhere : other_can_give && g->min_isr < g->members;
}

static void require_shape(const struct agent_view *v)
{
    uint32_t share = SLOT_COUNT / w.shape.primaries;
    struct cluster_health health = agent_survey(v, NULL);
    require(v->serving == w.shape.primaries && v->unowned_slots == 0,
            "the slots are with as many primaries as declared");
    require(!health.shape_unmet && health.copies_min == w.shape.replicas + 1,
            "the survey finds the shape met");
    EACH_NODE(n, v)
    {
        require(n->alive && !n->leaving && n->group != NULL,
                "no node is dead, leaving or without a group");
        require(n->group->members == (n->group->slots > 0 ? w.shape.replicas + 1 : 1),
                "groups have their size, spares are alone");
        require(n->group->slots == 0 ||
                    n->group->slots >= (w.slot_bytes[0] == 0 ? share - share / 100 : 1),
                "slots are even");
        require(!could_be_spread(v, n->group), "no group is in one zone if that can be helped");
    }
}

/* A group with fewer nodes than its min-in-sync neither gives nor takes slots. If that stops a shrinking cluster that has no
 * spare, the agent must ask for a node rather than lower the group's durability. */
static bool asks_for_a_node(const struct agent_view *v)
{
    bool is_starved = false;
    EACH_GROUP(g, v)
    {
        if (g->slots == 0 || v->serving <= w.shape.primaries) return false;
        is_starved |= g->members - g->lost < g->min_isr;
    }
    struct buf lines = {.tag = MEM_TEST};
    (void)agent_survey(v, &lines);
    buf_add(&lines, "", 1);
    bool asks = strstr((const char *)lines.data, "start another node") != NULL;
    buf_free(&lines);
    return is_starved && asks;
}

/* Returns true if the agent has nothing to do. */
static bool run_agent(bool checks)
{
    struct agent_view v;
    agent_view_build(&v, w.t,
                     &(struct agent_senses){.look = look, .now_us = w.round * UINT64_C(1000000)});
    struct agent_step step = agent_plan(&v);
    bool idle = step.action == AGENT_WAIT;
    if (idle && checks && w.prints) print_nodes(&v);
    bool asks = idle && checks && asks_for_a_node(&v);
    if (idle && checks && !asks) require_shape(&v);
    if (!idle) take_step(&v, &step);
    agent_view_free(&v);
    if (asks) start_node(w.names++);
    nodes_asked_for += asks;
    return idle && !asks;
}

static void run(uint64_t seed)
{
    bool prints = w.prints;
    memset(&w, 0, sizeof w);
    w.seed = seed;
    w.prints = prints;
    rng_seed(&w.rng, seed);
    w.zones = 1 + draw(3);
    /* The cluster has no data, evenly spread data, or uneven data that may be mostly in one
     * block. */
    for (uint32_t kind = draw(4), i = 0; i < BLOCKS && kind > 0; i++)
        w.slot_bytes[i] =
            kind == 1 ? 1 << 16 : (1 + draw(8)) << (kind == 3 && draw(BLOCKS) == 0 ? 22 : 14);
    require(topology_new(&w.t) == RC_OK, "memory");
    apply(TOPO_CLUSTER_INIT,
          &(struct topo_cluster_init){.cluster_id = {{1}}, .level = TOPOLOGY_LEVEL});
    declare();
    supply_nodes();
    for (uint32_t quiet = 0; quiet <= QUIET_ROUNDS; w.round++) {
        require(w.round < ROUNDS_MAX, "the plan ends");
        w.faults = w.round < ROUNDS_WITH_FAULTS;
        if (w.faults) fault();
        if (w.round == ROUNDS_WITH_FAULTS) supply_nodes();
        run_world();
        quiet = run_agent(quiet == QUIET_ROUNDS) && !w.faults ? quiet + 1 : 0;
    }
    topology_free(w.t);
}

int main(int argc, char **argv)
{
    uint64_t first = argc > 2 ? strtoull(argv[1], NULL, 10) : 1;
    uint64_t count = argc > 2                           ? strtoull(argv[2], NULL, 10)
                     : getenv("MOON_TEST_FULL") != NULL ? 2000
                                                        : 100;
    static const uint64_t once_failed[] = {375, 654, 1690, 4370, 7699};
    w.prints = count == 1;
    for (uint64_t seed = first; seed < first + count; seed++)
        run(seed);
    for (size_t i = 0; argc <= 2 && i < COUNT_OF(once_failed); i++)
        run(once_failed[i]);
    printf("the agent asked for %u nodes beyond those of the shape\n", nodes_asked_for);
    printf("sim: %" PRIu64 " passed, 0 failed\n", count);
    return 0;
}
