/* node/cluster/mux/link.c: the links of a worker to other nodes. One link carries the channels of all the
 * worker's clients to one node, and what an event-loop iteration adds to it leaves in one write. A
 * channel is a stream of bytes in both directions, between a struct mux_channel and a connection
 * (carried.c). A node reaches itself through two links without a socket.
 *
 * A frame is a struct frame_head and that many bytes. The dialling side numbers the channels. The
 * other side ends each with exactly one CLOSE or REFUSE, after which the number is free again.
 *
 * A socket write costs as much as many requests. So while a node with low latency is working on
 * many requests, the links collect the next ones until it has answered. All clients' pipelines then
 * advance in common rounds. */
#include "node/cluster/mux/mux_priv.h"

#include "node/cluster/member/silence.h"
#include "shard/base/memory/account.h"
#include "shard/base/minmax.h"
#include "shard/rt/sock.h"

#define DATA_BYTES_MAX (16u << 20)
#define CHANNELS_MAX (1u << 24)
#define KEEP_BYTES (64u << 10)
#define NO_FRAME SIZE_MAX
/* A node that has answered within this time counts as having low latency for the next second. */
#define NEAR_NS 200000u
#define GATHER_REQUESTS_MIN 8u
#define GATHER_BYTES_MAX (32u << 10)
#define GATHER_MS_MAX 1u

struct frame_head {
    uint32_t channel;
    /* An enum frame_type in the top 4 bits, and the length in the low 28. */
    uint32_t type_and_length;
};

struct mux_hooks mux_hooks;

static struct mux_worker *work_of(const struct mux_link *l)
{
    return module_state(l->worker, mux);
}

static struct buf *input_of(struct mux_link *l)
{
    return l->socket != NULL ? &l->socket->in : &l->in;
}

static struct buf *output_of(struct mux_link *l)
{
    return l->socket != NULL ? &l->socket->out : &l->out;
}

static void enlist(struct mux_link *l)
{
    if (l->is_busy) return;
    l->is_busy = true;
    l->next_busy = work_of(l)->busy_links;
    work_of(l)->busy_links = l;
}

static void want_flush(struct mux_link *l)
{
    enlist(l);
    work_of(l)->links_are_due = true;
}

void link__wake(struct mux_link *l)
{
    assert_slow(worker_is_held(l->worker));
    l->has_news = true;
    want_flush(l);
}

static void on_socket(void *link)
{
    link__wake(link);
}

/* ---- Opening links. */

struct mux_link *link__new(struct worker *w, struct topo_id id, enum link_kind kind)
{
    struct mux_worker *mw = module_state(w, mux);
    struct mux_link *l = mem_alloc(MEM_CONN, sizeof *l);
    *l = (struct mux_link){.io.ops = &carried__ops,
                           .next = mw->links,
                           .worker = w,
                           .node = id,
                           .kind = kind,
                           .in.tag = MEM_CONN,
                           .out.tag = MEM_CONN,
                           .ends.tag = MEM_CONN,
                           .free_channels.tag = MEM_CONN,
                           .last_frame = NO_FRAME};
    rng_secret(&l->first_channel, sizeof l->first_channel);
    l->first_channel |= 1;
    return mw->links = l;
}

void link__connected(struct mux_link *l, const struct bus_bulk *bulk)
{
    assert(l->socket == NULL && l->twin == NULL);
    link__wake(l);
    if (bulk->fd >= 0) {
        sock_set_nodelay(bulk->fd);
        sock_set_keepalive(bulk->fd, config.tcp_keepalive_s);
        sock_peer_name(bulk->fd, l->address, sizeof l->address);
        l->socket = flow_link_open(&l->worker->shard.reactor, bulk);
    }
    l->is_lost = l->socket == NULL;
    if (l->is_lost) return;
    l->was_up = true;
    lease__begin(l);
    l->socket->notify = on_socket;
    l->socket->owner = l;
    buf_add_bytes(&l->socket->out, buf_bytes(&l->out));
    buf_free(&l->out);
    l->last_frame = NO_FRAME;
}

struct mux_link *link__accept(struct worker *w, struct topo_id from)
{
    atomic_fetch_add_explicit(&node.clients, 1, memory_order_relaxed);
    return link__new(w, from, LINK_ACCEPTED);
}

static struct mux_link *find_link(const struct worker *w, struct topo_id id, bool is_detour)
{
    const struct mux_worker *mw = module_state(w, mux);
    for (struct mux_link *l = mw->links; l != NULL; l = l->next)
        if (l->kind == LINK_SHARED && !l->is_lost && !l->is_given_up && l->is_detour == is_detour &&
            topo_id_equal(l->node, id))
            return l;
    return NULL;
}

