/* Pub/sub across a cluster. PUBLISH reaches the subscribers of all nodes, and SPUBLISH those of the
 * publisher's group. While any proxy-mode client has subscriptions, sharded messages and keyspace
 * events go to all nodes too. Workers append messages to an outbox, and the control thread sends
 * its contents as one batch (cluster/control/broadcast.h). On the receiving node, worker 0
 * publishes them (arrivals.c). As in Redis, a disconnected node misses messages. Until a message has left for all
 * nodes, it is charged to the workspace of its channel.
 *
 * The messages of a busy channel that no other node hears do not wake the control thread. They stay
 * in the outbox until its next tick, or until another message wakes it (node/cluster/proxy/DESIGN.md). */
#include "cluster/control/broadcast.h"
#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/pubsub/pubsub_priv.h"
#include "shard/base/clock.h"
#include "shard/base/hash.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

#define BUSY_MESSAGES 8u /* A channel is busy after this many messages without a pause. */
#define PAUSE_MS 100u
#define ANSWER_MS 25u   /* The time that other nodes have to say that they hear a channel. */
#define HEARD_MS 10000u /* How long that answer holds. */
#define WAITING_BYTES_MAX (64u << 10)
#define SHORT_BACKLOG_BYTES (1u << 20)
#define BACKLOG_PARTS 16u /* A longer backlog should stay within this part of the free memory. */
#define FULL_BACKLOG_PARTS 2u
/* The rest of the backlog is for modest workspaces, and for the slack of the outbox. */
#define SHARED_BACKLOG_BYTES (BROADCAST_BACKLOG_BYTES / 4 * 3)
#define MODEST_BYTES (256u << 10)

struct usage { /* One channel's traffic. Another channel may take the entry over. */
    uint64_t hash, last_ms, asked_ms, heard_until_ms;
    uint32_t messages;
};

static struct {
    pthread_mutex_t lock;
    struct loop *loop;    /* The control thread's event loop, or NULL while it is closed. */
    struct buf batch[2];  /* The messages for all nodes, and the later ones for this group only. */
    _Atomic size_t bytes; /* The length of both batches. It is read without the lock. */
    struct buf charges;   /* For both batches, an array of struct account_charge. */
    uint64_t last_tenant; /* Who pays the last of those. */
    struct buf notices;   /* Those in the batches, so that none is repeated. */
    bool posted;
    struct loop_post post;
} outbox = {.lock = PTHREAD_MUTEX_INITIALIZER};
static struct usage usages[1024]; /* Under the outbox's lock. */
/* Only the control thread may access this state. */
static struct broadcast broadcast = {.note_missed = missed__add_batch};
static _Atomic size_t queued_bytes; /* What the control thread has yet to send. */
static _Atomic size_t expected_bytes;

/* ---- Sending messages to other nodes */

void channel_expect(int64_t bytes)
{
    expected_bytes += (size_t)bytes;
}

static size_t backlog_bytes(void)
{
    return expected_bytes + outbox.bytes + queued_bytes;
}

/* True if the backlog takes over one of so many parts of the free memory. */
static bool is_backlog_over(uint32_t parts)
{
    size_t bytes = backlog_bytes();
    return unlikely(bytes > SHORT_BACKLOG_BYTES) && bytes > headroom_left() / parts;
}

/* A workspace may take as much of the backlog as it leaves, so the largest stop before any message is dropped. */
static bool has_had_share(uint64_t tenant)
{
    uint64_t all = backlog_bytes(), own = min_u64((uint64_t)account_holding(tenant), all);
    return own > MODEST_BYTES && all + own > SHARED_BACKLOG_BYTES;
}

bool channel_is_backed_up(uint64_t tenant)
{
    return is_backlog_over(BACKLOG_PARTS) || (account_quota(tenant) != 0 && has_had_share(tenant));
}

bool channel_may_queue(struct bytes name)
{
    if (likely(backlog_bytes() <= SHORT_BACKLOG_BYTES)) return true;
    uint64_t tenant = work_memory_for(name).tenant;
    bool is_full = headroom_is_tight() && is_backlog_over(FULL_BACKLOG_PARTS);
    if (account_quota(tenant) == 0) return !is_full;
    return !has_had_share(tenant) && !(is_full && account_must_stop(tenant, 0));
}

static struct usage *usage_of(uint64_t hash)
{
    struct usage *u = &usages[hash % COUNT_OF(usages)];
    if (u->hash != hash) *u = (struct usage){.hash = hash};
    return u;
}

