/* node/cdc/change.h: a change is a command that a client could send to repeat an effect of the log. Changes lie end to end in
 * a buffer, each followed by its words. */
#ifndef MOON_NODE_CDC_CHANGE_H
#define MOON_NODE_CDC_CHANGE_H

#include "shard/base/slot.h"
#include "shard/journal/journal.h"

struct cdc_blocks { /* a set of slots: one bit for each SLOT_BLOCK */
    uint64_t bits[SLOT_COUNT / SLOT_BLOCK / 64];
};
/* Leaves in it only the slots of that shard. */
void cdc_blocks_narrow(struct cdc_blocks *b, uint32_t shard, uint32_t shards);

enum change_scope {
    CHANGE_NOTHING, /* it only marks its log's part of a transaction */
    CHANGE_KEY,
    CHANGE_DATABASES, /* FLUSHDB, FLUSHALL, SWAPDB */
    CHANGE_FUNCTIONS,
    CHANGE_TICK,    /* of the group's stream; its words are those of the unit */
    CHANGE_COPYING, /* The node was copying hash slots from its primary. */
};
struct cdc_change {
    size_t size;               /* with its words, and padding */
    uint64_t lsn, txid, parts; /* parts: bits of the logs that have one of that transaction */
    int64_t ms;
    uint32_t argc; /* with the command */
    uint16_t log, slot;
    uint8_t db, opcode, scope, key_at;
    bool joined;
    bool is_move; /* It only takes its hash slot from one group to another. */
    /* Each behind a u32 of its length. First the before-image (empty: none), or of CHANGE_DATABASES a struct cdc_blocks. */
    uint8_t words[];
};
static inline struct cdc_change *cdc_change_at(const struct buf *changes, size_t at)
{
    return (void *)(changes->data + at);
}
static inline struct bytes cdc_next_word(const uint8_t **at)
{
    uint32_t len;
    memcpy(&len, *at, sizeof len);
    *at += sizeof len + len;
    return bytes_view(*at - len, len);
}

/* The last argument of a CDC.APPLY for a key of an engine's type. */
uint32_t cdc_checksum(uint8_t type, struct bytes effect);

struct cdc_changes {
    struct buf all;
    struct buf image; /* for the next effect */
    uint32_t count;
    uint64_t lsn; /* of the first one; the others count on from it */
    bool in_move;
    bool after_entries; /* the last effect held packed entries of a stream */
};
/* Adds at least one change. RC_UNSUPPORTED, RC_CORRUPT, RC_NOMEM. */
MUST_CHECK enum rc cdc_changes_add(struct cdc_changes *to, const struct journal_unit *u);

#endif
