/* engines/temporal/entry.h: one step in the history of a key. */
#ifndef MOON_TEMPORAL_ENTRY_H
#define MOON_TEMPORAL_ENTRY_H

#include "shard/base/bytes.h"

enum entry_flag {
    /* A base: the result does not depend on earlier entries, as with DEL or SET. */
    ENTRY_BASE = 1,
    ENTRY_IMAGE = 2, /* Part of a full copy (image) of the value, not a change. */
    /* No image precedes this entry, so the value is rebuilt backwards from the next image or the
     * current value. */
    ENTRY_BACKWARD = 4,
    ENTRY_UNDO = 8, /* Reverts the change that follows this entry. */
};
/* An undo entry with this opcode is a note of what a change overwrote, and not an effect. */
#define OP_NOTE 0u
/* An effect (shard/exec/opcode.def) without its key. The fields from time_ms on are written to the
 * WAL verbatim. */
struct entry {
    uint64_t serial; /* Increases with each entry on the shard. */
    uint32_t depth;  /* The number of entries since the last ENTRY_BASE entry. */
    uint32_t args_bytes;
    int64_t time_ms;
    uint8_t opcode, flags;
    uint8_t args[]; /* Each argument is a u32 length and the bytes. */
};

static inline size_t entry_bytes(size_t args_bytes)
{
    return sizeof(struct entry) + args_bytes;
}

struct entry *entry_new(int64_t time_ms, uint32_t opcode, uint8_t flags, const struct bytes *args,
                        uint32_t argc);
void entry_free(struct entry *e);
struct bytes entry_encoded(const struct entry *e);
struct entry *entry_decode(struct bytes encoded); /* Returns NULL if the bytes are malformed. */
/* *at begins at 0. Returns false after the last argument. */
bool entry_next_arg(const struct entry *e, uint32_t *at, struct bytes *out);

#endif
