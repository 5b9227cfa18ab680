#include "engines/temporal/entry.h"

#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define ENCODED_AT offsetof(struct entry, time_ms)
#define ENCODED_HEAD_BYTES (offsetof(struct entry, args) - ENCODED_AT)

struct entry *entry_new(int64_t time_ms, uint32_t opcode, uint8_t flags, const struct bytes *args,
                        uint32_t argc)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < argc; i++)
        bytes += sizeof(uint32_t) + args[i].len;
    assert(bytes <= UINT32_MAX);
    struct entry *e = mem_alloc(MEM_ENGINE, entry_bytes(bytes));
    *e = (struct entry){.args_bytes = (uint32_t)bytes,
                        .time_ms = time_ms,
                        .opcode = (uint8_t)opcode,
                        .flags = flags};
    uint8_t *to = e->args;
    for (uint32_t i = 0; i < argc; i++) {
        uint32_t len = (uint32_t)args[i].len;
        memcpy(to, &len, sizeof len);
        if (len > 0) memcpy(to + sizeof len, args[i].data, len);
        to += sizeof len + len;
    }
    return e;
}

void entry_free(struct entry *e)
{
    mem_free(MEM_ENGINE, e, entry_bytes(e->args_bytes));
}

struct bytes entry_encoded(const struct entry *e)
{
    return bytes_view((const uint8_t *)e + ENCODED_AT, ENCODED_HEAD_BYTES + e->args_bytes);
}

bool entry_next_arg(const struct entry *e, uint32_t *at, struct bytes *out)
{
    uint32_t len, left = e->args_bytes - *at;
    if (left < sizeof len) return false;
    memcpy(&len, e->args + *at, sizeof len);
    if (left - sizeof len < len) return false;
    *out = bytes_view(e->args + *at + sizeof len, len);
    *at += (uint32_t)sizeof len + len;
    return true;
}

struct entry *entry_decode(struct bytes encoded)
{
    if (encoded.len < ENCODED_HEAD_BYTES || encoded.len > UINT32_MAX) return NULL;
    uint32_t bytes = (uint32_t)(encoded.len - ENCODED_HEAD_BYTES), at = 0;
    struct entry *e = mem_alloc(MEM_ENGINE, entry_bytes(bytes));
    memcpy((uint8_t *)e + ENCODED_AT, encoded.data, encoded.len);
    e->args_bytes = bytes;
    for (struct bytes arg; entry_next_arg(e, &at, &arg);)
        continue;
    if (at == bytes && e->time_ms >= 0 && e->time_ms < INT64_MAX) return e;
    entry_free(e);
    return NULL;
}
