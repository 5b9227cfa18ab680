/* node/slots/slots.h: slots that move between groups, as the rest of the node sees them. */
#ifndef MOON_NODE_SLOTS_SLOTS_H
#define MOON_NODE_SLOTS_SLOTS_H

#include "node/worker.h"

/* ---- any thread */
void slots_wake(void); /* all workers begin a pass, and so take the newest map */

/* ---- a worker in cluster mode */

/* By worker: a slot is moving to or from this group, so requests have to pass slots_admit(). */
extern bool slots_moving[SHARDS_MAX];
enum slots_verdict {
    SLOTS_ROUTE,   /* the slot map decides */
    SLOTS_ASKED,   /* it runs here though the slot is not ours yet */
    SLOTS_STOPPED, /* it was answered, or will be parsed again later */
};
enum slots_verdict slots_admit(struct conn *c, const struct request *rq);
void slots_asking(struct conn *c); /* ASKING */
/* The slot is ours and not being handed over: the node itself may change its keys. */
bool slots_is_stable(const struct worker *w, uint16_t slot);
/* By CLUSTER SETSLOT. */
bool slots_is_importing(const struct worker *w, uint16_t slot);
bool slots_is_migrating(const struct worker *w, uint16_t slot);
/* Of a command that a script calls: why it may not run, or NULL. */
const char *slots_refuses_script(struct worker *w, const struct request *rq);

#endif
