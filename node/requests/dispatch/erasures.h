/* node/requests/dispatch/erasures.h: logs the requests that flush keys or drop an index or a workspace, with
 * who sent them and the moment to restore. The node that the client talks to does so at admission,
 * wherever the request then runs. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_ERASURES_H
#define MOON_NODE_REQUESTS_DISPATCH_ERASURES_H

#include "node/core/worker.h"

extern const char *(*erasures_user_name)(uint16_t user); /* node/access/acl sets it. */

/* A cheap test that is true for all those commands, and for a few others. */
static inline bool erasures__may_be(const struct cmd_spec *spec)
{
    return spec->spread == SPREAD_EVERY_OK || (spec->traits & TRAIT_FLUSHES_SLOTS);
}
/* `rq` is an admitted request as the client sent it. It is logged once, however often it is admitted. */
void erasures__note_request(const struct conn *c, const struct request *rq);
void erasures__note_call(const struct worker *w, const struct request *rq); /* For a script. */

#endif
