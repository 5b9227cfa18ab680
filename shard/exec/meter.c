/* The meter of the command that runs on this thread. It is the thread's, because a command may change shards and is copied. */
#include "shard/exec/meter.h"

_Thread_local struct exec_meter exec__meter;

struct exec_meter *exec_meter(const struct exec *x)
{
    struct exec_meter *m = &exec__meter;
    if (m->is_open) return m;
    bool is_logged = x->replay != 0 || (x->access & ACCESS_FOREIGN) != 0;
    bool has_key = x->spec->keys.first > 0 && (uint32_t)x->spec->keys.first < x->argc;
    *m = (struct exec_meter){.steps_left = is_logged ? INT64_MAX / 2 : EXEC_STEPS,
                             .is_open = !is_logged,
                             .is_unlimited = is_logged};
    if (has_key) m->memory = work_memory_for(x->argv[x->spec->keys.first]);
    return m;
}

bool exec_spend(struct exec *x, uint64_t steps)
{
    struct exec_meter *m = exec_meter(x);
    if (m->is_unlimited) return true;
    m->steps_left =
        m->steps_left < 0 || steps > (uint64_t)m->steps_left ? -1 : m->steps_left - (int64_t)steps;
    return m->steps_left >= 0;
}

bool exec_take_memory(struct exec *x, size_t bytes)
{
    struct exec_meter *m = exec_meter(x);
    if (m->is_unlimited) return true;
    if (bytes > PTRDIFF_MAX || !work_memory_resize(&m->memory, m->taken + bytes)) return false;
    m->taken += bytes;
    return true;
}

void exec__meter_close(void)
{
    work_memory_release(&exec__meter.memory);
    exec__meter.is_open = false;
}