struct mux_link *link__direct(struct worker *w, struct topo_id id)
{
    struct mux_link *l = find_link(w, id, false);
    if (l != NULL) return l;
    l = link__new(w, id, LINK_SHARED);
    if (topo_id_equal(id, w->map->nodes[w->map_me].info.id)) {
        l->twin = link__new(w, id, LINK_ACCEPTED);
        l->twin->twin = l;
        l->was_up = true;
    } else {
        dial__start(l);
    }
    return l;
}

static struct mux_link *link_to(struct worker *w, struct topo_id id)
{
    struct topo_id via = cluster_cut(id).detour;
    struct mux_link *l =
        likely(topo_id_is_none(via)) ? link__direct(w, id) : find_link(w, id, true);
    if (l == NULL) tunnel__dial(l = link__new(w, id, LINK_SHARED), via);
    l->is_retired = false;
    return l;
}

/* ---- Writing frames. */

static void put_head(struct mux_link *l, uint32_t channel, enum frame_type type, size_t len)
{
    struct frame_head head = {channel, (uint32_t)type << 28 | (uint32_t)len};
    l->last_frame = type == FRAME_DATA ? output_of(l)->len : NO_FRAME;
    buf_add(output_of(l), &head, sizeof head);
}

void link__signal(struct mux_link *l, uint32_t channel, enum frame_type type, size_t credit)
{
    if (l->is_lost) return;
    put_head(l, channel, type, credit);
    want_flush(l);
}

/* Adds `len` bytes to the length of the output's last frame. Returns false if that frame belongs to
 * another channel or cannot grow. */
static bool extend_frame(struct mux_link *l, uint32_t channel, size_t len)
{
    struct frame_head head;
    if (l->last_frame == NO_FRAME) return false;
    memcpy(&head, output_of(l)->data + l->last_frame, sizeof head);
    if (head.channel != channel || head.type_and_length + len > DATA_BYTES_MAX) return false;
    head.type_and_length += (uint32_t)len;
    memcpy(output_of(l)->data + l->last_frame, &head, sizeof head);
    return true;
}

void link__write(struct mux_link *l, uint32_t channel, struct bytes data)
{
    if (l->is_lost) return;
    want_flush(l);
    for (size_t at = 0, len; at < data.len; at += len) {
        len = data.len - at < DATA_BYTES_MAX ? data.len - at : DATA_BYTES_MAX;
        if (!extend_frame(l, channel, len)) put_head(l, channel, FRAME_DATA, len);
        buf_add(output_of(l), data.data + at, len);
    }
}

size_t link__unsent_bytes(const struct mux_link *l)
{
    return l->socket != NULL ? l->socket->out.len + l->socket->wire.len : l->out.len;
}

/* ---- Channels. */

uint32_t link__channels_count(const struct mux_link *l)
{
    return (uint32_t)(l->ends.len / sizeof(void *));
}

void **link__end(struct mux_link *l, uint32_t channel)
{
    return (void **)(void *)l->ends.data + channel;
}

static void add_channel(struct mux_link *l)
{
    buf_add(&l->ends, &(void *){NULL}, sizeof(void *));
}

uint32_t link__take_channel(struct mux_link *l, void *end)
{
    uint32_t channel = link__channels_count(l);
    if (l->free_channels.len > 0) {
        l->free_channels.len -= sizeof channel;
        memcpy(&channel, l->free_channels.data + l->free_channels.len, sizeof channel);
    } else {
        add_channel(l);
    }
    *link__end(l, channel) = end;
    return channel;
}

bool link__is_unused(const struct mux_link *l)
{
    return l->free_channels.len / sizeof(uint32_t) == link__channels_count(l);
}

void mux_open(struct worker *w, struct mux_channel *ch, struct topo_id to, size_t window)
{
    uint64_t payer = account_enter(0); /* The link outlives the channel. */
    struct mux_link *l = link_to(w, to);
    uint32_t number = link__take_channel(l, ch);
    (void)account_enter(payer);
    *ch = (struct mux_channel){.link = l,
                               .number = number,
                               .is_late = l->peer_stops,
                               .window = window,
                               .may_send = LEAST_INPUT_BYTES,
                               .held.tag = MEM_CONN,
                               .name = l->first_channel + 2 * (uint64_t)number,
                               .serial = &l->serial};
    link__signal(l, number, FRAME_OPEN, window);
}

