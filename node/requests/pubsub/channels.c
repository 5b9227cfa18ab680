/* Delivers published messages. The publisher sends one push to each worker that has subscribers,
 * and that worker formats it once for all of them. RESP2 and RESP3 differ only in the first
 * byte. */
#include "node/requests/pubsub/channels.h"

#include "node/access/workspace/workspace.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/core/push.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/forward.h"
#include "node/requests/pubsub/pubsub_priv.h"
#include "shard/base/hash.h"
#include "shard/base/minmax.h"
#include "shard/resp/value.h"

#define ERR_PATTERN_STEPS                                                                          \
    "ERR the patterns of PSUBSCRIBE take too many steps for this channel: use shorter patterns "   \
    "or names"
#define ERR_MISSED                                                                                 \
    "OOM too many messages were made at once, and this subscriber has missed some. Write less at " \
    "once, or use shorter names"
#define KEEP_BYTES (16u << 10) /* A larger message buffer is freed after use. */

struct pubsub { /* Per-worker state. */
    /* Scratch buffers for a message being published, and one being delivered. */
    struct buf said, heard;
    /* The subscriptions that have been told of a lost message in this batch of pushes. */
    struct idset told;
    uint64_t told_batch;
};

static struct pubsub *pubsub_of(const struct worker *w)
{
    return module_state(w, pubsub);
}

struct message {
    uint64_t hash; /* Hash of the channel. */
    enum channel_kind kind;
    enum hearers by;
    /* The offset and length of the channel's name in the bytes after this struct. Those bytes are
     * the channel and the message, as RESP bulk strings. */
    uint32_t channel_at, channel_len;
};

struct delivery {
    struct worker *worker;
    enum channel_kind kind;
    enum hearers by;
    struct bytes channel, payload; /* `payload` is already a RESP bulk string. */
};

/* Writes the start of a message, and returns the rest: the channel's name and the payload, which
 * follows it. Subscribers in a workspace get the pattern and channel without the workspace's prefix. */
static struct bytes write_head(struct buf *wire, const struct page *p, const struct delivery *d,
                               bool bound)
{
    static const char *const words[CHANNEL_KINDS] = {"message", "pmessage", "smessage"};
    struct reply reply = {.out = wire, .proto = 2};
    struct bytes name = bound ? scope_strip(d->channel) : d->channel;
    wire->len = 0;
    reply_array(&reply, d->kind == CHANNEL_PATTERN ? 4 : 3);
    reply_bulk_text(&reply, words[d->kind]);
    if (d->kind == CHANNEL_PATTERN)
        reply_bulk(&reply, bound ? scope_strip(page_name(p)) : page_name(p));
    size_t at = wire->len;
    reply_i64(&reply, (int64_t)name.len);
    wire->data[at] = '$';
    return bytes_view(d->channel.data + d->channel.len - name.len, name.len + 2 + d->payload.len);
}

static bool is_among(const struct conn *c, enum hearers by)
{
    if (by == HEARD_PLAIN || by == HEARD_OVER_TLS)
        return ((c->flags & CONN_TLS) != 0) == (by == HEARD_OVER_TLS);
    return proxy_is_one_address(c) == (by == HEARD_AT_ONE_ADDRESS);
}

/* Sends the message to the subscribers of one channel or pattern. Only the message's first byte
 * depends on the protocol. */
static void report_page(void *delivery, const struct page *p)
{
    const struct delivery *d = delivery;
    struct worker *w = d->worker;
    struct buf *wire = &pubsub_of(w)->heard;
    const struct entry *e;
    struct bytes rest = {.len = 0};
    bool bound = false;
    wire->len = 0;
    for (uint32_t i = 0; (e = idset_next(&p->who, &i)) != NULL;) {
        struct conn *c = w->conns[e->with];
        if (d->by != HEARD_BY_ALL && !is_among(c, d->by)) continue;
        if (wire->len == 0 || bound != workspace_is_bound(c)) {
            bound = workspace_is_bound(c);
            rest = write_head(wire, p, d, bound);
        }
        wire->data[0] = c->session.proto == 2 ? '*' : '>';
        conn_push_parts(c, buf_bytes(wire), rest);
    }
    if (wire->cap > KEEP_BYTES) buf_free(wire);
}

