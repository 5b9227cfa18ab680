/* node/operator/http/http_priv.h: what the files of the admin port share. Everything runs on the thread
 * of one HTTP connection unless its comment names another. Deadlines are times of
 * http__now_ms(). */
#ifndef MOON_NODE_OPERATOR_HTTP_HTTP_PRIV_H
#define MOON_NODE_OPERATOR_HTTP_HTTP_PRIV_H

#include <poll.h>

#include "node/core/conn.h"
#include "node/operator/http/commands.h"
#include "node/operator/http/http.h"
#include "node/operator/http/request.h"
#include "shard/base/memory/budget.h"
#include "shard/base/sha.h"
#include "shard/link/link.h"
#include "shard/resp/fields.h"
#include "shard/resp/to_json.h"

#define HTTP_COMMANDS_MS 60000
#define HTTP_REPLIES_BYTES_MAX (64u << 20)
#define HTTP_TOKEN_CHARS 48

struct http_stream {
    int fd;
    struct tls *tls; /* NULL without TLS. */
    struct buf in;   /* Bytes received and decrypted. */
    char peer[64], local[64];
    bool loopback, serves_probe;
    /* A hash of the name of the user whose request is in progress, or 0. */
    _Atomic uint64_t holder;
    /* When the connection became idle, or 0 while a worker serves it. At the connection limit,
     * the port closes the connection that has been idle longest. */
    _Atomic int64_t idle_since_ms;
    /* The request in progress if a workspace pays for it, or NULL. Other threads only test it. */
    struct exchange *_Atomic of_tenant;
    struct relay relay;
};

struct http_credentials {
    /* How a client is authenticated. With HTTP_SECRET it knows console-auth-secret and acts as
     * the default user. HTTP_NODE is the node itself, which may do everything. */
    enum { HTTP_ANONYMOUS, HTTP_PASSWORD, HTTP_SECRET, HTTP_NODE } kind;
    char user[256];
    char password_hash[SHA256_TEXT];
    char token[HTTP_TOKEN_CHARS + 1]; /* Empty without a session. */
};

/* One request and its response. */
struct exchange {
    struct http_stream *stream;
    struct http_request request;
    struct http_policy policy;
    struct http_credentials who;
    json_ref json; /* The body of a POST, which is always an object. */
    struct arena json_arena;
    struct link upstream;       /* The connection to a worker, logged in as `who`. */
    struct http_pieces unsent;  /* The client's commands, which follow upstream.out. */
    int64_t deadline_ms;        /* The deadline for the worker's replies. */
    struct buf headers, body;   /* The response being built. */
    struct work_memory memory;  /* See http__hold_input(). */
    struct account_charge head; /* What was allocated before the login. */
    bool is_charged;            /* The user's workspace has a BYTES quota. */
    size_t promised_bytes;      /* See http__affords(). */
    size_t replies_count;       /* How many replies of a batch are in `body`. */
    size_t first_reads;         /* How many commands at its start only read. */
    bool has_writes;            /* Its replies must not be refused for their size. */
    bool must_pour; /* http__reply() has failed because of their size, and has sent nothing. */
    bool cacheable, streaming;
    bool keep_alive; /* The response was sent, and another request may follow. */
};

/* ---- The clock, waiting and connection limits (server.c) */
int64_t http__now_ms(void);
/* Waits for up to two sockets. Returns 1 if one is ready, 0 at the deadline, and -1 if the node
 * is stopping. */
int http__poll(struct pollfd *fds, uint32_t count, int64_t deadline_ms);

/* Counts a request before it goes to a worker. Returns false if its user, or all users together,
 * hold too many connections. */
bool http__enter(struct http_stream *s, const char *user);
/* The same after the login, for the user of a workspace. Tenants leave room for the operator. */
bool http__enter_as_tenant(struct exchange *x);
void http__leave(struct http_stream *s);

/* ---- Socket I/O (stream.c). These functions return false if the connection can no longer be
 * used. */
/* Receives input. The call may succeed without adding to s->in. */
bool http__receive(struct http_stream *s, int64_t deadline_ms);
bool http__send(struct http_stream *s, struct bytes data);
bool http__peer_left(const struct http_stream *s);
/* Tells other threads how much this one holds. Call it before a wait. */
void http__report_memory(struct http_stream *s);
/* True if the worker has closed the connection of a tenant's request, which must then give back its memory. */
bool http__is_dismissed(const struct http_stream *s);
/* The accepting thread calls these two. The first ends the output, and frees everything but the descriptor. */
void http__finish(struct http_stream *s);
bool http__discard_input(const struct http_stream *s);

/* ---- routes.c. Reads and answers the request that begins in s->in. Returns true if another may follow. */
bool http__exchange(struct http_stream *s);

/* ---- Sending responses (response.c) */
#define HTTP_JSON "application/json"
#define HTTP_TEXT "text/plain; charset=utf-8"
void http__respond(struct exchange *x, int status, const char *type, struct bytes body);
void http__respond_json(struct exchange *x); /* Sends x->body with status 200. */
/* Sends only the head. The caller sends the rest, until the connection ends. */
bool http__begin_stream(struct exchange *x, int status);
/* Sends an error response. It always returns false, so that a check can end in `return
 * http__refuse(…)`. */
