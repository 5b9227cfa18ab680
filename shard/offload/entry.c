#include "shard/offload/entry.h"

#include <lz4.h>

#include "shard/base/crc.h"

#define PACK_BYTES_MIN 96u
/* After PACK_FAILURES_MAX incompressible chunks in a row, compression is tried only on one chunk in
 * PACK_RETRY_EVERY, until it succeeds again. */
#define PACK_FAILURES_MAX 64u
#define PACK_RETRY_EVERY 7u

struct frame {
    uint32_t crc, bytes;
};
struct head {
    uint32_t number;
    uint16_t key_len, unpacked_len;
};

static uint64_t nonce_of(struct extent at)
{
    return at.block->serial * STORE_BLOCK_BYTES + at.offset;
}

static uint32_t checksum(struct extent at, const uint8_t *body)
{
    uint64_t nonce = nonce_of(at);
    return crc32c(crc32c(0, &nonce, sizeof nonce), body, at.bytes - sizeof(struct frame));
}

static size_t overhead(const struct store *s)
{
    return sizeof(struct frame) + (s->encrypts != NULL ? CIPHER_TAG_BYTES : 0);
}

void entry_pack(struct store *s, struct entry *e, struct bytes chunk)
{
    e->payload = chunk;
    e->unpacked_len = 0;
    if (chunk.len < PACK_BYTES_MIN) return;
    if (++s->incompressible > PACK_FAILURES_MAX && s->incompressible % PACK_RETRY_EVERY != 0)
        return;
    char *to = buf_room(&s->packed, chunk.len);
    int worth = (int)(chunk.len - chunk.len / 8);
    int len = LZ4_compress_default((const char *)chunk.data, to, (int)chunk.len, worth);
    if (len <= 0) return;
    s->incompressible = 0;
    e->payload = bytes_view(to, (size_t)len);
    e->unpacked_len = (uint16_t)chunk.len;
}

struct extent entry_append(struct store *s, const struct entry *e)
{
    struct head head = {e->number, (uint16_t)e->key.len, e->unpacked_len};
    size_t len = sizeof head + e->key.len + e->payload.len;
    struct extent at;
    uint8_t *to = store_append(s, (uint32_t)(len + overhead(s)), &at);
    uint8_t *body = to + sizeof(struct frame);
    memcpy(body, &head, sizeof head);
    memcpy(body + sizeof head, e->key.data, e->key.len);
    memcpy(body + sizeof head + e->key.len, e->payload.data, e->payload.len);
    if (s->encrypts != NULL)
        cipher_encrypt(s->encrypts, nonce_of(at), BYTES_LIT("offload"), body, len, body + len);
    struct frame frame = {.crc = checksum(at, body), .bytes = at.bytes};
    memcpy(to, &frame, sizeof frame);
    return at;
}

static const uint8_t *decrypt(struct extent at, const uint8_t *body, size_t len)
{
    struct store *s = at.block->store;
    uint8_t *plain = buf_room(&s->plain, len);
    if (cipher_decrypt(&s->decrypts, s->cipher_head, nonce_of(at), BYTES_LIT("offload"),
                       bytes_view(body, len), body + len, plain) != RC_OK)
        store_lost(at, "it does not decrypt");
    return plain;
}

/* Sets at->bytes to the size of the entry at `from`, which has at most `left` bytes. Returns false
 * if its checksum is wrong. */
static bool check_frame(struct extent *at, const uint8_t *from, uint32_t left)
{
    struct frame frame = {0};
    if (left >= sizeof frame) memcpy(&frame, from, sizeof frame);
    at->bytes = frame.bytes;
    return at->bytes <= left && at->bytes >= overhead(at->block->store) + sizeof(struct head) &&
           checksum(*at, from + sizeof frame) == frame.crc;
}

uint32_t entry_first_damaged(struct block *b, const uint8_t *data)
{
    struct extent at = {.block = b};
    while (at.offset < b->used && check_frame(&at, data + at.offset, b->used - at.offset))
        at.offset += at.bytes;
    return at.offset;
}

struct extent entry_parse(const struct store_read *r, uint32_t offset, struct entry *out)
{
    const struct store *s = r->at.block->store;
    const uint8_t *from = r->data + (offset - r->at.offset), *body = from + sizeof(struct frame);
    struct head head;
    struct extent at = {.block = r->at.block, .offset = offset};
    uint32_t left = r->at.offset + r->at.bytes - offset;
    if (!check_frame(&at, from, left) &&
        !(store_mend(r->at, r->buffer + (r->data - r->buffer)) && check_frame(&at, from, left)))
        store_lost(at, "wrong checksum");
    size_t len = at.bytes - overhead(s);
    if (s->encrypts != NULL) body = decrypt(at, body, len);
    memcpy(&head, body, sizeof head);
    size_t payload_at = sizeof head + head.key_len;
    if (payload_at > len) store_lost(at, "wrong length");
    *out = (struct entry){.key = bytes_view(body + sizeof head, head.key_len),
                          .payload = bytes_view(body + payload_at, len - payload_at),
                          .number = head.number,
                          .unpacked_len = head.unpacked_len};
    return at;
}

struct bytes entry_chunk(const struct store_read *r, uint32_t offset)
{
    struct entry e;
    struct extent at = entry_parse(r, offset, &e);
    if (e.unpacked_len == 0) return e.payload;
    char *to = buf_room(&at.block->store->unpacked, e.unpacked_len);
    if (LZ4_decompress_safe((const char *)e.payload.data, to, (int)e.payload.len, e.unpacked_len) !=
        e.unpacked_len)
        store_lost(at, "it does not decompress");
    return bytes_view(to, e.unpacked_len);
}
