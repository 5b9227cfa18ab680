/* node/requests/dispatch/admit.h: admission: the checks that a request must pass before it runs. They run
 * on the connection's worker, or for a script's commands on the script's thread. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_ADMIT_H
#define MOON_NODE_REQUESTS_DISPATCH_ADMIT_H

#include "node/core/worker.h"

/* Admits a request of c. With ADMISSION_RUN it is then run, or queued in MULTI. */
enum admission admit__request(struct worker *w, struct conn *c, struct request *rq);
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
 * admit_inspect() runs only the optional steps for connections with CONN_INSPECTED. */
admit_step admit_locally, admit_inspect;

static inline enum admission admit_at(enum admit_stage stage, struct conn *c, struct request *rq)
{
    return module_steps.admit[stage](c, rq);
}

/* Returns the outcome for a request that a check has either postponed or refused. */
static inline enum admission admit_stopped(const struct conn *c)
{
    return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_REFUSED;
}

#endif
