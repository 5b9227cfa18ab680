/* node/operator/admin/spans.h: exports the entries of the slow log as OpenTelemetry spans, by OTLP over
 * HTTP with JSON. Workers copy each entry into a bounded queue, and drop it if the queue is
 * full. One exporter thread sends batches, so a slow or absent collector never delays a request.
 * Nothing runs unless otel-endpoint is set. */
#ifndef MOON_NODE_OPERATOR_ADMIN_SPANS_H
#define MOON_NODE_OPERATOR_ADMIN_SPANS_H

#include "shard/base/bytes.h"

extern struct spans_opts {
    char endpoint[512], headers[1024], service[128], ca_file[1024];
    bool with_keys;
} spans_opts;

/* These check the settings otel-endpoint and otel-headers. */
bool spans_check_endpoint(struct bytes text, const char **error_out);
bool spans_check_headers(struct bytes text, const char **error_out);

struct span {
    const char *command; /* The command's name as a static string, such as "config|get". */
    int64_t end_us;      /* Unix time. */
    uint64_t duration_us, slowlog_id;
    uint32_t db, shard, argc;
    uint32_t key_len; /* 0 unless otel-span-keys is on. A long key is cut. */
    uint8_t key[128];
    char client[64], client_name[64];
};
/* Queues a copy of the span. Any worker may call it. */
void spans_add(const struct span *s);

/* The main thread starts and stops the exporter. */
void spans_start(void);
void spans_stop(void);

#endif
