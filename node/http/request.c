#include "node/http/request.h"

#include "shard/resp/fields.h"

static int on_target(http_parser *p, const char *at, size_t len)
{
    struct http_request *r = p->data;
    buf_add(&r->target, at, len);
    return 0;
}

/* Names and values come in pieces. Trailers are dropped: the checks have seen the head without them. */
static int add_to_headers(struct http_request *r, bool is_value, const char *at, size_t len)
{
    if (r->progress != HTTP_IN_HEAD) return 0;
    if (is_value != r->in_value) buf_add_byte(&r->headers, is_value ? ':' : '\n');
    r->in_value = is_value;
    buf_add(&r->headers, at, len);
    return 0;
}

static int on_name(http_parser *p, const char *at, size_t len)
{
    return add_to_headers(p->data, false, at, len);
}

static int on_value(http_parser *p, const char *at, size_t len)
{
    return add_to_headers(p->data, true, at, len);
}

static int on_body(http_parser *p, const char *at, size_t len)
{
    struct http_request *r = p->data;
    if (r->body.len + len > r->body_bytes_max) return 1;
    buf_add(&r->body, at, len);
    return 0;
}

static int on_part_done(http_parser *p)
{
    struct http_request *r = p->data;
    r->progress = r->progress == HTTP_IN_HEAD ? HTTP_HEAD_DONE : HTTP_BODY_DONE;
    http_parser_pause(p, 1);
    return 0;
}

void http_request_init(struct http_request *r)
{
    *r = (struct http_request){.parser.data = r, .body_bytes_max = HTTP_BODY_BYTES_MAX};
    http_parser_init(&r->parser, HTTP_REQUEST);
    buf_init(&r->target, MEM_CONN);
    buf_init(&r->headers, MEM_CONN);
    buf_init(&r->body, MEM_CONN);
}

void http_request_free(struct http_request *r)
{
    buf_free(&r->target);
    buf_free(&r->headers);
    buf_free(&r->body);
}

int http_request_parse(struct http_request *r, struct buf *in)
{
    static const http_parser_settings callbacks = {.on_url = on_target,
                                                   .on_header_field = on_name,
                                                   .on_header_value = on_value,
                                                   .on_headers_complete = on_part_done,
                                                   .on_body = on_body,
                                                   .on_message_complete = on_part_done};
    if (in->len == 0) return 0; /* the parser would take it for the end of the stream */
    bool in_head = r->progress == HTTP_IN_HEAD;
    http_parser_pause(&r->parser, 0);
    size_t used = http_parser_execute(&r->parser, &callbacks, (const char *)in->data, in->len);
    buf_consume(in, used);
    if (in_head) r->head_bytes += used;
    enum http_errno error = HTTP_PARSER_ERRNO(&r->parser);
    if (r->head_bytes > HTTP_HEAD_BYTES_MAX || error == HPE_HEADER_OVERFLOW) return 431;
    if (error == HPE_CB_body) return 413;
    return error == HPE_OK || error == HPE_PAUSED ? 0 : 400;
}

struct bytes http_request_path(const struct http_request *r)
{
    struct bytes target = buf_bytes(&r->target);
    return fields_cut(&target, '?');
}

struct bytes http_request_header(const struct http_request *r, const char *name)
{
    return fields_text(buf_bytes(&r->headers), name);
}

bool http_request_lists(const struct http_request *r, const char *header, const char *item)
{
    for (struct bytes rest = http_request_header(r, header); rest.len > 0;) {
        struct bytes options = fields_cut(&rest, ',');
        if (bytes_is(fields_cut(&options, ';'), item))
            return fields_item_text(options, "q").len == 0 || fields_item(options, "q") > 0;
    }
    return false;
}

bool http_request_announces_too_much(const struct http_request *r)
{
    return (r->parser.flags & F_CONTENTLENGTH) && r->parser.content_length > r->body_bytes_max;
}
