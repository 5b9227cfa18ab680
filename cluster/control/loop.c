/* cluster/control/loop.c: the event loop of the control thread. Each iteration handles I/O
 * completions and messages, then posts (callbacks from other threads), then timers, and finally
 * starts the proposals that these made.
 *
 * A message is dispatched to the membership code, to a registered module (struct loop_module) or
 * to the Raft log. From a node of another cluster, only the messages of CLUSTER MEET are
 * accepted. */
#include "cluster/control/loop_priv.h"

#include <sched.h>
#include <stdio.h>

#include "cluster/bus/ping.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"

/* The pause after a chore (one of the loop's own proposals) has failed. */
#define CHORE_REST_MS 500u

#define EACH_PART(l, callback, ...)                                                                \
    for (uint32_t at_ = 0; at_ < (l)->opts.modules_count; at_++)                                   \
        if ((l)->opts.modules[at_]->callback != NULL) (l)->opts.modules[at_]->callback(__VA_ARGS__)

static bool has_membership(const struct loop *l)
{
    return l->opts.members == NULL;
}

bool loop__is_ours(const struct loop *l, const struct bus_node *node)
{
    return topo_cluster_equal(node->cluster, l->opts.bus.cluster);
}

const struct topo_group *loop__own_group(struct loop *l)
{
    const struct topo_group *g = topology_group_find(loop__topology(l), l->group);
    if (g != NULL && topology__member(g, ctl_me(l->ctl)) != NULL) return g;
    /* This is slow: it walks all groups. */
    g = topology_group_of(loop__topology(l), ctl_me(l->ctl));
    if (g != NULL) l->group = g->id;
    return g;
}

/* ---- Sending messages. The bus counts lost ones; a sender that needs an answer resends. */

void loop__send(struct loop *l, struct topo_id to, uint8_t type, const struct wire_type *table,
                const void *message)
{
    struct buf body;
    buf_init(&body, MEM_CLUSTER);
    if (l->bus != NULL && (table == NULL || wire_encode(table, message, &body) == RC_OK))
        (void)bus_send(l->bus, to, BUS_META, type, buf_bytes(&body));
    buf_free(&body);
}

static void net_send(void *ctx, uint64_t to, const char *address, uint16_t channel, uint8_t type,
                     struct bytes body)
{
    struct loop *l = ctx;
    const struct peer *p = peers__by_raft_id(l, to);
    (void)address;
    /* Raft would take a node with another history for one that is merely behind, so it waits for
     * the status that shows the difference. */
    if (p != NULL && channel == BUS_RAFT &&
        ((p->has_link && p->status_due) || parting__has_parted(l, p) ||
         l->parting.stage != PARTING_NONE))
        return;
    if (p == NULL || (channel == BUS_META && relay__send(l, p, type, body))) return;
    if (loop_link(l, p->id)) (void)bus_send(l->bus, p->id, channel, type, body);
}

static uint64_t net_leader(void *ctx)
{
    struct loop *l = ctx;
    const struct peer *p = peers__find(l, l->quorum.leader);
    return p != NULL ? p->raft_id : rl_leader(ctl_raft(l->ctl));
}

struct topo_id loop_leader(const struct loop *l)
{
    return l->quorum.leader;
}

static void chore_done(struct ctl_call *call, const struct ctl_result *result)
{
    struct chore *chore = container_of(call, struct chore, call);
    chore->busy = false;
    if (result->outcome != CTL_APPLIED) chore->rest_until_ms = chore->loop->now_ms + CHORE_REST_MS;
}

bool loop__propose(struct loop *l, struct chore *chore, uint32_t type, const void *body)
{
    const char *why;
    if (chore->busy || l->now_ms < chore->rest_until_ms) return false;
    chore->loop = l;
    chore->call.done = chore_done;
    chore->busy = ctl_propose(l->ctl, &chore->call, type, body, &why);
    return chore->busy;
}

/* ---- Decoding and dispatching received messages. */

