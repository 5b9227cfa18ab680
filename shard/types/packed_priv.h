/* shard/types/packed_priv.h: changes the blob of a packed collection in place. The blob is inside
 * the record or a separate block (record.h). Every call may move the record. */
#ifndef MOON_TYPES_PACKED_PRIV_H
#define MOON_TYPES_PACKED_PRIV_H

#include "shard/ds/listpack.h"
#include "shard/types/record.h"

/* A larger blob is converted to a full encoding regardless of the settings, because its length is a
 * u32 and each change costs O(length). Redis has the same limit. */
#define PACKED_BYTES_MAX (1u << 30)

static inline uint8_t *packed_bytes(const struct record *r)
{
    return (uint8_t *)(uintptr_t)record_blob(r).data;
}
/* Replaces `cut` bytes at offset `at` by `room` bytes, and returns their address. They keep the old
 * content as far as it reaches. `used` is the number of the blob's bytes in use. Returns NULL, with
 * nothing changed, if memory runs out. That cannot happen if room ≤ cut, since a blob that cannot
 * shrink is padded with LP_PAD. */
MUST_CHECK uint8_t *packed_try_splice(struct record **r, size_t used, size_t at, size_t cut,
                                      size_t room);

/* Replaces `cut` bytes of a listpack at `at` by the items, and adds count_delta to its count.
 * Returns false, with nothing changed, if memory runs out, which cannot happen without items. */
MUST_CHECK bool packed_try_put(struct record **r, const uint8_t *at, size_t cut,
                               const struct lp_item *items, uint32_t item_count,
                               int32_t count_delta);
/* Drops `cut` bytes of entries at `at`. */
void packed_cut(struct record **r, const uint8_t *at, size_t cut, uint32_t entries);

/* Returns a record with an empty listpack, or NULL if memory runs out. */
MUST_CHECK struct record *packed_try_new(struct bytes key, enum value_type t, int64_t expire_ms);
/* Returns a new record with r's key, type, expiry and stamp and an uninitialised blob of value_len
 * bytes, or NULL if memory runs out. r is unchanged. */
MUST_CHECK struct record *packed_try_remake(const struct record *r, enum value_encoding e,
                                            uint32_t value_len);

#endif
