/* node/requests/dispatch/recess.h: after a workspace has occupied a thread for long, its requests wait
 * until all workers have served their other clients. That wait is its recess. Any worker may call
 * these functions. `tenant` names a workspace as in budget.h. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_RECESS_H
#define MOON_NODE_REQUESTS_DISPATCH_RECESS_H

#include <stdbool.h>
#include <stdint.h>

#define RECESS_AFTER_NS 20000000u

/* Call it before the shards are released, so that a thread that waits for them sees the recess. */
void recess_begin(uint64_t tenant);
/* Begins a recess once the workspace has taken RECESS_AFTER_NS of this loop iteration. */
void recess_count_time(uint64_t tenant, uint64_t ns);
bool recess_is_on(uint64_t tenant);
uint64_t recess_awaited_workers(void);

/* An admitted request may still wait for shards. It is overtaken if another thread has begun a recess
 * since this thread noted its admission, and must then be admitted again. */
void recess_note_admission(uint64_t tenant);
bool recess_has_overtaken(uint64_t tenant);

#endif
