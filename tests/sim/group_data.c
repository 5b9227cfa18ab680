/* tests/sim/group_data.c: the data plane and the clients of group_world.h, and the judgement of every reply. */
#include "tests/sim/group_world.h"

static uint32_t index_of(struct topo_member who)
{
    return who.node.bytes[0] - 1u;
}

bool data_contains(const struct world *w, uint32_t version, uint32_t earlier)
{
    while (version > earlier && earlier != 0)
        version = w->versions[version].parent;
    return version == earlier || earlier == 0;
}

static void store(struct world_node *n, uint32_t version)
{
    n->version = version;
    if (n->world->mode == TOPO_SYNC_FSYNC) n->durable = version;
}

/* ---- clients */

static const char *judge(const struct world_node *n, const struct held_reply *r)
{
    const struct world *w = n->world;
    if (n->loads_until_ms != 0) return "a primary answers from half a copy";
    if (n->orders.history < r->floor_history) return "a deposed primary answers";
    if (!data_contains(w, r->version, r->floor)) return "an acknowledged write is missing";
    if (!data_contains(w, r->version, w->seen) && !data_contains(w, w->seen, r->version))
        return "two replies fit no one order of writes";
    return NULL;
}

static void answer(struct world_node *n, const struct held_reply *r)
{
    struct world *w = n->world;
    if (w->violation == NULL) w->violation = judge(n, r);
    if (r->version > w->seen) {
        w->seen = r->version;
        w->written_ms = w->now_ms;
    }
    if (n->orders.history > w->seen_history) w->seen_history = n->orders.history;
    w->counts->replies++;
}

static void run_command(struct world_node *n)
{
    struct world *w = n->world;
    if (n->orders.service != GROUP_SERVE || n->held_count == COUNT_OF(n->held)) return;
    bool writes = world_draw(w, w->faulty ? w->commands_per_write : 6) == 0;
    if (!n->orders.too_few && w->now_ms >= n->disk_full_ms && writes) {
        w->versions[++w->versions_count] =
            (struct version){n->version, w->versions[n->version].depth + 1, n->orders.history};
        store(n, w->versions_count);
    }
    n->held[n->held_count++] = (struct held_reply){n->version, w->seen, w->seen_history};
}

static void release_replies(struct world_node *n)
{
    uint32_t everywhere = n->version, kept = 0;
    for (uint32_t i = 0; i < n->orders.replicas_count && n->orders.mode != TOPO_ASYNC; i++) {
        const struct group_replica *r = &n->orders.replicas[i];
        const struct world_ack *ack = &n->acks[index_of(r->who)];
        uint32_t has = ack->life == r->who.incarnation ? ack->version : 0;
        if (r->awaited && has < everywhere) everywhere = has;
    }
    if (!n->orders.too_few && everywhere > n->committed) n->committed = everywhere;
    if (world_clock(n) >= n->lease_until_ms) return;
    for (uint32_t i = 0; i < n->held_count; i++) {
        if (n->held[i].version <= n->committed)
            answer(n, &n->held[i]);
        else
            n->held[kept++] = n->held[i];
    }
    n->held_count = kept;
}

/* ---- streams */

static void feed_replicas(struct world_node *n)
{
    for (uint32_t i = 0; i < n->orders.replicas_count; i++)
        world_send(n->world, (struct packet){.kind = PACKET_DATA,
                                             .from = n->index,
                                             .to = index_of(n->orders.replicas[i].who),
                                             .history = n->orders.history,
                                             .replica_life = n->orders.replicas[i].who.incarnation,
                                             .sent_ms = world_clock(n),
                                             .version = n->version});
}

static void take_data(struct world_node *n, const struct packet *p)
{
    struct world *w = n->world;
    if (p->replica_life != n->me.incarnation || p->sent_ms <= n->stream_ms) return;
    if (w->now_ms < n->disk_full_ms) return;
    bool backlog_lost = w->faulty && p->sent_ms - n->stream_ms > 300 && world_draw(w, 3) == 0;
    n->stream_ms = p->sent_ms;
    if (n->loads_until_ms == 0 && (backlog_lost || !data_contains(w, p->version, n->version))) {
        n->loads_until_ms = w->now_ms + 1 + world_draw(w, 1000);
        n->version = n->durable = 0;
    }
    if (w->now_ms < n->loads_until_ms) return;
    if (n->loads_until_ms != 0) n->durable = p->version;
    n->loads_until_ms = 0;
    store(n, p->version);
    struct packet ack = *p;
    ack.kind = PACKET_ACK;
    ack.from = p->to;
    ack.to = p->from;
    world_send(w, ack);
}

void data_receive(struct world_node *n, const struct packet *p)
{
    if (p->history != n->orders.history) return;
    if (p->kind == PACKET_DATA && n->orders.role == GROUP_REPLICA) take_data(n, p);
    if (p->kind == PACKET_ACK && n->orders.role == GROUP_PRIMARY &&
        p->sent_ms > n->acks[p->from].sent_ms)
        n->acks[p->from] = (struct world_ack){p->replica_life, p->sent_ms, p->version};
}

/* ---- orders and reports */

static void obey(struct world_node *n)
{
    if (n->given.history != n->orders.history) {
        memset(n->acks, 0, sizeof n->acks);
        n->stream_ms = n->held_count = 0;
        n->committed = n->version;
    }
    n->orders = n->given;
    if (n->orders.service == GROUP_REFUSE) n->held_count = 0;
}

void data_step(struct world_node *n)
{
    struct world *w = n->world;
    if (n->given.serial != n->orders.serial && world_draw(w, 4) != 0) obey(n);
    if (w->now_ms % 1000 == 0) n->durable = n->version;
    if (n->orders.role != GROUP_PRIMARY) return;
    run_command(n);
    release_replies(n);
    if (world_draw(w, 2) == 0) feed_replicas(n);
}

void data_report(const struct world_node *n, struct group_report *out)
{
    const struct world *w = n->world;
    const struct version *v = &w->versions[n->version];
    out->serial = n->orders.serial;
    out->intact = n->loads_until_ms == 0;
    out->persistent = w->persistent;
    out->disk_failed = w->now_ms < n->disk_full_ms;
    out->position =
        (struct group_position){v->history, v->depth + w->persistent}; /* not 0: known */
    out->replicas_count = 0;
    for (uint32_t i = 0; i < w->nodes_count && n->orders.role == GROUP_PRIMARY; i++) {
        const struct world_ack *ack = &n->acks[i];
        if (ack->life == 0) continue;
        uint64_t lag_ms = ack->version == n->version ? 0 : world_clock(n) - ack->sent_ms + 1;
        out->replicas[out->replicas_count++] =
            (struct group_progress){{w->nodes[i].me.node, ack->life}, (uint32_t)lag_ms};
    }
}
