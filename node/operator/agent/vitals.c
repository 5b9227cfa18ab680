/* node/operator/agent/vitals.c: samples this node's vitals for gossip, and surveys the cluster for
 * CLUSTER INFO. Runs on the control thread a few times a second. */
#include <sys/resource.h>
#include <sys/statvfs.h>

#include "cluster/agent/survey.h"
#include "node/cluster/member/group.h"
#include "node/cluster/member/watchdog.h"
#include "node/operator/admin/latency_timeline.h"
#include "node/operator/agent/agent.h"
#include "node/operator/agent/flags.h"

#define SAMPLE_MS 250u
#define NOTABLE_WAIT_MS 1000u
/* CPU load is averaged over this time, so that a short burst does not make the agent move slots. */
#define LOAD_WINDOW_MS 15000.0
/* After a failover or an operator's handover, the agent leaves the roles alone for this many lease
 * times. */
#define ROLES_NEW_LEASES 60u

static uint64_t sampled_ms, surveyed_ms, cpu_us;
static double cpu_percent;
static struct {
    uint64_t count, excused_job, new_until_ms;
} promotions;

static struct sighting look(void *loop, struct topo_id node_id)
{
    return membership_sighting(loop, node_id);
}

void agent_look(struct loop *l, const struct agent_shape *shape, struct agent_view *out)
{
    struct agent_senses senses = {.look = look,
                                  .ctx = l,
                                  .now_us = (uint64_t)clock_wall_us(&clock_real),
                                  .shape = shape,
                                  .roles_are_new = loop_now_ms(l) < promotions.new_until_ms};
    agent_view_build(out, agent_topology(l), &senses);
}

static void sample_cpu(uint64_t elapsed_ms)
{
    struct rusage usage;
    if (getrusage(RUSAGE_SELF, &usage) != 0) return;
    uint64_t now_us = (uint64_t)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1000000 +
                      (uint64_t)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec);
    double elapsed = (double)elapsed_ms, percent = (double)(now_us - cpu_us) / 10 / elapsed;
    if (cpu_us != 0) cpu_percent += (percent - cpu_percent) * elapsed / (elapsed + LOAD_WINDOW_MS);
    cpu_us = now_us;
}

static uint32_t group_flags(void)
{
    struct group_status s = group_status(cluster_group());
    return (s.recovery == RECOVERY_WAITS ? VITALS_GROUP_WAITS : 0u) |
           (s.recovery == RECOVERY_UNPROVEN ? VITALS_GROUP_UNPROVEN : 0u) |
           (s.has_best_copy ? VITALS_BEST_COPY : 0u) | (s.is_fit ? 0u : VITALS_UNFIT);
}

static agent_flags_of *flag_sources[2];
static size_t flag_sources_count;

void agent_add_flags(agent_flags_of *source)
{
    assert(flag_sources_count < COUNT_OF(flag_sources));
    flag_sources[flag_sources_count++] = source;
}

static uint32_t added_flags(struct topo_id me)
{
    uint32_t flags = 0;
    for (size_t i = 0; i < flag_sources_count; i++)
        flags |= flag_sources[i](&me);
    return flags;
}

static uint32_t own_flags(struct loop *l)
{
    struct watchdog_report watched = watchdog_report();
    bool disk_failed = atomic_load(&node.shared.refusing) != 0 || ctl_failure(loop_ctl(l)) != NULL;
    bool persistent = stat_get(&node.workers[0]->shard.log_stats.is_on) != 0;
    return group_flags() | added_flags(ctl_me(loop_ctl(l))) |
           (agent_keeps_slots(l) ? VITALS_KEEPS_SLOTS : 0u) |
           (watched.shard_hangs ? VITALS_SHARD_HANGS : 0u) |
           (watched.disk_hangs ? VITALS_DISK_HANGS : 0u) | (disk_failed ? VITALS_DISK_FAILED : 0u) |
           (watched.stalled_percent >= VITALS_SLOW_PERCENT ? VITALS_STALLS : 0u) |
           ((node.role_limits & ROLE_FEW_REPLICAS) != 0 ? VITALS_FEW_REPLICAS : 0u) |
           (persistent ? VITALS_PERSISTENT : 0u);
}

