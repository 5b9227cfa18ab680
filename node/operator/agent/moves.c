/* node/operator/agent/moves.c: the source node's side of an agent job that moves slots, on its control
 * thread. Only the source knows the real sizes of its slots, so it picks them and proposes the
 * migration. */
#include "node/cluster/member/sizes.h"
#include "node/operator/agent/agent.h"
#include "shard/base/log.h"

#define RETRY_MS 200u
/* After this many attempts, the job waits until the leader records it again. */
#define TRIES_MAX 100u
/* For this long, the planner assumes that moving this node's slots would not improve the
 * balance. */
#define KEEP_MS 600000u

static struct {
    struct ctl_call call;
    bool proposing;
    uint32_t tries;
    uint64_t version; /* The version of the job's item; 0 if this node has no such job. */
    uint64_t ticket;  /* The ticket that sizes_ask() returned for the slot sizes. */
    uint64_t try_at_ms, keeps_until_ms;
} move;

bool agent_weighs_slots(const struct agent_step *step)
{
    return step->source != NULL;
}

bool agent_keeps_slots(struct loop *l)
{
    return loop_now_ms(l) < move.keeps_until_ms;
}

void agent_begin_move(const struct agent_job *job)
{
    if (node_loading()) return; /* Skip the job while loading. The leader will retry it. */
    move.version = job->version;
    move.ticket = sizes_ask();
    move.try_at_ms = move.tries = 0;
}

static void proposed(struct ctl_call *call, const struct ctl_result *result)
{
    (void)call;
    move.proposing = false;
    if (result->outcome != CTL_APPLIED)
        log_warning("agent", "the move was not begun: %s{error}", result->text);
}

static void propose(struct loop *l, const struct agent_view *v, const struct agent_step *step,
                    const struct agent_job *job, const uint64_t *sizes)
{
    struct agent_entry *entry = mem_alloc(MEM_CLUSTER, sizeof *entry);
    const char *why;
    move.version = 0;
    move.call.done = proposed;
    if (agent_step_weighed_entry(v, step, sizes, job->migration, entry)) {
        move.proposing = ctl_propose(loop_ctl(l), &move.call, entry->type, &entry->body, &why);
    } else if (step->action == AGENT_MOVE_LOAD) {
        move.keeps_until_ms = loop_now_ms(l) + KEEP_MS;
        log_notice("agent", "no slots move: the data lies in slots that are too large for that");
    } else {
        log_warning("agent", "no slots move: none fits into the free memory of the target");
    }
    mem_free(MEM_CLUSTER, entry, sizeof *entry);
}

/* The job does not say how many slots to move, so this node runs the planner itself. Its plan may
 * differ from the leader's until gossip has brought it the same information. */
static void try_move(struct loop *l, const struct agent_job *job)
{
    uint64_t *sizes = mem_alloc(MEM_CLUSTER, SLOT_COUNT * sizeof *sizes);
    if (sizes_read(move.ticket, sizes)) {
        struct agent_view view;
        agent_look(l, NULL, &view);
        struct agent_step step = agent_plan_slots(&view);
        if (!view.shape.paused && agent_job_is_for(view.topology, job, &step))
            propose(l, &view, &step, job, sizes);
        move.try_at_ms = loop_now_ms(l) + RETRY_MS;
        agent_view_free(&view);
    }
    mem_free(MEM_CLUSTER, sizes, SLOT_COUNT * sizeof *sizes);
}

static void tick(struct loop *l)
{
    const struct topology *t = agent_topology(l);
    struct wire_pool pool;
    struct agent_job job;
    if (move.version == 0 || move.proposing || loop_now_ms(l) < move.try_at_ms) return;
    wire_pool_init(&pool);
    if (agent_job_of(t, agent_last_job(t), &pool, &job) && job.version == move.version &&
        move.tries++ < TRIES_MAX)
        try_move(l, &job);
    else
        move.version = 0;
    wire_pool_free(&pool);
}

const struct loop_module agent_moves_module = {.tick = tick};
