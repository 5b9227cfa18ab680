/* shard/rt/task.h: a thread's background work. In each event-loop iteration, the tasks that have
 * work run one slice each, round robin and within a time budget. */
#ifndef MOON_RT_TASK_H
#define MOON_RT_TASK_H

#include <stdbool.h>
#include <stdint.h>

struct task {
    /* Returns true if work remains. It is then called again in the next event-loop iteration. */
    bool (*run)(struct task *t, uint32_t budget_us);
    struct task *next;
    bool queued;
    const char *name;
    uint64_t cpu_ns, slice_ns_max; /* The runner keeps these statistics. */
};
struct clock;
struct task_queue {
    /* This is the reactor's clock, so that a simulated run is repeatable. */
    const struct clock *clock;
    struct task *head, **tail;
    uint32_t count;
};
void task_queue_init(struct task_queue *q, const struct clock *clock);
void task_wake(struct task_queue *q, struct task *t); /* Waking a task twice is harmless. */
/* Runs one slice of each queued task, for at most total_us in all. Tasks that were not reached run
 * first next time. Returns true if any has more to do. */
bool task_run(struct task_queue *q, uint32_t total_us);

#endif
