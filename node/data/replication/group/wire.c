/* node/data/replication/group/wire.c: encodes and validates replication messages, and splits a
 * replication stream into record groups (see wire.h). It does no I/O, and any thread may call
 * it. */
#include "node/data/replication/group/wire.h"

#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/exec/exec.h"
#include "shard/exec/undone.h"

struct head {
    uint8_t type, more;
    uint16_t zero;
    uint32_t length, crc;
};
static_assert(sizeof(struct head) == FLOW_HEAD_BYTES && sizeof(struct flow_msync) == 48 &&
                  sizeof(struct flow_position) == 528 && sizeof(struct flow_plan) == 3104,
              "node/data/replication/group/FORMAT.md");

uint32_t flow_slots_count(const struct flow_slots *s)
{
    uint32_t count = 0;
    for (size_t i = 0; i < COUNT_OF(s->bits); i++)
        count += (uint32_t)__builtin_popcountll(s->bits[i]);
    return count;
}

/* ---- Encoding and validating messages. */

static uint32_t checksum(const struct head *h, struct bytes body)
{
    return crc32c(crc32c(0, h, offsetof(struct head, crc)), body.data, body.len);
}

void flow_message_put(struct buf *out, enum flow_type type, bool more, struct bytes body)
{
    assert(body.len <= FLOW_BODY_MAX);
    struct head h = {.type = (uint8_t)type, .more = more, .length = (uint32_t)body.len};
    h.crc = checksum(&h, body);
    buf_add(out, &h, sizeof h);
    buf_add_bytes(out, body);
}

static bool is_position(const struct flow_position *p)
{
    return p->flows <= SHARDS_MAX && (p->stream == 0 || p->flows > 0);
}

static bool is_plan(const struct flow_plan *p)
{
    bool good = p->kind < FLOW_KINDS && p->start.stream != 0 && is_position(&p->start);
    for (uint32_t i = 0; good && i < p->start.flows; i++)
        /* Offsets must never wrap. */
        good = p->start.offset[i] <= p->cut[i] && p->cut[i] <= INT64_MAX;
    return good;
}

static bool copy(void *to, size_t bytes, struct bytes body)
{
    if (body.len == bytes) memcpy(to, body.data, bytes);
    return body.len == bytes;
}

bool flow_fact_take(struct bytes *in, struct flow_fact *out, struct bytes *key_out)
{
    if (in->len < sizeof *out) return false;
    memcpy(out, in->data, sizeof *out);
    size_t bytes = sizeof *out + (size_t)out->key_bytes + out->part_bytes;
    if (bytes > in->len || out->kind > FACT_SUM ||
        out->slot >= SLOT_COUNT + (out->kind == FACT_COUNT))
        return false;
    *key_out = bytes_view(in->data + sizeof *out, out->key_bytes);
    *in = bytes_view(in->data + bytes, in->len - bytes);
    return true;
}

static bool are_facts(struct bytes body)
{
    struct flow_fact fact;
    struct bytes key;
    while (flow_fact_take(&body, &fact, &key))
        continue;
    return body.len == 0;
}

static bool read_body(struct flow_message *m)
{
    switch (m->type) {
    case FLOW_MSYNC: /* For another protocol version, only the version number is read. */
        m->msync = (struct flow_msync){.version = FLOW_VERSION};
        if (m->body.len >= sizeof m->msync.version)
            memcpy(&m->msync.version, m->body.data, sizeof m->msync.version);
        return m->msync.version != FLOW_VERSION || copy(&m->msync, sizeof m->msync, m->body);
    case FLOW_OFFER:
        m->offer.pong_sent = m->offer.pong_received =
            0; /* A member of 0.3 at level 3 leaves them out. */
        return (copy(&m->offer, sizeof m->offer, m->body) ||
                copy(&m->offer, FLOW_OFFER_BYTES_0_2, m->body)) &&
               is_position(&m->offer.fork);
    case FLOW_HAVE:
        return copy(&m->have, sizeof m->have, m->body) && is_position(&m->have.base);
    case FLOW_PLAN:
        return copy(&m->plan, sizeof m->plan, m->body) && is_plan(&m->plan);
    case FLOW_ACK:
        return copy(&m->ack, sizeof m->ack, m->body) && m->ack.durable <= m->ack.applied;
    case FLOW_PONG:
        return copy(&m->pong, sizeof m->pong, m->body);
    case FLOW_JOIN:
    case FLOW_FSYNC:
    case FLOW_PING:
        return copy(&m->number, sizeof m->number, m->body);
    case FLOW_SNAPSHOT_END:
        return m->body.len == 0 && !m->more;
    case FLOW_COMPARE:
        return !m->more && are_facts(m->body);
    case FLOW_REFUSE:
    case FLOW_RECORDS:
    case FLOW_SNAPSHOT:
        return true;
    }
    return false;
}