/* Counts a plain message, and lets it ask for subscribers if its channel is busy. Returns true if
 * nobody has answered, so that it may wait. */
static bool may_wait(struct usage *u, uint64_t now_us, struct record_head *head)
{
    uint64_t now_ms = now_us / 1000;
    if (now_ms > u->last_ms + PAUSE_MS || now_ms < u->heard_until_ms) u->messages = 0;
    u->last_ms = now_ms;
    u->messages += u->messages <= BUSY_MESSAGES;
    if (u->messages == BUSY_MESSAGES) u->asked_ms = now_ms;
    bool waits = u->messages > BUSY_MESSAGES && now_ms >= u->asked_ms + ANSWER_MS;
    if (waits || u->messages == BUSY_MESSAGES) {
        head->kind = BROADCAST_ASKS;
        head->age_us = now_us & 0xffffff;
    }
    return waits;
}

static void charge(uint64_t tenant, size_t bytes)
{
    struct buf *all = &outbox.charges;
    if (likely(tenant == 0) || account_quota(tenant) == 0) return;
    if (all->len == 0 || tenant != outbox.last_tenant)
        buf_add(all, &(struct account_charge){0}, sizeof(struct account_charge));
    struct account_charge *last = (void *)(all->data + all->len - sizeof *last);
    account_set_charge(last, outbox.last_tenant = tenant, last->bytes + bytes);
}

/* A message that finds the outbox full leaves a notice. */
static void add_record(struct buf *batch, struct record_head head, struct bytes channel,
                       struct bytes message)
{
    if (likely(head.kind < BROADCAST_MISSED && batch->len < BROADCAST_BACKLOG_BYTES)) {
        buf_add(batch, &head, sizeof head);
        buf_add_bytes(batch, channel);
        buf_add_bytes(batch, message);
        charge(work_memory_for(channel).tenant, record_bytes(head));
    } else {
        size_t had = outbox.notices.len;
        missed__add(&outbox.notices, head, channel);
        if (outbox.notices.len > had)
            buf_add(batch, outbox.notices.data + had, outbox.notices.len - had);
    }
}

void cluster_publish(const struct worker *w, enum broadcast_kind kind, struct bytes channel,
                     struct bytes message)
{
    const struct slotmap *m = w->map;
    uint16_t group = m->nodes[w->map_me].group;
    bool stays = kind == BROADCAST_SHARD && !one_address.has_listeners() &&
                 m->group_of[slot_of_name(channel)] == group;
    if (m->nodes_count == 1 ||
        (stays && (group == SLOTMAP_NONE || m->groups[group].members_count == 1)))
        return;
    struct record_head head = {kind & 0xff, 0, (uint32_t)channel.len, (uint32_t)message.len};
    struct buf *batch = &outbox.batch[stays];
    bool is_counted = kind == BROADCAST_PLAIN;
    uint64_t hash = is_counted ? hash_bytes(channel) : 0;
    (void)pthread_mutex_lock(&outbox.lock);
    bool waits = is_counted && may_wait(usage_of(hash), clock_mono_ns(&clock_real) / 1000, &head);
    if (outbox.loop != NULL) {
        uint64_t payer = account_enter(0);       /* All workspaces share these buffers. */
        if (!stays && outbox.batch[1].len > 0) { /* These go along, so that none is overtaken. */
            buf_add_bytes(batch, buf_bytes(&outbox.batch[1]));
            outbox.batch[1].len = 0;
        }
        add_record(batch, head, channel, message);
        (void)account_enter(payer);
        atomic_store_explicit(&outbox.bytes, outbox.batch[0].len + outbox.batch[1].len,
                              memory_order_relaxed);
        if (!outbox.posted && (!waits || batch->len > WAITING_BYTES_MAX)) {
            loop_post(outbox.loop, &outbox.post);
            outbox.posted = true;
        }
    }
    (void)pthread_mutex_unlock(&outbox.lock);
}

static void set_ages(struct buf *batch)
{
    uint64_t now_us = clock_mono_ns(&clock_real) / 1000;
    struct record_head head;
    for (size_t at = 0; at < batch->len; at += record_bytes(head)) {
        memcpy(&head, batch->data + at, sizeof head);
        if (head.kind == BROADCAST_ASKS) head.age_us = (now_us - head.age_us) & 0xffffff;
        memcpy(batch->data + at, &head, sizeof head);
    }
}

