/* node/dispatch/forward.h: what sending requests to other nodes (node/proxy) shares with sending them to other shards. */
#ifndef MOON_NODE_DISPATCH_FORWARD_H
#define MOON_NODE_DISPATCH_FORWARD_H

#include "node/dispatch/dispatch.h"

/* A script is known for what it does when it has run. */
#define MAY_WRITE (CMD_WRITE | CMD_MAY_REPLICATE)
/* Bytes of the first line of an aggregate or a bulk string; the number in it. */
size_t merge__head(struct bytes wire, int64_t *count_out);
/* The rest of what c has in this batch is not run, nor what runs now: again, when the flag is gone. */
void dispatch__stall(struct worker *w, struct conn *c, uint32_t flag);
/* The end of an error reply that was begun. */
void dispatch__refusal_end(struct conn *c, const struct reply *reply, size_t start);
void dispatch__reply_error(struct conn *c, const char *error);
uint64_t dispatch__shards_of(struct worker *w, const struct request *rq); /* of its keys, as bits */
bool multi__is_aborted(const struct conn *c);

#endif
