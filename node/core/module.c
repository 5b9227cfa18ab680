/* The list of modules (module.h). At startup the main thread collects their frequent hooks into
 * module_steps, so the event loop calls only those that exist. */
#include "node/core/module.h"

#include "node/core/worker.h"
#include "node/operator/config/config.h"

#define MODULE(name) extern const struct worker_module name##_module;
#define MODULE_OF_CONN(name) MODULE(name)
#include "node/core/modules.def"
#undef MODULE

const struct worker_module *all_modules[MODULE_STEPS_MAX] = {
#define MODULE(name) &name##_module,
#include "node/core/modules.def"
#undef MODULE
#undef MODULE_OF_CONN
};
static const struct worker_module *const conn_parts[CONN_MODULES_COUNT] = {
#define MODULE(name)
#define MODULE_OF_CONN(name) &name##_module,
#include "node/core/modules.def"
#undef MODULE
#undef MODULE_OF_CONN
};
static uint32_t modules_count = MODULES_COUNT;
struct module_steps module_steps;
_Atomic uint64_t modules_in_use;
static_assert(MODULE_STEPS_MAX <= 64, "each module has a bit of a mask");

void module_join(const struct worker_module *module)
{
    assert(modules_count + 1 < MODULE_STEPS_MAX);
    all_modules[modules_count++] = module;
}

#define LIST(hook) module_steps.hook |= (uint64_t)(p->hook != NULL) << i

/* Installs the admission steps that module p supplies. */
#define TAKE(steps)                                                                                \
    for (size_t stage = 0; stage < COUNT_OF(p->steps); stage++) {                                  \
        assert(p->steps[stage] == NULL || module_steps.steps[stage] == NULL);                      \
        if (p->steps[stage] != NULL) module_steps.steps[stage] = p->steps[stage];                  \
    }

void modules_list_steps(void)
{
    uint32_t closers = 0;
    module_steps = (struct module_steps){.pending = 0};
    for (uint32_t i = 0; i < modules_count; i++) {
        const struct worker_module *p = all_modules[i];
        TAKE(admit)
        TAKE(admit_call)
        if (p->cluster_only && !config.cluster_enabled) continue;
        if (p->only_if != NULL && !*p->only_if) continue;
        LIST(iteration_begin);
        LIST(go_on);
        LIST(iteration_end);
        LIST(replies_sent);
        LIST(pending);
        if (!p->on_demand) module_use((enum module_id)i);
        if (p->conn_closed != NULL) module_steps.conn_closed[closers++] = p->conn_closed;
    }
}

void modules_make(struct worker *w)
{
    if (w->index == 0) modules_list_steps();
    for (uint32_t i = 0; i < MODULES_COUNT; i++) {
        size_t bytes = (all_modules[i]->state_bytes + 63) & ~(size_t)63;
        if (bytes == 0) continue;
        w->module[i] = mem_alloc_aligned(MEM_CONN, 64, bytes);
        memset(w->module[i], 0, bytes);
    }
}

bool modules_let_move(struct conn *c)
{
    for (uint32_t i = 0; i < CONN_MODULES_COUNT; i++) {
        const struct worker_module *p = conn_parts[i];
        if (c->module[i] != NULL && (p->conn_may_move == NULL || !p->conn_may_move(c)))
            return false;
    }
    return true;
}

bool modules_init(void)
{
    FOR_MODULES(p, init)
    if (!p->init()) return false;
    return true;
}

bool modules_open(struct worker *w)
{
    FOR_MODULES(p, open)
    if (!p->open(w)) return false;
    return true;
}

void modules_enter_cluster(void)
{
    assert(config.cluster_enabled && workers_are_paused());
    modules_list_steps();
    for (uint32_t i = 0; i < node.shards; i++) {
        FOR_MODULES(p, enter_cluster)
        p->enter_cluster(node.workers[i]);
    }
}

bool modules_owe(const struct worker *w)
{
    FOR_MODULES(p, has_pending_work)
    if (p->has_pending_work(w)) return true;
    return false;
}

void modules_close_files(struct worker *w)
{
    for (uint32_t i = modules_count; i-- > 0;)
        if (all_modules[i]->close_files != NULL) all_modules[i]->close_files(w);
}

void modules_close(struct worker *w)
{
    for (uint32_t i = modules_count; i-- > 0;)
        if (all_modules[i]->close != NULL) all_modules[i]->close(w);
}
