/* node/http/http_priv.h: what the files of the admin port ask of each other. All runs on the thread of one
 * connection unless said. Deadlines are in http__now_ms(). */
#ifndef MOON_NODE_HTTP_HTTP_PRIV_H
#define MOON_NODE_HTTP_HTTP_PRIV_H

#include <poll.h>

#include "node/http/commands.h"
#include "node/http/http.h"
#include "node/http/request.h"
#include "shard/base/sha256.h"
#include "shard/link/link.h"
#include "shard/resp/fields.h"
#include "shard/resp/to_json.h"

#define HTTP_COMMANDS_MS 60000
#define HTTP_REPLIES_BYTES_MAX (64u << 20)
#define HTTP_TOKEN_CHARS 48

struct http_stream {
    int fd;
    struct tls *tls; /* NULL: plain */
    struct buf in;   /* received and decrypted */
    char peer[64], local[64];
    bool loopback, serves_probe;
    /* Who holds this connection busy: a hash of the user's name, or 0. */
    _Atomic uint64_t holder;
    _Atomic int64_t idle_since_ms; /* 0 while a worker serves it. A full port drops the oldest */
};

struct http_credentials {
    /* HTTP_SECRET knows console-auth-secret and acts as the default user. HTTP_NODE is the node itself, which may do everything. */
    enum { HTTP_ANONYMOUS, HTTP_PASSWORD, HTTP_SECRET, HTTP_NODE } kind;
    char user[256];
    char password_hash[SHA256_TEXT];
    char token[HTTP_TOKEN_CHARS + 1]; /* empty: no session */
};

/* One request and its response. */
struct exchange {
    struct http_stream *stream;
    struct http_request request;
    struct http_policy policy;
    struct http_credentials who;
    json_t *json;             /* the body of a POST: an object */
    struct link upstream;     /* to a worker, as `who` */
    int64_t deadline_ms;      /* for its replies */
    struct buf headers, body; /* of the response */
    bool cacheable, streaming;
    bool keep_alive; /* the response has left, and another request may follow */
};

/* ---- server.c */
int64_t http__now_ms(void);
/* Waits for one or two sockets. 1: see their revents; 0: the deadline has passed; -1: the node stops. */
int http__poll(struct pollfd *fds, uint32_t count, int64_t deadline_ms);

/* Before a request goes to a worker. False: its user, or all users together, hold too many connections already. */
bool http__enter(struct http_stream *s, const char *user);
void http__leave(struct http_stream *s);

/* ---- stream.c. False: the connection is of no more use. */
bool http__receive(struct http_stream *s, int64_t deadline_ms); /* may add nothing to s->in */
bool http__send(struct http_stream *s, struct bytes data);
bool http__peer_left(const struct http_stream *s);
void http__finish(struct http_stream *s); /* frees all but the descriptor */

/* ---- routes.c. Reads and answers one request. True: another may follow. */
bool http__exchange(struct http_stream *s);

/* ---- response.c */
#define HTTP_JSON "application/json"
#define HTTP_TEXT "text/plain; charset=utf-8"
void http__respond(struct exchange *x, int status, const char *type, struct bytes body);
void http__respond_json(struct exchange *x); /* 200 and x->body */
/* Only the head: the caller sends what follows, until the connection ends. */
bool http__begin_stream(struct exchange *x, int status);
/* Always false, so that a check can end in `return http__refuse(…)`. */
bool http__refuse(struct exchange *x, int status, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* ---- Checks. False: the request was refused, and has its response. */
bool http__guard(struct exchange *x);
/* Failed logins are limited for each pair of address and user name, so they keep nobody else out. */
bool http__may_try_login(struct exchange *x);
void http__count_failed_login(const struct exchange *x);
bool http__log_in(struct exchange *x);        /* opens x->upstream as whom the request names */
bool http__select_db(struct exchange *x);     /* Applies "db" and "scope" of the body. */
bool http__cover_cluster(struct exchange *x); /* Acts as "scope": "cluster" does. */
bool http__session_is_over(const struct exchange *x); /* it had one, which has ended since */

/* ---- upstream.c */
enum http_admission { HTTP_ADMITTED, HTTP_DENIED, HTTP_PROTECTED, HTTP_UNAVAILABLE };
/* Opens x->upstream as x->who. With HTTP_UNAVAILABLE the request has its response. */
enum http_admission http__connect(struct exchange *x);
/* Sends what was added to x->upstream, and waits for one reply, which stays until the next. False: refused. */
MUST_CHECK bool http__reply(struct exchange *x, struct resp_value *out);
/* The same, and an error reply refuses the request, too. */
MUST_CHECK bool http__good_reply(struct exchange *x, struct resp_value *out);
bool http__refuse_large_reply(struct exchange *x);
/* For callers with a loop of their own: what to wait for; send and receive (false: the connection has ended, or its
 * reply is too large); the next reply (1: whole, 0: not yet, -1: HTTP_UNREADABLE). */
#define HTTP_UNREADABLE                                                                            \
    "The reply is nested over 64 deep, or has a line over 64 KiB. Use a Redis client."
struct pollfd http__upstream_events(const struct link *l);
bool http__upstream_pump(struct link *l);
int http__upstream_take(struct link *l, struct resp_value *out);

/* ---- health.c. Appends INFO and, in a cluster, CLUSTER INFO. False: refused. */
bool http__read_info(struct exchange *x, const char *section, struct buf *out);

/* True if that INFO is the short one that a workspace gets; the request was refused then. */
bool http__refuses_tenant(struct exchange *x, struct bytes info);

/* ---- events.c, on a worker, once a second */
struct worker;
void http__take_sample(struct worker *w, int64_t now_ms);

/* ---- files.c. Returns an embedded file, or nothing if there is none of that name. */
struct bytes http__embedded(const char *path);

/* ---- operation.c. The main thread calls this when all connections have ended; it waits for moonctl. */
void http__end_operation(void);

/* ---- the handlers of routes.c */
typedef void http_handler(struct exchange *x);
http_handler http__sample;
http_handler http__health, http__ready, http__metrics, http__file, http__to_console,
    http__session_show, http__session_begin, http__session_end, http__command, http__batch,
    http__projection, http__events, http__websocket, http__settings, http__operation_show,
    http__operation_begin;

#endif
