/* node/operator/agent/reports.c: builds the tables that CLUSTER AGENT, VITALS, EVENTS and RECOVER reply
 * with, on the control thread. Any node can build them, since each has the topology and the
 * vitals of all nodes. */
#include <inttypes.h>

#include "cluster/agent/survey.h"
#include "node/operator/agent/agent.h"

#define STEPS_SHOWN 200u
/* Limits the number of planned steps times the number of nodes, because heartbeats wait while a
 * plan is computed. */
#define STEPS_WORK_MAX 20000u

/* Appends a cell with its control characters replaced. The text comes from another node and
 * could contain the table's separators. */
static void add_cell(struct buf *out, struct bytes text, char end)
{
    for (size_t i = 0; i < text.len; i++)
        buf_add_byte(out, text.data[i] >= ' ' ? text.data[i] : '?');
    buf_add_byte(out, (uint8_t)end);
}

void agent_report_shape(struct loop *l, struct buf *out)
{
    struct agent_view v;
    agent_look(l, NULL, &v);
    const struct agent_shape *s = &v.shape;
    const char *state = !v.has_shape        ? "advises"
                        : s->paused         ? "paused"
                        : s->primaries == 0 ? "repairs"
                                            : "keeps";
    buf_addf(out, "agent\t#primaries\t#replicas\tmode\t#min-in-sync\t#replace-after\n");
    buf_addf(out, "%s\t%u\t%u\t%s\t%u\t%u\n", state, s->primaries != 0 ? s->primaries : v.serving,
             s->replicas, s->mode != 0 ? topo_mode_name(s->mode) : "any", s->min_in_sync,
             s->replace_after_s);
    agent_view_free(&v);
}

static void report_open_migration(const struct agent_view *v, const struct topo_migration *m,
                                  struct buf *out)
{
    struct agent_step step = {.action = AGENT_MOVE_SLOTS, .reason = "this is in progress"};
    EACH_GROUP (g, v) {
        if (topo_id_equal(g->id, m->source)) step.source = g;
        if (topo_id_equal(g->id, m->target)) step.group = g;
    }
    for (uint32_t i = 0; i < m->ranges_count; i++)
        step.slots += m->ranges[i].last - m->ranges[i].first + 1u;
    if (step.source == NULL || step.group == NULL || step.slots > step.source->slots) return;
    agent_step_describe(&step, out);
    buf_add_byte(out, '\n');
    step.source->moving = step.group->moving = false;
    step.source->slots -= step.slots;
    step.group->slots += step.slots;
}

/* If the node is still starting or catching up, adds a "wait" step to the plan's table and updates
 * the view as if the node had finished. */
static void report_wait(struct agent_node *n, struct buf *out)
{
    static const struct node_vitals started = {.flags = VITALS_PERSISTENT};
    bool starts = n->vitals == NULL || (n->vitals->flags & VITALS_LOADING) != 0;
    if (!starts && (n->in_sync || n->group == NULL || agent_is_stranded(n->group))) return;
    buf_addf(out, "wait until %s %s\n", agent_address_of(&n->topo->info).text,
             starts ? "has started" : "is in sync");
    if (starts) n->vitals = &started;
    n->fit |= starts;
    n->in_sync = n->group != NULL;
    n->standing = n->in_sync ? TOPO_IN_SYNC : TOPO_OUTSIDE;
}

void agent_report_plan(struct loop *l, const struct agent_shape *shape, struct buf *out)
{
    struct agent_view v;
    agent_look(l, shape, &v);
    buf_addf(out, "step\n");
    for (uint32_t i = 0; i < topology_migrations(v.topology); i++)
        if (topology_migration_at(v.topology, i)->state < TOPO_MIG_DONE)
            report_open_migration(&v, topology_migration_at(v.topology, i), out);
    EACH_NODE (n, &v) {
        if (n->alive && agent_stays(n)) report_wait(n, out);
    }
    agent_view_count(&v);
    struct agent_step step = agent_plan(&v);
    for (uint32_t count = 0; step.action != AGENT_WAIT; count++, step = agent_plan(&v)) {
        if (count == STEPS_SHOWN || count * v.nodes_count > STEPS_WORK_MAX) {
            buf_addf(out, "and more\n");
            break;
        }
        agent_step_describe(&step, out);
        buf_add_byte(out, '\n');
        agent_step_assume(&v, &step);
    }
    agent_view_free(&v);
}

/* Returns the state of a job as a word. `next` is the planner's next step if this is the newest
 * job, and NULL otherwise. */