static void close_subscriber(struct conn *c, struct bytes error)
{
    if (c->flags & CONN_CLOSE_AFTER_REPLY) return;
    conn_push_here(c, error);
    conn_close_after_reply(c);
}

static void close_subscribers(const struct worker *w, const struct page *p, struct bytes error)
{
    const struct entry *e;
    for (uint32_t i = 0; (e = idset_next(&p->who, &i)) != NULL;)
        close_subscriber(w->conns[e->with], error);
}

/* A message that cannot be refused, such as a keyspace event, may or may not match this pattern.
 * Its subscribers are disconnected, which tells them that they may have missed a message. */
static void drop_page(void *delivery, const struct page *p)
{
    const struct delivery *d = delivery;
    close_subscribers(d->worker, p, BYTES_LIT("-" ERR_PATTERN_STEPS "\r\n"));
}

/* ---- A message for which there is no memory. Its subscribers are disconnected too. */

struct loss {
    struct worker *worker;
    enum channel_kind kind;
};

/* The body is the kind in one byte, and the channel or pattern. */
static void hear_of_loss(struct worker *w, struct bytes body)
{
    struct bytes name = bytes_view(body.data + 1, body.len - 1);
    const struct page *p = subscribers_find(w, body.data[0], hash_bytes(name), name);
    if (p != NULL) close_subscribers(w, p, BYTES_LIT("-" ERR_MISSED "\r\n"));
}

/* Tells each subscription once in a batch, so the notices take no more than the subscriptions do. */
static void report_loss(void *loss, const struct page *of_all_workers)
{
    const struct loss *l = loss;
    struct pubsub *own = pubsub_of(l->worker);
    const struct entry *e;
    uint64_t workers = 0;
    if (own->told_batch != push_work(l->worker)->batches) idset_free(&own->told);
    own->told_batch = push_work(l->worker)->batches;
    if (!idset_add(&own->told, (of_all_workers->hash << 3 | l->kind << 1) + 1, 0)) return;
    for (uint32_t i = 0; (e = idset_next(&of_all_workers->who, &i)) != NULL;)
        workers |= shard_bit((uint32_t)e->id - 1);
    struct buf body = {.tag = MEM_REPLY};
    buf_add_byte(&body, (uint8_t)l->kind);
    buf_add_bytes(&body, page_name(of_all_workers));
    workers_notify(l->worker, workers, hear_of_loss, buf_bytes(&body));
    buf_free(&body);
}

COLD void channel__lose(struct worker *w, enum channel_kind kind, struct bytes channel)
{
    struct loss l = {w, kind};
    struct audience a = {.each = report_loss, .ctx = &l};
    audience_add(&a, kind, hash_bytes(channel), channel);
    l.kind = CHANNEL_PATTERN;
    if (kind == CHANNEL_PLAIN) audience_add_matching(&a, CHANNEL_PATTERN, channel);
}

struct lost_prefix {
    struct bytes text;
    enum channel_kind kind;
    bool may_match;
};

static void compare_prefix(void *lost_prefix, struct bytes name)
{
    struct lost_prefix *l = lost_prefix;
    size_t same = 0;
    while (same < name.len && same < l->text.len && name.data[same] == l->text.data[same])
        same++;
    l->may_match |= same == l->text.len || (l->kind == CHANNEL_PATTERN && same < name.len &&
                                            memchr("*?[\\", name.data[same], 4) != NULL);
}