enum sender { OURS = 1, FOREIGN = 2 };
static const struct handling {
    uint16_t channel;
    uint8_t type, senders;
    /* The table for decoding the message. If it is NULL, the handler gets the raw body. */
    const struct wire_type *table;
    loop_handler *handle;
} handlings[] = {
    {BUS_HEALTH, HEALTH_STATUS, OURS, &meta_status_wire, health__on_status},
    {BUS_HEALTH, HEALTH_ASK, OURS, NULL, health__on_ask},
    {BUS_HEALTH, HEALTH_RELEASE, OURS, NULL, links__on_release},
    {BUS_META, META_DELTAS, OURS, &meta_deltas_wire, observe__on_deltas},
    {BUS_META, META_PULL, OURS | FOREIGN, &meta_pull_wire, observe__on_pull},
    {BUS_META, META_PIECE, OURS | FOREIGN, &meta_piece_wire, observe__on_piece},
    {BUS_META, META_ASK_OFFER, FOREIGN, NULL, meet__on_ask_offer},
    {BUS_META, META_OFFER, FOREIGN, &meta_offer_wire, meet__on_offer},
    {BUS_META, META_INVITE, FOREIGN, NULL, join__on_invite},
    {BUS_META, META_JOIN, FOREIGN, &topo_absorb_wire, join__on_join},
    {BUS_META, META_WELCOME, FOREIGN, NULL, join__on_welcome},
    {BUS_META, META_REFUSE, FOREIGN, NULL, join__on_refuse},
    {BUS_META, META_RETIRE, OURS, &meta_name_wire, voters__on_retire},
    {BUS_META, META_RELAYED, OURS, &meta_relayed_wire, relay__on_relayed},
};

static bool handle(struct loop *l, const struct handling *h, struct peer *from, struct bytes body)
{
    struct wire_pool pool;
    union meta_message m = {.text = body};
    const char *why;
    wire_pool_init(&pool);
    bool readable = h->table == NULL || wire_decode(h->table, body, &pool, &m, &why) == RC_OK;
    if (readable) h->handle(l, from, &m);
    wire_pool_free(&pool);
    return readable;
}

bool loop__deliver(struct loop *l, const struct peer *p, const struct bus_node *from,
                   uint16_t channel, uint8_t type, struct bytes body)
{
    for (uint32_t i = 0; i < l->opts.modules_count; i++) {
        const struct loop_module *module = l->opts.modules[i];
        if (module->on_message != NULL && module->on_message(l, from, channel, type, body))
            return true;
    }
    return p->raft_id != 0 && ctl_receive(l->ctl, l->now_ms, p->raft_id, channel, type, body);
}

static bool on_message(void *ctx, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body)
{
    struct loop *l = ctx;
    bool ours = loop__is_ours(l, from);
    /* A message from another cluster keeps its link alive for a CLUSTER MEET. A message from a
     * forgotten node of this cluster does not. */
    struct peer *p = ours ? peers__find(l, from->id) : peers__note(l, from->id);
    if (p == NULL || (!ours && !l->data_loaded)) return false;
    if (channel != BUS_HEALTH || type != HEALTH_RELEASE) p->used_ms = l->now_ms;
    if (!parting__admits(l, p, channel, type)) return true;
    for (const struct handling *h = handlings;
         h < handlings + COUNT_OF(handlings) && has_membership(l); h++)
        if (h->channel == channel && h->type == type)
            return (h->senders & (ours ? OURS : FOREIGN)) != 0 && handle(l, h, p, body);
    if (!ours || (!p->listed && channel != BUS_RAFT)) return false;
    if (channel == BUS_HEALTH && l->gossip != NULL)
        return gossip_receive(l->gossip, l->now_ms, from->id, type, body);
    if (channel == BUS_META && type == META_PROPOSE) p->via = (struct topo_id){{0}};
    return loop__deliver(l, p, from, channel, type, body);
}

/* ---- Accepting links and reacting to their changes. */

static void on_link(void *ctx, const struct bus_node *node, bool up)
{
    struct loop *l = ctx;
    struct peer *p = up && has_membership(l) ? peers__note(l, node->id) : peers__find(l, node->id);
    if (!loop__is_ours(l, node)) return;
    if (p != NULL) {
        p->has_link = up;
        p->released = false;
    }
    if (p != NULL && up && has_membership(l)) {
        peers__learn_ip(l, node->id);
        health__on_link(l, p);
    }
    if (p != NULL && !up && !l->changing && ctl_raft(l->ctl) != NULL)
        rl_link_lost(ctl_raft(l->ctl), p->raft_id);
    EACH_PART(l, on_link, l, node, up);
}

