/* tests/simulator/driver.c: what a driver calls to steer the world. moonlib/simulator.py wraps it. */
#include "tests/simulator/library.h"

#include <stddef.h>

#define BEGINNING (60 * SECOND)
#define SETTING(name) {#name, offsetof(struct weather, name)}

/* Forgets how the driver has started up, which depends on its caches and its paths. */
API void sim_begin(void)
{
    if (W->now > BEGINNING) give_up("the driver has waited before it began");
    W->now = BEGINNING;
    W->chance = W->seed;
    W->hash = W->switches = W->trace_bytes = 0;
    me->cpu_ns = me->preempted_ns = me->turns = me->readings = 0;
}

API void sim_set(const char *name, int value)
{
    static const struct {
        const char *name;
        size_t offset;
    } settings[] = {SETTING(delay_us),  SETTING(loss_ppm), SETTING(preempt_percent),
                    SETTING(stall_ppm), SETTING(stall_us), SETTING(sync_us),
                    SETTING(keeps_undo)};
    for (size_t i = 0; i < sizeof settings / sizeof *settings; i++) {
        if (strcmp(name, settings[i].name) != 0) continue;
        *(uint64_t *)((char *)&W->weather + settings[i].offset) = value;
        return;
    }
    give_up("sim_set() does not know that name");
}

API void sim_cut(int from_host, int to_host, int is_cut)
{
    W->is_cut[from_host][to_host] = is_cut;
}

API void sim_skew(int host, int ms)
{
    W->skew[host] = ms * (int64_t)MS;
}

/* Kills a process as a power failure does: the other ends of its connections are not told. */
API void sim_unplug(int pid)
{
    EACH_PROCESS (p) {
        if (!p->is_alive || p->pid != pid) continue;
        for (struct object **o = p->fds; o < p->fds + FDS_MAX; o++) {
            if (*o == NULL || (*o)->tcp.peer == NULL) continue;
            (*o)->tcp.peer->tcp.peer = NULL;
            (*o)->tcp.peer = NULL;
        }
        process_signal(p, SIGKILL);
    }
}
