/* shard/rdb/rules_step.h: a step in a change of a group's tag rules, as its WAL and its PSYNC stream
 * have it (shard/journal/FORMAT.md). Any thread may call these functions. */
#ifndef MOON_SHARD_RDB_RULES_STEP_H
#define MOON_SHARD_RDB_RULES_STEP_H

#include "shard/base/buf.h"
#include "shard/base/limits.h"
#include "shard/base/slot.h"

#define RULES_ID_BYTES 16u

enum rules_stage {
    RULES_SETTLED, /* The rules `to` hold. If `from` differs, a change has just ended. */
    /* The group has stored the parcels of all keys that come to it. The change may yet be dropped. */
    RULES_PREPARED,
    RULES_LEAVING, /* The change is committed, and the keys are being deleted from their old slots. */
    RULES_ARRIVING, /* The rules `to` hold, and the parcels are being unpacked. */
};
struct rules_head {
    uint64_t attempt; /* The number of the attempt at a change, in the Raft log. */
    uint16_t stage;   /* An enum rules_stage. */
    uint16_t from_len, to_len, slots_count;
};
struct rules_step { /* It is too large for the stack. */
    struct rules_head head;
    struct tag_rules from, to;
    /* A slot of each group that takes part, this group's first. Empty if it only catches up. */
    uint16_t slots[TOPOLOGY_GROUPS_MAX];
};
struct rules_view { /* An encoded step. */
    struct rules_head head;
    struct bytes from, to, slots;
};

static inline const struct tag_rules *rules_step_in_force(const struct rules_step *s)
{
    return s->head.stage == RULES_PREPARED || s->head.stage == RULES_LEAVING ? &s->from : &s->to;
}

static inline bool rules_step_moves(const struct rules_step *s, struct bytes key)
{
    return slot_by_rules(&s->from, key) != slot_by_rules(&s->to, key);
}

/* A restore treats the change like a transaction across nodes that has this id. */
static inline void rules_step_id(const struct rules_head *h, uint8_t out[RULES_ID_BYTES])
{
    static const uint8_t mark[8] = {'t', 'a', 'g', 'r', 'u', 'l', 'e', 's'};
    memcpy(out, mark, sizeof mark);
    memcpy(out + sizeof mark, &h->attempt, sizeof h->attempt);
}

static inline void rules_step_encode(const struct rules_step *s, struct buf *out)
{
    struct rules_head head = s->head;
    head.from_len = s->from.len;
    head.to_len = s->to.len;
    buf_add(out, &head, sizeof head);
    buf_add_bytes(out, tag_rules_text(&s->from));
    buf_add_bytes(out, tag_rules_text(&s->to));
    buf_add(out, s->slots, head.slots_count * sizeof *s->slots);
}

MUST_CHECK static inline bool rules_view_of(struct bytes in, struct rules_view *out)
{
    struct rules_head *h = &out->head;
    if (in.len < sizeof *h) return false;
    memcpy(h, in.data, sizeof *h);
    if (h->stage > RULES_ARRIVING || h->slots_count > TOPOLOGY_GROUPS_MAX ||
        in.len != sizeof *h + h->from_len + h->to_len + h->slots_count * sizeof(uint16_t))
        return false;
    out->from = bytes_view(in.data + sizeof *h, h->from_len);
    out->to = bytes_view(out->from.data + h->from_len, h->to_len);
    out->slots = bytes_view(out->to.data + h->to_len, h->slots_count * sizeof(uint16_t));
    return true;
}

MUST_CHECK static inline bool rules_step_of(const struct rules_view *v, struct rules_step *out)
{
    out->head = v->head;
    memcpy(out->slots, v->slots.data, v->slots.len);
    return tag_rules_parse(v->from, &out->from) && tag_rules_parse(v->to, &out->to);
}

#endif
