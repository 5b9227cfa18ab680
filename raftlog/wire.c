/* raftlog/wire.c: encodes and decodes the messages between members. They are little-endian and
 * packed:
 *
 *   head    u8 version 1, u8 type, u16 0, u32 tag of the cluster, u64 from, u64 to, u64 term
 *   append  u64 prev index, u64 prev term, u64 commit, u32 count,
 *           count × {u64 term, u8 type, u32 bytes}, then their payloads
 *   result  u64 rejected, u64 last        vote    u64 last index, u64 last term, u8 flags
 *   answer  u8 flags                      now     u64 last index, u64 last term
 *   piece   u64 index, u64 term, u64 members index, u64 total, u64 offset, u32 members bytes, bytes
 *   ack     u64 index, u64 offset
 *
 * A reader checks every length, decodes configurations, and requires a message to end where its
 * fields end. The bus adds frames, checksums and identities. */
#include "raftlog/raftlog_priv.h"

#include "shard/base/assert.h"
#include "shard/base/crc.h"

#define WIRE_VERSION 1u
#define HEAD_BYTES 32u
#define FLAG_DISRUPT 1u
#define FLAG_PRE_VOTE 2u
#define FLAG_GRANTED 4u

/* ---- Encoding messages. */

static void put8(struct buf *out, uint8_t v)
{
    buf_add_byte(out, v);
}
static void put32(struct buf *out, uint32_t v)
{
    buf_add(out, &v, sizeof v);
}
static void put64(struct buf *out, uint64_t v)
{
    buf_add(out, &v, sizeof v);
}

static uint32_t cluster_tag(const struct rl *rl)
{
    return crc32c(0, rl->opts.cluster_id, sizeof rl->opts.cluster_id);
}

static void put_head(struct buf *out, const struct rl *rl, enum message_type type, uint64_t to,
                     uint64_t term)
{
    put8(out, WIRE_VERSION);
    put8(out, (uint8_t)type);
    put8(out, 0);
    put8(out, 0);
    put32(out, cluster_tag(rl));
    put64(out, rl->opts.id);
    put64(out, to);
    put64(out, term);
}

static void put_append(struct buf *out, const struct raft_append_entries *a)
{
    put64(out, a->prev_log_index);
    put64(out, a->prev_log_term);
    put64(out, a->leader_commit);
    put32(out, a->n_entries);
    for (uint32_t i = 0; i < a->n_entries; i++) {
        put64(out, a->entries[i].term);
        put8(out, (uint8_t)a->entries[i].type);
        put32(out, (uint32_t)a->entries[i].buf.len);
    }
    for (uint32_t i = 0; i < a->n_entries; i++)
        buf_add(out, a->entries[i].buf.base, a->entries[i].buf.len);
}

void wire_put(struct buf *out, const struct rl *rl, const struct raft_message *m)
{
    uint64_t to = m->server_id;
    switch (m->type) {
    case RAFT_APPEND_ENTRIES:
        put_head(out, rl, WIRE_APPEND, to, m->append_entries.term);
        put_append(out, &m->append_entries);
        return;
    case RAFT_APPEND_ENTRIES_RESULT:
        put_head(out, rl, WIRE_APPEND_RESULT, to, m->append_entries_result.term);
        put64(out, m->append_entries_result.rejected);
        put64(out, m->append_entries_result.last_log_index);
        return;
    case RAFT_REQUEST_VOTE:
        put_head(out, rl, WIRE_VOTE, to, m->request_vote.term);
        put64(out, m->request_vote.last_log_index);
        put64(out, m->request_vote.last_log_term);
        put8(out, (uint8_t)((m->request_vote.disrupt_leader ? FLAG_DISRUPT : 0) |
                            (m->request_vote.pre_vote ? FLAG_PRE_VOTE : 0)));
        return;
    case RAFT_REQUEST_VOTE_RESULT: {
        uint32_t pre = m->request_vote_result.pre_vote == LIBRAFT_PRE_VOTE ? FLAG_PRE_VOTE : 0;
        put_head(out, rl, WIRE_VOTE_RESULT, to, m->request_vote_result.term);
        put8(out, (uint8_t)((m->request_vote_result.vote_granted ? FLAG_GRANTED : 0) | pre));
        return;
    }
    case RAFT_TIMEOUT_NOW:
        put_head(out, rl, WIRE_TIMEOUT_NOW, to, m->timeout_now.term);
        put64(out, m->timeout_now.last_log_index);
        put64(out, m->timeout_now.last_log_term);
        return;
    case RAFT_INSTALL_SNAPSHOT:
    default:
        assert(false && "snapshots go in pieces");
    }
}

