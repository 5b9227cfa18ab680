/* cluster/gossip/gossip.c: the gossip protocol, on the control thread. Once a second each node
 * pulls the changes of four others, its sources. One is its predecessor in the order of ids,
 * which keeps all nodes connected. Three are random, which keeps the paths short.
 *
 * A pull is also a probe. If a source stays silent, the other sources try to reach it. If they
 * fail too, its record is marked as suspected and spreads like any change. A live node refutes
 * that by publishing a new version. */
#include "cluster/gossip/gossip_priv.h"

#include "shard/base/rng.h"

#define SOURCES 4u
#define ROUND_MS 250u /* In each round, this node pulls from one of its sources. */
/* If a source is silent for this long, it is probed through the other sources. */
#define RELAY_AFTER_MS 1500u
#define SUSPECT_AFTER_MS 3000u
#define PAUSE_MS 1000u    /* A longer gap between rounds means that this process was paused. */
#define NEWS_GAP_MS 1000u /* The shortest time between two versions of this node's vitals. */
/* Routine versions of the vitals are spaced by this much per node, which limits all nodes
 * together to ten a second. */
#define ROUTINE_MS_PER_NODE 100u
#define SWEEP_MS 60000u

struct source {
    struct topo_id node; /* All zeros if this entry is unused. */
    uint64_t table, cursor;
    uint64_t sent_version; /* The version of this node's vitals that the source was last sent. */
    uint64_t silent_ms;    /* When the oldest unanswered pull was sent; 0 if there is none. */
    uint32_t among;        /* The size of the cluster when the source was picked. */
    bool relayed;          /* The source answers only through other nodes. */
};

struct gossip {
    struct gossip_opts opts;
    struct rng rng;
    struct vitals_table table;
    /* The nodes to pull from. sources[0] is this node's predecessor in the order of ids. */
    struct source sources[SOURCES];
    uint32_t round;
    uint64_t round_ms, published_ms, swept_ms;
};

struct gossip *gossip_new(const struct gossip_opts *opts)
{
    struct gossip *g = mem_zalloc(MEM_CLUSTER, sizeof *g);
    g->opts = *opts;
    rng_seed(&g->rng, opts->seed);
    return g;
}

void gossip_free(struct gossip *g)
{
    if (g == NULL) return;
    vitals__sweep(&g->table, NULL, 0);
    mem_free(MEM_CLUSTER, g->table.records.at, g->table.records.room * sizeof *g->table.records.at);
    mem_free(MEM_CLUSTER, g, sizeof *g);
}

const struct node_vitals *gossip_vitals(const struct gossip *g, struct topo_id node)
{
    return vitals__find(&g->table, node);
}

static bool is_me(const struct gossip *g, struct topo_id node)
{
    return topo_id_equal(node, g->opts.me.node);
}

static void send_message(struct gossip *g, struct topo_id to, uint8_t type, const void *message)
{
    struct buf body = {.tag = MEM_CLUSTER};
    if (wire_encode(type == GOSSIP_PROBE ? &gossip_probe_wire : &gossip_exchange_wire, message,
                    &body) == RC_OK)
        g->opts.send(g->opts.ctx, to, type, buf_bytes(&body));
    buf_free(&body);
}

/* ---- Publishing this node's vitals. */

static uint64_t distance(uint64_t a, uint64_t b)
{
    return a > b ? a - b : b - a;
}

/* Returns true if b differs from a by more than 5% and by more than `noise`. */
static bool differs(uint64_t a, uint64_t b, uint64_t noise)
{
    return distance(a, b) > noise && distance(a, b) > a / 20;
}

static bool is_urgent(const struct node_vitals *old, const struct node_vitals *v)
{
    return old->flags != v->flags || (old->waiting_ms == 0) != (v->waiting_ms == 0) ||
           old->bad_links != v->bad_links || !topo_id_equal(old->worst_link, v->worst_link) ||
           old->slots != v->slots || (old->keys == 0) != (v->keys == 0) ||
           (old->offset == 0) != (v->offset == 0) || old->memory_max_bytes != v->memory_max_bytes ||
           !bytes_equal(old->machine, v->machine) ||
           (old->blocked_percent >= VITALS_SLOW_PERCENT) !=
               (v->blocked_percent >= VITALS_SLOW_PERCENT) ||
           (v->memory_max_bytes != 0 &&
            distance(old->memory_bytes, v->memory_bytes) > v->memory_max_bytes / 10);
}

static bool has_changed(const struct node_vitals *old, const struct node_vitals *v)
{
    return old->offset != v->offset || old->keys != v->keys || old->waiting_ms != v->waiting_ms ||
           differs(old->worst_link_ms, v->worst_link_ms, 50) ||
           differs(old->p99_us, v->p99_us, 0) ||
           differs(old->errors_per_min, v->errors_per_min, 0) ||
           differs(old->cpu_percent, v->cpu_percent, 3) ||
           differs(old->ops_per_s, v->ops_per_s, 10) ||
           differs(old->blocked_percent, v->blocked_percent, 3) ||
           differs(old->delay_ms, v->delay_ms, 50) || differs(old->data_bytes, v->data_bytes, 0) ||
           differs(old->memory_bytes, v->memory_bytes, 1 << 20) ||
           differs(old->disk_free_bytes, v->disk_free_bytes, 1 << 20);
}

