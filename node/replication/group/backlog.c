#include "node/replication/group/backlog.h"

#include "shard/base/assert.h"
#include "shard/journal/record.h"

#define CHUNK_BYTES (128u << 10)

struct flow_chunk {
    struct flow_chunk *next;
    uint64_t offset;
    struct buf bytes; /* grows if a group does not fit */
};

static uint64_t end_of(const struct flow_chunk *c)
{
    return c->offset + c->bytes.len;
}

void flow_backlog_trim(struct flow_backlog *b, uint64_t offset)
{
    while (b->oldest != NULL && end_of(b->oldest) <= offset) {
        struct flow_chunk *c = b->oldest;
        b->oldest = c->next;
        b->begin = end_of(c);
        if (b->newest == c) b->newest = NULL;
        if (b->last_read == c) b->last_read = NULL;
        buf_free(&c->bytes);
        mem_free(MEM_JOURNAL, c, sizeof *c);
    }
}

void flow_backlog_reset(struct flow_backlog *b, uint64_t offset)
{
    flow_backlog_trim(b, UINT64_MAX);
    b->begin = b->end = offset;
}

static COLD struct flow_chunk *add_chunk(struct flow_backlog *b, size_t bytes)
{
    struct flow_chunk *c = mem_alloc(MEM_JOURNAL, sizeof *c);
    *c = (struct flow_chunk){.offset = b->end, .bytes.tag = MEM_JOURNAL};
    (void)buf_grow(&c->bytes, bytes > CHUNK_BYTES ? bytes : CHUNK_BYTES);
    *(b->newest != NULL ? &b->newest->next : &b->oldest) = c;
    b->newest = c;
    return c;
}

void flow_backlog_add(struct flow_backlog *b, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    size_t size = journal_unit_size(head, args, argc);
    size_t whole = size + varint_len(size);
    struct flow_chunk *c = b->newest;
    if (unlikely(c == NULL || (c->bytes.len + whole > CHUNK_BYTES && !joined)))
        c = add_chunk(b, whole);
    uint8_t *p = buf_room(&c->bytes, whole);
    p += journal_unit_encode_head(p, head, joined, size);
    for (uint32_t i = 0; i < argc; i++) {
        p = varint_put(p, args[i].len);
        if (likely(args[i].len > 0)) memcpy(p, args[i].data, args[i].len);
        p += args[i].len;
    }
    c->bytes.len += whole;
    b->end += whole;
}

struct bytes flow_backlog_read(struct flow_backlog *b, uint64_t offset, size_t max, bool *more_out)
{
    assert(offset >= b->begin && offset < b->end);
    struct flow_chunk *c = b->last_read;
    if (c == NULL || c->offset > offset) c = b->oldest;
    if (b->newest->offset <= offset) c = b->newest;
    while (end_of(c) <= offset)
        c = c->next;
    b->last_read = c;
    size_t left = (size_t)(end_of(c) - offset);
    *more_out = left > max;
    return bytes_view(c->bytes.data + (offset - c->offset), left > max ? max : left);
}
