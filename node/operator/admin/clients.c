/* node/operator/admin/clients.c: CLIENT LIST, KILL and UNBLOCK. Every worker handles its own connections,
 * and the caller's worker merges the results. */
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/operator/admin/client.h"
#include "node/operator/admin/client_filter.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch.h"

/* ---- one line of CLIENT LIST */

void client_flags(const struct conn *c, char flags[static CLIENT_FLAGS_MAX])
{
    struct conn_traits t = conn_traits(c);
    bool is_blocked_elsewhere = t.blocks_elsewhere || one_address.shows_blocked(c);
    const struct {
        bool on;
        char flag;
    } shown[] = {{t.monitor, 'O'},
                 {t.replica, 'S'},
                 {t.subscriber, 'P'},
                 {c->flags & CONN_MULTI, 'x'},
                 {c->flags & CONN_TXN, 'X'},
                 {block_shown(c) || (c->waits & WAIT_PAUSE) || is_blocked_elsewhere, 'b'},
                 {t.tracks, 't'},
                 {t.tracking_broken, 'R'},
                 {t.tracks_prefixes, 'B'},
                 {c->flags & CONN_CLOSE_AFTER_REPLY, 'c'},
                 {c->flags & CONN_UNIX, 'U'},
                 {c->session.readonly, 'r'},
                 {c->session.no_evict, 'e'},
                 {c->session.access & ACCESS_NO_TOUCH, 'T'},
                 {c->session.access & ACCESS_EXPIRED, 'I'}};
    char *to = flags;
    static_assert(COUNT_OF(shown) < CLIENT_FLAGS_MAX, "and the end");
    for (size_t i = 0; i < COUNT_OF(shown); i++)
        if (shown[i].on) *to++ = shown[i].flag;
    if (to == flags) *to++ = 'N';
    *to = 0;
}

/* A workspace does not pay for the operator's CLIENT LIST, which is copied several times. */
#define TENANT_NAME_BYTES_SHOWN 1024

void client_print(const struct conn *c, struct buf *out)
{
    int64_t now_ms = reactor_now_ms(&c->worker->shard.reactor);
    char flags[CLIENT_FLAGS_MAX];
    client_flags(c, flags);
    const struct session *s = &c->session;
    struct conn_traits t = conn_traits(c);
    int shown = c->unread.tenant != 0 ? TENANT_NAME_BYTES_SHOWN : INT32_MAX;
    buf_addf(out,
             "id=%llu addr=%s laddr=%s fd=%d name=%.*s age=%lld idle=%lld flags=%s db=%u sub=%u "
             "psub=%u ssub=%u multi=%lld watch=%u "
             "qbuf=%zu qbuf-free=%zu argv-mem=0 multi-mem=%zu rbs=%zu rbp=0 obl=%zu oll=0 omem=%zu "
             "tot-mem=%zu events=r "
             "cmd=%s user=%s redir=%lld resp=%u lib-name=%.*s lib-ver=%.*s "
             "tot-net-in=%llu tot-net-out=%llu tot-cmds=%llu",
             (unsigned long long)c->id, c->peer, c->local, c->stream.fd, shown,
             s->name != NULL ? s->name : "", (long long)((now_ms - c->created_ms) / 1000),
             (long long)((now_ms - c->active_ms) / 1000), flags, s->db, t.channels, t.patterns,
             t.shard_channels, (long long)multi_queued(c), multi_watched(c),
             c->chunk != NULL ? c->chunk_len : c->in.len, c->in.cap - c->in.len, multi_bytes(c),
             c->out.cap, c->out.len, conn_output_bytes(c), conn_memory_bytes(c),
             c->last_spec != NULL ? commands_full_name(c->last_spec) : "NULL", t.user,
             t.tracks ? (long long)t.tracking_target : -1LL, s->proto, shown,
             s->lib_name != NULL ? s->lib_name : "", shown, s->lib_ver != NULL ? s->lib_ver : "",
             (unsigned long long)c->in_bytes, (unsigned long long)c->out_bytes,
             (unsigned long long)c->commands);
}

/* ---- LIST and KILL */

/* A command about other connections. If the cluster is served through a single address (proxy
 * mode), the other nodes run it too. */
struct survey {
    struct client_filter *filter; /* NULL for CLIENT UNBLOCK. */
    struct buf question;          /* The command in RESP, if it goes to other nodes. */
    uint64_t id;                  /* The caller, or for CLIENT UNBLOCK the client that it names. */
    /* Hide the proxy's connections between nodes, because the caller sees those clients on their
     * own nodes. */
    bool hides_peers;
    bool is_by_address; /* The old form of KILL, which fails if no connection matches. */
    bool by_error;
};

static struct survey *survey_new(const struct call *c, struct client_filter *filter)
{
    const struct conn *conn = call_conn(c);
    struct survey *s = mem_alloc(MEM_EXEC, sizeof *s);
    *s = (struct survey){.filter = filter,
                         .question.tag = MEM_EXEC,
                         .id = conn->id,
                         .hides_peers = conn_is_peer(conn) || proxy_is_one_address(conn)};
    if (one_address.needs_shares(c)) resp_write_command(&s->question, c->argv, c->argc);
    return s;
}

/* Finishes the command and merges in the other nodes' replies, if any. Call it after writing this
 * node's reply. */
