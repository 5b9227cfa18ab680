/* node/operator/agent/jobs.c: carries out the planner's steps, on the control thread. The Raft leader
 * asks the planner for a step, records it as a job, and then carries it out. A step is done when
 * the planner no longer asks for it; until then it is retried. Promotions, moves and AGENT_LEAVE
 * are done by the node that they name, which finds them in its topology. */
#include <inttypes.h>
#include <stdio.h>

#include "node/cluster/member/group.h"
#include "node/operator/agent/agent.h"
#include "shard/base/log.h"

#define IDLE_MS 250u /* The pause between two plans while there is nothing to do. */
#define IDLE_MS_PER_NODE 2u
#define RETRY_MS 2000u /* The delay before a retry grows by this much with each failure. */
#define RETRY_MS_MAX 60000u
/* The time within which a node completes or abandons a job that is assigned to it. */
#define NODE_JOB_MS 8000u

atomic_bool agent_is_paused;

static struct {
    struct ctl_call call;
    bool proposing, forgetting, leaving;
    struct membership_call forget, leave;
    uint64_t plan_at_ms;
    /* The job that this node carried out last: the version of its item, the time, and its error
     * if any. */
    uint64_t tried_version, tried_ms;
    char error[CTL_TEXT_BYTES];
    uint64_t obeyed_version; /* The version of the last job that was assigned to this node. */
    uint64_t swept_version;
} agent;

/* ---- Proposing changes of the agent's items in the Raft log. */

bool agent_put(struct loop *l, struct ctl_call *call, const char *name, struct bytes value,
               const char **why_out)
{
    struct topo_item_put put = {.kind = TOPO_CATALOG_AGENT, .name = bytes_of(name), .value = value};
    return ctl_propose(loop_ctl(l), call, TOPO_CATALOG_PUT, &put, why_out);
}

bool agent_drop(struct loop *l, struct ctl_call *call, struct bytes name, const char **why_out)
{
    struct topo_item_drop drop = {.kind = TOPO_CATALOG_AGENT, .name = name};
    return ctl_propose(loop_ctl(l), call, TOPO_CATALOG_DROP, &drop, why_out);
}

/* Proposes a shape. It was derived from the shape that this node knows, so the entry is refused
 * if another change came first. */
bool agent_put_shape(struct loop *l, struct ctl_call *call, const struct agent_shape *shape,
                     const char **why_out)
{
    const struct topo_item *old = agent_item(agent_topology(l), AGENT_SHAPE_NAME);
    struct buf value = {.tag = MEM_CLUSTER};
    *why_out = rc_text(RC_NOMEM);
    bool ok = wire_encode(&agent_shape_wire, shape, &value) == RC_OK;
    struct topo_item_put put = {.kind = TOPO_CATALOG_AGENT,
                                .name = BYTES_LIT(AGENT_SHAPE_NAME),
                                .value = buf_bytes(&value),
                                .expect = true,
                                .expect_version = old != NULL ? old->version : 0};
    ok = ok && ctl_propose(loop_ctl(l), call, TOPO_CATALOG_PUT, &put, why_out);
    buf_free(&value);
    return ok;
}

static void note_error(const char *text)
{
    (void)snprintf(agent.error, sizeof agent.error, "%s", text);
}

static void proposed(struct ctl_call *call, const struct ctl_result *result)
{
    (void)call;
    agent.proposing = false;
    if (result->outcome == CTL_APPLIED)
        agent.plan_at_ms = 0;
    else
        note_error(result->text);
}

/* ---- Planning and carrying out jobs, on the Raft leader. */

static void forgotten(struct membership_call *call, const char *error)
{
    (void)call;
    agent.forgetting = false;
    if (error != NULL) note_error(error);
}

static struct topo_id id_of(const struct agent_group *g)
{
    return g != NULL ? g->id : (struct topo_id){{0}};
}

/* Returns the node to which a job for this step is assigned, or NULL. */
static const struct agent_node *node_of(const struct agent_step *step)
{
    return agent_weighs_slots(step) ? step->source->primary : step->node;
}

bool agent_job_is_for(const struct topology *t, const struct agent_job *job,
                      const struct agent_step *step)
{
    const struct topo_migration *move = topology_migration_find(t, job->migration);
    struct topo_id node_id =
        node_of(step) != NULL ? node_of(step)->topo->info.id : (struct topo_id){{0}};
    return job->action == step->action && topo_id_equal(job->node, node_id) &&
           topo_id_equal(job->group, id_of(step->group)) &&
           topo_id_equal(job->source, id_of(step->source)) &&
           (move == NULL || move->state != TOPO_MIG_DONE);
}

