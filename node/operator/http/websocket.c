/* node/operator/http/websocket.c: a WebSocket in front of one RESP3 connection, on the thread of the HTTP
 * connection. Commands are passed on as they arrive. A queue records what each is waiting for,
 * so that every message gets exactly one reply, in order. */
#include "node/operator/http/http_priv.h"

#include <ctype.h>
#include <stdio.h>

#include "node/operator/http/frame.h"
#include "shard/base/base64.h"
#include "shard/base/minmax.h"
#include "shard/base/utf8.h"
#include "shard/rt/sock.h"

#define QUEUE_MAX 128u /* With this many unanswered commands the socket is not read. */
#define SESSION_CHECK_MS 1000
#define PING_MS 25000 /* Proxies close silent connections, and only a write reveals a dead peer. */
#define KEEP_BYTES (64u << 10)
#define NO_MEMORY_FOR_INPUT "The node has no working memory left for this message."

enum close_code {
    NORMAL = 1000,
    GOING_AWAY = 1001,
    PROTOCOL_ERROR = 1002,
    UNSUPPORTED = 1003,
    NOT_UTF8 = 1007,
    POLICY = 1008,
    TOO_BIG = 1009
};

struct awaited {
    struct http_command command;
    const char *refusal; /* If set, the command was not forwarded, and this is its error reply. */
    uint32_t confirmed;  /* How many channels of a subscription were confirmed. */
};
struct websocket {
    struct exchange *x;
    struct buf message, out; /* The fragments received so far, and the frames to be sent. */
    bool fragmented, monitors, closed;
    bool is_full; /* It takes no more messages, and closes after the replies that are under way. */
    struct awaited queue[QUEUE_MAX];
    uint32_t head, count;
};

static void close_with(struct websocket *ws, enum close_code code, const char *reason)
{
    char payload[125] = {(char)(code >> 8), (char)(code & 0xff)};
    (void)snprintf(payload + 2, sizeof payload - 2, "%s", reason);
    if (!ws->closed) ws_frame_add(&ws->out, WS_CLOSE, bytes_view(payload, 2 + strlen(payload + 2)));
    ws->closed = true;
}

/* ---- Passing replies and pushes from the node to the browser */

static void add_message(struct websocket *ws, const char *before, const struct resp_value *value,
                        const char *after)
{
    struct buf *text = &ws->x->body;
    buf_add_bytes(text, bytes_of(before));
    to_json_reply(text, value);
    buf_add_bytes(text, bytes_of(after));
    ws_frame_add(&ws->out, WS_TEXT, buf_bytes(text));
    text->len = 0;
    buf_shrink(text, KEEP_BYTES);
}

static void forget_oldest(struct websocket *ws)
{
    ws->head = (ws->head + 1) % QUEUE_MAX;
    ws->count--;
}

static void answer_oldest(struct websocket *ws, const struct resp_value *reply)
{
    add_message(ws, "{\"reply\":", reply, "}");
    forget_oldest(ws);
}

static void answer_refused(struct websocket *ws)
{
    while (ws->count > 0 && ws->queue[ws->head].refusal != NULL) {
        char error[160];
        (void)snprintf(error, sizeof error, "ERR %s", ws->queue[ws->head].refusal);
        answer_oldest(ws, &(struct resp_value){.type = RESP_ERROR, .text = bytes_of(error)});
    }
}

static void pass_on_value(struct websocket *ws, struct resp_value *v)
{
    struct awaited *oldest = ws->count > 0 ? &ws->queue[ws->head] : NULL;
    if (v->type == RESP_PUSH) {
        add_message(ws, "", v, "");
        bool confirms = oldest != NULL && oldest->command.subscribes && v->count > 0 &&
                        bytes_is(v->items[0].text, oldest->command.name);
        if (confirms && ++oldest->confirmed >= oldest->command.argc - 1)
            answer_oldest(ws, &(struct resp_value){.type = RESP_SIMPLE, .text = BYTES_LIT("OK")});
    } else if (ws->monitors && v->type == RESP_SIMPLE && v->text.len > 0 &&
               isdigit(v->text.data[0])) {
        v->type = RESP_BULK;
        add_message(ws, "{\"push\":[\"monitor\",", v, "]}");
    } else if (oldest != NULL) {
        ws->monitors |= v->type != RESP_ERROR && (oldest->command.traits & TRAIT_MONITORS);
        answer_oldest(ws, v);
    }
    answer_refused(ws);
}