static void add_service_figures(struct node_vitals *v)
{
    struct watchdog_report watched = watchdog_report();
    struct timeline_sample s = latency_timeline_newest();
    v->blocked_percent = watched.blocked_percent;
    v->delay_ms = watched.delay_ms;
    v->waiting_ms = watched.waiting_ms >= NOTABLE_WAIT_MS ? watched.waiting_ms : 0;
    v->p99_us = (uint32_t)((s.p99_ns + 999) / 1000);
    v->errors_per_min = s.length_ms > 0 ? (uint32_t)(s.errors * 60000 / s.length_ms) : 0;
}

static void offer_vitals(struct loop *l)
{
    const struct topo_group *group = topology_group_of(agent_topology(l), ctl_me(loop_ctl(l)));
    struct node_vitals v = {.machine = bytes_of(cluster_opts.machine), .flags = VITALS_LOADING};
    struct statvfs disk;
    if (!node_loading()) {
        v.flags = own_flags(l);
        v.keys = cluster_keys();
        for (uint32_t i = 0; i < node.shards; i++)
            v.ops_per_s += (uint32_t)stat_get(&node.workers[i]->ops.commands_per_s);
    }
    v.cpu_percent = (uint32_t)cpu_percent;
    add_service_figures(&v);
    v.slots = group != NULL ? group->slots_count : 0;
    v.data_bytes = mem_live_bytes(MEM_DATA);
    v.memory_bytes = mem_limited_bytes();
    v.memory_max_bytes = atomic_load_explicit(&node.shared.maxmemory, memory_order_relaxed);
    v.offset = cluster_offset();
    if (statvfs(node.dir, &disk) == 0) v.disk_free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
    membership_offer_vitals(l, &v);
}

static void survey(struct loop *l)
{
    struct agent_view view;
    agent_look(l, NULL, &view);
    struct cluster_health health = agent_survey(&view, NULL);
    health.unplaced = agent_shape_is_pending(l) || !agent_is_placed(&view, ctl_me(loop_ctl(l)));
    cluster_set_health(health);
    agent_view_free(&view);
    surveyed_ms = loop_now_ms(l);
}

/* Returns true, once for each job, if the agent's last job was a handover that has happened. */
static bool agent_has_promoted(const struct topology *t)
{
    struct wire_pool pool;
    struct agent_job job;
    wire_pool_init(&pool);
    const struct topo_group *g =
        agent_job_of(t, agent_last_job(t), &pool, &job) ? topology_group_find(t, job.group) : NULL;
    bool has = g != NULL && job.action == AGENT_PROMOTE && topo_id_equal(g->primary, job.node) &&
               job.number != promotions.excused_job;
    if (has) promotions.excused_job = job.number;
    wire_pool_free(&pool);
    return has;
}

static void count_promotions(struct loop *l)
{
    const struct topology *t = agent_topology(l);
    uint64_t count = 0;
    for (uint32_t i = 0; i < topology_groups(t); i++)
        count += topology_group_at(t, i)->history;
    if (count > promotions.count && count - promotions.count > agent_has_promoted(t))
        promotions.new_until_ms =
            loop_now_ms(l) + (uint64_t)cluster_group_settings_copy().lease_ms * ROLES_NEW_LEASES;
    promotions.count = count;
}

/* A survey walks all nodes, so a larger cluster is surveyed less often. */
static void on_topology(struct loop *l)
{
    count_promotions(l);
    if (loop_now_ms(l) - surveyed_ms >= topology_nodes(agent_topology(l)) / 32 * 32) survey(l);
}

static void tick(struct loop *l)
{
    uint64_t elapsed_ms = loop_now_ms(l) - sampled_ms;
    if (elapsed_ms < SAMPLE_MS || node.stopping) return;
    sampled_ms += elapsed_ms;
    sample_cpu(elapsed_ms);
    offer_vitals(l);
    on_topology(l);
}

const struct loop_module agent_vitals_module = {.tick = tick, .on_topology = on_topology};
