/* node/data/cdc/client.h: the change data capture (CDC) state of client connections. These functions
 * run on the connection's worker, and hand the work to the reader thread or a coordinator thread
 * as a job. */
#ifndef MOON_NODE_DATA_CDC_CLIENT_H
#define MOON_NODE_DATA_CDC_CLIENT_H

#include "node/data/cdc/reader.h"

/* Both functions reply to the call, either at once or when the job is done. */
void cdc_ask(struct call *call, const struct cdc_request *rq);
void cdc_acknowledge(struct call *call, struct bytes cursor);
/* Parses a node cursor or a stream cursor into the request, and sets its route to match. Returns
 * false if it is invalid. */
MUST_CHECK bool cdc_take_cursor(struct bytes text, struct cdc_request *rq);

#endif
