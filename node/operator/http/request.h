/* node/operator/http/request.h: an HTTP request, parsed incrementally on the thread of its connection. */
#ifndef MOON_NODE_OPERATOR_HTTP_REQUEST_H
#define MOON_NODE_OPERATOR_HTTP_REQUEST_H

#include <http_parser.h>

#include "node/operator/http/strict.h"
#include "shard/base/buf.h"

#define HTTP_HEAD_BYTES_MAX (32u << 10)
#define HTTP_BODY_BYTES_MAX (16u << 20)

enum http_progress { HTTP_IN_HEAD, HTTP_HEAD_DONE, HTTP_BODY_DONE };
struct http_request {
    http_parser parser;
    enum http_progress progress;
    struct buf target, headers, body; /* The headers are lines of the form "name:value". */
    struct buf head;                  /* The head exactly as it was received. */
    struct http_chunks chunks;
    const char *fault; /* The reason, if a strict check has refused the request. */
    size_t body_bytes_max;
    bool in_value, head_has_ended;
};

void http_request_init(struct http_request *r);
void http_request_free(struct http_request *r);
/* Consumes bytes of `in`, and stops at the end of the head and at the end of the body. Returns
 * 0, or the HTTP status with which to refuse the request. */
MUST_CHECK int http_request_parse(struct http_request *r, struct buf *in);

/* ---- Accessors, which are valid once the head has been parsed */
struct bytes http_request_path(const struct http_request *r);
/* Returns the host of the target if that is a whole URL, and otherwise the Host header. */
struct bytes http_request_host(const struct http_request *r);
/* Returns the header's value, which is empty if the header is missing. */
struct bytes http_request_header(const struct http_request *r, const char *name);
/* Returns true if a header that is a list, such as "gzip, br;q=0.9", has this item. */
bool http_request_lists(const struct http_request *r, const char *header, const char *item);
bool http_request_announces_too_much(const struct http_request *r);

#endif
