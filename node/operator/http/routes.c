/* node/operator/http/routes.c: the table of paths, and the steps of one request on its connection's
 * thread: head, guard, route, login, body, handler. The body is read after the login, so that a
 * client without credentials cannot make the node hold much memory. */
#include "node/operator/http/http_priv.h"

#include "shard/base/memory/account.h"

#define HEAD_MS 10000
#define BODY_MS 60000
#define PUBLIC_BODY_BYTES_MAX (16u << 10)

enum access {
    /* A health probe skips all checks: it may use any host name, and must not fail because of
     * the rate limit. */
    PROBE,
    PUBLIC,
    USER,
};
static const struct route {
    const char *path; /* A final '*' matches any rest. */
    enum http_method method;
    enum access access;
    http_handler *handler;
} routes[] = {
    {"/healthz", HTTP_GET, PROBE, http__health},
    {"/livez", HTTP_GET, PROBE, http__health},
    {"/readyz", HTTP_GET, PROBE, http__ready},
    /* The handler checks the login itself, depending on a setting. */
    {"/metrics", HTTP_GET, PUBLIC, http__metrics},
    {"/", HTTP_GET, PUBLIC, http__to_console},
    {"/ui", HTTP_GET, PUBLIC, http__to_console},
    {"/ui/*", HTTP_GET, PUBLIC, http__file},
    {"/api/v1/session", HTTP_GET, PUBLIC, http__session_show},
    {"/api/v1/session", HTTP_POST, PUBLIC, http__session_begin},
    {"/api/v1/session", HTTP_DELETE, PUBLIC, http__session_end},
    {"/api/v1/command", HTTP_POST, USER, http__command},
    {"/api/v1/batch", HTTP_POST, USER, http__batch},
    {"/api/v1/projection", HTTP_POST, USER, http__projection},
    {"/api/v1/settings", HTTP_GET, USER, http__settings},
    {"/api/v1/operation", HTTP_GET, USER, http__operation_show},
    {"/api/v1/operation", HTTP_POST, USER, http__operation_begin},
    /* With DELETE, the handler cancels the operation before it shows it. */
    {"/api/v1/operation", HTTP_DELETE, USER, http__operation_show},
    {"/api/v1/sample", HTTP_POST, USER, http__sample},
    {"/api/v1/events", HTTP_GET, USER, http__events},
    {"/api/v1/ws", HTTP_GET, USER, http__websocket},
};

static bool has_path(const struct route *route, const struct http_request *r)
{
    struct bytes path = http_request_path(r), wanted = bytes_of(route->path);
    if (wanted.data[wanted.len - 1] == '*' && path.len >= --wanted.len) path.len = wanted.len;
    return bytes_equal(path, wanted);
}

static const struct route *find_route(const struct http_request *r)
{
    enum http_method method =
        r->parser.method == HTTP_HEAD ? HTTP_GET : (enum http_method)r->parser.method;
    for (size_t i = 0; i < COUNT_OF(routes); i++)
        if (routes[i].method == method && has_path(&routes[i], r)) return &routes[i];
    return NULL;
}

static void answer_without_route(struct exchange *x)
{
    struct buf allowed;
    buf_init(&allowed, MEM_CONN);
    for (size_t i = 0; i < COUNT_OF(routes); i++)
        if (has_path(&routes[i], &x->request))
            buf_addf(&allowed, "%s%s", allowed.len > 0 ? ", " : "",
                     http_method_str(routes[i].method));
    buf_add_byte(&allowed, 0);
    const char *methods = (const char *)allowed.data;
    if (methods[0] == 0) {
        (void)http__refuse(
            x, 404,
            "No such path. There are /ui/, /metrics, /healthz, /readyz and /api/v1/command.");
    } else if (x->request.parser.method == HTTP_OPTIONS) {
        buf_addf(&x->headers,
                 "Access-Control-Allow-Methods: %s\r\nAccess-Control-Max-Age: 3600\r\n"
                 "Access-Control-Allow-Headers: Authorization, Content-Type\r\n",
                 methods);
        http__respond(x, 200, HTTP_TEXT, BYTES_LIT(""));
    } else {
        buf_addf(&x->headers, "Allow: %s\r\n", methods);
        (void)http__refuse(x, 405, "This path takes only %s.", methods);
    }
    buf_free(&allowed);
}

static bool refuse_large_body(struct exchange *x)
{
    return http__refuse(x, 413,
                        "The body is larger than %zu bytes. Send large values with a Redis client.",
                        x->request.body_bytes_max);
}

static bool refuse_for_memory(struct exchange *x)
{
    buf_addf(&x->headers, "Retry-After: 1\r\n");
    return http__refuse(x, 503, "%s.", ERR_BUDGET);
}

