/* node/cluster/proxy/upstream.c: one client's channel to one node, on the client's worker. Replies
 * come back in the order in which the fragments were sent. */
#include "node/cluster/proxy/proxy_priv.h"
#include "node/requests/dispatch/forward.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/pubsub/tracking.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/sha.h"
#include "shard/resp/value.h"
#include "shard/script/script.h"

/* A timeout of last resort for a silent node. Without a majority of voters, the cluster never
 * declares a node failed. */
#define SILENT_S_MAX 300u
#define OPTIONAL_SILENT_S_MAX 1u
#define AFTER_EOF_S_MAX 10u
#define FIRST_WINDOW_BYTES (16u << 10)
#define MESSAGE_COPIES 3u /* Publishing a message makes so many. */
#define SHORT_PUSH_BYTES 1024u
#define SHORT_REPLY_BYTES 256u /* An error in its place would save nothing. */
#define CUT_ERROR_BYTES 1000u
#define SHORT_SCRIPT_BYTES 2048u
#define SCRIPTS_MAX 64u /* The number of script hashes that a channel remembers having sent. */
#define ERR_UNPUBLISHED                                                                            \
    "IOERR the command has run, but a message of it was not published, because this node has no "  \
    "memory for it. Publish smaller messages"

struct upstream *upstream__find(const struct proxy_client *p, struct topo_id id)
{
    struct upstream *u = p->upstreams;
    while (u != NULL && !topo_id_equal(u->node, id))
        u = u->next;
    return u;
}

static bool is_open(const struct upstream *u)
{
    return u->channel.link != NULL;
}

static bool has_quota(const struct conn *c)
{
    return c != NULL && account_quota(c->unread.tenant) != 0;
}

static struct upstream *upstream_new(struct proxy_client *p, struct topo_id id)
{
    struct proxy_worker *pw = module_state(p->worker, proxy);
    struct upstream *u = mem_alloc(MEM_CONN, sizeof *u);
    *u = (struct upstream){.next = p->upstreams,
                           .client = p,
                           .node = id,
                           .tag = ++pw->upstreams,
                           .in.tag = MEM_CONN,
                           .push.tag = MEM_CONN,
                           .scripts.tag = MEM_CONN,
                           .sent_tail = &u->sent};
    p->upstreams = u;
    mux_open(p->worker, &u->channel, id,
             has_quota(p->conn) ? FIRST_WINDOW_BYTES : MUX_CREDIT_BYTES);
    return u;
}

/* Returns the channel to that node, and opens one if there is none. */
static struct upstream *upstream_to(struct proxy_client *p, struct topo_id id)
{
    struct upstream *u = upstream__find(p, id);
    if (u == NULL) u = upstream_new(p, id);
    u->channel.tenant = has_quota(p->conn) ? p->conn->unread.tenant : 0;
    return u;
}

void upstream__lose(struct mux_channel *ch, struct mux_loss loss)
{
    struct upstream *u = container_of(ch, struct upstream, channel);
    uint32_t silent_ms = loss.silent_ms == 0 && !loss.was_up ? u->silent_s * 1000 : loss.silent_ms;
    if (u->sent != NULL && u->client->waited_ms < silent_ms) u->client->waited_ms = silent_ms;
    if (u->sent != NULL && loss.lacks_memory) u->client->waited_ms += u->silent_s * 1000;
    for (struct fragment *f = u->sent; f != NULL; f = f->next_sent) {
        f->met_silence |= loss.silent_ms != 0;
        f->met_full_node = loss.lacks_memory;
    }
    u->lost = true;
    u->was_delivered |= loss.was_delivered;
    proxy__wake(u->client);
}

static struct fragment *take_oldest(struct upstream *u)
{
    struct fragment *f = u->sent;
    assert(f->state == FRAGMENT_SENT && u->client->in_flight > 0);
    u->sent = f->next_sent;
    if (u->sent == NULL) u->sent_tail = &u->sent;
    u->client->in_flight--;
    assert(u->client->bare_reads >= f->is_bare);
    u->client->bare_reads -= f->is_bare;
    return f;
}

static void expect_message(struct upstream *u, size_t bytes)
{
    channel_expect((int64_t)bytes - (int64_t)u->message_bytes);
    u->message_bytes = bytes;
}

