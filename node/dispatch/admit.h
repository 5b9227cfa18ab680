/* node/dispatch/admit.h: what a request must pass before anything of it runs. */
#ifndef MOON_NODE_DISPATCH_ADMIT_H
#define MOON_NODE_DISPATCH_ADMIT_H

#include "node/worker.h"

/* Sent by c, to be run or (MULTI) queued. False: replied why not, or c closes. */
bool admit__request(struct worker *w, struct conn *c, struct request *rq);
/* Would it pass without a question, unless c is CONN_INSPECTED? Then it may run together with the one before it. */
bool admit__is_free(const struct worker *w, const struct conn *c, const struct request *rq);
/* Called by the script that runs on this thread, for whoever sent it. NULL: it may run; else the error, good until the next call. */
const char *admit_call(const struct request *rq, bool wrote);
/* The steps from ADMIT_ROLE on, for a request that this node serves itself; and those of CONN_INSPECTED alone. */
admit_step admit_locally, admit_inspect;

static inline bool admit_passes(enum admit_stage stage, struct conn *c, struct request *rq)
{
    return part_steps.admit[stage](c, rq);
}

#endif
