/* node/dispatch/admit.h: admission: the checks that a request must pass before it runs. They run
 * on the connection's worker, or for a script's commands on the script's thread. */
#ifndef MOON_NODE_DISPATCH_ADMIT_H
#define MOON_NODE_DISPATCH_ADMIT_H

#include "node/worker.h"

/* Admits a request of c, which is then run or queued in MULTI. Returns false if it goes no
 * further: it was refused, forwarded or made to wait, or c is closing. */
bool admit__request(struct worker *w, struct conn *c, struct request *rq);
/* True if the request needs no admission step, apart from those of CONN_INSPECTED. It may then
 * be batched with the request before it. */
bool admit__is_free(const struct worker *w, const struct conn *c, const struct request *rq);
/* True for an unrestricted user on a primary outside a cluster. Unless c has CONN_INSPECTED or
 * CONN_OFFLOADS, its simple calls (spec_is_simple()) then need no admission. */
static inline bool admit__is_open(const struct worker *w, const struct conn *c)
{
    return w->map == NULL && acl_may_all(c->session.user) && !role_is_limited();
}
/* Admits a command of the script that runs on this thread, on behalf of the script's client.
 * Returns NULL, or an error text that is valid until the next call. */
const char *admit_call(const struct request *rq, bool wrote);
/* admit_locally() runs the steps from ADMIT_ROLE on, for a request that this node serves itself.
 * admit_inspect() runs only the steps of CONN_INSPECTED. */
admit_step admit_locally, admit_inspect;

static inline bool admit_passes(enum admit_stage stage, struct conn *c, struct request *rq)
{
    return part_steps.admit[stage](c, rq);
}

#endif