void mux_close(struct mux_channel *ch)
{
    buf_free(&ch->held);
    if (ch->link == NULL) return;
    *link__end(ch->link, ch->number) = NULL;
    link__signal(ch->link, ch->number, FRAME_CLOSE, 0);
}

/* Returns how many of the bytes it has sent. */
static size_t send_some(struct mux_channel *ch, struct bytes data)
{
    if (ch->tenant != 0) data.len = min_u64(data.len, (uint64_t)max_i64(ch->may_send, 0));
    link__write(ch->link, ch->number, data);
    ch->may_send -= (int64_t)data.len;
    return data.len;
}

static void send_held(struct mux_channel *ch)
{
    if (ch->held.len == 0) return;
    ch->held_sent +=
        send_some(ch, bytes_view(ch->held.data + ch->held_sent, ch->held.len - ch->held_sent));
    if (ch->held_sent < ch->held.len - ch->held_sent) return;
    buf_consume(&ch->held, ch->held_sent);
    ch->held_sent = 0;
    if (ch->held.len == 0) buf_free(&ch->held);
}

void mux_write(struct mux_channel *ch, struct bytes data)
{
    size_t sent = ch->held.len == 0 ? send_some(ch, data) : 0;
    if (likely(sent == data.len)) return;
    uint64_t before = account_enter(ch->tenant);
    buf_add(&ch->held, data.data + sent, data.len - sent);
    (void)account_enter(before);
}

static void take_credit(struct mux_channel *ch, uint32_t bytes)
{
    ch->may_send += bytes;
    if (ch->held.len > 0) watch__await(ch->link);
    send_held(ch);
}

void mux_await(struct mux_channel *ch, bool is_quick)
{
    ch->link->quick_unsent += is_quick;
    watch__await(ch->link);
}

void mux_give_credit(struct mux_channel *ch, size_t window)
{
    size_t left = ch->window > ch->heard ? ch->window - ch->heard : 0;
    if (window > left) link__signal(ch->link, ch->number, FRAME_CREDIT, window - left);
    ch->window = window > left ? window : left;
    ch->heard = 0;
}

void mux_keep_waiting(struct mux_channel *ch)
{
    link__signal(ch->link, ch->number, FRAME_CREDIT, 0);
}

void mux_unblock(struct mux_channel *ch, bool by_error)
{
    ch->tenant = 0; /* The signal must not overtake its request. */
    send_held(ch);
    link__signal(ch->link, ch->number, by_error ? FRAME_UNBLOCK_ERROR : FRAME_UNBLOCK, 0);
}

bool mux_is_outdated(const struct mux_channel *ch)
{
    return ch->link->is_retired;
}

static void lose(struct mux_channel *ch, bool was_delivered, bool lacks_memory)
{
    struct mux_loss loss = {ch->link->was_up, was_delivered && !ch->is_late, lacks_memory,
                            ch->link->silent_ms};
    ch->link = NULL;
    mux_hooks.lose(ch, loss);
}

static void hear(struct mux_channel *ch, struct bytes data)
{
    ch->heard += data.len;
    mux_hooks.hear(ch, data);
}

/* ---- Reading frames. */

static void take_data(struct mux_link *l, struct bytes data)
{
    void *end = *link__end(l, l->channel);
    if (unlikely(tunnel__of(end) != NULL))
        tunnel__hear(tunnel__of(end), data);
    else if (end != NULL && l->kind == LINK_ACCEPTED)
        carried__hear(end, data);
    else if (end != NULL)
        hear(end, data);
}

/* Handles a frame header. Returns false if the frame violates the protocol. */
static bool take_head(struct mux_link *l, struct frame_head head)
{
    enum frame_type type = head.type_and_length >> 28;
    if (unlikely(type == FRAME_TICK)) {
        lease__hear_tick(l, head.channel);
        return true;
    }
    bool opens = l->kind == LINK_ACCEPTED && (type == FRAME_OPEN || type == FRAME_TUNNEL);
    if (opens && head.channel == link__channels_count(l) && head.channel < CHANNELS_MAX)
        add_channel(l);
    if (head.channel >= link__channels_count(l)) return false;
    void **end = link__end(l, head.channel);
    l->channel = head.channel;
    l->frame_left = type == FRAME_DATA ? head.type_and_length : 0;
    if (type == FRAME_DATA) return true;
    if (unlikely(tunnel__of(*end) != NULL)) {
        if (type != FRAME_CLOSE) return false;
        tunnel__end(tunnel__of(*end));
    }
    if (unlikely(type == FRAME_TUNNEL) && opens && *end == NULL) {
        tunnel__accept(l, head.channel);
        return true;
    }
    uint32_t credit = head.type_and_length & ~(15u << 28);
    if (l->kind == LINK_ACCEPTED) return carried__take_signal(l, head.channel, type, credit);
    if (type == FRAME_CREDIT && *end != NULL) take_credit(*end, credit);
    if (type != FRAME_CLOSE && type != FRAME_REFUSE) return type == FRAME_CREDIT;
    l->peer_stops |= type == FRAME_REFUSE && credit == 0;
    if (*end != NULL) lose(*end, type == FRAME_CLOSE, credit != 0);
    *end = NULL;
    buf_add(&l->free_channels, &head.channel, sizeof head.channel);
    return true;
}