static bool read_until(struct exchange *x, enum http_progress goal, int64_t ms)
{
    for (int64_t deadline_ms = http__now_ms() + ms;;) {
        int status = http_request_parse(&x->request, &x->stream->in);
        if (status == 413) return refuse_large_body(x);
        if (status == 431)
            return http__refuse(x, 431, "The headers are larger than %u bytes.",
                                HTTP_HEAD_BYTES_MAX);
        if (!http__hold_input(x, x->request.body.cap, 0)) return refuse_for_memory(x);
        if (status != 0 && x->request.fault != NULL)
            return http__refuse(x, status, "The request is not valid HTTP/1.1: %s.",
                                x->request.fault);
        if (status != 0)
            return http__refuse(x, status,
                                "This is not an HTTP request: %s. This is Moon's admin port; Redis "
                                "clients use another.",
                                http_errno_description(HTTP_PARSER_ERRNO(&x->request.parser)));
        if (x->request.progress == goal) return true;
        if (http__now_ms() <= deadline_ms && http__receive(x->stream, deadline_ms)) continue;
        if (http__is_dismissed(x->stream)) return refuse_for_memory(x);
        return http__refuse(x, 408, "The request did not arrive in full within %d seconds.",
                            (int)(ms / 1000));
    }
}

static bool read_body(struct exchange *x)
{
    const struct http_request *r = &x->request;
    bool is_post = r->parser.method == HTTP_POST;
    struct bytes type = http_request_header(r, "Content-Type");
    /* An HTML form cannot send this type, and a script of another site needs a CORS preflight
     * for it. */
    if (is_post && !bytes_is(fields_cut(&type, ';'), HTTP_JSON))
        return http__refuse(
            x, 415, "Send JSON with the header Content-Type: application/json (curl --json).");
    if (http_request_announces_too_much(r)) return refuse_large_body(x);
    if (http_request_lists(r, "Expect", "100-continue") &&
        !http__send(x->stream, BYTES_LIT("HTTP/1.1 100 Continue\r\n\r\n")))
        return false;
    if (!read_until(x, HTTP_BODY_DONE, BODY_MS)) return false;
    if (!is_post) return true;
    if (!http__hold_input(x, r->body.cap, http_json_bytes(buf_bytes(&r->body))))
        return refuse_for_memory(x);
    struct buf why = {.tag = MEM_CONN};
    x->json = http_json_parse(buf_bytes(&r->body), &x->json_arena, &why);
    if (x->json == NULL)
        (void)http__refuse(x, 400, "The body is not JSON: %.*s.", (int)why.len,
                           (const char *)why.data);
    buf_free(&why);
    buf_free(&x->request.body);
    if (x->json == NULL) return false;
    return json_is(x->json, KIND_OBJECT) ||
           http__refuse(x, 400, "The body must be a JSON object, as {\"command\": [\"PING\"]}.");
}

static void answer(struct exchange *x)
{
    static const struct route no_route = {.access = PUBLIC, .handler = answer_without_route};
    if (!read_until(x, HTTP_HEAD_DONE, HEAD_MS)) return;
    const struct route *route = find_route(&x->request);
    if (route == NULL) route = &no_route;
    if (route->access != PROBE) {
        config_lock();
        x->policy = http_opts.policy;
        config_unlock();
        if (!http__guard(x)) return;
    }
    x->stream->serves_probe = route->access == PROBE;
    x->deadline_ms = http__now_ms() + HTTP_COMMANDS_MS;
    if (route->access != USER)
        x->request.body_bytes_max = PUBLIC_BODY_BYTES_MAX;
    else if (!http__log_in(x))
        return;
    if (account_must_stop(account_payer(), 0))
        (void)refuse_for_memory(x);
    else if (route == &no_route || read_body(x))
        route->handler(x);
}

bool http__exchange(struct http_stream *s)
{
    struct exchange x = {.stream = s};
    http_request_init(&x.request);
    arena_init(&x.json_arena);
    link_init(&x.upstream, HTTP_COMMANDS_MS);
    x.upstream.in.tag = x.upstream.out.tag = MEM_CONN;
    buf_init(&x.headers, MEM_CONN);
    buf_init(&x.body, MEM_CONN);
    answer(&x);
    http__leave(s);
    s->idle_since_ms = http__now_ms();
    arena_free(&x.json_arena);
    buf_free(&x.body);
    buf_free(&x.headers);
    http_pieces_cut(&x.unsent, 0);
    link_close(&x.upstream);
    http__release(&x);
    http_request_free(&x.request);
    account_set_charge(&x.head, 0, 0);
    work_memory_release(&x.memory);
    (void)account_enter(0);
    s->relay.held_bytes = 0;
    return x.keep_alive;
}
