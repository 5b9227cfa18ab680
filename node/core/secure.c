/* TLS for client connections, on each connection's worker. A handshake signature costs as much
 * as hundreds of GETs. So handshakes run in steps, a few per loop iteration, and a burst of new
 * clients does not stall the existing ones.
 *
 *   in:   socket → secure_hear → [`early` → step(), during the handshake] → conn__hear
 *   out:  c->sending → secure_send → `wire`, a piece at a time → socket → secure_go_on */
#include "node/core/secure.h"

#include "node/core/certificates.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "node/operator/config/tls.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/rt/tls.h"

#define PIECE_BYTES (64u << 10) /* The most plaintext that is encrypted in one step. */
#define STEPS_US_MAX 1000u      /* Time for handshakes in one loop iteration. */
#define KEEP_BYTES 512u

struct secure { /* TLS state of one connection. */
    struct conn *conn;
    struct tls *tls;
    struct buf wire;         /* Ciphertext that the kernel is sending. */
    size_t sealed;           /* Bytes of c->sending that are already encrypted. */
    struct buf early;        /* Received bytes that wait for the next handshake step. */
    uint32_t heard;          /* Bytes received during the handshake. */
    int64_t anonymous_bytes; /* Its part of the sum of that name. */
    bool ready, over, waits;
    bool ended;                   /* The socket reached EOF after the bytes in `early`. */
    struct secure *next_step;     /* Links the connections that have bytes in `early`. */
    struct secure *older, *newer; /* Links the connections that are still in the handshake. */
};
struct secures {                      /* TLS state of one worker. */
    struct secure *step, **step_tail; /* Queue of connections that wait for a handshake step. */
    struct secure *oldest, *newest;
};

static struct secure *secure_of(const struct conn *c)
{
    return c->module[CONN_MODULE(secure)];
}
static struct secures *secures_of(const struct conn *c)
{
    return module_state(c->worker, secure);
}

/* ---- Loading certificates */

static bool has_port(void)
{
    return config.tls_port != 0 || config.proxy_tls_port != 0;
}

bool secure_load(void)
{
    char why[400];
    if (!has_port() || certificates_load(CERTIFICATES_CLIENTS, why, sizeof why)) return true;
    log_warning("tls", "%s", why);
    return false;
}

/* Returns the context of any listener with TLS, or NULL. They all show the same certificate. */
static const struct tls_context *context_in_use(void)
{
    for (enum certificates_use use = 0; use < CERTIFICATES_USES; use++)
        if (certificates_of(use) != NULL && (use != CERTIFICATES_CLIENTS || has_port()))
            return certificates_of(use);
    return NULL;
}

bool secure_ca_seconds_left(int64_t *out)
{
    const struct tls_context *context = context_in_use();
    return context != NULL && tls_ca_seconds_left(context, out);
}

bool secure_seconds_left(int64_t *out)
{
    const struct tls_context *context = context_in_use();
    if (context != NULL) *out = tls_seconds_left(context);
    return context != NULL;
}

/* ---- The lists of connections that are still in the handshake */

static void join_waiting(struct secure *s)
{
    struct secures *all = secures_of(s->conn);
    s->waits = true;
    s->older = all->newest;
    if (all->newest != NULL)
        all->newest->newer = s;
    else
        all->oldest = s;
    all->newest = s;
}

static void leave_waiting(struct secure *s)
{
    struct secures *all = secures_of(s->conn);
    if (!s->waits) return;
    s->waits = false;
    *(s->older != NULL ? &s->older->newer : &all->oldest) = s->newer;
    *(s->newer != NULL ? &s->newer->older : &all->newest) = s->older;
}

static void leave_steps(struct secure *s)
{
    struct secures *all = secures_of(s->conn);
    struct secure **link = &all->step;
    while (*link != NULL && *link != s)
        link = &(*link)->next_step;
    if (*link == NULL) return;
    *link = s->next_step;
    if (s->next_step == NULL) all->step_tail = link;
}

/* ---- Anonymous connections. No workspace pays for them, so together they leave as much free as they take. */