/* Hands received frames to their channels. A connection parses its input in place, so the input
 * stays in the link's buffer until the loop iteration ends. Returns true if more than ticks has come. */
static bool read_frames(struct mux_link *l)
{
    const struct buf *in = input_of(l);
    struct frame_head head;
    bool has_answer = false;
    while (l->taken < in->len && !l->is_lost) {
        size_t len = in->len - l->taken;
        const uint8_t *at = in->data + l->taken;
        if (l->frame_left > 0) {
            if (len > l->frame_left) len = l->frame_left;
            l->taken += len;
            l->frame_left -= len;
            has_answer = true;
            take_data(l, bytes_view(at, len));
        } else if (len >= sizeof head) {
            memcpy(&head, at, sizeof head);
            l->taken += sizeof head;
            has_answer |= head.type_and_length >> 28 != FRAME_TICK;
            l->is_lost = !take_head(l, head);
        } else {
            break;
        }
    }
    return has_answer;
}

/* ---- Batching requests into fewer writes. */

static void stop_awaiting(struct mux_link *l)
{
    work_of(l)->quick_sent -= l->quick_sent;
    l->quick_sent = 0;
}

static void note_answer(struct mux_link *l)
{
    uint64_t now_ns = l->worker->shard.reactor.mono_ns;
    if (now_ns - l->sent_ns < NEAR_NS) l->near_until_ns = now_ns + 1000000000;
    l->sent_ns = 0;
    stop_awaiting(l);
}

static void note_write(struct mux_link *l)
{
    if (l->quick_unsent == 0 || l->socket->out.len > 0) return;
    uint64_t now_ns = clock_mono_ns(l->worker->shard.reactor.clock);
    if (l->sent_ns == 0) l->sent_ns = now_ns;
    if (now_ns < l->near_until_ns && now_ns - l->sent_ns < NEAR_NS) {
        l->quick_sent += l->quick_unsent;
        work_of(l)->quick_sent += l->quick_unsent;
    }
    l->quick_unsent = 0;
}

static void end_gathering(struct timer *t)
{
    struct mux_worker *mw = container_of(t, struct mux_worker, gather);
    for (struct mux_link *l = mw->links; l != NULL; l = l->next)
        stop_awaiting(l);
    mw->links_are_due = true;
}

/* ---- Closing links. */

static void end_channels(struct mux_link *l)
{
    for (uint32_t i = 0; i < link__channels_count(l); i++) {
        void *end = *link__end(l, i);
        *link__end(l, i) = NULL;
        if (tunnel__of(end) != NULL)
            tunnel__end(tunnel__of(end));
        else if (end != NULL && l->kind == LINK_ACCEPTED)
            conn_close_now(end);
        else if (end != NULL)
            lose(end, l->was_up, false);
    }
    if (l->tunnel != NULL) tunnel__end(l->tunnel);
}

static void link_free(struct mux_link *l)
{
    struct mux_link **at = &work_of(l)->links;
    while (*at != l)
        at = &(*at)->next;
    *at = l->next;
    stop_awaiting(l);
    if (l->kind == LINK_ACCEPTED && l->twin == NULL)
        atomic_fetch_sub_explicit(&node.clients, 1, memory_order_relaxed);
    if (l->socket != NULL) l->socket->notify = NULL;
    flow_link_close(l->socket);
    buf_free(&l->in);
    buf_free(&l->out);
    buf_free(&l->ends);
    buf_free(&l->free_channels);
    mem_free(MEM_CONN, l, sizeof *l);
}

static void close_module(struct worker *w)
{
    struct mux_worker *mw = module_state(w, mux);
    dial__listen(w, false);
    mux_poll(w);
    mw->busy_links = NULL;
    timer_cancel(w->shard.reactor.timers, &mw->gather);
    timer_cancel(w->shard.reactor.timers, &mw->watch);
    for (struct mux_link *l = mw->links; l != NULL; l = l->next)
        l->is_lost = l->is_busy = true;
    while (mw->links != NULL) {
        end_channels(mw->links);
        carried__finish(mw->links);
        link_free(mw->links);
    }
}