static void hear_of_lost_prefix(struct worker *w, struct bytes prefix)
{
    for (uint32_t i = 0; i < w->conns_cap; i++) {
        struct conn *c = w->conns[i];
        if (c == NULL || !channel_any(c)) continue;
        if (prefix.len > 0 && !scope_holds(workspace_scope(c), prefix)) continue;
        struct lost_prefix l = {.text = prefix};
        for (; l.kind < CHANNEL_KEYS; l.kind++)
            channel_each_of(c, l.kind, compare_prefix, &l);
        if (l.may_match) close_subscriber(c, BYTES_LIT("-" ERR_MISSED "\r\n"));
    }
}

void channel__lose_prefix(struct worker *w, struct bytes prefix)
{
    workers_notify(w, shards_all(), hear_of_lost_prefix, prefix);
}

/* ---- Publishing */

static void hear(struct worker *w, struct bytes body)
{
    struct message m;
    memcpy(&m, body.data, sizeof m);
    size_t channel_at = sizeof m + m.channel_at, payload_at = channel_at + m.channel_len + 2;
    struct delivery d = {.worker = w,
                         .kind = m.kind,
                         .by = m.by,
                         .channel = bytes_view(body.data + channel_at, m.channel_len),
                         .payload = bytes_view(body.data + payload_at, body.len - payload_at)};
    const struct page *p = subscribers_find(w, m.kind, m.hash, d.channel);
    if (p != NULL) report_page(&d, p);
    d.kind = CHANNEL_PATTERN;
    if (m.kind == CHANNEL_PLAIN)
        subscribers_matching(w, d.kind, d.channel, report_page, drop_page, &d);
}

static struct audience audience_of(enum channel_kind kind, uint64_t hash, struct bytes channel)
{
    struct audience a = {.subscribers = 0};
    audience_add(&a, kind, hash, channel);
    if (kind == CHANNEL_PLAIN) audience_add_matching(&a, CHANNEL_PATTERN, channel);
    return a;
}

static uint64_t send_to(struct worker *w, struct audience a, enum channel_kind kind,
                        enum hearers by, uint64_t hash, struct bytes channel, struct bytes message)
{
    if (a.workers == 0) return 0;
    if (unlikely(!push_has_room(w, channel.len + message.len))) {
        channel__lose(w, kind, channel);
        return a.subscribers;
    }
    struct buf *said = &pubsub_of(w)->said;
    struct reply reply = {.out = said, .proto = 2};
    struct message m = {.hash = hash, .kind = kind, .by = by, .channel_len = (uint32_t)channel.len};
    said->len = 0;
    buf_add(said, &m, sizeof m);
    reply_bulk(&reply, channel);
    m.channel_at = (uint32_t)(said->len - sizeof m - channel.len - 2);
    reply_bulk(&reply, message);
    memcpy(said->data, &m, sizeof m);
    workers_notify(w, a.workers, hear, buf_bytes(said));
    if (said->cap > KEEP_BYTES) buf_free(said);
    return a.subscribers;
}

static uint64_t publish(struct worker *w, enum channel_kind kind, enum hearers by,
                        struct bytes channel, struct bytes message)
{
    uint64_t hash = hash_bytes(channel);
    return send_to(w, audience_of(kind, hash, channel), kind, by, hash, channel, message);
}

uint64_t channel_publish(struct worker *w, enum channel_kind kind, struct bytes channel,
                         struct bytes message)
{
    return publish(w, kind, HEARD_BY_ALL, channel, message);
}

void channel_publish_by_transport(struct worker *w, bool tls, struct bytes channel,
                                  struct bytes message)
{
    (void)publish(w, CHANNEL_PLAIN, tls ? HEARD_OVER_TLS : HEARD_PLAIN, channel, message);
}

void channel__publish_event(struct worker *w, enum hearers by, struct bytes channel,
                            struct bytes message)
{
    (void)publish(w, CHANNEL_PLAIN, by, channel, message);
}

static void note_oldest(void *since_ns, const struct page *p)
{
    if (p->since_ns < *(uint64_t *)since_ns) *(uint64_t *)since_ns = p->since_ns;
}

