/* node/cluster/member/report.c: publishes what the control thread sees of the Raft log, the other nodes
 * and its links. The workers read a copy under a mutex, for CLUSTER INFO, NODES and LINKS. */
#include <stdio.h>
#include <stdlib.h>

#include "cluster/control/large.h"
#include "cluster/membership/membership.h"
#include "node/cluster/member/cluster_priv.h"
#include "node/cluster/member/group.h"
#include "node/cluster/member/silence.h"
#include "node/operator/admin/info.h"

#define REPORT_MS 100u /* The report is refreshed at least this often. */
/* A node that has failed seems reachable through others until they have noticed too. */
#define DETOUR_AFTER_MS 1000u

struct seen {
    struct topo_id node;
    struct cluster_peer peer;
    struct link_view link;
    bool is_behind;
};
struct report {
    struct cluster_control control;
    struct cluster_messages messages;
    struct buf nodes; /* An array of struct seen, sorted by node id. */
    struct buf links; /* An array of struct cluster_link. */
};
static struct report newest = {.control.raft_role = "none", .messages.type = "bus"};
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static _Atomic uint64_t own_offset;
/* While these are 0, cluster_cut() and cluster_is_behind() need no lock. */
static _Atomic uint32_t bad_links, replicas_behind;
struct cluster_definitions cluster_definitions;

void cluster_set_offset(uint64_t offset)
{
    atomic_store_explicit(&own_offset, offset, memory_order_relaxed);
}

uint64_t cluster_offset(void)
{
    return atomic_load_explicit(&own_offset, memory_order_relaxed);
}

/* ---- Building the report, on the control thread. */

static uint64_t reported_ms;
static struct cluster_health health;

void cluster_set_health(struct cluster_health surveyed)
{
    health = surveyed;
}

static void replace(struct report fresh)
{
    (void)pthread_mutex_lock(&lock);
    struct report old = newest;
    newest = fresh;
    (void)pthread_mutex_unlock(&lock);
    buf_free(&old.nodes);
    buf_free(&old.links);
}

static void add_link(void *links, const struct bus_link_info *info)
{
    struct cluster_link link = {.node = info->node->id,
                                .outgoing = info->node->dialled,
                                .created_ms = clock_wall_us(&clock_real) / 1000 -
                                              (int64_t)(reported_ms - info->since_ms),
                                .reads = true,
                                .writes = info->queued_bytes > 0,
                                .buffer_allocated = info->queued_bytes,
                                .buffer_used = info->queued_bytes};
    buf_add(links, &link, sizeof link);
}

static int compare_seen(const void *id, const void *seen)
{
    return topo_id_compare(*(const struct topo_id *)id, ((const struct seen *)seen)->node);
}

static struct seen *find_seen(const struct report *r, struct topo_id id)
{
    size_t count = r->nodes.len / sizeof(struct seen);
    return count > 0 ? bsearch(&id, r->nodes.data, count, sizeof(struct seen), compare_seen) : NULL;
}

/* Returns how many replicas it has marked. */
static uint32_t mark_replicas_behind(const struct topology *t, struct report *r)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        for (uint32_t k = 0; k < g->members_count; k++) {
            if (g->members[k].standing == TOPO_IN_SYNC) continue;
            find_seen(r, g->members[k].node)->is_behind = true;
            count++;
        }
    }
    return count;
}

static void report(struct loop *l)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    struct bus_stats stats;
    bus_stats(loop_bus(l), &stats);
    struct report r = {.messages = {"bus", stats.messages_out, stats.messages_in}};
    reported_ms = loop_now_ms(l);
    buf_init(&r.nodes, MEM_CLUSTER);
    buf_init(&r.links, MEM_CLUSTER);
    membership_control(l, &r.control);
    r.control.health = health;
    uint32_t bad = 0;
    for (uint32_t i = 0; i < topology_nodes(t); i++) {
        struct topo_id id = topology_node_at(t, i)->info.id;
        struct seen seen = {
            .node = id, .peer = membership_peer(l, id), .link = membership_link(l, id)};
        bad += seen.link.state == LINK_CUT || seen.link.is_slow;
        buf_add(&r.nodes, &seen, sizeof seen);
    }
    bus_each_link(loop_bus(l), add_link, &r.links);
    atomic_store_explicit(&replicas_behind, mark_replicas_behind(t, &r), memory_order_relaxed);
    replace(r);
    atomic_store_explicit(&bad_links, bad, memory_order_relaxed);
}

static void tick(struct loop *l)
{
    if (loop_now_ms(l) - reported_ms >= REPORT_MS) report(l);
}

/* Refreshes the report at once in a small cluster. A report walks all nodes, so in a large
 * cluster, where hundreds of links change together, it waits for the next tick. */
static void on_change(struct loop *l)
{
    if (!cluster_is_large(ctl_topology(loop_ctl(l)))) report(l);
}

static void on_link(struct loop *l, const struct bus_node *peer, bool up)
{
    (void)peer;
    (void)up;
    on_change(l);
}

static void close_module(struct loop *l)
{
    (void)l;
    replace((struct report){.control = newest.control, .messages = newest.messages});
}

const struct loop_module cluster_report_module = {.open = report,
                                                  .tick = tick,
                                                  .on_topology = on_change,
                                                  .on_link = on_link,
                                                  .close = close_module};

/* ---- Reading the report, on any worker. */

void cluster_control(struct cluster_control *out)
{
    (void)pthread_mutex_lock(&lock);
    *out = newest.control;
    (void)pthread_mutex_unlock(&lock);
}

static size_t view_bytes(const struct slotmap *m)
{
    return sizeof(struct cluster_messages) + m->nodes_count * sizeof(struct cluster_peer);
}