/* Decides whether the bus accepts a link. An unknown node of this cluster has either joined
 * after our topology version or been forgotten before it, so it is accepted only if its version
 * is newer than ours. */
static bool admit(void *ctx, const struct bus_node *node)
{
    const struct loop *l = ctx;
    const struct topology *t = loop__topology(l);
    if (!loop__is_ours(l, node)) return has_membership(l);
    return topology_node_find(t, node->id) != NULL || node->meta_version > topology_version(t);
}

static const char *veto(void *ctx, const struct bus_node *node)
{
    struct loop *l = ctx;
    if (l->changing) return LOOP_WHY_CHANGING;
    struct peer *p = peers__find(l, node->id);
    const char *why = parting__veto(l, p, node);
    if (why != NULL) return why;
    const struct bus_node *running = bus_find(l->bus, node->id);
    if (running == NULL) return links__awaits_registration(l, node) ? LOOP_WHY_UNREGISTERED : NULL;
    if (p == NULL || !health__is_alive(l, p)) return NULL;
    bool same_place = node->address[0] != '\0' && strcmp(running->address, node->address) == 0;
    if (running->incarnation == node->incarnation || same_place) return NULL;
    return parting__doubt_newcomer(l, p, node);
}

/* Returns true if a refused link needs no warning. The topology lists a joining node a moment
 * before that node has changed clusters, so other nodes that dial it meanwhile are refused, and
 * retry. A node that has lost its disk is dialled under its former id until that id is forgotten,
 * even by the node itself. Only the other nodes that dial it log that refusal. */
static bool expects_refusal(void *ctx, struct topo_id dialled, const char *why)
{
    struct loop *l = ctx;
    const struct peer *p = peers__find(l, dialled);
    parting__on_refusal(l, why);
    if (strstr(why, BUS_WHY_SELF) != NULL) return true;
    if (strstr(why, BUS_WHY_OTHER) != NULL && topo_id_is_none(dialled)) return true;
    return !topo_id_is_none(l->joining.host) || strstr(why, LOOP_WHY_CHANGING) != NULL ||
           strstr(why, LOOP_WHY_UNREGISTERED) != NULL || strstr(why, LOOP_WHY_PROBING) != NULL ||
           (p != NULL && l->now_ms < p->newcomer_until_ms);
}

static void take_topology(struct loop *l, bool dial_now)
{
    bool nodes_changed = dial_now || loop__topology(l)->nodes_version > l->version;
    l->version = topology_version(loop__topology(l));
    bus_set_meta_version(l->bus, l->version);
    if (!has_membership(l)) return;
    bus_set_lazy_pings(l->bus, cluster_is_large(loop__topology(l)));
    if (nodes_changed) peers__take_topology(l, dial_now || l->on_demand);
    health__take_own_log(l);
}

static void send_gossip(void *ctx, struct topo_id to, uint8_t type, struct bytes body)
{
    struct loop *l = ctx;
    if (loop_link(l, to)) (void)bus_send(l->bus, to, BUS_HEALTH, type, body);
}

/* Starts gossip afresh. This is repeated whenever the node changes clusters, because its
 * incarnation and perhaps its id change too. */
static void begin_gossip(struct loop *l)
{
    struct gossip_opts opts = {
        .me = {ctl_me(l->ctl), ctl_incarnation(l->ctl)}, .send = send_gossip, .ctx = l};
    opts.seed = opts.me.incarnation ^ crc32c(0, &opts.me.node, sizeof opts.me.node);
    gossip_free(l->gossip);
    l->gossip = gossip_new(&opts);
}

void loop__before_change(struct loop *l)
{
    l->changing = true;
    peers__drop_all(l);
    bus_tick(l->bus, l->now_ms); /* This closes the links of the dropped peers. */
    observe__end_pull(l);
    delta_backlog_clear(&l->backlog);
    l->pushed_version = 0;
    l->quorum = (struct quorum){0};
    l->votes.spare = l->votes.taken_up = false;
    l->retiring_until_ms = 0;
    l->parting.version = 0;
}

