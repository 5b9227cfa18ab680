/* node/data/cdc/change.h: translates WAL records into changes, on the reader thread. A change is a
 * command that a client could send to repeat an effect. Changes are packed one after another in
 * a buffer, each followed by its arguments ("words"). */
#ifndef MOON_NODE_DATA_CDC_CHANGE_H
#define MOON_NODE_DATA_CDC_CHANGE_H

#include "shard/base/slot.h"
#include "shard/journal/journal.h"

#define CDC_PREFIX_MAX 1024u

struct cdc_blocks { /* A set of hash slots, with one bit per SLOT_BLOCK slots. */
    uint64_t bits[SLOT_COUNT / SLOT_BLOCK / 64];
};
/* Removes from the set all hash slots that do not belong to that shard. */
void cdc_blocks_narrow(struct cdc_blocks *b, uint32_t shard, uint32_t shards);

enum change_scope {
    CHANGE_NOTHING, /* Produces no event, but keeps the record's place in its transaction. */
    CHANGE_KEY,
    CHANGE_DATABASES, /* FLUSHDB, FLUSHALL or SWAPDB. */
    CHANGE_FUNCTIONS,
    /* Says that its transaction is a part of one across nodes. Consumers get it only on request. */
    CHANGE_PART,
    CHANGE_RECORD, /* Only a standby gets it, as its `exact` words. */
    /* Stands for changes of keys that could not be kept. Its one argument is a prefix of all those keys. */
    CHANGE_FOLDED,
    /* A tick (a position marker; see ticker.h). Its arguments are those of the WAL record. */
    CHANGE_TICK,
    /* Marks that the node was copying hash slots from its primary at this point of the WAL. */
    CHANGE_COPYING,
};
enum fold_cause { FOLD_NONE, FOLD_NO_MEMORY, FOLD_LONG_NAMES };
struct cdc_change {
    size_t size; /* Size including the arguments and padding. */
    /* `parts` is a bit mask of the shards' WALs that take part in the transaction. */
    uint64_t lsn, txid, parts;
    int64_t ms;
    /* Number of arguments, including the command name. After a fold, the number of changes. */
    uint32_t argc;
    /* If not 0, so many words follow the arguments, which a standby gets instead of them. */
    uint32_t exact;
    uint16_t log, slot;
    uint8_t db, opcode, scope, key_at, fold_cause;
    bool joined;
    bool is_move; /* The change only moves a key between groups, as part of a slot migration. */
    /* The arguments, each preceded by its u32 length. An extra one comes first: the key's previous
     * value (before-image), which may be empty, or for CHANGE_DATABASES a struct cdc_blocks. */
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
static inline struct bytes cdc_change_key(const struct cdc_change *c)
{
    const uint8_t *at = c->words;
    for (uint32_t i = 0; i <= c->key_at; i++)
        (void)cdc_next_word(&at);
    return cdc_next_word(&at);
}
/* Returns how many changes it counts as in a cursor. */
static inline uint32_t cdc_change_count(const struct cdc_change *c)
{
    return c->fold_cause != FOLD_NONE ? c->argc : 1;
}

/* Returns the checksum that is the last argument of a CDC.APPLY for an engine's value. */
uint32_t cdc_checksum(uint8_t type, struct bytes effect);

struct cdc_changes {
    struct buf all;
    struct buf image; /* The key's previous value (before-image), for the next effect. */
    size_t group_at;  /* Where the changes of the last record group begin in `all`. */
    uint32_t count;
    uint64_t lsn;        /* LSN of the first change. Each later change counts up by one. */
    int64_t spare_bytes; /* How many more bytes of long changes `all` may take. */
    bool in_move, in_shift;
    bool after_entries; /* The previous effect held packed stream entries. */
};
/* Appends at least one change for the record, and folds its record group (fold.h) if that does not fit. Fails with RC_UNSUPPORTED, RC_CORRUPT or RC_NOMEM. */
MUST_CHECK enum rc cdc_changes_add(struct cdc_changes *to, const struct journal_record *u);

/* Like buf_try_room(), for changes or events. A transaction is handled whole, so this also fails if
 * the process could not afford that many `copies` of a large buffer on its way to the consumer. */
MUST_CHECK bool cdc_try_room(struct buf *b, size_t more, size_t copies);

#endif
