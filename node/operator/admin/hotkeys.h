/* node/operator/admin/hotkeys.h: finds the keys that take the most CPU time and traffic, between HOTKEYS
 * START and STOP. Each shard collects its own, so recording a command takes no lock. */
#ifndef MOON_NODE_OPERATOR_ADMIN_HOTKEYS_H
#define MOON_NODE_OPERATOR_ADMIN_HOTKEYS_H

#include "node/core/worker.h"

/* Returns true while a session is collecting; every command is then reported to hotkeys_note().
 * Any thread may call it. */
bool hotkeys_on(void);
/* Records one command. Call it on the thread that is working on w's shard. */
void hotkeys_note(struct worker *w, const struct request *rq, uint64_t ns, uint64_t reply_bytes);

#endif