uint64_t channel__heard_since(struct bytes channel)
{
    uint64_t since_ns = UINT64_MAX;
    struct audience a = {.each = note_oldest, .ctx = &since_ns};
    audience_add(&a, CHANNEL_PLAIN, hash_bytes(channel), channel);
    audience_add_matching(&a, CHANNEL_PATTERN, channel);
    return since_ns;
}

void channel_run_audience(struct call *c)
{
    enum channel_kind kind = bytes_is(c->argv[1], "shard") ? CHANNEL_SHARD : CHANNEL_PLAIN;
    reply_i64(c->reply, (int64_t)audience_of(kind, hash_bytes(c->argv[2]), c->argv[2]).subscribers);
}

/* True for the channels of Sentinel events, on which only the cluster may publish. Sentinel clients
 * connect to the addresses that these events name, or stop using them. */
bool channel_is_reserved(const struct worker *w, enum channel_kind kind, struct bytes channel)
{
    static const char *const events[] = {"switch-master",
                                         "redirect-to-master",
                                         "reset-master",
                                         "sdown",
                                         "odown",
                                         "slave",
                                         "sentinel",
                                         "dup-sentinel",
                                         "monitor",
                                         "reboot",
                                         "role-change",
                                         "convert-to-slave",
                                         "fix-slave-config",
                                         "slave-reconf-done",
                                         "promoted-slave",
                                         "elected-leader",
                                         "try-failover",
                                         "failover-end",
                                         "failover-end-for-timeout"};
    if (w->map == NULL || kind != CHANNEL_PLAIN || channel.len == 0 ||
        (channel.data[0] != '+' && channel.data[0] != '-'))
        return false;
    for (size_t i = 0; i < COUNT_OF(events); i++)
        if (bytes_equal(bytes_view(channel.data + 1, channel.len - 1), bytes_of(events[i])))
            return true;
    return false;
}

static void send_to_other_nodes(struct worker *w, enum channel_kind kind, struct bytes channel,
                                struct bytes message)
{
    if (dispatch_feed != NULL) dispatch_feed->publish(kind == CHANNEL_SHARD, channel, message);
    if (w->map != NULL)
        cluster_publish(w, kind == CHANNEL_SHARD ? BROADCAST_SHARD : BROADCAST_PLAIN, channel,
                        message);
}

/* The messages of one publisher keep their order only if they take one way, which begins at the client's
 * node. Returns false unless the running request has come from there. */
static bool send_back(enum channel_kind kind, const struct bytes *argv)
{
    const struct conn *c = worker_self()->running;
    if (likely(c == NULL ||
               (c->flags & (CONN_RETURNS_MESSAGES | CONN_GONE)) != CONN_RETURNS_MESSAGES) ||
        c->session.reply_mode == REPLY_OFF)
        return false;
    struct buf wire = {.tag = MEM_REPLY};
    struct reply r = {.out = &wire, .proto = 3};
    reply_push(&r, 3);
    reply_i64(&r, kind == CHANNEL_SHARD);
    reply_bulk(&r, argv[1]);
    reply_bulk(&r, argv[2]);
    conn_push_first(c->worker->conns[c->index], buf_bytes(&wire));
    buf_free(&wire);
    return true;
}

bool channel_take_back(struct worker *w, struct bytes wire)
{
    struct arena_mark mark = arena_mark(&w->args);
    struct resp_value v;
    size_t used;
    bool is_message = channel_is_sent_back(wire) &&
                      resp_value_parse(&w->args, wire.data, wire.len, &v, &used) == 1 &&
                      v.count == 3;
    if (is_message)
        (void)channel_publish_everywhere(
            w, bytes_is(v.items[0].text, "1") ? CHANNEL_SHARD : CHANNEL_PLAIN, v.items[1].text,
            v.items[2].text);
    arena_rewind(&w->args, mark);
    return is_message;
}