static void end_push(struct upstream *u)
{
    expect_message(u, 0);
    buf_free(&u->push);
}

static void upstream_close(struct upstream *u)
{
    /* Requests that wait for their link to connect will still be sent, so they count as delivered. */
    bool was_delivered = is_open(u) || u->was_delivered;
    while (u->sent != NULL)
        (was_delivered && u->sent->was_written ? fragment__outcome_unknown
                                               : fragment__not_delivered)(take_oldest(u));
    struct conn *c = u->client->conn;
    if ((was_delivered || u->has_heard) && u->tracking != 0 && c != NULL && tracking_of(c) != NULL)
        tracking_report(c, bytes_view(NULL, 0));
    mux_close(&u->channel);
    buf_free(&u->scripts);
    buf_free(&u->in);
    end_push(u);
    mem_free(MEM_CONN, u, sizeof *u);
}

/* ---- Sending fragments. */

/* Makes the other node track keys with the client's CLIENT TRACKING options. `is_late` means that
 * changes may already have gone unnoticed. That matters only for BCAST, since a read brings the
 * options along. */
static void write_tracking(struct upstream *u, const struct proxy_job *j, bool is_late,
                           struct buf *out)
{
    const struct conn *c = u->client->conn;
    const struct tracking *t = proxy_is_one_address(c) ? tracking_of(c) : NULL;
    /* A channel to this same node needs no BCAST tracking, because this node notifies the client
     * directly. */
    if (t != NULL && (t->how & TRACKING_BCAST) &&
        topo_id_equal(u->node, c->worker->map->nodes[c->worker->map_me].info.id))
        t = NULL;
    if (likely(u->tracking == (t != NULL ? t->version : 0))) return;
    u->tracking = t != NULL ? t->version : 0;
    if (t != NULL) peer__write_session(j, u, out); /* Its prefixes are the workspace's. */
    u->session.is_set = false;
    tracking_write_for_peer(c, t, is_late && t != NULL && (t->how & TRACKING_BCAST), out);
}

static bool has_script(const struct upstream *u, const uint8_t *sha)
{
    for (size_t at = 0; at < u->scripts.len; at += SHA1_TEXT)
        if (memcmp(u->scripts.data + at, sha, SHA1_TEXT) == 0) return true;
    return false;
}

/* Sends the other node the text of the scripts that a forwarded request calls by hash, if this node
 * has them. */
static void write_scripts(struct upstream *u, const struct proxy_job *j, struct buf *out)
{
    for (size_t at = 0; at < j->scripts.len; at += SHA1_TEXT) {
        struct bytes sha = bytes_view(j->scripts.data + at, SHA1_TEXT);
        struct buf text = {.tag = MEM_CONN};
        if (has_script(u, sha.data) || !script_text_of(sha, &text)) continue;
        resp_write_command(out, (struct bytes[]){BYTES_LIT("@LEARN"), buf_bytes(&text)}, 2);
        buf_free(&text);
        if (u->scripts.len == SCRIPTS_MAX * SHA1_TEXT) u->scripts.len = 0;
        buf_add_bytes(&u->scripts, sha);
    }
}

/* Writes the commands without a reply that must precede a fragment, and @ASKING. */
static void write_preamble(struct upstream *u, const struct fragment *f, struct buf *out)
{
    if (u->fenced && u->sent == NULL) {
        buf_add_bytes(out, BYTES_LIT("*1\r\n$7\r\n@RESUME\r\n"));
        u->fenced = false;
        /* After an error, send the session and the scripts again. The other node may have lacked
         * the user and have it now, or may have forgotten a script. */
        u->session.is_set = false;
        u->scripts.len = 0;
    }
    if (f->job->flags & JOB_UNWATCH) buf_add_bytes(out, BYTES_LIT("*1\r\n$8\r\n@UNWATCH\r\n"));
    write_tracking(u, f->job, false, out);
    peer__write_session(f->job, u, out);
    write_scripts(u, f->job, out);
    /* The EXEC may have a SELECT or HELLO. */
    if ((f->job->flags & JOB_EXEC) && conn_pend_at(u->client->conn, f->job->pend)->join != NULL) {
        u->session.is_set = false;
        u->name = 0;
    }
    if (f->asking) buf_add_bytes(out, BYTES_LIT("*1\r\n$7\r\n@ASKING\r\n"));
}

