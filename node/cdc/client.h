/* node/cdc/client.h: connections that use change capture. On their worker. */
#ifndef MOON_NODE_CDC_CLIENT_H
#define MOON_NODE_CDC_CLIENT_H

#include "node/cdc/reader.h"

/* Both answer the call, now or when the reader has. */
void cdc_ask(struct call *call, const struct cdc_request *rq);
void cdc_acknowledge(struct call *call, struct bytes cursor);
/* Reads a cursor of either kind into the request, and chooses its route. */
MUST_CHECK bool cdc_take_cursor(struct bytes text, struct cdc_request *rq);

#endif
