/* The list of modules (part.h). At startup the main thread collects their frequent hooks into
 * part_steps, so the event loop calls only those that exist. */
#include "node/core/part.h"

#include "node/core/worker.h"
#include "node/operator/config/config.h"

#define PART(name) extern const struct worker_part name##_part;
#define PART_OF_CONN(name) PART(name)
#include "node/core/parts.def"
#undef PART

const struct worker_part *all_parts[PART_STEPS_MAX] = {
#define PART(name) &name##_part,
#include "node/core/parts.def"
#undef PART
#undef PART_OF_CONN
};
static const struct worker_part *const conn_parts[CONN_PARTS_COUNT] = {
#define PART(name)
#define PART_OF_CONN(name) &name##_part,
#include "node/core/parts.def"
#undef PART
#undef PART_OF_CONN
};
static uint32_t parts_count = PARTS_COUNT;
struct part_steps part_steps;
_Atomic uint64_t parts_in_use;
static_assert(PART_STEPS_MAX <= 64, "each module has a bit of a mask");

void part_join(const struct worker_part *part)
{
    assert(parts_count + 1 < PART_STEPS_MAX);
    all_parts[parts_count++] = part;
}

#define LIST(hook) part_steps.hook |= (uint64_t)(p->hook != NULL) << i

/* Installs the admission steps that module p supplies. */
#define TAKE(steps)                                                                                \
    for (size_t stage = 0; stage < COUNT_OF(p->steps); stage++) {                                  \
        assert(p->steps[stage] == NULL || part_steps.steps[stage] == NULL);                        \
        if (p->steps[stage] != NULL) part_steps.steps[stage] = p->steps[stage];                    \
    }

void parts_list_steps(void)
{
    uint32_t closers = 0;
    part_steps = (struct part_steps){.pending = 0};
    for (uint32_t i = 0; i < parts_count; i++) {
        const struct worker_part *p = all_parts[i];
        TAKE(admit)
        TAKE(admit_call)
        if (p->cluster_only && !config.cluster_enabled) continue;
        if (p->only_if != NULL && !*p->only_if) continue;
        LIST(iteration_begin);
        LIST(go_on);
        LIST(iteration_end);
        LIST(replies_sent);
        LIST(pending);
        if (!p->on_demand) part_use((enum part_id)i);
        if (p->conn_closed != NULL) part_steps.conn_closed[closers++] = p->conn_closed;
    }
}

void parts_make(struct worker *w)
{
    if (w->index == 0) parts_list_steps();
    for (uint32_t i = 0; i < PARTS_COUNT; i++) {
        size_t bytes = (all_parts[i]->state_bytes + 63) & ~(size_t)63;
        if (bytes == 0) continue;
        w->part[i] = mem_alloc_aligned(MEM_CONN, 64, bytes);
        memset(w->part[i], 0, bytes);
    }
}

bool parts_let_move(struct conn *c)
{
    for (uint32_t i = 0; i < CONN_PARTS_COUNT; i++) {
        const struct worker_part *p = conn_parts[i];
        if (c->part[i] != NULL && (p->conn_may_move == NULL || !p->conn_may_move(c))) return false;
    }
    return true;
}

bool parts_init(void)
{
    FOR_PARTS (p, init)
        if (!p->init()) return false;
    return true;
}

bool parts_open(struct worker *w)
{
    FOR_PARTS (p, open)
        if (!p->open(w)) return false;
    return true;
}

void parts_enter_cluster(void)
{
    assert(config.cluster_enabled && workers_are_paused());
    parts_list_steps();
    for (uint32_t i = 0; i < node.shards; i++) {
        FOR_PARTS (p, enter_cluster)
            p->enter_cluster(node.workers[i]);
    }
}

bool parts_owe(const struct worker *w)
{
    FOR_PARTS (p, has_pending_work)
        if (p->has_pending_work(w)) return true;
    return false;
}

void parts_close_files(struct worker *w)
{
    for (uint32_t i = parts_count; i-- > 0;)
        if (all_parts[i]->close_files != NULL) all_parts[i]->close_files(w);
}

void parts_close(struct worker *w)
{
    for (uint32_t i = parts_count; i-- > 0;)
        if (all_parts[i]->close != NULL) all_parts[i]->close(w);
}