bool http__refuse(struct exchange *x, int status, const char *fmt, ...) PRINTF_LIKE(3, 4);

/* ---- Checks. Each returns false if it has refused the request and sent the response. */
bool http__guard(struct exchange *x);
/* Failed logins are limited for each pair of address and user name, so they do not lock out
 * other users. */
bool http__may_try_login(struct exchange *x);
void http__count_failed_login(const struct exchange *x);
bool http__log_in(struct exchange *x); /* Opens x->upstream as the user whom the request names. */
bool http__select_db(struct exchange *x); /* Applies "db" and "scope" of the body. */
/* Has the effect of "scope": "cluster" in the body. */
bool http__cover_cluster(struct exchange *x);
/* Returns true if the request had a session that has since ended. */
bool http__session_is_over(const struct exchange *x);

/* ---- The connection to a worker, over which commands run (upstream.c) */
enum http_admission { HTTP_ADMITTED, HTTP_DENIED, HTTP_PROTECTED, HTTP_UNAVAILABLE };
/* Opens x->upstream as x->who. If it returns HTTP_UNAVAILABLE, it has sent the response. */
enum http_admission http__connect(struct exchange *x);
/* Sends the commands that were added to x->upstream or x->unsent, and waits for one reply, which is valid
 * until the next call. Returns false if it has refused the request. */
MUST_CHECK bool http__reply(struct exchange *x, struct resp_value *out);
/* Works like http__reply(), but an error reply also refuses the request. */
MUST_CHECK bool http__good_reply(struct exchange *x, struct resp_value *out);
/* Waits until http__unread() has so many bytes. Returns false, and sends nothing, if they do not come. */
MUST_CHECK bool http__upstream_fill(struct exchange *x, size_t bytes);
struct bytes http__unread(const struct exchange *x);
struct http_pour {
    struct exchange *x;
    bool (*flush)(struct http_pour *p); /* Sends x->body and empties it. */
};
/* Adds the next reply or push to x->body, which is flushed as it fills (pour.c). After a failure the
 * JSON is incomplete, and the connection must end. */
MUST_CHECK bool http__pour(struct http_pour *p, const char *before, const char *after);
bool http__refuse_large_reply(struct exchange *x);
/* Returns true if the process has the memory for the replies that have arrived, for as many more, and
 * for their JSON. Call it after each http__upstream_pump(), and http__release() at the end. */
MUST_CHECK bool http__affords(struct exchange *x);
/* The same for so many bytes that the thread is about to allocate. A workspace's limit applies too. */
MUST_CHECK bool http__may_allocate(struct exchange *x, size_t bytes);
/* Returns true if the request may keep the input that it holds, and take more to parse it. A workspace with a
 * quota pays for that, and any other user takes it from the work budget. */
MUST_CHECK bool http__hold_input(struct exchange *x, size_t held_bytes, size_t more_bytes);
void http__release(struct exchange *x);
#define HTTP_NO_MEMORY "The node has no memory for these replies. Ask for less at once."
/* The next three functions are for callers with their own poll loop. The first returns what to poll
 * for. The second sends and receives, and returns false if the connection has ended or a reply is
 * too large. The third returns 1 for a whole reply, 0 if more must arrive, and -1 for the case that
 * HTTP_UNREADABLE describes. */
#define HTTP_UNREADABLE                                                                            \
    "The reply is nested over 64 deep, or has a line over 64 KiB. Use a Redis client."
struct pollfd http__upstream_events(const struct exchange *x);
bool http__upstream_pump(struct exchange *x);
int http__upstream_take(struct link *l, struct resp_value *out);
void http__upstream_tidy(struct link *l); /* Frees the replies that were taken. */

/* ---- health.c. Appends INFO and, in a cluster, CLUSTER INFO. Returns false if it has refused
 * the request. */
bool http__read_info(struct exchange *x, const char *section, struct buf *out);

/* If this INFO is the reduced form that a workspace's user gets, refuses the request and returns
 * true. */
bool http__refuses_tenant(struct exchange *x, struct bytes info);

/* ---- events.c. Every worker calls this once a second. */
struct worker;
void http__take_sample(struct worker *w, int64_t now_ms);

/* ---- files.c. Returns an embedded file, or nothing if there is none of that name. */
struct bytes http__embedded(const char *path);

/* ---- operation.c. Waits for moonctl to end. The main thread calls this when all connections
 * have ended. */
void http__end_operation(void);

/* ---- The request handlers that routes.c calls */
typedef void http_handler(struct exchange *x);
http_handler http__sample;
http_handler http__health, http__ready, http__metrics, http__file, http__to_console,
    http__session_show, http__session_begin, http__session_end, http__command, http__batch,
    http__projection, http__events, http__websocket, http__settings, http__operation_show,
    http__operation_begin;

#endif
