/* cluster/agent/view.c: builds the planner's view and decides which groups the shape wants, on the
 * control thread. That choice is not stored, but recomputed from a ranking of the groups. The
 * planner's own steps reinforce the ranking, so a group that is being drained or filled stays so
 * under any leader. */
#include "cluster/agent/view.h"

#include <stdio.h>
#include <stdlib.h>

#include "cluster/topology/topology_priv.h"

/* A node must be silent this long before a newer node with the same host and port counts as its
 * successor. */
#define SUCCESSION_MS 2000u
#define REST_US (UINT64_C(3600) * 1000000)

struct agent_address agent_address_of(const struct topo_node_info *info)
{
    struct agent_address a;
    struct bytes host = info->hostname.len > 0 ? info->hostname : info->ip;
    (void)snprintf(a.text, sizeof a.text, "%.*s:%u", (int)host.len,
                   host.len > 0 ? (const char *)host.data : "",
                   info->port != 0 ? info->port : info->tls_port);
    return a;
}

struct agent_node *agent_view_node(const struct agent_view *v, struct topo_id id)
{
    bool found;
    uint32_t at = topology__node_place(v->topology, id, &found);
    return found ? &v->nodes[at] : NULL;
}

static struct agent_group *find_group(const struct agent_view *v, struct topo_id id)
{
    bool found;
    uint32_t at = topology__group_place(v->topology, id, &found);
    return found ? &v->groups[at] : NULL;
}

/* ---- Building the view of each node. */

static uint64_t room_of(const struct node_vitals *vitals)
{
    if (vitals == NULL || vitals->memory_max_bytes == 0) return UINT64_MAX;
    uint64_t limit = vitals->memory_max_bytes / 10 * 9;
    return limit > vitals->memory_bytes ? limit - vitals->memory_bytes : 0;
}

static struct agent_node describe_node(const struct agent_view *v, const struct topo_node *topo,
                                       struct sighting seen)
{
    bool current = seen.vitals != NULL && seen.vitals->incarnation >= topo->info.incarnation;
    const struct node_vitals *vitals = current ? seen.vitals : NULL;
    bool leaving = agent_item(v->topology, agent_leave_name(topo->info.id).text) != NULL;
    bool alive = seen.alive && !topo->down;
    bool overdue = seen.silent_ms >= v->shape.replace_after_s * UINT64_C(1000);
    return (struct agent_node){.topo = topo,
                               .vitals = vitals,
                               .place = place_of(&topo->info, seen.vitals),
                               .alive = alive,
                               .fit = alive && vitals != NULL &&
                                      (vitals->flags & (VITALS_SICK | VITALS_LOADING)) == 0,
                               .gone = topo->down && !seen.alive && (leaving || overdue),
                               .overdue = overdue,
                               .leaving = leaving,
                               .witness = (topo->info.flags & TOPO_NODE_WITNESS) != 0,
                               .room_bytes = room_of(vitals)};
}

/* Returns the newer live node with the same host and port as a silent one, or NULL. If several
 * live nodes share the name, as behind a load balancer, it identifies none of them. */
static struct agent_node *find_successor(const struct agent_view *v,
                                         const struct agent_node *silent)
{
    struct agent_node *found = NULL;
    EACH_NODE (n, v) {
        if (!n->alive || !place_same_name(&n->topo->info, &silent->topo->info)) continue;
        if (found != NULL || n->topo->number < silent->topo->number) return NULL;
        found = n;
    }
    return found;
}

static void describe_nodes(struct agent_view *v, const struct agent_senses *senses)
{
    struct place any = {0};
    for (uint32_t i = 0; i < v->nodes_count; i++) {
        const struct topo_node *topo = topology_node_at(v->topology, i);
        v->nodes[i] = describe_node(v, topo, senses->look(senses->ctx, topo->info.id));
    }
    EACH_NODE (n, v) {
        if (!n->alive && senses->look(senses->ctx, n->topo->info.id).silent_ms >= SUCCESSION_MS)
            n->successor = find_successor(v, n);
        n->gone |= n->successor != NULL;
        if (!agent_stays(n) || n->vitals == NULL) continue;
        v->several_zones |= any.zone != 0 && n->place.zone != 0 && n->place.zone != any.zone;
        v->several_machines |=
            any.machine != 0 && n->place.machine != 0 && n->place.machine != any.machine;
        if (any.zone == 0) any.zone = n->place.zone;
        if (any.machine == 0) any.machine = n->place.machine;
    }
}

/* ---- Building the view of each group. */

