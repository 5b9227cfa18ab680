/* node/cdc/client.h: connections that use change capture. On their worker. */
#ifndef MOON_NODE_CDC_CLIENT_H
#define MOON_NODE_CDC_CLIENT_H

#include "node/cdc/reader.h"

/* Both answer the call, now or when the reader has. */
void cdc_ask(struct call *call, const struct cdc_request *rq);
void cdc_acknowledge(struct call *call, struct bytes cursor);

#endif