void wire_put_piece(struct buf *out, const struct rl *rl, uint64_t to, uint64_t term,
                    const struct wire_piece *p)
{
    put_head(out, rl, WIRE_PIECE, to, term);
    put64(out, p->index);
    put64(out, p->term);
    put64(out, p->members_index);
    put64(out, p->total);
    put64(out, p->offset);
    put32(out, p->members_bytes);
    buf_add_bytes(out, p->bytes);
}

void wire_put_ack(struct buf *out, const struct rl *rl, uint64_t to, uint64_t index,
                  uint64_t offset)
{
    put_head(out, rl, WIRE_PIECE_ACK, to, rl->term);
    put64(out, index);
    put64(out, offset);
}

/* ---- Decoding messages. */

struct reader {
    struct bytes in;
    bool good;
};

static void take(struct reader *r, void *out, size_t n)
{
    memset(out, 0, n);
    if (!r->good || r->in.len < n) {
        r->good = false;
        return;
    }
    memcpy(out, r->in.data, n);
    r->in = bytes_view(r->in.data + n, r->in.len - n);
}
static uint64_t take64(struct reader *r)
{
    uint64_t v;
    take(r, &v, sizeof v);
    return v;
}
static uint32_t take32(struct reader *r)
{
    uint32_t v;
    take(r, &v, sizeof v);
    return v;
}
static uint8_t take8(struct reader *r)
{
    uint8_t v;
    take(r, &v, sizeof v);
    return v;
}

static struct reader body_of(struct bytes message)
{
    assert(message.len >= HEAD_BYTES);
    return (struct reader){.in = bytes_view(message.data + HEAD_BYTES, message.len - HEAD_BYTES),
                           .good = true};
}

static bool at_end(const struct reader *r)
{
    return r->good && r->in.len == 0;
}

static struct wire_head head_of(struct reader *r, uint8_t *version, uint32_t *tag)
{
    struct wire_head h = {0};
    *version = take8(r);
    h.type = take8(r);
    (void)take8(r);
    (void)take8(r);
    *tag = take32(r);
    h.from = take64(r);
    h.to = take64(r);
    h.term = take64(r);
    return h;
}

bool wire_head_get(const struct rl *rl, struct bytes message, struct wire_head *out)
{
    struct reader r = {.in = message, .good = message.len <= RAFT_MESSAGE_BYTES_MAX};
    uint8_t version;
    uint32_t tag;
    *out = head_of(&r, &version, &tag);
    return r.good && version == WIRE_VERSION && tag == cluster_tag(rl) && out->to == rl->opts.id &&
           out->from != 0 && out->from != rl->opts.id && out->type >= WIRE_APPEND &&
           out->type <= WIRE_PIECE_ACK;
}

uint64_t rl_message_from(struct bytes message)
{
    struct reader r = {.in = message, .good = message.len <= RAFT_MESSAGE_BYTES_MAX};
    uint8_t version;
    uint32_t tag;
    struct wire_head head = head_of(&r, &version, &tag);
    return r.good ? head.from : 0;
}

static bool entry_is_sane(const struct store_entry *e)
{
    struct rl_members members;
    return e->term != 0 && e->type >= RECORD_COMMAND && e->type <= RECORD_CHANGE &&
           (e->type != RECORD_CHANGE || members_decode(e->payload, &members));
}