struct cluster_view cluster_view_open(const struct worker *w, bool tls)
{
    const struct slotmap *m = w->map;
    struct cluster_messages *messages = mem_zalloc(MEM_CLUSTER, view_bytes(m));
    struct cluster_peer *peers = (struct cluster_peer *)(messages + 1);
    struct cluster_view v = {.map = m,
                             .me = w->map_me,
                             .peers = peers,
                             .endpoint = (enum cluster_endpoint)cluster_opts.endpoint,
                             .tls = tls,
                             .full_coverage = cluster_opts.full_coverage,
                             .refusing = cluster_group_refusing,
                             .messages = messages,
                             .messages_count = 1};
    (void)pthread_mutex_lock(&lock);
    v.control = newest.control;
    for (uint32_t i = 0; i < m->migrations_count; i++)
        v.control.migrations += m->migrations[i].state < TOPO_MIG_DONE;
    *messages = newest.messages;
    const struct seen *seen = (const void *)newest.nodes.data;
    for (size_t i = 0; i < newest.nodes.len / sizeof *seen; i++) {
        uint16_t at = slotmap_node_find(m, seen[i].node);
        if (at != SLOTMAP_NONE) peers[at] = seen[i].peer;
    }
    (void)pthread_mutex_unlock(&lock);
    peers[v.me] = (struct cluster_peer){.connected = true, .offset = cluster_offset()};
    v.control.version = m->version;
    v.control.definitions_pending = cluster_definitions.pending;
    v.control.definitions_aside = cluster_definitions.aside;
    v.control.definitions_awaited = cluster_definitions.awaited;
    v.control.admission = cluster_definitions.admission;
    for (const struct slotmap_group *g = m->groups; g < m->groups + m->groups_count; g++) {
        v.control.groups_async += g->mode == TOPO_ASYNC;
        v.control.groups_sync += g->mode != TOPO_ASYNC;
        v.control.groups_down += m->nodes[g->primary].down;
    }
    return v;
}

void cluster_view_close(const struct cluster_view *v)
{
    mem_free(MEM_CLUSTER, (void *)(uintptr_t)v->messages, view_bytes(v->map));
}

void cluster_links_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    (void)pthread_mutex_lock(&lock);
    size_t links = newest.links.len / sizeof(struct cluster_link);
    (void)pthread_mutex_unlock(&lock);
    info_u64(w, "cluster_connections", links);
}

void cluster__show_links(struct reply *r)
{
    (void)pthread_mutex_lock(&lock);
    cluster_show_links((const void *)newest.links.data,
                       (uint32_t)(newest.links.len / sizeof(struct cluster_link)), r);
    (void)pthread_mutex_unlock(&lock);
}

void cluster_reach_info(struct info_writer *w, const struct info_sums *t)
{
    static const char *const states[] = {
        [LINK_GOOD] = "good", [LINK_SLOW] = "slow", [LINK_CUT] = "cut"};
    (void)t;
    if (info_is_standalone()) return;
    (void)pthread_mutex_lock(&lock);
    const struct seen *seen = (const void *)newest.nodes.data;
    for (size_t i = 0; i < newest.nodes.len / sizeof *seen; i++) {
        const struct link_view *link = &seen[i].link;
        char name[64];
        if (!link->is_measured) continue;
        (void)snprintf(name, sizeof name, "link_to_%s", topo_id_hex(seen[i].node).text);
        info_fmt(w, name, "state=%s,up=%d,rtt_usec=%u,lossy=%d", states[link->state],
                 link->state != LINK_CUT, link->rtt_us, link->is_lossy);
    }
    (void)pthread_mutex_unlock(&lock);
}

/* ---- Cut links, for the workers (silence.h). */

struct cluster_cut cluster_cut(struct topo_id id)
{
    struct cluster_cut cut = {0};
    if (likely(atomic_load_explicit(&bad_links, memory_order_relaxed) == 0)) return cut;
    (void)pthread_mutex_lock(&lock);
    const struct seen *seen = find_seen(&newest, id);
    if (seen != NULL && seen->link.state == LINK_CUT) cut.ms = seen->link.cut_for_ms + 1;
    cut.is_only_slow = seen != NULL && seen->link.is_slow && cut.ms < DETOUR_AFTER_MS;
    if (cut.ms >= DETOUR_AFTER_MS || cut.is_only_slow) cut.detour = seen->link.detour;
    (void)pthread_mutex_unlock(&lock);
    return cut;
}

bool cluster_is_behind(struct topo_id id)
{
    if (likely(atomic_load_explicit(&replicas_behind, memory_order_relaxed) == 0)) return false;
    (void)pthread_mutex_lock(&lock);
    const struct seen *seen = find_seen(&newest, id);
    bool is_behind = seen != NULL && seen->is_behind;
    (void)pthread_mutex_unlock(&lock);
    return is_behind;
}

uint64_t cluster_cut_ms(struct topo_id id)
{
    struct cluster_cut cut = cluster_cut(id);
    return topo_id_is_none(cut.detour) ? cut.ms : 0;
}

struct probe_post {
    struct loop_post post;
    struct topo_id node;
};

static void probe_arrives(struct loop_post *post, struct loop *l)
{
    struct probe_post *p = container_of(post, struct probe_post, post);
    membership_probe(l, p->node);
    mem_free(MEM_CLUSTER, p, sizeof *p);
}

void cluster_probe(struct topo_id id)
{
    struct probe_post *p = mem_alloc(MEM_CLUSTER, sizeof *p);
    *p = (struct probe_post){.post.run = probe_arrives, .node = id};
    if (node.stopping || !cluster_post(&p->post)) mem_free(MEM_CLUSTER, p, sizeof *p);
}
