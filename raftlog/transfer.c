/* raftlog/transfer.c: sends snapshots between members; libraft only reports which member needs one.
 * A snapshot is sent in pieces that fit a bus frame, one at a time, and each is repeated until it
 * is acknowledged. Moon's code on the receiver installs it, and restarts libraft on the new log. */
#include "raftlog/raftlog_priv.h"

#include "shard/base/assert.h"

#define REPEAT_MS 200u
/* A snapshot transfer without progress for this long may start over, since the receiver may have
 * restarted. */
#define STALLED_MS 1000u

static struct piece_out *find_out(struct rl *rl, uint64_t to)
{
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        if (rl->piece_out[i].active && rl->piece_out[i].to == to) return &rl->piece_out[i];
    return NULL;
}

static void stop_out(struct piece_out *p)
{
    buf_free(&p->body);
    *p = (struct piece_out){0};
}

static void send_piece(struct rl *rl, struct piece_out *p)
{
    uint64_t left = p->body.len - p->offset;
    size_t n = left < RAFT_SNAPSHOT_PIECE_BYTES ? (size_t)left : RAFT_SNAPSHOT_PIECE_BYTES;
    struct wire_piece piece = {
        .index = p->snapshot.index,
        .term = p->snapshot.term,
        .members_index = p->snapshot.members_index,
        .total = p->body.len,
        .offset = p->offset,
        .members_bytes = (uint32_t)p->snapshot.members.len,
        .bytes = bytes_view(p->body.data + p->offset, n),
    };
    struct buf out;
    buf_init(&out, MEM_RAFT);
    wire_put_piece(&out, rl, p->to, p->term, &piece);
    rl__queue_message(rl, p->to, buf_bytes(&out));
    buf_free(&out);
    p->sent_ms = rl->now_ms;
}

void rl__pieces_send(struct rl *rl, uint64_t to)
{
    struct piece_out *p = find_out(rl, to);
    if (p != NULL && p->term == rl->term && rl->now_ms - p->moved_ms < STALLED_MS) return;
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX && p == NULL; i++)
        if (!rl->piece_out[i].active) p = &rl->piece_out[i];
    assert(p != NULL); /* There is one transfer entry for each member, so a free one must exist. */
    stop_out(p);
    struct buf file = {.tag = MEM_RAFT};
    struct store_snapshot s;
    if (store_read_snapshot(&rl->store, &file, &s) == RC_OK) {
        *p = (struct piece_out){.to = to,
                                .body.tag = MEM_RAFT,
                                .moved_ms = rl->now_ms,
                                .term = rl->term,
                                .active = true};
        buf_add_bytes(&p->body, s.members);
        buf_add_bytes(&p->body, s.data);
        p->snapshot = (struct store_snapshot){.index = s.index,
                                              .term = s.term,
                                              .members_index = s.members_index,
                                              .members = bytes_view(p->body.data, s.members.len)};
        send_piece(rl, p);
    }
    buf_free(&file);
}

void rl__pieces_tick(struct rl *rl)
{
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        struct piece_out *p = &rl->piece_out[i];
        if (!p->active) continue;
        if (rl->lead_term != p->term || rl__member(rl, p->to) == NULL) {
            stop_out(p);
            continue;
        }
        if (rl->now_ms - p->sent_ms >= REPEAT_MS) send_piece(rl, p);
    }
}

void rl__pieces_ack(struct rl *rl, const struct wire_head *head, struct bytes message)
{
    uint64_t index, offset;
    struct piece_out *p = find_out(rl, head->from);
    if (p == NULL || !wire_get_ack(message, &index, &offset)) return;
    if (index != p->snapshot.index || offset <= p->offset || offset > p->body.len) return;
    p->offset = offset;
    p->moved_ms = rl->now_ms;
    if (offset == p->body.len)
        stop_out(p);
    else
        send_piece(rl, p);
}

/* Gives libraft a synthetic heartbeat that follows the snapshot's last entry. libraft then adopts
 * the leader's term, and acknowledges that entry if it has it. */
static bool give_heartbeat(struct rl *rl, uint64_t leader, uint64_t term,
                           const struct store_snapshot *s)
{
    return rl__receive_append(
        rl, (struct wire_append){
                .from = leader, .term = term, .prev_index = s->index, .prev_term = s->term});
}

void rl__installed(struct rl *rl, const struct disk_op *d)
{
    const struct store_snapshot *s = &d->op.snapshot;
    rl->installing = false;
    rl->snapshots_installed++;
    if (!rl__machine_restore(rl, s) || !rl__log_reset(rl, s, s->index + 1)) {
        rl__stop(rl, "the snapshot from the leader cannot be read");
        return;
    }
    rl__raft_restart(rl);
    (void)give_heartbeat(rl, d->leader, d->term, s);
}

/* Installs a fully received snapshot if it is new. If it is neither installed nor acknowledged, the
 * leader sends it again. */
static void deliver(struct rl *rl, const struct wire_head *head, const struct wire_piece *p)
{
    const struct buf *body = &rl->piece_in.body;
    const struct store_snapshot s = {
        .index = p->index,
        .term = p->term,
        .members_index = p->members_index,
        .members = bytes_view(body->data, p->members_bytes),
        .data = bytes_view(body->data + p->members_bytes, body->len - p->members_bytes)};
    struct rl_members members;
    if (!members_decode(s.members, &members)) {
        rl->dropped++;
        return;
    }
    bool is_new = s.index > rl->applied && rl__term_of(rl, s.index) != s.term;
    rl->silent = is_new;
    bool is_heard = give_heartbeat(rl, head->from, head->term, &s);
    rl->silent = false;
    if (is_new && is_heard) rl__disk_install(rl, &s, head->from);
}

void rl__pieces_receive(struct rl *rl, const struct wire_head *head, struct bytes message)
{
    struct piece_in *in = &rl->piece_in;
    struct wire_piece p;
    if (!wire_get_piece(message, &p)) {
        rl->dropped++;
        return;
    }
    if (head->term < rl->term) return; /* The sender is no longer the leader. */
    bool same = in->from == head->from && in->index == p.index && in->term == p.term &&
                in->total == p.total;
    if (p.offset == 0 && (!same || in->whole)) {
        buf_free(&in->body);
        *in = (struct piece_in){
            .from = head->from, .index = p.index, .term = p.term, .total = p.total};
        buf_init(&in->body, MEM_RAFT);
        same = true;
    }
    if (!same) return;
    bool fresh = !in->whole && p.offset == in->body.len;
    if (fresh) buf_add_bytes(&in->body, p.bytes);
    bool whole = in->whole || in->body.len == in->total;
    struct buf out;
    buf_init(&out, MEM_RAFT);
    wire_put_ack(&out, rl, head->from, p.index, whole ? in->total : in->body.len);
    rl__queue_message(rl, head->from, buf_bytes(&out));
    buf_free(&out);
    if (!fresh || !whole) return;
    in->whole = true;
    deliver(rl, head, &p);
    buf_free(&in->body);
}

void rl__pieces_free(struct rl *rl)
{
    for (uint32_t i = 0; i < RAFT_MEMBERS_MAX; i++)
        stop_out(&rl->piece_out[i]);
    buf_free(&rl->piece_in.body);
    rl->piece_in = (struct piece_in){0};
}