/* ---- The steps of an event-loop iteration. */

bool mux_is_due(const struct worker *w)
{
    return ((const struct mux_worker *)module_state(w, mux))->links_are_due;
}

static void keep_leases(struct mux_worker *mw)
{
    mw->leases_due_ms = UINT64_MAX;
    for (struct mux_link *l = mw->links; l != NULL; l = l->next)
        lease__keep(l);
}

void mux_poll(struct worker *w)
{
    struct mux_worker *mw = module_state(w, mux);
    if (unlikely(reactor_mono_ms(&w->shard.reactor) >= mw->leases_due_ms)) keep_leases(mw);
    for (struct mux_link *l = mw->busy_links; l != NULL; l = l->next_busy) {
        l->has_news = false;
        carried__finish(l);
        bool has_answer = read_frames(l);
        if (has_answer) l->awaited_ms = 0;
        if (has_answer && l->sent_ns != 0) note_answer(l);
        l->is_lost |= l->socket != NULL && l->socket->broken != NULL;
        lease__keep(l);
        if (!l->is_lost) continue;
        end_channels(l);
        l->is_over = true;
    }
}

/* Sends the link's output. Returns false if the output is held back, to be sent together with later
 * requests. */
static bool flush(struct mux_link *l, bool gathers)
{
    if (l->taken > 0) buf_consume(input_of(l), l->taken);
    l->taken = 0;
    if (l->socket != NULL && l->socket->broken == NULL) {
        if (gathers && l->quick_unsent > 0 && l->socket->out.len < GATHER_BYTES_MAX) return false;
        flow_link_flush(l->socket);
        note_write(l);
    }
    if (l->socket != NULL && l->socket->broken != NULL) l->has_news = true;
    if (unlikely(l->tunnel != NULL)) tunnel__flush(l->tunnel);
    if (l->twin != NULL && l->out.len > 0) {
        buf_add_bytes(&l->twin->in, buf_bytes(&l->out));
        l->out.len = 0;
        account_disown(l->out.data, l->out.cap);
        link__wake(l->twin);
    }
    if (output_of(l)->len == 0) l->last_frame = NO_FRAME;
    return true;
}

static void flush_links(struct worker *w)
{
    struct mux_worker *mw = module_state(w, mux);
    struct mux_link *next = mw->busy_links;
    mw->busy_links = NULL;
    mw->links_are_due = false;
    bool gathers = mw->quick_sent >= GATHER_REQUESTS_MIN, has_kept = false;
    for (struct mux_link *l; (l = next) != NULL;) {
        next = l->next_busy;
        l->is_busy = false;
        if (l->is_over && l->streams == 0) {
            link_free(l);
            continue;
        }
        bool keeps = !l->is_lost && !flush(l, gathers);
        has_kept |= keeps;
        if (l->has_news || l->is_lost || carried__is_due(l))
            link__wake(l);
        else if (l->sending != NULL || keeps)
            enlist(l);
    }
    mw->gather.fire = end_gathering;
    if (has_kept && !timer_armed(&mw->gather))
        reactor_arm(&w->shard.reactor, &mw->gather, GATHER_MS_MAX);
    else if (!has_kept && timer_armed(&mw->gather))
        timer_cancel(w->shard.reactor.timers, &mw->gather);
}

/* ---- Redialing and freeing memory, once a second. */

static void cron(struct worker *w, int64_t now_ms)
{
    const struct mux_worker *mw = module_state(w, mux);
    (void)now_ms;
    watch__links(w);
    for (struct mux_link *l = mw->links; l != NULL; l = l->next) {
        lease__send_tick(l);
        l->dial_s += !l->was_up;
        /* Dial again, because the bus does not report a failed dial. */
        if (!l->was_up && l->twin == NULL && !l->is_lost && !l->is_detour) dial__start(l);
        if (input_of(l)->len == 0) buf_shrink(input_of(l), KEEP_BYTES);
        if (output_of(l)->len == 0) buf_shrink(output_of(l), KEEP_BYTES);
        if (l->socket != NULL && !flow_link_busy(l->socket))
            buf_shrink(&l->socket->wire, KEEP_BYTES);
    }
}

static bool open_module(struct worker *w)
{
    dial__listen(w, true);
    return true;
}

const struct worker_module mux_module = {.state_bytes = sizeof(struct mux_worker),
                                         .cluster_only = true,
                                         .open = open_module,
                                         .replies_sent = flush_links,
                                         .cron = cron,
                                         .close = close_module};