static const char *state_of(const struct topology *t, const struct agent_job *job,
                            const struct agent_step *next)
{
    const struct topo_migration *move = topology_migration_find(t, job->migration);
    if (move != NULL && move->state != TOPO_MIG_ABORTED)
        return move->state == TOPO_MIG_DONE ? "done" : "running";
    if (next != NULL && agent_job_is_for(t, job, next))
        return job->failures > 0 ? "failing" : "running";
    return move != NULL ? "aborted" : "ended";
}

void agent_report_jobs(struct loop *l, struct buf *out)
{
    struct agent_view v;
    struct wire_pool pool;
    struct agent_job job;
    agent_look(l, NULL, &v);
    wire_pool_init(&pool);
    struct agent_step next = agent_plan(&v);
    uint64_t last = agent_last_job(v.topology);
    buf_addf(out, "#job\t#time\tstate\t#failures\tstep\terror\n");
    for (uint64_t number = last > AGENT_JOBS_KEPT ? last - AGENT_JOBS_KEPT : 1; number <= last;
         number++) {
        if (!agent_job_of(v.topology, number, &pool, &job)) continue;
        buf_addf(out, "%" PRIu64 "\t%" PRIu64 "\t%s\t%u\t", number, job.hlc / 1000,
                 state_of(v.topology, &job, number == last ? &next : NULL), job.failures);
        add_cell(out, job.text, '\t');
        add_cell(out, job.error, '\n');
    }
    wire_pool_free(&pool);
    agent_view_free(&v);
}

void agent_report_problems(struct loop *l, struct buf *out)
{
    struct agent_view v;
    agent_look(l, NULL, &v);
    buf_addf(out, "node\tkind\tproblem\tseverity\n");
    (void)agent_survey(&v, out);
    agent_view_free(&v);
}

static const char *role_of(const struct agent_node *n)
{
    if (n->group != NULL && n->group->primary != n) return "replica";
    if (n->group != NULL && (n->group->slots > 0 || n->group->members > 1)) return "primary";
    return n->witness ? "witness" : "spare";
}

static const char *condition_of(const struct agent_node *n, const struct node_vitals *v)
{
    if (n->topo->down) return "failed";
    if (v == NULL) return "unknown";
    if (v->suspected) return "suspected";
    if ((v->flags & VITALS_DISK_FAILED) != 0) return "disk-failed";
    if ((v->flags & VITALS_SICK) != 0) return "hangs";
    if ((v->flags & VITALS_LOADING) != 0) return "loading";
    return v->blocked_percent >= VITALS_SLOW_PERCENT ? "slow" : n->leaving ? "leaving" : "up";
}

void agent_report_vitals(struct loop *l, struct buf *out)
{
    struct agent_view view;
    agent_look(l, NULL, &view);
    buf_addf(out, "node\tid\trole\tstate\tzone\tmachine\t#slots\t#keys\t#memory\t#maxmemory\t#disk-"
                  "free\t#cpu\t#ops\t#blocked\t#delay\t#offset\t#p99\t#errors\t#waiting\n");
    EACH_NODE (n, &view) {
        const struct topo_node_info *info = &n->topo->info;
        const struct node_vitals *heard = membership_sighting(l, info->id).vitals, none = {0},
                                 *v = heard != NULL ? heard : &none;
        buf_addf(out, "%s\t%s\t%s\t%s\t", agent_address_of(info).text, topo_id_hex(info->id).text,
                 role_of(n), condition_of(n, heard));
        add_cell(out, info->az, '\t');
        add_cell(out, v->machine.len > 0 ? v->machine : info->ip, '\t');
        buf_addf(out,
                 "%u\t%" PRIu64 "\t%" PRIu64 "\t%" PRIu64 "\t%" PRIu64 "\t%u\t%u\t%u\t%u\t%" PRIu64
                 "\t%u\t%u\t%u\n",
                 n->group != NULL ? n->group->slots : 0, v->keys, v->memory_bytes,
                 v->memory_max_bytes, v->disk_free_bytes, v->cpu_percent, v->ops_per_s,
                 v->blocked_percent, v->delay_ms, v->offset, v->p99_us, v->errors_per_min,
                 v->waiting_ms);
    }
    agent_view_free(&view);
}

void agent_report_events(struct loop *l, struct buf *out)
{
    buf_addf(out, "#time\tevent\n");
    agent_events(l, out);
}

void agent_report_log(struct loop *l, struct buf *out)
{
    const struct topology *t = agent_topology(l);
    struct topo_cluster_id id = topology_cluster_id(t);
    buf_addf(out, "cluster\t#version\tleader\n");
    for (size_t i = 0; i < sizeof id.bytes; i++)
        buf_addf(out, "%02x", id.bytes[i]);
    buf_addf(out, "\t%" PRIu64 "\t%s\n", topology_version(t),
             topo_id_is_none(loop_leader(l)) ? "" : topo_id_hex(loop_leader(l)).text);
}