#define ANONYMOUS_BYTES_MIN (1 << 20)
static _Atomic int64_t anonymous_bytes;

static void count_anonymous(struct secure *s, size_t bytes)
{
    anonymous_bytes += (int64_t)bytes - s->anonymous_bytes;
    s->anonymous_bytes = (int64_t)bytes;
}

/* Returns false, and stops counting the connection, once it has logged in and sent a request. */
static bool stays_anonymous(struct secure *s)
{
    if (s->anonymous_bytes > 0 && s->conn->session.authenticated && s->conn->commands > 0)
        count_anonymous(s, 0);
    return s->anonymous_bytes > 0;
}

static void find_oldest_anonymous(struct conn *c, void *oldest)
{
    struct conn **found = oldest;
    if (secure_of(c) != NULL && stays_anonymous(secure_of(c)) &&
        (*found == NULL || c->id < (*found)->id))
        *found = c;
}

static void complain(struct conn *c, const char *why)
{
    log_warning("tls", "closing client addr=%s{peer}: %s{reason}", c->peer, why);
}

/* The oldest ones go, so that a client which logs in at once is served. */
static void admit_anonymous(struct secure *s)
{
    count_anonymous(s, sizeof *s->conn + secure_bytes(s->conn));
    while (unlikely(anonymous_bytes > max_i64(headroom_lately(), ANONYMOUS_BYTES_MIN))) {
        struct conn *oldest = NULL;
        worker_each_conn(s->conn->worker, find_oldest_anonymous, &oldest);
        if (oldest == NULL || oldest == s->conn) return;
        complain(oldest, "it has not logged in or sent a request, and the node is short of memory");
        count_anonymous(secure_of(oldest), 0);
        conn_close_now(oldest);
    }
}

/* ---- Opening and closing */

static struct secure *secure_new(struct conn *c, struct tls *tls)
{
    struct secure *s = mem_zalloc(MEM_CONN, sizeof *s);
    s->conn = c;
    s->tls = tls;
    buf_init(&s->wire, MEM_CONN);
    buf_init(&s->early, MEM_CONN);
    c->module[CONN_MODULE(secure)] = s;
    return s;
}

void secure_adopt(struct conn *c, struct tls *tls)
{
    secure_new(c, tls)->ready = true;
}

void secure_open(struct conn *c)
{
    struct secure *s = secure_new(c, tls_new(certificates_of(CERTIFICATES_CLIENTS), true));
    join_waiting(s);
    if (s->tls == NULL)
        conn_close_now(c);
    else
        admit_anonymous(s);
}

static void on_closed(struct conn *c)
{
    struct secure *s = secure_of(c);
    if (s == NULL) return;
    count_anonymous(s, 0);
    leave_waiting(s);
    if (s->early.len > 0) leave_steps(s);
}

void secure_free(struct conn *c)
{
    struct secure *s = secure_of(c);
    if (s == NULL) return;
    tls_free(s->tls);
    buf_free(&s->wire);
    buf_free(&s->early);
    mem_free(MEM_CONN, s, sizeof *s);
}

/* ---- Encrypting and sending output */

/* Starts sending `wire`. Returns false if it is empty. */
static bool send_wire(struct conn *c, struct secure *s)
{
    struct io *io = c->worker->shard.io;
    if (s->wire.len == 0) return false;
    c->flags |= CONN_SENDING;
    io->ops->stream_send(io, &c->stream, s->wire.data, s->wire.len);
    return true;
}

/* Encrypts and sends the next piece of c->sending, along with any pending TLS protocol messages.
 * Returns false if there was nothing to send. */
static bool seal(struct conn *c, struct secure *s)
{
    const char *why = NULL;
    assert(s->sealed <= c->sending.len);
    size_t left = c->sending.len - s->sealed;
    struct bytes piece =
        bytes_view(c->sending.data + s->sealed, left < PIECE_BYTES ? left : PIECE_BYTES);
    s->wire.len = 0;
    if (s->over) return false;
    if (tls_send(s->tls, piece, &s->wire, &why) != RC_OK) {
        conn_close_now(c);
        return true;
    }
    s->sealed += piece.len;
    return send_wire(c, s);
}