static void record(struct loop *l, const struct agent_step *step, uint64_t number,
                   uint32_t failures, struct bytes error)
{
    struct buf text = {.tag = MEM_CLUSTER}, value = {.tag = MEM_CLUSTER};
    const char *why;
    agent_step_describe(step, &text);
    struct agent_job job = {.number = number,
                            .action = step->action,
                            .group = id_of(step->group),
                            .source = id_of(step->source),
                            .failures = failures,
                            .text = buf_bytes(&text),
                            .error = error};
    if (node_of(step) != NULL) {
        job.node = node_of(step)->topo->info.id;
        job.incarnation = node_of(step)->topo->info.incarnation;
    }
    if (step->source != NULL) rng_secret(&job.migration, sizeof job.migration);
    agent.proposing =
        wire_encode(&agent_job_wire, &job, &value) == RC_OK &&
        agent_put(l, &agent.call, agent_job_name(number).text, buf_bytes(&value), &why);
    if (failures == 0)
        log_notice("agent", "job %" PRIu64 "{job}: %.*s{text}", number, (int)text.len,
                   (const char *)text.data);
    else
        log_warning("agent", "job %" PRIu64 "{job} is tried again: %.*s{error}", number,
                    (int)error.len, (const char *)error.data);
    buf_free(&text);
    buf_free(&value);
}

static void carry_out(struct loop *l, const struct agent_view *v, const struct agent_step *step,
                      const struct agent_job *job)
{
    struct agent_entry *entry = mem_alloc(MEM_CLUSTER, sizeof *entry);
    struct topo_id fresh = job->migration;
    const char *why = NULL;
    agent.tried_version = job->version;
    agent.tried_ms = loop_now_ms(l);
    agent.error[0] = '\0';
    if (topo_id_is_none(fresh)) rng_secret(&fresh, sizeof fresh);
    agent_step_entry(v, step, fresh, entry);
    if (agent_weighs_slots(step)) {
        note_error("the source has found no slots that fit into the target: see its log");
    } else if (entry->type != 0) {
        agent.proposing = ctl_propose(loop_ctl(l), &agent.call, entry->type, &entry->body, &why);
        if (!agent.proposing) note_error(why);
    } else if (step->action == AGENT_FORGET) {
        agent.forgetting = true;
        agent.forget.done = forgotten;
        membership_forget(l, &agent.forget, job->node);
    }
    mem_free(MEM_CLUSTER, entry, sizeof *entry);
}

/* Records a failed attempt, which makes the job run again after a delay. Called when the job was
 * carried out but the planner still asks for the same step. */
static void try_again(struct loop *l, const struct agent_step *step, const struct agent_job *job)
{
    const struct topo_migration *move = topology_migration_find(agent_topology(l), job->migration);
    bool by_node = step->action == AGENT_PROMOTE || step->action == AGENT_TAKE_OVER ||
                   step->action == AGENT_LEAVE;
    uint64_t rest_ms = (job->failures + UINT64_C(1)) * RETRY_MS + (by_node ? NODE_JOB_MS : 0);
    if (agent.tried_version == job->version &&
        loop_now_ms(l) - agent.tried_ms < (rest_ms < RETRY_MS_MAX ? rest_ms : RETRY_MS_MAX))
        return;
    struct bytes error = move != NULL ? move->reason : bytes_of(agent.error);
    if (error.len == 0)
        error = bytes_of(by_node ? "the node has not done it: see its log" : "it was undone");
    record(l, step, job->number, job->failures + 1, error);
}

static void advance(struct loop *l, const struct agent_view *v, const struct agent_step *step)
{
    const struct topology *t = agent_topology(l);
    uint64_t last = agent_last_job(t);
    struct wire_pool pool;
    struct agent_job job;
    wire_pool_init(&pool);
    if (!agent_job_of(t, last, &pool, &job) || !agent_job_is_for(t, &job, step))
        record(l, step, last + 1, 0, BYTES_LIT(""));
    else if (agent.tried_version != job.version &&
             topology_migration_find(t, job.migration) == NULL)
        carry_out(l, v, step, &job);
    else
        try_again(l, step, &job);
    wire_pool_free(&pool);
}

/* Proposes dropping the "leave" item of a node that has left. Returns false if there is no such
 * item. */