void loop__after_change(struct loop *l)
{
    l->changing = false;
    l->opts.bus.cluster = topology_cluster_id(loop__topology(l));
    bus_set_self(l->bus, l->opts.bus.cluster, ctl_me(l->ctl), ctl_incarnation(l->ctl));
    begin_gossip(l);
    take_topology(l, true);
    EACH_PART(l, on_topology, l);
}

void membership_data_loaded(struct loop *l)
{
    l->data_loaded = true;
}

void membership_configure(struct loop *l, const struct membership_settings *settings)
{
    l->settings = *settings;
}

/* ---- Opening, running and closing the loop. */

uint64_t loop__clock_us(const struct loop *l)
{
    return clock_mono_ns(l->opts.ctl.clock) / 1000;
}

static uint64_t read_clock(const struct loop *l)
{
    return loop__clock_us(l) / 1000;
}

static enum rc open_ctl(struct loop *l, char *why, size_t why_bytes)
{
    struct ctl_opts o = l->opts.ctl;
    struct rng rng;
    rng_seed_random(&rng);
    o.io = l->io;
    o.net = (struct ctl_net){
        .send = net_send, .on_apply = observe__on_apply, .leader = net_leader, .ctx = l};
    o.now_ms = l->now_ms;
    if (o.seed == 0) o.seed = rng_next(&rng);
    if (l->opts.members == NULL) return ctl_open_voter(&o, &l->ctl, why, why_bytes);
    return ctl_open_member(&o, l->opts.id, l->opts.members, &l->ctl, why, why_bytes);
}

static bool all_zero(struct topo_cluster_id id)
{
    return memcmp(&id, &(struct topo_cluster_id){{0}}, sizeof id) == 0;
}

static enum rc open_bus(struct loop *l, char *why, size_t why_bytes)
{
    struct bus_opts o = l->opts.bus;
    o.io = l->io;
    o.now_ms = l->now_ms;
    o.cluster = topology_cluster_id(ctl_topology(l->ctl));
    if (all_zero(o.cluster))
        o.cluster = l->opts.ctl.new_cluster; /* The CLUSTER_INIT entry has not been applied yet. */
    o.patience_ms = BUS_PATIENCE_MS;
    o.node = ctl_me(l->ctl);
    o.incarnation = ctl_incarnation(l->ctl);
    o.meta_version = topology_version(ctl_topology(l->ctl));
    o.events = (struct bus_events){.on_message = on_message,
                                   .on_link = on_link,
                                   .admit = admit,
                                   .veto = veto,
                                   .expects_refusal = expects_refusal,
                                   .on_meet = meet__on_dialled,
                                   .ctx = l};
    l->opts.bus.cluster = o.cluster;
    return bus_open(&o, &l->bus, why, why_bytes);
}

enum rc loop_open(const struct loop_opts *opts, struct loop **out, char *why_out, size_t why_bytes)
{
    struct loop *l = mem_zalloc(MEM_CLUSTER, sizeof *l);
    struct io_opts io = {.kind = opts->io, .entries = 256, .buffers = 64, .buffer_bytes = 16384};
    const char *why_not = NULL;
    l->opts = *opts;
    buf_init(&l->pull.snapshot, MEM_CLUSTER);
    buf_init(&l->parting.snapshot, MEM_CLUSTER);
    l->now_ms = l->tick_at_ms = read_clock(l);
    delta_backlog_init(&l->backlog);
    l->io = opts->ctl.io;
    enum rc rc = l->io != NULL ? RC_OK : io_open(&io, &l->io, &why_not);
    if (rc != RC_OK) {
        (void)snprintf(why_out, why_bytes, "no way to do input and output: %s",
                       why_not != NULL ? why_not : rc_text(rc));
        mem_free(MEM_CLUSTER, l, sizeof *l);
        return rc;
    }
    rc = open_ctl(l, why_out, why_bytes);
    if (rc == RC_OK) rc = open_bus(l, why_out, why_bytes);
    if (rc != RC_OK) {
        loop_close(l);
        return rc;
    }
    if (has_membership(l))
        begin_gossip(l);
    else
        peers__take_fixed(l, opts->members);
    take_topology(l, true);
    l->is_open = true;
    EACH_PART(l, open, l);
    *out = l;
    return RC_OK;
}