void secure_send(struct conn *c)
{
    struct secure *s = secure_of(c);
    (void)stays_anonymous(s);
    s->sealed = 0;
    (void)seal(c, s);
}

bool secure_go_on(struct conn *c)
{
    struct secure *s = secure_of(c);
    c->active_ms = reactor_now_ms(&c->worker->shard.reactor);
    if (seal(c, s)) return true;
    if (s->wire.cap > KEEP_BYTES && c->out.len == 0) buf_free(&s->wire);
    return false;
}

void secure_end_send(struct conn *c)
{
    secure_of(c)->sealed = 0;
}

bool secure_say_goodbye(struct conn *c)
{
    struct secure *s = secure_of(c);
    if (!s->ready || s->over) return false;
    tls_end(s->tls);
    bool says = seal(c, s);
    s->over = true;
    return says;
}

/* ---- Decrypting input */

static bool on_plain(void *ctx, struct bytes text)
{
    struct conn *c = ctx;
    conn__hear(c, text);
    return !(c->flags & CONN_CLOSING);
}

/* Logs the client in under a name from its certificate. If there is no such user, the session
 * stays unchanged and the next name is tried. */
static bool take_user(void *ctx, struct bytes name)
{
    struct conn *c = ctx;
    return !authority->become(&c->session, name);
}

static void find_user(struct conn *c, const struct tls *tls)
{
    struct buf name;
    if (tls_opts.user == TLS_USER_URI) tls_each_name(tls, TLS_URI, take_user, c);
    if (tls_opts.user != TLS_USER_CN) return;
    buf_init(&name, MEM_CONN);
    if (tls_common_name(tls, &name)) (void)take_user(c, buf_bytes(&name));
    buf_free(&name);
}

static void close_waiting(struct conn *c, struct secure *s, const char *why)
{
    const char *same;
    complain(c, why);
    if (c->flags & CONN_SENDING) {
        conn_close_now(c);
        return;
    }
    s->wire.len = 0;
    /* Produces the TLS alert. */
    enum rc rc = tls_send(s->tls, bytes_view(NULL, 0), &s->wire, &same);
    s->over = true;
    if (rc != RC_NOMEM && send_wire(c, s))
        conn_close_after_reply(c);
    else
        conn_close_now(c);
}

static void receive(struct conn *c, struct secure *s, struct bytes sealed)
{
    const char *why = "no memory";
    enum rc rc = tls_receive(s->tls, sealed, on_plain, c, &why);
    if (c->flags & CONN_CLOSING) return;
    if (rc != RC_OK && rc != RC_CLOSED) {
        if (s->ready) complain(c, why);
        s->ready ? conn_close_now(c) : close_waiting(c, s, why);
        return;
    }
    if (!s->ready && tls_ready(s->tls)) {
        s->ready = true;
        leave_waiting(s);
        /* Log the client in now, before any requests that arrived with the end of the handshake
         * run. */
        find_user(c, s->tls);
    }
    if (!(c->flags & CONN_SENDING)) (void)seal(c, s);
    if (rc == RC_CLOSED) conn__hear_end(c);
}

/* ---- Running the handshake in steps */

#define TLS_HANDSHAKE 22 /* First byte of a TLS handshake record. */
#define SPEAK_TLS                                                                                  \
    "-ERR This port speaks TLS. Connect with TLS (redis-cli --tls), or to the port without it\r\n"

static void refuse_plain(struct conn *c, struct secure *s)
{
    complain(c, "it does not speak TLS, which tls-port expects");
    s->over = true;
    buf_add_bytes(&s->wire, BYTES_LIT(SPEAK_TLS));
    (void)send_wire(c, s);
    conn_close_after_reply(c);
}

static void pause_input(struct conn *c)
{
    if (c->flags & CONN_RECV_PAUSED) return;
    c->flags |= CONN_RECV_PAUSED;
    c->worker->shard.io->ops->stream_pause(c->worker->shard.io, &c->stream);
}