struct poured_message {
    struct http_pour pour;
    struct websocket *ws;
    enum ws_opcode opcode;
    bool is_complete;
};

static bool send_fragment(struct http_pour *p)
{
    struct poured_message *m = container_of(p, struct poured_message, pour);
    ws_fragment_add(&m->ws->out, m->opcode, m->is_complete, buf_bytes(&p->x->body));
    m->opcode = WS_CONTINUATION;
    bool is_sent = http__send(p->x->stream, buf_bytes(&m->ws->out));
    m->ws->out.len = p->x->body.len = 0;
    return is_sent;
}

static void pour_message(struct websocket *ws)
{
    struct poured_message m = {.pour = {ws->x, send_fragment}, .ws = ws, .opcode = WS_TEXT};
    bool is_push = http__unread(ws->x).data[0] == RESP_PUSH;
    m.is_complete = http__pour(&m.pour, is_push ? "" : "{\"reply\":", is_push ? "" : "}");
    if (!m.is_complete || !send_fragment(&m.pour)) {
        close_with(ws, GOING_AWAY, "The reply was cut short. Its command has run.");
    } else if (!is_push) {
        forget_oldest(ws);
        answer_refused(ws);
    }
}

static bool awaits_write(const struct websocket *ws)
{
    for (uint32_t i = 0; i < ws->count; i++) {
        const struct http_command *c = &ws->queue[(ws->head + i) % QUEUE_MAX].command;
        if (!c->only_reads && !c->subscribes) return true;
    }
    return false;
}

/* True if the value that begins with `in` may belong to MONITOR or confirm a subscription. It needs pass_on_value(). */
static bool must_be_whole(const struct websocket *ws, struct bytes in)
{
    const struct http_command *oldest = &ws->queue[ws->head].command;
    if (in.data[0] == RESP_SIMPLE) return ws->monitors || (oldest->traits & TRAIT_MONITORS);
    if (!oldest->subscribes) return false;
    char head[48];
    (void)snprintf(head, sizeof head, ">3\r\n$%zu\r\n%s", strlen(oldest->name), oldest->name);
    return memcmp(in.data, head, min_u64(in.len, strlen(head))) == 0;
}

static void pour_up_to_last_write(struct websocket *ws)
{
    struct resp_value value;
    while (!ws->closed && http__unread(ws->x).len > 0 && awaits_write(ws)) {
        if (!must_be_whole(ws, http__unread(ws->x)))
            pour_message(ws);
        else if (http__upstream_take(&ws->x->upstream, &value) > 0)
            pass_on_value(ws, &value);
        else
            break;
    }
    http__upstream_tidy(&ws->x->upstream);
}

static void read_node(struct websocket *ws)
{
    struct link *upstream = &ws->x->upstream;
    struct resp_value value;
    bool is_open = http__upstream_pump(ws->x);
    bool affords = http__affords(ws->x);
    if (awaits_write(ws) && (upstream->in.len > HTTP_REPLIES_BYTES_MAX || !affords)) {
        pour_up_to_last_write(ws);
        affords = http__unread(ws->x).len <= SMALL_OUTPUT_BYTES || http__affords(ws->x);
    }
    if (ws->closed) return;
    if (!affords) {
        close_with(ws, TOO_BIG, HTTP_NO_MEMORY);
    } else if (is_open) {
        int found;
        while ((found = http__upstream_take(upstream, &value)) > 0)
            pass_on_value(ws, &value);
        if (found < 0) close_with(ws, TOO_BIG, HTTP_UNREADABLE);
    } else if (upstream->in.len > HTTP_REPLIES_BYTES_MAX) {
        close_with(ws, TOO_BIG, "The reply is larger than 64 MiB.");
    } else if (ws->is_full) {
        close_with(ws, TOO_BIG, NO_MEMORY_FOR_INPUT);
    } else {
        close_with(ws, NORMAL, "The node closed the connection.");
    }
}