static void run_posts(struct loop *l)
{
    struct inbox_link *link = inbox_take(&l->posts);
    while (link != NULL) {
        struct loop_post *post = container_of(link, struct loop_post, link);
        link = link->next;
        post->run(post, l); /* The callback may free the post. */
    }
}

static void tick(struct loop *l)
{
    l->tick_at_ms = l->now_ms + LOOP_TICK_MS;
    bus_tick(l->bus, l->now_ms);
    ctl_tick(l->ctl, l->now_ms);
    if (has_membership(l)) {
        parting__tick(l);
        peers__tick(l);
        health__tick(l);
        reach__tick(l);
        links__tick(l);
        gossip_tick(l->gossip, loop__topology(l), l->now_ms);
        observe__tick(l);
        join__tick(l);
        meet__tick(l);
        leave__tick(l);
        voters__tick(l);
        form__tick(l);
    }
    EACH_PART(l, tick, l);
}

void loop__turn(struct loop *l)
{
    uint64_t until_ms = l->wake_at_ms < l->tick_at_ms ? l->wake_at_ms : l->tick_at_ms;
    uint64_t rest_ms = until_ms > l->now_ms ? until_ms - l->now_ms : 0;
    l->wake_at_ms = UINT64_MAX;
    (void)io_turn(l->io, inbox_pending(&l->posts) ? 0 : (int64_t)rest_ms * 1000);
    l->now_ms = read_clock(l);
    run_posts(l);
    if (l->version != topology_version(loop__topology(l))) {
        take_topology(l, false);
        EACH_PART(l, on_topology, l);
    }
    if (l->now_ms >= l->tick_at_ms) tick(l);
    EACH_PART(l, on_turn, l);
    ctl_run(l->ctl);
    observe__push(l);
    if (l->opts.on_turn != NULL) l->opts.on_turn(l->opts.ctx, l);
}

void loop_wake_in(struct loop *l, uint32_t ms)
{
    if (l->now_ms + ms < l->wake_at_ms) l->wake_at_ms = l->now_ms + ms;
}

void loop_run(struct loop *l)
{
    while (!atomic_load_explicit(&l->stop, memory_order_acquire))
        loop__turn(l);
}

void loop_close(struct loop *l)
{
    while (atomic_load_explicit(&l->stop, memory_order_acquire) &&
           !atomic_load_explicit(&l->stop_reported, memory_order_acquire))
        (void)sched_yield();
    if (l->bus != NULL) bus_close(l->bus);
    l->bus = NULL;
    peers__drop_all(l);
    if (l->ctl != NULL) {
        run_posts(l);
        ctl_run(l->ctl);
        ctl_close(l->ctl);
    }
    meet__cancel(l, "the node stops");
    join__close(l);
    leave__close(l);
    buf_free(&l->parting.snapshot);
    observe__end_pull(l);
    delta_backlog_clear(&l->backlog);
    if (l->is_open) EACH_PART(l, close, l);
    gossip_free(l->gossip);
    io_free(l->io);
    mem_free(MEM_CLUSTER, l, sizeof *l);
}

struct ctl *loop_ctl(struct loop *l)
{
    return l->ctl;
}

struct bus *loop_bus(struct loop *l)
{
    return l->bus;
}

uint64_t loop_now_ms(const struct loop *l)
{
    return l->now_ms;
}

/* ---- Functions that any thread may call. */

void loop_stop(struct loop *l)
{
    atomic_store_explicit(&l->stop, true, memory_order_release);
    l->io->ops->wake(l->io);
    atomic_store_explicit(&l->stop_reported, true, memory_order_release);
}

void loop_post(struct loop *l, struct loop_post *post)
{
    inbox_add(&l->posts, &post->link);
    l->io->ops->wake(l->io);
}