static void describe_group(struct agent_view *v, struct agent_group *g,
                           const struct topo_group *topo)
{
    *g = (struct agent_group){.id = topo->id,
                              .primary = agent_view_node(v, topo->primary),
                              .slots = topo->slots_count,
                              .min_isr = topo->min_isr,
                              .mode = topo->mode,
                              .moving = topology__group_use(v->topology, topo) != NULL};
    for (uint32_t i = 0; i < topo->members_count; i++) {
        const struct topo_group_member *m = &topo->members[i];
        struct agent_node *n = agent_view_node(v, m->node);
        n->group = g;
        n->standing = m->standing;
        n->in_sync = m->standing == TOPO_IN_SYNC && m->incarnation == n->topo->info.incarnation;
    }
    /* Per-slot figures stay accurate even while the vitals lag behind a slot move. */
    const struct node_vitals *vitals = g->primary->vitals;
    if (vitals != NULL && vitals->slots > 0) {
        g->bytes_per_slot = (double)vitals->data_bytes / vitals->slots;
        g->load_per_slot = (double)vitals->cpu_percent / vitals->slots;
    }
    g->keeps_slots = agent_says(g->primary, VITALS_KEEPS_SLOTS);
    v->unowned_slots -= g->slots;
}

/* ---- Nodes that CDC still needs. Changes that a consumer has not read exist only in the WALs of
 * the members that saw them. */

/* Returns true if CDC consumers are done with a group that has given away its slots. They need it
 * until they have read past the slots' arrival in the new groups. Vitals from before the move
 * cannot show that. */
static bool is_read_to_its_end(const struct agent_view *v, const struct agent_group *g)
{
    if (!agent_says(g->primary, VITALS_HAS_FEEDS)) return true;
    if (agent_says(g->primary, VITALS_UNREAD | VITALS_UNREAD_ARRIVAL) ||
        g->primary->vitals->slots != 0)
        return false;
    EACH_GROUP (other, v) {
        const struct agent_node *n = other->primary;
        if (other->slots > 0 && (n->vitals == NULL || n->vitals->slots != other->slots ||
                                 (n->vitals->flags & VITALS_UNREAD_ARRIVAL) != 0))
            return false;
    }
    return true;
}

static bool is_needed_by_consumer(const struct agent_view *v, const struct agent_node *n)
{
    const struct agent_group *g = n->group;
    if (g == NULL || !agent_says(n, VITALS_HAS_FEEDS)) return false;
    if (agent_says(n, VITALS_HOLDS_SNAPSHOT)) return true;
    if (g->members == 1) return g->slots == 0 && !is_read_to_its_end(v, g);

    EACH_MEMBER_OF (m, g) {
        if (m != n && agent_says(m, VITALS_HAS_FEEDS) && !agent_says(m, VITALS_LACKS_UNREAD))
            return false;
    }
    return true;
}

static void keep_namesakes(const struct agent_view *v)
{
    EACH_GROUP (g, v) {
        struct agent_node *n =
            g->slots > 0 && !g->primary->alive ? find_successor(v, g->primary) : NULL;
        if (n != NULL) n->kept_for = g;
    }
}

bool agent_is_stranded(const struct agent_group *g)
{
    if (g->slots == 0 || !g->primary->topo->down) return false;
    EACH_MEMBER_OF (m, g) {
        if (m->alive && m->standing != TOPO_OUTSIDE) return false;
    }
    return true;
}

struct agent_node *agent_fullest_replica(const struct agent_group *g)
{
    struct agent_node *best = NULL;
    EACH_MEMBER_OF (m, g) {
        if (!m->alive || m->vitals == NULL || m->witness) continue;
        if (agent_says(m, VITALS_BEST_COPY)) return m;
        if (best == NULL || m->vitals->offset > best->vitals->offset) best = m;
    }
    return best;
}

static void find_resting(struct agent_view *v, uint64_t now_us)
{
    struct wire_pool pool;
    struct agent_job job;
    wire_pool_init(&pool);
    for (uint64_t number = agent_last_job(v->topology);
         agent_job_of(v->topology, number, &pool, &job); number--) {
        struct agent_group *g = find_group(v, job.group);
        if (g != NULL && job.action == AGENT_MOVE_LOAD && job.hlc + REST_US > now_us)
            g->rests = true;
    }
    wire_pool_free(&pool);
}

static uint32_t usual_replicas(const struct topology *t)
{
    uint32_t groups_with[TOPOLOGY_MEMBERS_MAX + 1] = {0}, usual = 1;
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        groups_with[g->members_count] += g->slots_count > 0;
    }
    for (uint32_t members = 1; members <= TOPOLOGY_MEMBERS_MAX; members++)
        if (groups_with[members] > 0 && groups_with[members] >= groups_with[usual]) usual = members;
    return usual - 1;
}

/* ---- Deciding which groups the shape wants. */

struct ranked {
    uint64_t rank;
    struct agent_group *group;
};

static int by_rank(const void *a, const void *b)
{
    const struct ranked *x = a, *y = b;
    if (x->rank != y->rank) return x->rank > y->rank ? -1 : 1;
    return x->group < y->group ? -1 : 1;
}