/* ---- Passing commands from the browser to the node */

/* At the end of its input, the node answers what it has received, and then closes the connection. */
static void end_input(struct websocket *ws)
{
    ws->is_full = true;
    buf_free(&ws->message);
    buf_free(&ws->x->upstream.out);
    http_pieces_cut(&ws->x->unsent, 0);
    sock_end_output(ws->x->upstream.fd);
}

static void hold_memory(struct websocket *ws, size_t more)
{
    if (http__hold_input(ws->x, ws->message.cap + ws->x->stream->in.cap, more)) return;
    if (awaits_write(ws))
        end_input(ws);
    else
        close_with(ws, TOO_BIG, NO_MEMORY_FOR_INPUT);
}

static void pass_on_message(struct websocket *ws)
{
    struct arena arena;
    if (!utf8_is_valid(buf_bytes(&ws->message)))
        close_with(ws, NOT_UTF8, "The message is not UTF-8.");
    hold_memory(ws, http_json_bytes(buf_bytes(&ws->message)));
    if (ws->closed || ws->is_full) return;
    arena_init(&arena);
    json_ref message = http_json_parse(buf_bytes(&ws->message), &arena, NULL);
    struct awaited *a = &ws->queue[(ws->head + ws->count++) % QUEUE_MAX];
    a->confirmed = 0;
    a->refusal =
        http_command_encode(json_get(message, "command"), true, &ws->x->unsent, &a->command);
    /* The node ignores a second MONITOR without a reply. */
    if (ws->monitors && a->command.argc == 1 && (a->command.traits & TRAIT_MONITORS))
        a->refusal = "MONITOR is already on";
    arena_free(&arena);
    buf_free(&ws->message);
    answer_refused(ws);
}

/* Answers a close frame with the same code, if RFC 6455, section 7.4, lets a peer send that
 * code. */
static void answer_close(struct websocket *ws, struct bytes payload)
{
    uint32_t code = payload.len >= 2 ? (uint32_t)payload.data[0] << 8 | payload.data[1] : NORMAL;
    bool is_valid = (code >= 1000 && code <= 1003) || (code >= 1007 && code <= 1014) ||
                    (code >= 3000 && code <= 4999);
    if (payload.len == 1 || !is_valid)
        close_with(ws, PROTOCOL_ERROR, "Invalid close code.");
    else if (payload.len > 2 && !utf8_is_valid(bytes_view(payload.data + 2, payload.len - 2)))
        close_with(ws, NOT_UTF8, "The reason is not UTF-8.");
    else
        close_with(ws, (enum close_code)code, "");
}

static void take_frame(struct websocket *ws, const struct ws_frame *frame)
{
    if (frame->opcode == (ws->fragmented ? WS_CONTINUATION : WS_TEXT)) {
        buf_add_bytes(&ws->message, frame->payload);
        ws->fragmented = !frame->last;
        if (frame->last) pass_on_message(ws);
    } else if (frame->opcode == WS_PING) {
        ws_frame_add(&ws->out, WS_PONG, frame->payload);
    } else if (frame->opcode == WS_CLOSE) {
        answer_close(ws, frame->payload);
    } else if (frame->opcode == WS_BINARY && !ws->fragmented) {
        close_with(ws, UNSUPPORTED, "Send text messages.");
    } else if (frame->opcode != WS_PONG) {
        close_with(ws, PROTOCOL_ERROR, "The fragments of a message are out of order.");
    }
}

/* Commands that the node does not read yet wait in the client's socket. A full WebSocket discards them, because
 * its client may read only after it has sent all. */
static bool has_room(const struct websocket *ws)
{
    return ws->is_full || (ws->count < QUEUE_MAX && ws->x->unsent.len < KEEP_BYTES);
}

