/* node/operator/http/request.c: feeds the bytes of a request to http-parser and to the strict checks, on
 * the connection's thread. */
#include "node/operator/http/request.h"

#include "shard/resp/fields.h"

static int on_target(http_parser *p, const char *at, size_t len)
{
    struct http_request *r = p->data;
    buf_add(&r->target, at, len);
    return 0;
}

/* Appends a piece of a header name or value. Trailers are dropped, because the request was checked
 * on its headers alone. */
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

/* Takes the room for all of a body once a quarter has come, because doubling would overshoot. The
 * parser's content_length is what follows these `len` bytes. */
static void reserve_rest(struct http_request *r, size_t len)
{
    if ((r->parser.flags & F_CHUNKED) || r->parser.content_length > 3 * (r->body.len + len)) return;
    (void)buf_room(&r->body, len + r->parser.content_length);
}

static int on_body(http_parser *p, const char *at, size_t len)
{
    struct http_request *r = p->data;
    if (r->body.len + len > r->body_bytes_max) return 1;
    reserve_rest(r, len);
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
    buf_init(&r->head, MEM_CONN);
}

void http_request_free(struct http_request *r)
{
    buf_free(&r->target);
    buf_free(&r->headers);
    buf_free(&r->body);
    buf_free(&r->head);
}

/* Runs the strict checks (strict.h), and returns 0 or an HTTP status. Note that the parser
 * reports the end of the head before it consumes the head's last LF. */
static int check_strictly(struct http_request *r, bool in_head, struct bytes used)
{
    if (in_head) {
        buf_add_bytes(&r->head, used);
        if (r->head.len > HTTP_HEAD_BYTES_MAX) return 431;
        if (r->progress == HTTP_IN_HEAD) return 0;
        struct http_fault fault = http_check_head(buf_bytes(&r->head));
        r->fault = fault.why;
        return fault.status;
    }
    if (!r->head_has_ended && used.len > 0) {
        r->head_has_ended = true;
        if (used.data[0] != '\n') return 400;
        used = bytes_view(used.data + 1, used.len - 1);
    }
    if (!(r->parser.flags & F_CHUNKED) || http_check_chunks(&r->chunks, used)) return 0;
    r->fault = "the chunks of the body are malformed";
    return 400;
}

int http_request_parse(struct http_request *r, struct buf *in)
{
    static const http_parser_settings callbacks = {.on_url = on_target,
                                                   .on_header_field = on_name,
                                                   .on_header_value = on_value,
                                                   .on_headers_complete = on_part_done,
                                                   .on_body = on_body,
                                                   .on_message_complete = on_part_done};
    /* The parser would take an empty input for the end of the stream. */
    if (in->len == 0) return 0;
    bool in_head = r->progress == HTTP_IN_HEAD;
    http_parser_pause(&r->parser, 0);
    size_t used = http_parser_execute(&r->parser, &callbacks, (const char *)in->data, in->len);
    int status = check_strictly(r, in_head, bytes_view(in->data, used));
    buf_consume(in, used);
    if (status != 0) {
        r->progress = HTTP_IN_HEAD; /* No further request is read from this connection. */
        return status;
    }
    enum http_errno error = HTTP_PARSER_ERRNO(&r->parser);
    if (error == HPE_HEADER_OVERFLOW) return 431;
    if (error == HPE_CB_body) return 413;
    return error == HPE_OK || error == HPE_PAUSED ? 0 : 400;
}

/* Takes "http://host" off a target that is a whole URL, and returns the host. */
static struct bytes cut_authority(struct bytes *target)
{
    if (!fields_skip(target, "http://") && !fields_skip(target, "https://")) return BYTES_LIT("");
    struct bytes host = bytes_view(target->data, 0);
    while (host.len < target->len && host.data[host.len] != '/' && host.data[host.len] != '?')
        host.len++;
    *target = bytes_view(host.data + host.len, target->len - host.len);
    return host;
}

struct bytes http_request_host(const struct http_request *r)
{
    struct bytes target = buf_bytes(&r->target), host = cut_authority(&target);
    return host.len > 0 ? host : http_request_header(r, "Host");
}

struct bytes http_request_path(const struct http_request *r)
{
    struct bytes target = buf_bytes(&r->target);
    if (cut_authority(&target).len > 0 && (target.len == 0 || target.data[0] == '?'))
        return BYTES_LIT("/");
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