bool agent_has_leftovers(const struct agent_group *g)
{
    return g->slots == 0 && g->members == 1 && !g->moving && g->primary != NULL &&
           g->primary->vitals != NULL && g->primary->vitals->keys > 0;
}

/* Ranks a group; higher ranks are wanted first. 0 means that the group cannot serve. */
static uint64_t rank_of(const struct agent_view *v, const struct agent_group *g)
{
    const struct agent_node *p = g->primary;
    if (g->slots > 0) {
        bool whole = g->slots >= SLOT_COUNT / v->serving * 9 / 10;
        uint64_t intact = TOPOLOGY_MEMBERS_MAX - g->leaving;
        return UINT64_C(1) << 40 | (uint64_t)whole << 32 | (whole ? intact : 0) << 16 | g->slots;
    }
    if (p == NULL || !p->fit || !agent_stays(p) || p->kept_for != NULL) return 0;
    if (agent_has_leftovers(g)) return 0;
    return (uint64_t)g->moving << 16 | g->staying;
}

/* Returns how many groups the nodes suffice for. A new group counts only if it can get all its
 * replicas after the groups with slots have got theirs. */
static uint32_t groups_possible(const struct agent_view *v)
{
    int64_t free_nodes = 0, copies = agent_copies(v);
    EACH_NODE (n, v) {
        free_nodes += n->fit && agent_stays(n) && (n->group == NULL || n->group->slots == 0);
    }
    EACH_GROUP (g, v) {
        if (g->slots > 0) free_nodes += g->staying - copies;
    }
    return v->serving + (free_nodes > 0 ? (uint32_t)(free_nodes / copies) : 0);
}

static void choose_wanted(struct agent_view *v)
{
    uint32_t possible = groups_possible(v),
             asked = v->shape.primaries != 0 ? v->shape.primaries : v->serving;
    size_t bytes = (v->groups_count + 1) * sizeof(struct ranked);
    struct ranked *order = mem_alloc(MEM_CLUSTER, bytes);
    for (uint32_t i = 0; i < v->groups_count; i++)
        order[i] = (struct ranked){rank_of(v, &v->groups[i]), &v->groups[i]};
    qsort(order, v->groups_count, sizeof *order, by_rank);
    v->wanted = 0;
    for (uint32_t i = 0; i < v->groups_count; i++) {
        order[i].group->wanted = i < asked && i < possible && order[i].rank != 0;
        v->wanted += order[i].group->wanted;
    }
    mem_free(MEM_CLUSTER, order, bytes);
}

void agent_view_count(struct agent_view *v)
{
    v->serving = 0;
    EACH_GROUP (g, v) {
        g->first = NULL;
        g->members = g->leaving = g->lost = g->staying = g->synced = g->isr = 0;
        v->serving += g->slots > 0;
    }
    EACH_NODE (n, v) {
        struct agent_group *g = n->group;
        if (g == NULL) continue;
        n->next = g->first;
        g->first = n;
        g->members++;
        g->leaving += n->leaving;
        g->lost += n->gone;
        g->staying += agent_stays(n);
        g->synced += agent_stays(n) && n->alive && n->in_sync;
        g->isr += n->standing == TOPO_IN_SYNC;
    }
    choose_wanted(v);
}

void agent_view_build(struct agent_view *v, const struct topology *t,
                      const struct agent_senses *senses)
{
    *v = (struct agent_view){.topology = t,
                             .nodes_count = topology_nodes(t),
                             .groups_count = topology_groups(t),
                             .groups_room = topology_groups(t) + topology_nodes(t) + 1,
                             .roles_are_new = senses->roles_are_new,
                             .unowned_slots = SLOT_COUNT};
    v->has_shape = agent_shape_of(t, &v->shape);
    if (!v->has_shape) v->shape.replicas = usual_replicas(t);
    if (senses->shape != NULL) v->shape = *senses->shape;
    v->has_shape |= senses->shape != NULL;
    v->nodes = mem_alloc(MEM_CLUSTER, (v->nodes_count + 1) * sizeof *v->nodes);
    v->groups = mem_alloc(MEM_CLUSTER, v->groups_room * sizeof *v->groups);
    describe_nodes(v, senses);
    for (uint32_t i = 0; i < v->groups_count; i++)
        describe_group(v, &v->groups[i], topology_group_at(t, i));
    keep_namesakes(v);
    find_resting(v, senses->now_us);
    agent_view_count(v);
    EACH_NODE (n, v) {
        n->kept_for_consumer = is_needed_by_consumer(v, n);
    }
}

void agent_view_free(struct agent_view *v)
{
    mem_free(MEM_CLUSTER, v->nodes, (v->nodes_count + 1) * sizeof *v->nodes);
    mem_free(MEM_CLUSTER, v->groups, v->groups_room * sizeof *v->groups);
}