static bool drop_stale_mark(struct loop *l)
{
    const struct topology *t = agent_topology(l);
    const size_t prefix = strlen(AGENT_LEAVE_PREFIX);
    if (agent.swept_version == topology_map_version(t)) return false;
    for (uint32_t i = 0; i < topology_items(t); i++) {
        const struct topo_item *item = topology_item_at(t, i);
        struct topo_id id;
        const char *why;
        if (item->kind != TOPO_CATALOG_AGENT || item->name.len < prefix ||
            memcmp(item->name.data, AGENT_LEAVE_PREFIX, prefix) != 0)
            continue;
        if (topo_id_parse(bytes_view(item->name.data + prefix, item->name.len - prefix), &id) &&
            topology_node_find(t, id) != NULL)
            continue;
        agent.proposing = agent_drop(l, &agent.call, item->name, &why);
        return true;
    }
    agent.swept_version = topology_map_version(t);
    return false;
}

/* If the cluster is formed from cluster-initial-nodes, declares its shape as soon as its layout
 * begins. Health checks then expect the replicas from the moment that it serves requests. */
static void imply_shape(struct loop *l)
{
    struct agent_shape shape;
    const char *why;
    if (!agent_shape_of(agent_topology(l), &shape) &&
        membership_layout(l, &shape.replicas) != LAYOUT_NONE)
        agent.proposing = agent_put_shape(l, &agent.call, &shape, &why);
}

static void tick(struct loop *l)
{
    const struct topology *t = agent_topology(l);
    struct agent_shape shape;
    if (!agent_leads(l) || agent.proposing || agent.forgetting) return;
    agent.call.done = proposed;
    if (agent_item(t, AGENT_SHAPE_NAME) == NULL) {
        imply_shape(l);
        return;
    }
    if (loop_now_ms(l) < agent.plan_at_ms) return;
    agent.plan_at_ms = loop_now_ms(l) + IDLE_MS + IDLE_MS_PER_NODE * topology_nodes(t);
    if (!agent_shape_of(t, &shape) || drop_stale_mark(l) || shape.paused) return;
    struct agent_view view;
    agent_look(l, NULL, &view);
    struct agent_step step = agent_plan(&view);
    if (step.action != AGENT_WAIT) advance(l, &view, &step);
    agent_view_free(&view);
}

/* ---- Carrying out the jobs that are assigned to this node. */

static void left(struct membership_call *call, const char *error)
{
    (void)call;
    agent.leaving = false;
    if (error != NULL) log_warning("agent", "this node cannot leave the cluster: %s{error}", error);
}

/* Carries out a job that is assigned to this node. The job may be old, so its preconditions are
 * checked again; in particular, a reset would give up any slots that this node has. */
static void obey(struct loop *l, const struct agent_job *job)
{
    const struct topology *t = agent_topology(l);
    const struct topo_group *g = topology_group_of(t, job->node);
    bool is_replica =
        g != NULL && topo_id_equal(g->id, job->group) && !topo_id_equal(g->primary, job->node);
    if (!topo_id_is_none(job->source)) agent_begin_move(job);
    if (job->action == AGENT_PROMOTE && is_replica) group_request(cluster_group(), GROUP_HANDOVER);
    if (job->action == AGENT_TAKE_OVER && is_replica && topology_node_find(t, g->primary)->down)
        group_request(cluster_group(), GROUP_TAKEOVER);
    if (job->action != AGENT_LEAVE || agent.leaving ||
        agent_item(t, agent_leave_name(job->node).text) == NULL)
        return;
    if (g != NULL && (g->slots_count > 0 || g->members_count > 1)) return;
    log_notice("agent",
               "this node has no role any more and leaves the cluster; it may be stopped then");
    agent.leaving = true;
    agent.leave.done = left;
    membership_reset(l, &agent.leave, true);
}

static void on_topology(struct loop *l)
{
    const struct topology *t = agent_topology(l);
    const struct ctl *ctl = loop_ctl(l);
    struct wire_pool pool;
    struct agent_job job;
    struct agent_shape shape;
    agent_is_paused = agent_shape_of(t, &shape) && shape.paused;
    wire_pool_init(&pool);
    if (agent_job_of(t, agent_last_job(t), &pool, &job) && job.version != agent.obeyed_version &&
        topo_id_equal(job.node, ctl_me(ctl)) && job.incarnation == ctl_listed_incarnation(ctl)) {
        agent.obeyed_version = job.version;
        obey(l, &job);
    }
    wire_pool_free(&pool);
}

const struct loop_module agent_jobs_module = {.tick = tick, .on_topology = on_topology};
