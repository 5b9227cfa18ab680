/* node/pubsub/heed.h: requests to which somebody pays attention before they run, when all else allows them: of connections that
 * have subscribed, keep copies of keys or are in a workspace; of all while somebody monitors, or clients are paused. Others pay for a look at two
 * flags (dispatch/admit.c). */
#ifndef MOON_NODE_PUBSUB_HEED_H
#define MOON_NODE_PUBSUB_HEED_H

#include "node/worker.h"

/* What c has asked to be told, or what is to be known of it, is something else than before: sets CONN_HEEDED, or takes it away. */
void heed_conn(struct conn *c);
void heed_everyone(
    struct worker *w); /* on its thread: somebody monitors from now on, or clients are paused */
/* False: refused and replied, or it waits. */
bool heed_request(struct worker *w, struct conn *c, const struct request *rq);
void heed_call(const struct request *rq); /* of a script, before it runs */

#endif