static struct buf *empty_scratch(const struct upstream *u)
{
    struct buf *scratch = &((struct proxy_worker *)module_state(u->client->worker, proxy))->scratch;
    scratch->tag = MEM_CONN;
    scratch->len = 0;
    return scratch;
}

static void write_unnumbered(struct upstream *u, struct bytes command)
{
    if (command.len == 0) return;
    mux_write(&u->channel, command);
    /* The number of commands is unknown here, and cannot exceed that of their bytes. */
    u->is_numbered = false;
    u->serial += command.len;
    if (u->serial > *u->channel.serial) *u->channel.serial = u->serial;
}

void upstream__tell(struct upstream *u, const struct bytes *argv, uint32_t argc)
{
    if (u == NULL || !is_open(u)) return;
    struct buf *command = empty_scratch(u);
    resp_write_command(command, argv, argc);
    write_unnumbered(u, buf_bytes(command));
}

struct upstream *upstream__keep_reported(struct proxy_client *p, struct topo_id id)
{
    struct upstream *u = upstream_to(p, id);
    if (!is_open(u) || u->sent != NULL) return u;
    struct buf *commands = empty_scratch(u);
    const struct proxy_job none = {.client = p, .map = p->worker->map};
    write_tracking(u, &none, true, commands);
    peer__write_session(&none, u, commands);
    write_unnumbered(u, buf_bytes(commands));
    return u;
}

static void write_fragment(struct upstream *u, struct fragment *f, bool has_successor)
{
    struct buf *preamble = empty_scratch(u);
    write_preamble(u, f, preamble);
    write_unnumbered(u, buf_bytes(preamble));
    if (unlikely(preamble->cap > SHORT_SCRIPT_BYTES))
        buf_free(preamble); /* A workspace pays for it. */
    if (unlikely(f->inquires)) {
        upstream__tell(
            u,
            (struct bytes[]){BYTES_LIT("@RECEIPT"), bytes_view(&f->question, sizeof f->question)},
            2);
    } else if (has_successor && (f->job->flags & JOB_HAS_RECEIPT) &&
               f->job->map->marks_count == 0) {
        inquiry__number(u, f);
        mux_write(&u->channel, buf_bytes(&f->request));
    } else {
        write_unnumbered(u, buf_bytes(&f->request));
    }
}

void upstream__send(struct fragment *f, bool has_successor)
{
    assert(f->state == FRAGMENT_UNSENT);
    struct proxy_client *p = f->job->client;
    struct upstream *u = upstream_to(p, f->node);
    if (u->lost && u->sent == NULL) u->was_delivered = false;
    bool is_promised = has_successor && !f->inquires && inquiry__promises(f->job->map, f->group);
    if (!f->inquires) {
        f->question.ticket.channel = 0;
        f->is_sure = is_promised && inquiry__is_sure(f);
    }
    f->is_bare = is_promised && !f->is_sure && (f->job->flags & JOB_READS);
    p->bare_reads += f->is_bare;
    f->was_written = is_open(u);
    if (f->was_written) write_fragment(u, f, has_successor);
    if (f->was_written) mux_await(&u->channel, (f->job->flags & JOB_PIPELINED) && !f->inquires);
    if (f->job->flags & JOB_BEGINS_TXN) away__find(p, f->node)->tag = u->tag;
    f->state = FRAGMENT_SENT;
    f->replies_due = f->inquires ? 1 : f->commands + f->asking;
    f->reply.len = 0;
    f->next_sent = NULL;
    *u->sent_tail = f;
    u->sent_tail = &f->next_sent;
    p->in_flight++;
    if (unlikely(f->job->flags & JOB_BLOCKS) && (p->conn->flags & CONN_EOF)) proxy__wake(p);
}

bool upstreams__unblock(struct conn *c, struct bytes error)
{
    bool sent = false;
    if (!proxy_shows_blocked(c)) return false;
    if (proxy__of(c)->jobs->flags & JOB_UNBLOCKED) return true;
    for (struct upstream *u = proxy__of(c)->upstreams; u != NULL; u = u->next) {
        if (u->sent == NULL || !is_open(u)) continue;
        mux_unblock(&u->channel, error.len > 0);
        proxy__of(c)->jobs->flags |= JOB_UNBLOCKED;
        sent = true;
    }
    return sent;
}

