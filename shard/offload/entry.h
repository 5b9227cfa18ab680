/* shard/offload/entry.h: one chunk of a value as it lies in a block. Each is compressed, encrypted and checked by itself, so a
 * read takes only the sectors that it needs.
 *
 *   crc32c u32 | bytes u32 | chunk number u32 | key length u16 | unpacked length u16 | key | payload | GCM tag
 *                          '------------------ encrypted, if the log is --------------------------'
 *
 * Checksum and nonce include the block's serial and the offset: what lay there earlier does not pass for the entry. */
#ifndef MOON_OFFLOAD_ENTRY_H
#define MOON_OFFLOAD_ENTRY_H

#include "shard/offload/store.h"

#define ENTRY_CHUNK_BYTES (31u << 10) /* Eight of these fit into a block. */
#define ENTRY_KEY_BYTES_MAX 4096u

/* Views; those that a function here sets are good until its next call. */
struct entry {
    struct bytes key, payload;
    uint32_t number;
    uint16_t unpacked_len; /* It is 0 if the payload is not compressed. */
};

void entry_pack(struct store *s, struct entry *e, struct bytes chunk);
struct extent entry_append(struct store *s, const struct entry *e);
/* The entry at that offset of the block, which a finished read covers. A damaged one ends the process. */
struct extent entry_parse(const struct store_read *r, uint32_t offset, struct entry *out);
struct bytes entry_chunk(const struct store_read *r, uint32_t offset);

#endif