bool wire_get_append(struct bytes message, struct store_entry *room, struct wire_append *out)
{
    struct reader r = {.in = message, .good = true};
    uint8_t version;
    uint32_t tag;
    struct wire_head h = head_of(&r, &version, &tag);
    *out = (struct wire_append){.from = h.from, .term = h.term, .entries = room};
    out->prev_index = take64(&r);
    out->prev_term = take64(&r);
    out->commit = take64(&r);
    out->count = take32(&r);
    if ((out->prev_index == 0) != (out->prev_term == 0) || out->prev_index >= UINT64_MAX / 2 ||
        out->count > RAFT_BATCH_ENTRIES_MAX)
        return false;
    for (uint32_t i = 0; i < out->count; i++) {
        room[i].term = take64(&r);
        room[i].type = take8(&r);
        room[i].payload.len = take32(&r);
    }
    for (uint32_t i = 0; i < out->count; i++) {
        size_t n = room[i].payload.len;
        if (!r.good || r.in.len < n) return false;
        room[i].payload = bytes_view(r.in.data, n);
        r.in = bytes_view(r.in.data + n, r.in.len - n);
        if (!entry_is_sane(&room[i])) return false;
    }
    return at_end(&r);
}

bool wire_get(struct bytes message, struct raft_message *out)
{
    struct reader whole = {.in = message, .good = true};
    uint8_t version, flags;
    uint32_t tag;
    struct wire_head h = head_of(&whole, &version, &tag);
    if (!whole.good) return false;
    struct reader r = body_of(message);
    *out = (struct raft_message){.server_id = h.from};
    switch (h.type) {
    case WIRE_APPEND_RESULT:
        out->type = RAFT_APPEND_ENTRIES_RESULT;
        out->append_entries_result.term = h.term;
        out->append_entries_result.rejected = take64(&r);
        out->append_entries_result.last_log_index = take64(&r);
        return at_end(&r);
    case WIRE_VOTE:
        out->type = RAFT_REQUEST_VOTE;
        out->request_vote.term = h.term;
        out->request_vote.candidate_id = h.from;
        out->request_vote.last_log_index = take64(&r);
        out->request_vote.last_log_term = take64(&r);
        flags = take8(&r);
        out->request_vote.disrupt_leader = flags & FLAG_DISRUPT;
        out->request_vote.pre_vote = flags & FLAG_PRE_VOTE;
        return at_end(&r) && h.term > 0;
    case WIRE_VOTE_RESULT:
        out->type = RAFT_REQUEST_VOTE_RESULT;
        flags = take8(&r);
        out->request_vote_result = (struct raft_request_vote_result){
            LIBRAFT_VOTE_RESULT.term = h.term, .vote_granted = flags & FLAG_GRANTED,
            .pre_vote = flags & FLAG_PRE_VOTE ? LIBRAFT_PRE_VOTE : LIBRAFT_REAL_VOTE};
        return at_end(&r);
    case WIRE_TIMEOUT_NOW:
        out->type = RAFT_TIMEOUT_NOW;
        out->timeout_now.term = h.term;
        out->timeout_now.last_log_index = take64(&r);
        out->timeout_now.last_log_term = take64(&r);
        return at_end(&r);
    default:
        return false;
    }
}

bool wire_get_piece(struct bytes message, struct wire_piece *out)
{
    struct reader r = body_of(message);
    out->index = take64(&r);
    out->term = take64(&r);
    out->members_index = take64(&r);
    out->total = take64(&r);
    out->offset = take64(&r);
    out->members_bytes = take32(&r);
    out->bytes = r.in;
    return r.good && out->index > 0 && out->term > 0 && out->total <= RAFT_SNAPSHOT_BYTES_MAX &&
           out->members_bytes <= out->total && out->offset <= out->total &&
           out->bytes.len <= RAFT_SNAPSHOT_PIECE_BYTES &&
           out->bytes.len <= out->total - out->offset && out->members_index <= out->index;
}

bool wire_get_ack(struct bytes message, uint64_t *index_out, uint64_t *offset_out)
{
    struct reader r = body_of(message);
    *index_out = take64(&r);
    *offset_out = take64(&r);
    return at_end(&r);
}