static void resume_input(struct conn *c)
{
    if (!(c->flags & CONN_RECV_PAUSED)) return;
    c->flags &= ~(uint32_t)CONN_RECV_PAUSED;
    c->worker->shard.io->ops->stream_resume(c->worker->shard.io, &c->stream);
}

void secure_hear(struct conn *c, struct bytes sealed)
{
    struct secure *s = secure_of(c);
    struct secures *all = secures_of(c);
    if (s->over) return;
    if (s->ready) {
        receive(c, s, sealed);
        return;
    }
    if (s->heard == 0 && sealed.data[0] != TLS_HANDSHAKE) {
        refuse_plain(c, s);
        return;
    }
    if (s->early.len == 0) {
        s->next_step = NULL;
        module_use(MODULE_secure);
        *all->step_tail = s;
        all->step_tail = &s->next_step;
    }
    buf_add_bytes(&s->early, sealed);
    s->heard += (uint32_t)sealed.len;
    /* Pause rather than close: the excess may be requests that follow the handshake. */
    if (s->early.len > HANDSHAKE_BYTES_MAX) pause_input(c);
}

bool secure_hear_end(struct conn *c)
{
    struct secure *s = secure_of(c);
    s->ended = s->early.len > 0;
    return s->ended;
}

static void step(struct secure *s)
{
    struct conn *c = s->conn;
    struct buf early = s->early;
    buf_init(&s->early, MEM_CONN);
    resume_input(c);
    receive(c, s, buf_bytes(&early));
    buf_free(&early);
    if (!s->ready && !s->over && !(c->flags & CONN_CLOSING) && s->heard > HANDSHAKE_BYTES_MAX)
        close_waiting(c, s, "its handshake is too long");
    if (s->anonymous_bytes > 0) admit_anonymous(s);
    if (s->ended && !(c->flags & CONN_CLOSING)) conn__hear_end(c);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool open_module(struct worker *w)
{
    struct secures *all = module_state(w, secure);
    all->step_tail = &all->step;
    return true;
}

static void take_steps(struct worker *w)
{
    struct secures *all = module_state(w, secure);
    if (likely(all->step == NULL)) return;
    const struct clock *clock = w->shard.reactor.clock;
    uint64_t start_ns = clock_mono_ns(clock);
    do {
        struct secure *s = all->step;
        all->step = s->next_step;
        if (all->step == NULL) all->step_tail = &all->step;
        step(s);
    } while (all->step != NULL && clock_mono_ns(clock) - start_ns < STEPS_US_MAX * UINT64_C(1000));
}

static bool has_steps(const struct worker *w)
{
    const struct secures *all = module_state(w, secure);
    return all->step != NULL;
}

static void close_late(struct worker *w, int64_t now_ms)
{
    struct secures *all = module_state(w, secure);
    while (all->oldest != NULL && now_ms - all->oldest->conn->created_ms > HANDSHAKE_MS_MAX) {
        struct conn *c = all->oldest->conn;
        complain(c, "its handshake took too long");
        conn_close_now(c);
    }
}

size_t secure_bytes(const struct conn *c)
{
    const struct secure *s = secure_of(c);
    return s == NULL ? 0 : sizeof *s + s->wire.cap + s->early.cap + tls_bytes(s->tls);
}

static bool conn_may_move(struct conn *c)
{
    const struct secure *s = secure_of(c);
    return s->ready && !s->over && !s->waits && !s->ended && s->early.len == 0;
}

const struct worker_module secure_module = {.on_demand = true,
                                            .state_bytes = sizeof(struct secures),
                                            .open = open_module,
                                            .iteration_begin = take_steps,
                                            .pending = has_steps,
                                            .cron = close_late,
                                            .conn_closed = on_closed,
                                            .conn_may_move = conn_may_move,
                                            .conn_bytes = secure_bytes,
                                            .init = secure_load,
                                            .stop = certificates_stop};
