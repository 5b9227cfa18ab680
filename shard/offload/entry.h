/* shard/offload/entry.h: an entry is one chunk of a value, as stored in a block of the offload
 * file. Each entry is compressed, encrypted and checksummed separately, so a read fetches only the
 * sectors that it needs.
 *
 *   crc32c u32 | bytes u32 | chunk number u32 | key length u16 | unpacked length u16
 *   | key | payload | GCM tag
 *
 * If the WAL is encrypted, so is everything from the chunk number to the end of the payload. The
 * checksum and the nonce include the block's serial number and the offset, so old data at the same
 * place is never accepted as the entry. */
#ifndef MOON_OFFLOAD_ENTRY_H
#define MOON_OFFLOAD_ENTRY_H

#include "shard/offload/store.h"

#define ENTRY_CHUNK_BYTES (31u << 10) /* Eight chunks of this size fit into a block. */
#define ENTRY_KEY_BYTES_MAX 4096u

/* `key` and `payload` are not owned. If a function below sets them, they are valid until its next
 * call. */
struct entry {
    struct bytes key, payload;
    uint32_t number;
    uint16_t unpacked_len; /* 0 if the payload is not compressed. */
};

void entry_pack(struct store *s, struct entry *e, struct bytes chunk);
struct extent entry_append(struct store *s, const struct entry *e);
/* Parses the entry at `offset` of the block, which the completed read `r` must cover. If the entry
 * is damaged and cannot be repaired, the process exits. */
struct extent entry_parse(const struct store_read *r, uint32_t offset, struct entry *out);
struct bytes entry_chunk(const struct store_read *r, uint32_t offset);
/* Returns the offset of the first entry with a wrong checksum in a block that was read into `data`,
 * or b->used if there is none. */
uint32_t entry_first_damaged(struct block *b, const uint8_t *data);

#endif
