/* node/requests/dispatch/forward.h: the helpers of dispatch that node/cluster/proxy also uses, to forward
 * requests to other nodes. They run on the connection's worker. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_FORWARD_H
#define MOON_NODE_REQUESTS_DISPATCH_FORWARD_H

#include "node/requests/dispatch/dispatch.h"

/* The flags of commands that may write. A script counts, since only running it would tell. */
#define MAY_WRITE (CMD_WRITE | CMD_MAY_REPLICATE)
/* Returns the length of the header line of a RESP aggregate or bulk string, and stores its
 * number in *count_out. */
size_t dispatch_wire_head(struct bytes wire, int64_t *count_out);
/* Counts and finishes an error reply that the caller has written. */
void dispatch__refusal_end(struct conn *c, const struct reply *reply, size_t start);
void dispatch__reply_error(struct conn *c, const char *error);
/* Returns the mask of the shards that the request needs. */
uint64_t dispatch__shards_of(struct worker *w, const struct request *rq);
bool multi__is_aborted(const struct conn *c);
/* Makes multi_send_away() hand over all that one node needs for a MULTI of its own: also the queries,
 * commands such as SELECT, and `with_waits` WAIT. */
void multi_aim_at_one_node(struct conn *c, bool with_waits);

#endif
