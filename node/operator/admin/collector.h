/* node/operator/admin/collector.h: posts spans to the OpenTelemetry collector of otel-endpoint, by libcurl. Only the exporter thread of
 * spans.c uses it, and it blocks. */
#ifndef MOON_NODE_OPERATOR_ADMIN_COLLECTOR_H
#define MOON_NODE_OPERATOR_ADMIN_COLLECTOR_H

#include "shard/base/bytes.h"

struct collector_answer {
    enum { COLLECTOR_TOOK, COLLECTOR_REFUSED, COLLECTOR_ASK_AGAIN } outcome;
    uint64_t rejected; /* With COLLECTOR_TOOK: the number of spans that the collector rejected. */
    int64_t wait_ms;   /* The delay that the collector asks for before a retry, or 0. */
    char why[256];
};

struct collector;
/* Returns NULL if libcurl is not installed. */
struct collector *collector_open(void);
void collector_close(struct collector *c);
/* Returns early if the node stops. */
struct collector_answer collector_post(struct collector *c, struct bytes json);

#endif