static void take_frames(struct websocket *ws)
{
    struct buf *in = &ws->x->stream->in;
    while (!ws->closed && !ws->is_full && has_room(ws)) {
        struct ws_frame frame;
        enum ws_parsed parsed =
            ws_frame_parse(in->data, in->len, HTTP_BODY_BYTES_MAX - ws->message.len, &frame);
        if (parsed == WS_MALFORMED) close_with(ws, PROTOCOL_ERROR, "Malformed frame.");
        if (parsed == WS_TOO_BIG) close_with(ws, TOO_BIG, "The message is larger than 16 MiB.");
        if (parsed != WS_WHOLE) break;
        take_frame(ws, &frame);
        buf_consume(in, frame.wire_bytes);
    }
    hold_memory(ws, 0);
    if (ws->is_full) buf_free(in);
}

static void free_empty_buffers(struct websocket *ws)
{
    buf_shrink(&ws->out, 0);
    buf_shrink(&ws->x->body, 0);
    buf_shrink(&ws->x->stream->in, 0);
    http__upstream_tidy(&ws->x->upstream);
}

static void relay(struct websocket *ws)
{
    struct exchange *x = ws->x;
    for (int64_t pinged_ms = http__now_ms();;) {
        if (http__session_is_over(x))
            close_with(ws, POLICY, "The session has ended. Log in again.");
        take_frames(ws);
        if (!http__send(x->stream, buf_bytes(&ws->out)) || ws->closed) return;
        ws->out.len = 0;
        x->has_writes = awaits_write(ws);
        free_empty_buffers(ws);
        http__report_memory(x->stream);
        if (http__now_ms() - pinged_ms > PING_MS) {
            ws_frame_add(&ws->out, WS_PING, BYTES_LIT(""));
            pinged_ms = http__now_ms();
        }
        struct pollfd fds[] = {{.fd = x->stream->fd, .events = has_room(ws) ? POLLIN : POLLRDHUP},
                               http__upstream_events(x)};
        if (http__poll(fds, 2, http__now_ms() + SESSION_CHECK_MS) < 0)
            close_with(ws, GOING_AWAY, "The node is stopping.");
        else if (fds[0].revents != 0 && !http__receive(x->stream, 0))
            return;
        else if (fds[1].revents != 0)
            read_node(ws);
    }
}

static bool is_valid_key(struct bytes key)
{
    struct buf nonce = {.tag = MEM_CONN};
    bool is_valid = key.len == 24 && base64_decode(&nonce, key) && nonce.len == 16;
    buf_free(&nonce);
    return is_valid;
}

static bool upgrade(struct exchange *x)
{
    const struct http_request *r = &x->request;
    struct bytes key = http_request_header(r, "Sec-WebSocket-Key");
    buf_addf(&x->headers, "Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n");
    if (!http_request_lists(r, "Upgrade", "websocket") ||
        !http_request_lists(r, "Sec-WebSocket-Version", "13"))
        return http__refuse(x, 426,
                            "This path is a WebSocket. Plain requests go to /api/v1/command.");
    if (r->parser.method != HTTP_GET || r->parser.http_minor == 0 ||
        !http_request_lists(r, "Connection", "Upgrade") || !is_valid_key(key))
        return http__refuse(x, 400,
                            "A WebSocket needs GET, HTTP/1.1, Connection: Upgrade and a "
                            "Sec-WebSocket-Key of 16 bytes in base64.");
    char challenge[64];
    uint8_t digest[SHA1_BYTES];
    (void)snprintf(challenge, sizeof challenge, "%.24s258EAFA5-E914-47DA-95CA-C5AB0DC85B11",
                   (const char *)key.data);
    sha1(bytes_of(challenge), digest);
    buf_addf(&x->headers, "Connection: Upgrade\r\nSec-WebSocket-Accept: ");
    base64_encode(&x->headers, bytes_view(digest, sizeof digest));
    buf_addf(&x->headers, "\r\n");
    return http__begin_stream(x, 101);
}

void http__websocket(struct exchange *x)
{
    struct websocket ws = {.x = x};
    buf_init(&ws.message, MEM_CONN);
    buf_init(&ws.out, MEM_CONN);
    struct bytes query = buf_bytes(&x->request.target);
    (void)fields_cut(&query, '?');
    if ((!bytes_is(query, "scope=cluster") || http__cover_cluster(x)) && upgrade(x)) relay(&ws);
    buf_free(&ws.message);
    buf_free(&ws.out);
}