void channel_give_up(struct worker *w, struct bytes wire)
{
    int64_t count = 0, is_sharded = 0, len = 0;
    size_t at = dispatch_wire_head(wire, &count);
    at += dispatch_wire_head(bytes_view(wire.data + at, wire.len - at), &is_sharded);
    at += dispatch_wire_head(bytes_view(wire.data + at, wire.len - at), &len);
    struct bytes name = bytes_view(wire.data + at, min_u64((uint64_t)len, wire.len - at));
    missed__everywhere(w, is_sharded ? CHANNEL_SHARD : CHANNEL_PLAIN, name,
                       name.len == (size_t)len);
}

void channel__publish_for_client(struct worker *w, enum channel_kind kind, const struct bytes *argv,
                                 struct reply *reply)
{
    uint64_t hash = hash_bytes(argv[1]);
    struct audience a = audience_of(kind, hash, argv[1]);
    if (channel_is_reserved(w, kind, argv[1])) {
        reply_error(reply, "ERR only the cluster publishes on the channels of Sentinel's events: "
                           "use another channel");
    } else if (a.is_too_costly) {
        reply_error(reply, ERR_PATTERN_STEPS);
    } else if (!channel_may_queue(argv[1]) ||
               (a.workers != 0 && !push_has_room(w, argv[1].len + argv[2].len))) {
        reply_error(reply, ERR_UNDELIVERED);
        /* At a commit, the publisher has already been told that the message is accepted. */
        if (reply->muted) missed__everywhere(w, kind, argv[1], true);
    } else if (send_back(kind, argv)) {
        reply_i64(reply, (int64_t)a.subscribers);
    } else {
        send_to_other_nodes(w, kind, argv[1], argv[2]);
        reply_i64(reply, (int64_t)send_to(w, a, kind, HEARD_BY_ALL, hash, argv[1], argv[2]));
    }
}

uint64_t channel_publish_everywhere(struct worker *w, enum channel_kind kind, struct bytes channel,
                                    struct bytes message)
{
    send_to_other_nodes(w, kind, channel, message);
    return channel_publish(w, kind, channel, message);
}

bool channel_run_in_script(struct shard *s, const struct request *rq, struct reply *reply)
{
    if (rq->spec->script != IN_SCRIPT_PUBLISH) return false;
    enum channel_kind kind = rq->spec->run_conn == channel__publish ? CHANNEL_PLAIN : CHANNEL_SHARD;
    channel__publish_for_client(node.workers[s->index], kind, rq->argv, reply);
    return true;
}

uint64_t channel_count_in_script(const struct request *rq)
{
    enum channel_kind kind = rq->spec->run_conn == channel__publish ? CHANNEL_PLAIN : CHANNEL_SHARD;
    return audience_of(kind, hash_bytes(rq->argv[1]), rq->argv[1]).subscribers;
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool open_module(struct worker *w)
{
    buf_init(&pubsub_of(w)->said, MEM_REPLY);
    buf_init(&pubsub_of(w)->heard, MEM_REPLY);
    return true;
}

static void close_module(struct worker *w)
{
    buf_free(&pubsub_of(w)->said);
    buf_free(&pubsub_of(w)->heard);
    idset_free(&pubsub_of(w)->told);
}

static bool run_here(struct shard *s, const struct request *rq, struct reply *reply)
{
    return script_run_here(s, rq, reply) || channel_run_in_script(s, rq, reply);
}

static bool init(void)
{
    script_host.run_here = run_here;
    return true;
}

/* Pending pushes are delivered in the next loop iteration. Delay a subscriber's request once, so
 * that it gets the messages published before it unsubscribes. */
static enum admission admit_after_pushes(struct conn *c, struct request *rq)
{
    if (!(rq->spec->flags & CMD_WHILE_SUBSCRIBED) || !push_waits(c->worker) ||
        !channel_waits_once(c))
        return ADMISSION_RUN;
    return conn_postpone(c, WAIT_TURN);
}

const struct worker_module pubsub_module = {.state_bytes = sizeof(struct pubsub),
                                            .open = open_module,
                                            .close = close_module,
                                            .init = init,
                                            .admit[ADMIT_PUSHES] = admit_after_pushes};