enum rc flow_message_take(struct bytes *in, struct flow_message *out, const char **why_out)
{
    struct head h;
    if (in->len < sizeof h) return RC_AGAIN;
    memcpy(&h, in->data, sizeof h);
    *why_out = "a message of an unknown type, or too long";
    if (h.type < FLOW_MSYNC || h.type > FLOW_COMPARE || h.length > FLOW_BODY_MAX) return RC_CORRUPT;
    if (in->len - sizeof h < h.length) return RC_AGAIN;
    out->type = (enum flow_type)h.type;
    out->more = h.more != 0;
    out->body = bytes_view(in->data + sizeof h, h.length);
    *why_out = "a message with a wrong checksum";
    if (checksum(&h, out->body) != h.crc) return RC_CORRUPT;
    *why_out = "a malformed message";
    if (!read_body(out)) return RC_CORRUPT;
    *in = bytes_view(out->body.data + h.length, in->len - sizeof h - h.length);
    return RC_OK;
}

/* ---- Splitting a replication stream into record groups. */

/* Slots are assigned in blocks. Block b is in the primary's stream (flow) b % flows, and on the
 * replica's shard b % shards. A shard therefore reads a flow if their numbers are equal modulo
 * gcd(flows, shards). */
struct flow_layout flow_layout_of(uint32_t flow, uint32_t flows, uint32_t shards)
{
    assert(flow < flows && flows <= SHARDS_MAX && shards > 0 && shards <= SHARDS_MAX);
    struct flow_layout layout = {.flow = flow, .flows = flows, .shards = shards};
    uint32_t divisor = shards;
    while (flows % divisor != 0 || shards % divisor != 0)
        divisor--;
    for (uint32_t shard = flow % divisor; shard < shards; shard += divisor)
        layout.readers |= UINT64_C(1) << shard;
    return layout;
}

static bool is_joined(const uint8_t *at, const uint8_t *end)
{
    while (at < end && (*at++ & 0x80)) /* Skip the record's length varint. */
        continue;
    return at < end && (*at & RECORD_JOINED);
}

static bool marks_undone(struct journal_record_raw u)
{
    struct bytes tag;
    return journal_record_arg(&u.args, &tag) && bytes_is(tag, UNDONE_TAG);
}

bool flow_group_scan(struct bytes records, const struct flow_layout *layout, struct flow_group *out)
{
    struct journal_record_raw later, *u = &out->first;
    bool has_only_effects = true;
    out->is_undone = false;
    out->bytes = 0;
    out->shards = out->txid = 0;
    out->flows = UINT64_C(1) << layout->flow;
    do {
        if (journal_record_decode(records.data + out->bytes, records.len - out->bytes, u) != RC_OK)
            return false;
        has_only_effects &= u->engine == 0;
        out->is_undone = unlikely(u->opcode == OP_TX) && has_only_effects &&
                         (out->is_undone || marks_undone(*u));
        if (u->slot == JOURNAL_SLOT_ALL)
            out->shards |= layout->readers;
        else if (slot_shard(u->slot, layout->flows) == layout->flow)
            out->shards |= UINT64_C(1) << slot_shard(u->slot, layout->shards);
        else
            return false;
        if (u->txid != 0) {
            out->txid = u->txid;
            out->flows = u->shards_mask;
        }
        out->bytes += u->bytes;
        u = &later;
    } while (is_joined(records.data + out->bytes, records.data + records.len));
    return (out->flows >> layout->flow & 1) && out->flows >> (layout->flows - 1) <= 1;
}

void flow_backlog_add(struct byte_window *b, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    size_t size = journal_record_size(head, args, argc);
    uint8_t *p = byte_window_extend(b, size + varint_len(size), joined);
    p += journal_record_encode_head(p, head, joined, size);
    for (uint32_t i = 0; i < argc; i++) {
        p = varint_put(p, args[i].len);
        if (likely(args[i].len > 0)) memcpy(p, args[i].data, args[i].len);
        p += args[i].len;
    }
}
