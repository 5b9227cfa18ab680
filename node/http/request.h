/* node/http/request.h: an HTTP request, parsed from bytes as they come. */
#ifndef MOON_NODE_HTTP_REQUEST_H
#define MOON_NODE_HTTP_REQUEST_H

#include <http_parser.h>

#include "node/http/strict.h"
#include "shard/base/budget.h"
#include "shard/base/buf.h"

#define HTTP_HEAD_BYTES_MAX (32u << 10)
#define HTTP_BODY_BYTES_MAX (16u << 20)

enum http_progress { HTTP_IN_HEAD, HTTP_HEAD_DONE, HTTP_BODY_DONE };
struct http_request {
    http_parser parser;
    enum http_progress progress;
    struct buf target, headers, body; /* headers: lines "name:value" */
    struct buf head;                  /* as it came */
    struct http_chunks chunks;
    struct work_memory memory; /* of the body and its JSON */
    const char *fault;         /* why it is refused, if a strict check says so */
    size_t body_bytes_max;
    bool in_value, head_has_ended;
};

void http_request_init(struct http_request *r);
void http_request_free(struct http_request *r);
/* Takes bytes off `in`, and stops at the end of the head and at the end of the body. 0, or the status to refuse it with. */
MUST_CHECK int http_request_parse(struct http_request *r, struct buf *in);

/* ---- when the head is there */
struct bytes http_request_path(const struct http_request *r);
/* From the target if that is a whole URL, else from the header. */
struct bytes http_request_host(const struct http_request *r);
struct bytes http_request_header(const struct http_request *r, const char *name); /* empty: none */
/* Whether a header that is a list, as "gzip, br;q=0.9", has this item. */
bool http_request_lists(const struct http_request *r, const char *header, const char *item);
bool http_request_announces_too_much(const struct http_request *r);

#endif