static void survey_end(struct call *c, struct survey *s, enum proxy_merge how)
{
    if (s->question.len > 0) one_address.add_shares(c, 0, how, buf_bytes(&s->question));
    if (s->filter != NULL) client_filter_free(s->filter);
    buf_free(&s->question);
    mem_free(MEM_EXEC, s, sizeof *s);
}

struct visit {
    const struct survey *survey;
    struct buf *out;
};

static bool takes(const struct visit *v, const struct conn *c)
{
    return !(v->survey->hides_peers && conn_is_peer(c)) &&
           client_filter_takes(v->survey->filter, c);
}

static void list_one(struct conn *c, void *ctx)
{
    struct visit *v = ctx;
    if (!takes(v, c)) return;
    client_print(c, v->out);
    buf_add_byte(v->out, '\n');
}

static void list_on_worker(struct worker *w, void *survey, struct buf *out)
{
    worker_each_conn(w, list_one, &(struct visit){survey, out});
}

static void list_join(struct call *c, void *survey, const struct bytes *answers, uint32_t count)
{
    struct buf all;
    buf_init(&all, MEM_REPLY);
    for (uint32_t i = 0; i < count; i++)
        buf_add_bytes(&all, answers[i]);
    reply_verbatim(c->reply, "txt", buf_bytes(&all));
    buf_free(&all);
    survey_end(c, survey, MERGE_LINES);
}

void client_run_list(struct call *c)
{
    struct client_filter *f = c->argc == 2 ? client_filter_all() : client_filter_new(c, 2, false);
    if (f != NULL) worker_everywhere(c, list_on_worker, list_join, survey_new(c, f));
}

/* The workers write one byte for each connection that they have killed or unblocked. */
static void count_join(struct call *c, void *survey, const struct bytes *answers, uint32_t count)
{
    struct survey *s = survey;
    int64_t sum = 0;
    for (uint32_t i = 0; i < count; i++)
        sum += (int64_t)answers[i].len;
    if (!s->is_by_address)
        reply_i64(c->reply, sum);
    else if (sum == 0)
        reply_error(c->reply, "ERR No such client");
    else
        reply_ok(c->reply);
    survey_end(c, s, s->is_by_address ? MERGE_SUCCESS : MERGE_SUM);
}

static void kill_one(struct conn *c, void *ctx)
{
    struct visit *v = ctx;
    if (!takes(v, c)) return;
    buf_add_byte(v->out, 1);
    if (c->id == v->survey->id)
        conn_close_after_reply(c); /* The caller still gets its reply. */
    else
        conn_close_now(c);
}

static void kill_on_worker(struct worker *w, void *survey, struct buf *out)
{
    worker_each_conn(w, kill_one, &(struct visit){survey, out});
}

void client_run_kill(struct call *c)
{
    bool one = c->argc == 3;
    if (c->argc == 4 && bytes_is(c->argv[2], "type") &&
        (bytes_is(c->argv[3], "master") || bytes_is(c->argv[3], "primary"))) {
        int64_t killed = 0; /* The link to the primary is not a client connection in Moon. */
        FOR_MODULES(p, kill_primary_link)
        killed += p->kill_primary_link();
        reply_i64(c->reply, killed);
        return;
    }
    struct client_filter *f =
        one ? client_filter_address(c->argv[2]) : client_filter_new(c, 2, true);
    if (f == NULL) return;
    struct survey *s = survey_new(c, f);
    s->is_by_address = one;
    worker_everywhere(c, kill_on_worker, count_join, s);
}

/* ---- UNBLOCK */

bool client_unblock(struct conn *c, bool by_error)
{
    static const char error[] = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";
    /* A null reply would not tell the client that its query was cancelled. */
    const struct request *blocked = block_request(c);
    if (blocked != NULL && spec_works_in_slices(blocked->spec)) by_error = true;
    struct buf text;
    buf_init(&text, MEM_REPLY);
    struct reply reply = {.out = &text, .proto = c->session.proto};
    if (by_error)
        buf_add(&text, error, sizeof error - 1);
    else
        reply_null_array(&reply);
    bool done = block_let_go(c, buf_bytes(&text));
    FOR_MODULES(p, conn_unblock)
    done = done || p->conn_unblock(c, bytes_view(text.data, by_error ? text.len : 0));
    if (done && by_error) shard_count_error(&c->worker->shard, text.data, text.len);
    buf_free(&text);
    return done;
}

static void unblock_one(struct conn *c, void *ctx)
{
    struct visit *v = ctx;
    if (c->id == v->survey->id && client_unblock(c, v->survey->by_error)) buf_add_byte(v->out, 1);
}

static void unblock_on_worker(struct worker *w, void *survey, struct buf *out)
{
    worker_each_conn(w, unblock_one, &(struct visit){survey, out});
}

void client_run_unblock(struct call *c)
{
    bool by_error = c->argc == 4 && bytes_is(c->argv[3], "error");
    int64_t id;
    if (c->argc > 4) {
        reply_errorf(c->reply,
                     "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try CLIENT "
                     "HELP.",
                     (int)c->argv[1].len, (const char *)c->argv[1].data);
    } else if (c->argc == 4 && !by_error && !bytes_is(c->argv[3], "timeout")) {
        reply_error(c->reply, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    } else if (!num_parse_i64(c->argv[2], &id)) {
        reply_error(c->reply, ERR_NOT_INT);
    } else {
        struct survey *s = survey_new(c, NULL);
        s->id = (uint64_t)id;
        s->by_error = by_error;
        worker_everywhere(c, unblock_on_worker, count_join, s);
    }
}