static void take_outbox(struct loop_post *post, struct loop *l)
{
    struct buf batch[2];
    (void)pthread_mutex_lock(&outbox.lock);
    if (post != NULL) outbox.posted = false;
    for (uint32_t i = 0; i < 2; i++) {
        batch[i] = outbox.batch[i];
        queued_bytes += batch[i].len;
        buf_init(&outbox.batch[i], MEM_REPLY);
    }
    struct buf charges = outbox.charges;
    buf_init(&outbox.charges, MEM_REPLY);
    outbox.notices.len = 0;
    outbox.bytes = 0;
    (void)pthread_mutex_unlock(&outbox.lock);
    set_ages(&batch[0]);
    for (uint32_t i = 0; i < 2; i++)
        if (batch[i].len > 0)
            broadcast_add(&broadcast, l, batch[i], i == 1);
        else
            buf_free(&batch[i]);
    if (charges.len > 0) broadcast_keep_charges(&broadcast, charges);
}

/* ---- Receiving messages from other nodes */

/* Notes that some node hears the channel. Returns false if that has only just been said. */
static bool note_heard(struct bytes channel)
{
    uint64_t hash = hash_bytes(channel), until_ms = clock_now_ms() + HEARD_MS;
    (void)pthread_mutex_lock(&outbox.lock);
    struct usage *u = usage_of(hash);
    bool is_news = until_ms > u->heard_until_ms + ANSWER_MS;
    if (is_news) u->heard_until_ms = until_ms;
    (void)pthread_mutex_unlock(&outbox.lock);
    return is_news;
}

/* Returns false if the message has no subscribers here, or is older than they all are. */
static bool answer_message(const struct worker *w, struct bytes channel, uint64_t age_us)
{
    uint64_t since_ns = channel__heard_since(channel);
    if (since_ns == UINT64_MAX) return false;
    if (w->map != NULL && note_heard(channel))
        cluster_publish(w, BROADCAST_HEARD, channel, BYTES_LIT(""));
    return since_ns + age_us * 1000 <= clock_mono_ns(&clock_real);
}

void cluster_publish_here(struct worker *w, struct record_head head, struct bytes channel,
                          struct bytes message)
{
    enum channel_kind kind = head.kind == BROADCAST_SHARD ? CHANNEL_SHARD : CHANNEL_PLAIN;
    if (head.kind == BROADCAST_ASKS && !answer_message(w, channel, head.age_us)) return;
    if (head.kind == BROADCAST_HEARD)
        (void)note_heard(channel);
    else if (head.kind == BROADCAST_EVENT)
        channel__publish_event(w, HEARD_AT_ONE_ADDRESS, channel, message);
    /* Drop messages on reserved channels. A node of an earlier release lets its clients publish
     * on any channel. */
    else if (!channel_is_reserved(w, kind, channel))
        (void)channel_publish(w, kind, channel, message);
}

/* ---- hooks on the control thread */

static void set_loop(struct loop *l)
{
    (void)pthread_mutex_lock(&outbox.lock);
    outbox.loop = l;
    outbox.post.run = take_outbox;
    broadcast_end_charges(&outbox.charges);
    struct buf *bufs[] = {&outbox.batch[0], &outbox.batch[1], &outbox.charges, &outbox.notices};
    for (size_t i = 0; i < COUNT_OF(bufs); i++) {
        buf_free(bufs[i]);
        buf_init(bufs[i], MEM_REPLY);
    }
    outbox.bytes = 0;
    (void)pthread_mutex_unlock(&outbox.lock);
}

static void tick(struct loop *l)
{
    take_outbox(NULL, l);
}

static void on_turn(struct loop *l)
{
    broadcast_send(&broadcast, l);
    queued_bytes = broadcast.bytes;
}

static bool on_message(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body)
{
    (void)l;
    return broadcast_receive(&broadcast, from->id, channel, type, body, arrivals__read);
}

static void on_link(struct loop *l, const struct bus_node *peer, bool up)
{
    (void)l;
    broadcast_link(&broadcast, peer->id, up);
}

static void close_module(struct loop *l)
{
    (void)l;
    set_loop(NULL);
    broadcast_free(&broadcast);
}

const struct loop_module cluster_publish_module = {.open = set_loop,
                                                   .tick = tick,
                                                   .on_turn = on_turn,
                                                   .on_message = on_message,
                                                   .on_link = on_link,
                                                   .close = close_module};