static void publish(struct gossip *g, uint64_t now_ms, struct node_vitals vitals)
{
    const struct node_vitals *old = gossip_vitals(g, g->opts.me.node);
    vitals.node = g->opts.me.node;
    vitals.incarnation = g->opts.me.incarnation;
    vitals.counter = old != NULL ? old->counter + 1 : 1;
    vitals.suspected = false;
    vitals__merge(&g->table, &vitals, now_ms);
    g->published_ms = now_ms;
}

void gossip_offer(struct gossip *g, const struct topology *t, uint64_t now_ms,
                  struct node_vitals vitals)
{
    const struct node_vitals *old = gossip_vitals(g, g->opts.me.node);
    uint64_t age_ms = now_ms - g->published_ms;
    if (vitals.machine.len > VITALS_MACHINE_BYTES_MAX)
        vitals.machine.len = VITALS_MACHINE_BYTES_MAX;
    if (old != NULL && age_ms < NEWS_GAP_MS) return;
    if (old == NULL || is_urgent(old, &vitals) ||
        (age_ms >= (uint64_t)topology_nodes(t) * ROUTINE_MS_PER_NODE && has_changed(old, &vitals)))
        publish(g, now_ms, vitals);
}

/* ---- Choosing and asking the sources, the nodes that this one pulls from. */

static struct source *find_source(struct gossip *g, struct topo_id node)
{
    for (struct source *s = g->sources; s < g->sources + SOURCES; s++)
        if (topo_id_equal(s->node, node)) return s;
    return NULL;
}

static bool takes_part(const struct gossip *g, const struct topo_node *n)
{
    return n != NULL && !n->down && !is_me(g, n->info.id);
}

static bool is_suspected(const struct gossip *g, struct topo_id node)
{
    const struct node_vitals *v = gossip_vitals(g, node);
    return v != NULL && v->suspected;
}

/* Makes the nearest preceding node that takes part in gossip the first source to pull from. It is
 * used even if it is suspected, because that is how the two sides of a partition find each other
 * again. */
static void choose_predecessor(struct gossip *g, const struct topology *t)
{
    bool found;
    uint32_t count = topology_nodes(t), place = topology__node_place(t, g->opts.me.node, &found);
    struct topo_id best = {{0}};
    for (uint32_t back = 1; back < count && topo_id_is_none(best); back++) {
        const struct topo_node *n = topology_node_at(t, (place + count - back) % count);
        if (takes_part(g, n)) best = n->info.id;
    }
    if (topo_id_equal(best, g->sources[0].node)) return;
    struct source *twice = find_source(g, best);
    if (twice != NULL) *twice = (struct source){0};
    g->sources[0] = (struct source){.node = best};
}

/* Picks a random source for `s` if it needs one. A new source sends its whole table, so a source
 * is kept until it fails or the cluster has doubled. */
static void choose_at_random(struct gossip *g, const struct topology *t, struct source *s)
{
    uint32_t count = topology_nodes(t);
    if (takes_part(g, topology_node_find(t, s->node)) && !is_suspected(g, s->node) && !s->relayed &&
        count < 2 * s->among)
        return;
    *s = (struct source){0};
    for (uint32_t tries = 0; tries < 8 && topo_id_is_none(s->node); tries++) {
        const struct topo_node *n = topology_node_at(t, (uint32_t)rng_below(&g->rng, count));
        if (takes_part(g, n) && !is_suspected(g, n->info.id) && find_source(g, n->info.id) == NULL)
            *s = (struct source){.node = n->info.id, .among = count};
    }
}

static void pull(struct gossip *g, struct source *s, uint64_t now_ms)
{
    const struct node_vitals *own = gossip_vitals(g, g->opts.me.node);
    struct gossip_exchange request = {.table = s->table, .cursor = s->cursor, .vitals = own};
    if (own != NULL && (own->counter != s->sent_version || s->silent_ms != 0)) {
        request.vitals_count = 1;
        s->sent_version = own->counter;
    }
    if (s->silent_ms == 0) s->silent_ms = now_ms;
    send_message(g, s->node, GOSSIP_PULL, &request);
}

static void probe_through_others(struct gossip *g, const struct source *silent)
{
    struct gossip_probe probe = {
        .origin = g->opts.me.node, .target = silent->node, .hop = HOP_TO_RELAY};
    for (const struct source *s = g->sources; s < g->sources + SOURCES; s++)
        if (s != silent && !topo_id_is_none(s->node))
            send_message(g, s->node, GOSSIP_PROBE, &probe);
}

