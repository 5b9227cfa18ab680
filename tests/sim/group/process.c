/* tests/sim/group/process.c: starts and kills the simulated processes, one for each node (see
 * process.h). */
#include "tests/sim/group/process.h"

#include "shard/base/assert.h"

static const struct process *processes[WORLD_NODES_MAX];
static uint64_t *initial_globals[WORLD_NODES_MAX];
static uint32_t processes_count;

void process_register(const struct process *p)
{
    assert(processes_count < WORLD_NODES_MAX);
    processes[processes_count++] = p;
}

/* Copies global variables word by word. ASan would abort a memcpy() at the red zones between
 * them. */
__attribute__((no_sanitize("address", "undefined"))) static void
copy_words(volatile uint64_t *to, const uint64_t *from, size_t count)
{
    for (size_t i = 0; i < count; i++)
        to[i] = from[i];
}

void process_start(struct world_node *n)
{
    const struct process *p = n->process = processes[n->index];
    size_t count = (size_t)(p->globals_end - p->globals);
    if (initial_globals[n->index] == NULL) {
        initial_globals[n->index] = mem_alloc(MEM_TEST, count * sizeof *p->globals);
        copy_words(initial_globals[n->index], p->globals, count);
    }
    copy_words(p->globals, initial_globals[n->index], count);
    p->start(n);
}

/* Kills the node. Its disk and sockets are cut off first, so that nothing the process does while it
 * is freed can reach them. */
void process_kill(struct world_node *n, bool power_loss, enum damage damage)
{
    disk_crash(n, power_loss, damage);
    sockets_break(n, power_loss ? n->dead_ms : 0);
    n->process->free();
    disk_close_logs(&n->disk);
}
