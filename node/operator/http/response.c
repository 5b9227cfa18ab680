/* node/operator/http/response.c: writes HTTP responses, with the security headers, on the connection's
 * thread. */
#include "node/operator/http/http_priv.h"

#include <stdarg.h>
#include <stdio.h>

#define SECURITY_HEADERS                                                                           \
    "Content-Security-Policy: default-src 'self'; style-src 'self' 'unsafe-inline'; "              \
    "img-src 'self' data:; base-uri 'none'; frame-ancestors 'none'\r\n"                            \
    "X-Content-Type-Options: nosniff\r\n"                                                          \
    "Referrer-Policy: same-origin\r\n"                                                             \
    "Cross-Origin-Resource-Policy: same-origin\r\n"

/* Returns true if the head was sent and the request expects a body. */
static bool send_head(struct exchange *x, int status)
{
    struct buf head;
    buf_init(&head, MEM_CONN);
    buf_addf(&head, "HTTP/1.1 %d %s\r\n", status, http_status_str((enum http_status)status));
    buf_add_bytes(&head, buf_bytes(&x->headers));
    buf_addf(&head, SECURITY_HEADERS "Vary: Origin, Accept-Encoding\r\nCache-Control: %s\r\n\r\n",
             x->cacheable ? "public, max-age=31536000, immutable" : "no-store");
    bool sent = http__send(x->stream, buf_bytes(&head));
    buf_free(&head);
    x->keep_alive &= sent;
    return sent && x->request.parser.method != HTTP_HEAD;
}

bool http__begin_stream(struct exchange *x, int status)
{
    x->streaming = true;
    return send_head(x, status);
}

void http__respond(struct exchange *x, int status, const char *type, struct bytes body)
{
    if (x->streaming) return; /* The status was sent already, so the stream just ends. */
    x->keep_alive =
        x->request.progress == HTTP_BODY_DONE && http_should_keep_alive(&x->request.parser);
    buf_addf(&x->headers, "Content-Type: %s\r\nContent-Length: %zu\r\nConnection: %s\r\n", type,
             body.len, x->keep_alive ? "keep-alive" : "close");
    if (send_head(x, status)) x->keep_alive &= http__send(x->stream, body);
}

void http__respond_json(struct exchange *x)
{
    buf_add_byte(&x->body, '\n');
    http__respond(x, 200, HTTP_JSON, buf_bytes(&x->body));
}

bool http__refuse(struct exchange *x, int status, const char *fmt, ...)
{
    char why[512];
    va_list args;
    va_start(args, fmt);
    (void)vsnprintf(why, sizeof why, fmt, args);
    va_end(args);
    /* A batch that the node cuts short keeps its replies so far, if they may hold popped elements. */
    bool has_replies = x->replies_count > x->first_reads && status >= 500;
    if (!has_replies) buf_free(&x->body);
    buf_addf(&x->body, "%s\"error\":", has_replies ? "]," : "{");
    to_json_text(&x->body, bytes_of(why));
    buf_addf(&x->body, "}\n");
    /* Basic is accepted but not advertised, because browsers would show their own login dialog
     * over the console. */
    if (status == 401) buf_addf(&x->headers, "WWW-Authenticate: Bearer realm=\"moon\"\r\n");
    http__respond(x, status, HTTP_JSON, buf_bytes(&x->body));
    return false;
}