static void check_silence(struct gossip *g, struct source *s, uint64_t now_ms)
{
    const struct node_vitals *known = gossip_vitals(g, s->node);
    if (s->silent_ms == 0 || now_ms - s->silent_ms < RELAY_AFTER_MS ||
        (known != NULL && known->suspected))
        return;
    if (now_ms - s->silent_ms < SUSPECT_AFTER_MS) {
        probe_through_others(g, s);
        return;
    }
    struct node_vitals suspicion = known != NULL ? *known : (struct node_vitals){.node = s->node};
    suspicion.suspected = true;
    vitals__merge(&g->table, &suspicion, now_ms);
    s->silent_ms = 0;
}

void gossip_tick(struct gossip *g, const struct topology *t, uint64_t now_ms)
{
    if (now_ms - g->round_ms < ROUND_MS || topology_nodes(t) < 2) return;
    bool paused = now_ms - g->round_ms > PAUSE_MS;
    g->round_ms = now_ms;
    for (struct source *s = g->sources; s < g->sources + SOURCES; s++) {
        if (paused) s->silent_ms = 0;
        check_silence(g, s, now_ms);
    }
    choose_predecessor(g, t);
    struct source *s = &g->sources[g->round++ % SOURCES];
    if (s != g->sources) choose_at_random(g, t, s);
    if (!topo_id_is_none(s->node)) pull(g, s, now_ms);
    if (now_ms - g->swept_ms < SWEEP_MS) return;
    vitals__sweep(&g->table, t, g->swept_ms);
    g->swept_ms = now_ms;
}

/* ---- Handling received messages. */

static void take_vitals(struct gossip *g, uint64_t now_ms, const struct gossip_exchange *m)
{
    for (uint32_t i = 0; i < m->vitals_count; i++) {
        const struct node_vitals *v = &m->vitals[i], *own = gossip_vitals(g, g->opts.me.node);
        if (!is_me(g, v->node))
            vitals__merge(&g->table, v, now_ms);
        else if (own != NULL && v->suspected && v->incarnation == own->incarnation &&
                 v->counter == own->counter)
            publish(g, now_ms, *own);
    }
}

static void on_pull(struct gossip *g, struct topo_id from, const struct gossip_exchange *request)
{
    uint64_t table = g->opts.me.incarnation;
    struct gossip_exchange answer = {.table = table,
                                     .cursor = request->table == table ? request->cursor : 0};
    size_t bytes =
        answer.cursor < g->table.changes ? EXCHANGE_VITALS_MAX * sizeof(struct node_vitals) : 0;
    struct node_vitals *room = bytes > 0 ? mem_alloc(MEM_CLUSTER, bytes) : NULL;
    vitals__changes(&g->table, room, &answer);
    send_message(g, from, GOSSIP_NEWS, &answer);
    mem_free(MEM_CLUSTER, room, bytes);
}

static void on_news(struct gossip *g, uint64_t now_ms, struct topo_id from,
                    const struct gossip_exchange *news)
{
    struct source *s = find_source(g, from);
    if (s == NULL) return;
    bool advances = news->table != s->table || news->cursor > s->cursor;
    if (news->table != s->table) s->sent_version = 0;
    s->table = news->table;
    s->cursor = news->cursor;
    s->silent_ms = 0;
    if (news->more && advances) pull(g, s, now_ms);
}

static void on_probe(struct gossip *g, struct topo_id from, struct gossip_probe probe)
{
    struct source *target = find_source(g, probe.target);
    uint32_t hop = probe.hop++;
    if (hop == HOP_TO_RELAY) send_message(g, probe.target, GOSSIP_PROBE, &probe);
    if (hop == HOP_TO_TARGET && is_me(g, probe.target)) send_message(g, from, GOSSIP_PROBE, &probe);
    if (hop == HOP_BACK_TO_RELAY) send_message(g, probe.origin, GOSSIP_PROBE, &probe);
    if (hop != HOP_BACK_TO_ORIGIN || target == NULL) return;
    target->relayed = target->silent_ms != 0 || target->relayed;
    target->silent_ms = 0;
}

bool gossip_receive(struct gossip *g, uint64_t now_ms, struct topo_id from, uint8_t type,
                    struct bytes body)
{
    struct wire_pool pool;
    struct gossip_exchange exchange;
    struct gossip_probe probe;
    const char *why;
    bool known = false;
    wire_pool_init(&pool);
    if (type == GOSSIP_PROBE) {
        known = wire_decode(&gossip_probe_wire, body, &pool, &probe, &why) == RC_OK;
        if (known) on_probe(g, from, probe);
    } else if (type == GOSSIP_PULL || type == GOSSIP_NEWS) {
        known = wire_decode(&gossip_exchange_wire, body, &pool, &exchange, &why) == RC_OK;
        if (known) take_vitals(g, now_ms, &exchange);
        if (known && type == GOSSIP_PULL) on_pull(g, from, &exchange);
        if (known && type == GOSSIP_NEWS) on_news(g, now_ms, from, &exchange);
    }
    wire_pool_free(&pool);
    return known;
}