/* ---- Receiving replies. */

/* Chooses where a value goes. A fragment keeps its first error, or else its last reply. */
static void begin_value(struct upstream *u, uint8_t type)
{
    struct fragment *f = u->sent;
    u->scan = RESP_SCAN_ONE;
    u->is_error = type == RESP_ERROR;
    u->lost |= type != RESP_PUSH && f == NULL;
    u->is_push = type == RESP_PUSH || f == NULL;
    if (u->is_push)
        u->value = &u->push;
    else
        u->value = f->reply.len == 0 && (u->is_error || f->replies_due == 1) ? &f->reply : NULL;
}

/* A push is a message that the client has published, or an invalidation: the array of the changed keys, or
 * nothing if all may have changed. Both reach the client after the replies that are under way. */
static void end_value(struct upstream *u)
{
    struct conn *c = u->client->conn;
    if (u->is_push && u->push.len == 0) return; /* It has been given up. */
    u->publishes = u->is_push && channel_take_back(c->worker, buf_bytes(&u->push));
    if (!u->is_push) {
        u->fenced |= u->is_error;
        if (--u->sent->replies_due == 0) fragment__answered(take_oldest(u));
        return;
    }
    size_t head = dispatch_wire_head(buf_bytes(&u->push), &(int64_t){0});
    if (!u->publishes && tracking_of(c) != NULL)
        tracking_report(c, bytes_view(u->push.data + head, u->push.len - head));
    end_push(u);
}

/* The rest of the value that is arriving is dropped. */
static void replace_value(struct upstream *u, struct bytes with)
{
    buf_free(u->value);
    buf_add_bytes(u->value, with);
    u->value = NULL;
}

/* What has been asked for arrives in any case, so workspaces hold back well before the process is full. */
static bool is_short(uint64_t tenant)
{
    return account_all_are_full || !account_has_spare(tenant) ||
           (tenant != 0 && headroom_lately() < 2 * (int64_t)headroom_reserve());
}

bool proxy__is_short(const struct conn *c)
{
    return is_short(c->unread.tenant);
}

/* An error is not passed on while it arrives, and a script can make one of any length. */
static void cut_error(struct upstream *u)
{
    struct buf head = {.tag = MEM_CONN};
    buf_add(&head, u->value->data, CUT_ERROR_BYTES);
    buf_add_bytes(&head, BYTES_LIT("... (cut for lack of memory)\r\n"));
    replace_value(u, buf_bytes(&head));
    buf_free(&head);
}

/* Gives up a reply for which the workspace or the process has no memory. Only a read may get an error
 * for that, because the reply of a write may hold popped elements. Credit bounds that one. */
static void limit_reply(struct upstream *u, const struct conn *c)
{
    const struct proxy_job *j = u->sent->job;
    bool is_read = j->scatter != NULL || (j->flags & (JOB_READS | JOB_MAY_FAIL));
    if (is_read && account_must_stop(c->unread.tenant, 0))
        replace_value(u, BYTES_LIT("-" ERR_OVERRUN "\r\n"));
    else if ((j->flags & JOB_MAY_FAIL) && !headroom_has_copies(1, u->value->len))
        replace_value(u, BYTES_LIT("-" ERR_BUDGET "\r\n"));
    else if (u->is_error && u->value->len > SMALL_OUTPUT_BYTES && proxy__is_short(c))
        cut_error(u);
}

/* A reply counts for the client's workspace while it arrives. A read that is being passed on is bounded
 * by credit. A request across nodes has its own budget, but that sees a reply only once it is whole. */
static void add_to_value(struct upstream *u, struct bytes more)
{
    struct conn *c = u->client->conn;
    uint64_t before = account_enter(c->unread.tenant);
    buf_add_bytes(u->value, more);
    (void)account_enter(before);
    if (unlikely(u->value->len > SHORT_REPLY_BYTES) && !u->is_push && !u->sent->inquires &&
        !conn_is_peer(c) && (u->sent->merged == 0 || !(u->sent->job->flags & JOB_READS)))
        limit_reply(u, c);
}

