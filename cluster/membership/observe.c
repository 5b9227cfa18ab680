/* cluster/membership/observe.c: keeps the topology current on observers, the nodes without a
 * vote. Runs on the control thread.
 *
 * The leader pushes the entries that it applies. A node that has missed one, or stays behind a
 * peer, pulls from that peer, which sends entries from its backlog if it has them and otherwise
 * a snapshot. */
#include "cluster/control/loop_priv.h"

#define PIECE_BYTES (256u << 10)
#define BEHIND_MS 200u /* Wait this long before pulling, since entries in flight arrive sooner. */
#define PULL_TIMEOUT_MS 2000u
/* In a large cluster, entries are batched to keep the messages below this rate. */
#define PUSHES_PER_MS 40u

/* Sends all backlog entries after `version`. Returns false if the backlog has none that directly
 * follows it. */
static bool send_backlog(struct loop *l, struct topo_id to, uint64_t version)
{
    do {
        struct bytes deltas = delta_backlog_read(&l->backlog, &version);
        if (deltas.len == 0) return false;
        (void)bus_send(l->bus, to, BUS_META, META_DELTAS, deltas);
    } while (version < l->backlog.version);
    return true;
}

void observe__push(struct loop *l)
{
    if (l->pushed_version == l->backlog.version) return;
    if (l->now_ms < l->push_at_ms) {
        loop_wake_in(l, (uint32_t)(l->push_at_ms - l->now_ms));
        return;
    }
    bool leads = loop__leads(l), relays = l->now_ms < l->relays_until_ms;
    for (uint32_t i = 0; i < l->peers.count && (leads || relays); i++) {
        const struct peer *p = l->peers.at[i];
        bool is_due = leads ? !health__votes(l, p->id) : l->now_ms < p->relayed_until_ms;
        if (is_due && peers__is_linked(l, p->id)) (void)send_backlog(l, p->id, l->pushed_version);
    }
    l->pushed_version = l->backlog.version;
    l->push_at_ms = l->now_ms + l->peers.count / PUSHES_PER_MS;
    delta_backlog_trim(&l->backlog);
}

void observe__on_apply(void *loop, const struct ctl_delta *delta)
{
    struct loop *l = loop;
    if (!l->is_open || l->bus == NULL) return;
    /* An entry older than the topology comes from replaying the Raft log at startup, and is not
     * pushed. */
    if (delta->index < topology_version(loop__topology(l))) return;
    if (delta->after != l->backlog.version) l->pushed_version = delta->after;
    delta_backlog_add(&l->backlog, delta);
    if (!cluster_is_large(loop__topology(l))) observe__push(l);
}

void observe__on_deltas(struct loop *l, struct peer *from, const union meta_message *m)
{
    bool is_gapless = ctl_observe_entries(l->ctl, m->deltas.deltas, m->deltas.deltas_count);
    bool is_source = topo_id_equal(from->id, l->pull.from);
    /* After a gap, the node that pushes is a better source than one that may not hear this node. */
    if (is_gapless == is_source && l->pull.snapshot.len == 0 && topo_id_is_none(l->joining.host))
        observe__end_pull(l);
    if (!is_gapless) observe__pull(l, from->id);
}

/* ---- the pulling side */

static void ask(struct loop *l)
{
    struct meta_pull pull = {.offset = l->pull.snapshot.len};
    if (pull.offset == 0 && peers__is_linked(l, l->pull.from) && l->parting.stage == PARTING_NONE) {
        pull.version = topology_version(loop__topology(l));
        pull.era = topology_hlc(loop__topology(l));
    }
    l->pull.asked_ms = l->now_ms;
    loop__send(l, l->pull.from, META_PULL, &meta_pull_wire, &pull);
}

void observe__pull(struct loop *l, struct topo_id from)
{
    if (!topo_id_is_none(l->pull.from)) return;
    l->pull.from = from;
    ask(l);
}

void observe__end_pull(struct loop *l)
{
    buf_free(&l->pull.snapshot);
    l->pull = (struct pull){0};
    buf_init(&l->pull.snapshot, MEM_CLUSTER);
}

void observe__on_piece(struct loop *l, struct peer *from, const union meta_message *m)
{
    struct buf *snapshot = &l->pull.snapshot;
    const struct meta_piece *piece = &m->piece;
    if (!topo_id_equal(from->id, l->pull.from) || piece->offset != snapshot->len ||
        piece->data.len == 0 || piece->total > RAFT_SNAPSHOT_BYTES_MAX)
        return;
    buf_add_bytes(snapshot, piece->data);
    if (snapshot->len < piece->total) {
        ask(l);
        return;
    }
    if (l->parting.stage == PARTING_PULLS)
        buf_add_bytes(&l->parting.snapshot, buf_bytes(snapshot));
    else if (!topo_id_equal(from->id, l->joining.host))
        ctl_observe_snapshot(l->ctl, buf_bytes(snapshot));
    else if (l->joining.snapshot.len == 0)
        buf_add_bytes(&l->joining.snapshot, buf_bytes(snapshot));
    observe__end_pull(l);
}

static bool is_behind(const struct loop *l)
{
    return l->pull.ahead_version > topology_version(loop__topology(l));
}

void observe__note_version(struct loop *l, const struct peer *p, uint64_t version)
{
    bool has_good_source = !l->reach.wants_leader || !topo_id_is_none(l->quorum.via);
    if (is_behind(l) || (has_good_source && reach__state(l, p) != LINK_GOOD)) return;
    l->pull.ahead = p->id;
    l->pull.ahead_version = version;
    l->pull.ahead_ms = l->now_ms;
}

static bool is_cut_off(const struct loop *l)
{
    const struct peer *source = peers__find(l, l->pull.from);
    return source != NULL && source->reach.cut_ms > l->pull.asked_ms;
}

void observe__tick(struct loop *l)
{
    const struct pull *pull = &l->pull;
    if (!topo_id_is_none(pull->from) &&
        (l->now_ms - pull->asked_ms >= PULL_TIMEOUT_MS || is_cut_off(l)))
        observe__end_pull(l);
    if (is_behind(l) && l->now_ms - pull->ahead_ms >= BEHIND_MS) observe__pull(l, pull->ahead);
}

/* ---- the serving side */

void observe__on_pull(struct loop *l, struct peer *from, const union meta_message *m)
{
    struct buf *snapshot = &from->snapshot;
    uint64_t offset = m->pull.offset;
    /* Ignore a node that is neither in the topology nor linked as a member of this cluster. */
    if (!from->listed && !peers__is_linked(l, from->id)) return;
    /* A node of another history must first set its data aside, which its next status begins. */
    if (ctl__has_bypassed(loop__topology(l), (struct ancestry_mark){m->pull.era, m->pull.version}))
        return;
    if (m->pull.version != 0 && send_backlog(l, from->id, m->pull.version)) return;
    if (parting__withholds(l, m->pull.version)) return;
    if (offset == 0) {
        snapshot->len = 0;
        if (topology_snapshot(loop__topology(l), snapshot) != RC_OK) return;
    }
    if (offset >= snapshot->len) return;
    size_t left = snapshot->len - offset;
    struct meta_piece piece = {
        .offset = offset,
        .total = snapshot->len,
        .data = bytes_view(snapshot->data + offset, left < PIECE_BYTES ? left : PIECE_BYTES)};
    loop__send(l, from->id, META_PIECE, &meta_piece_wire, &piece);
    if (left <= PIECE_BYTES) buf_free(snapshot);
}