/* Returns the bytes of `in` that it has used. */
static size_t read_values(struct upstream *u, struct bytes in)
{
    size_t at = 0;
    while (at < in.len) {
        if (resp_scan_is_done(&u->scan)) begin_value(u, in.data[at]);
        int64_t len = resp_scan(&u->scan, bytes_view(in.data + at, in.len - at));
        if ((u->lost |= len < 0)) break;
        if (u->value != NULL && len > 0) add_to_value(u, bytes_view(in.data + at, (size_t)len));
        if (!u->is_push) u->silent_s = 0;
        at += (size_t)len;
        if (!resp_scan_is_done(&u->scan) || u->lost) break;
        end_value(u);
    }
    return at;
}

void upstream__hear(struct mux_channel *ch, struct bytes data)
{
    struct upstream *u = container_of(ch, struct upstream, channel);
    proxy__wake(u->client);
    /* A refusal that follows covers only what the other node has not answered, and these answers are dropped. */
    u->was_delivered |= u->lost;
    if (u->lost || u->client->conn == NULL) return;
    u->has_heard = true;
    if (u->in.len == 0) {
        size_t taken = read_values(u, data);
        if (taken < data.len) buf_add(&u->in, data.data + taken, data.len - taken);
        return;
    }
    buf_add_bytes(&u->in, data);
    size_t taken = read_values(u, buf_bytes(&u->in));
    if (taken > 0) buf_consume(&u->in, taken);
}

/* ---- Credit. */

static void wake_reader(const struct conn *c)
{
    if (proxy__of(c) != NULL) proxy__wake(proxy__of(c));
}

/* Returns true if what arrives on u would only pile up here. What this node needs for itself, and
 * invalidations, never wait. */
static bool must_wait(const struct upstream *u)
{
    const struct proxy_client *p = u->client;
    struct conn *c = p->conn;
    if (u->sent == NULL || u->sent->job->deliver != NULL) return false;
    if (u->sent->job != p->jobs && p->unsent == 0) return true;
    bool has_unsent = conn_output_bytes(c) - c->held_bytes > SMALL_OUTPUT_BYTES;
    if (!(has_unsent && proxy__is_short(c)) && conn_takes_output(c)) return false;
    /* The client may write its whole pipeline before it reads, so its socket is still read. */
    conn_wait(c, WAIT_OUTPUT);
    conn__throttle(c);
    c->on_sent = wake_reader;
    return true;
}

/* A workspace's windows start small, and grow only while it has memory to spare. */
static size_t next_window(const struct mux_channel *ch)
{
    if (is_short(ch->tenant)) return FIRST_WINDOW_BYTES;
    return min_u64(ch->window + ch->heard, MUX_CREDIT_BYTES);
}

/* A script can publish faster than this node passes its messages on. The rest waits where it has run. */
static bool waits_for_messages(const struct upstream *u)
{
    struct proxy_client *p = u->client;
    if (!(u->publishes || channel_is_sent_back(buf_bytes(&u->push))) ||
        !channel_is_backed_up(u->channel.tenant))
        return false;
    if (!timer_armed(&p->retry)) reactor_arm(&p->worker->shard.reactor, &p->retry, 1);
    return true;
}

/* The rest of the message is skipped. The request's own reply will be too, because a fragment keeps its first
 * error. Without strict order, the oldest fragment may be another request's. */
static void give_up_message(struct upstream *u)
{
    struct fragment *f = u->sent;
    channel_give_up(u->client->worker, buf_bytes(&u->push));
    end_push(u);
    u->value = NULL;
    if (f == NULL || f->reply.len > 0 || f->job->deliver != NULL ||
        !(f->job->flags & (JOB_SCRIPT | JOB_EXEC | JOB_COMMITS_TXN)))
        return;
    buf_add_bytes(&f->reply, BYTES_LIT("-" ERR_UNPUBLISHED "\r\n"));
    f->question.ticket.channel = 0; /* Its receipt would report success. */
}

/* A message counts in full before its rest is asked for, so that few arrive at once. */
static void ask_for_more(struct upstream *u)
{
    size_t admitted = u->message_bytes;
    if (u->push.len > SHORT_PUSH_BYTES && channel_is_sent_back(buf_bytes(&u->push)))
        expect_message(u, u->push.len + u->scan.text_due);
    if (u->message_bytes != admitted && !headroom_has_copies(MESSAGE_COPIES, u->message_bytes))
        give_up_message(u);
    mux_give_credit(&u->channel, next_window(&u->channel));
}

void upstreams__give_credit(struct proxy_client *p)
{
    for (struct upstream *u = p->upstreams; u != NULL && p->conn != NULL; u = u->next) {
        struct mux_channel *ch = &u->channel;
        if (likely(ch->heard < ch->window / 4) || !is_open(u)) continue;
        /* A pipeline that has claimed keys counts on a full window, whether or not its client reads. */
        if (p->batch.claim != NULL && ch->window < MUX_CREDIT_BYTES)
            mux_give_credit(ch, MUX_CREDIT_BYTES);
        else if (u->message_bytes > 0 || (!must_wait(u) && !waits_for_messages(u)))
            ask_for_more(u);
    }
}

void upstreams__poll(struct proxy_client *p)
{
    for (struct upstream **at = &p->upstreams; *at != NULL;) {
        struct upstream *u = *at;
        if (u->lost || p->conn == NULL) {
            *at = u->next;
            upstream_close(u);
        } else {
            at = &u->next;
        }
    }
    if (p->conn != NULL && unlikely(p->conn->flags & CONN_EOF)) conn__recall(p->conn);
}

/* ---- Timeouts, checked once a second. */

/* Returns true if a new channel would be better, and nothing is lost with this one. */
static bool may_move(const struct upstream *u)
{
    const struct proxy_client *p = u->client;
    return is_open(u) && mux_is_outdated(&u->channel) && u->sent == NULL && p->jobs == NULL &&
           p->watch.tag != u->tag && p->txn_places.len == 0 && !p->listens && u->tracking == 0 &&
           !conn_is_peer(p->conn);
}

void upstreams__move(struct proxy_client *p)
{
    for (struct upstream *u = p->upstreams; u != NULL && p->conn != NULL; u = u->next) {
        if (likely(!may_move(u))) continue;
        u->lost = true;
        proxy__wake(p);
    }
}

static bool is_hopeless(const struct upstream *u)
{
    if (u->sent != NULL && u->sent->is_optional && u->silent_s > OPTIONAL_SILENT_S_MAX) return true;
    return u->silent_s > SILENT_S_MAX && !proxy_blocks(u->client->conn);
}

/* A full node closes the channel of a workspace's client that does not read, and only this node can tell. */
static bool has_reader(const struct upstream *u)
{
    const struct conn *c = u->client->conn;
    return c->unread.tenant != 0 && u->sent != NULL && is_open(u) &&
           (!proxy_blocks(c) || u->sent->reply.len > 0) && conn_is_read(c);
}

/* A search or a recalled request is given up after its client has closed its sending side. The
 * client may still read, so a node that is only busy gets time to answer. */
static bool is_abandoned(const struct proxy_job *j)
{
    return (j->flags & (JOB_ASKS | JOB_UNBLOCKED)) && j->eof_s >= AFTER_EOF_S_MAX;
}

void upstreams__cron(struct proxy_client *p)
{
    struct proxy_job *j = p->jobs;
    bool cancelled = j != NULL && is_abandoned(j);
    p->saw_eof = (p->conn->flags & CONN_EOF) != 0;
    if (j != NULL && j->eof_s < AFTER_EOF_S_MAX) j->eof_s += p->saw_eof;
    upstreams__move(p);
    jobs__limit_bad_way(p);
    for (struct upstream *u = p->upstreams; u != NULL; u = u->next) {
        bool lacks_credit = u->channel.heard >= u->channel.window;
        u->silent_s += u->sent != NULL && !lacks_credit;
        if (lacks_credit) proxy__wake(p); /* Other clients may have freed memory. */
        if (u->sent != NULL && is_open(u)) mux_await(&u->channel, false);
        if (has_reader(u)) mux_keep_waiting(&u->channel);
        /* A graph statement, too, outlasts its client by only a second. */
        if (p->saw_eof && u->silent_s > 1 && u->sent != NULL && u->sent->job == p->jobs)
            (void)upstreams__unblock(p->conn, BYTES_LIT("-"));
        if (cancelled || is_hopeless(u)) {
            u->lost = true;
            proxy__wake(p);
        } else if (u->in.len == 0) {
            buf_free(&u->in);
        }
    }
}
