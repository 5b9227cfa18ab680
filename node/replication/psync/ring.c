#include "node/replication/psync/ring.h"

#include "shard/base/assert.h"

#define BLOCK (32u << 10)
/* maxmemory does not count it: evicting keys would only add their DELs to the ring. */
#define TAG MEM_JOURNAL

static uint8_t **block_at(const struct ring *r, uint64_t number)
{
    return &r->blocks[number & (r->blocks_cap - 1)];
}

static void grow(struct ring *r)
{
    struct ring old = *r;
    r->blocks_cap = old.blocks_cap == 0 ? 16 : 2 * old.blocks_cap;
    r->blocks = mem_zalloc(TAG, r->blocks_cap * sizeof *r->blocks);
    for (uint64_t i = 0; i < old.blocks_cap; i++)
        *block_at(r, r->first / BLOCK + i) = *block_at(&old, r->first / BLOCK + i);
    mem_free(TAG, old.blocks, old.blocks_cap * sizeof *old.blocks);
}

void ring_add(struct ring *r, struct bytes b)
{
    while (b.len > 0) {
        if (r->end / BLOCK - r->first / BLOCK >= r->blocks_cap) grow(r);
        uint8_t **block = block_at(r, r->end / BLOCK);
        size_t at = r->end % BLOCK, n = b.len < BLOCK - at ? b.len : BLOCK - at;
        if (*block == NULL) *block = mem_alloc(TAG, BLOCK);
        memcpy(*block + at, b.data, n);
        b = bytes_view(b.data + n, b.len - n);
        r->end += n;
    }
}

void ring_read(const struct ring *r, uint64_t *at, size_t max, struct buf *out)
{
    assert(*at >= r->first);
    uint64_t end = r->end - *at < max ? r->end : *at + max;
    while (*at < end) {
        size_t from = *at % BLOCK, n = end - *at < BLOCK - from ? end - *at : BLOCK - from;
        buf_add(out, *block_at(r, *at / BLOCK) + from, n);
        *at += n;
    }
}

void ring_drop_before(struct ring *r, uint64_t offset)
{
    if (offset <= r->first) return;
    for (uint64_t number = r->first / BLOCK; number < offset / BLOCK; number++) {
        mem_free(TAG, *block_at(r, number), BLOCK);
        *block_at(r, number) = NULL;
    }
    r->first = offset;
}

void ring_reset(struct ring *r, uint64_t offset)
{
    for (uint64_t i = 0; i < r->blocks_cap; i++)
        if (r->blocks[i] != NULL) mem_free(TAG, r->blocks[i], BLOCK);
    mem_free(TAG, r->blocks, r->blocks_cap * sizeof *r->blocks);
    *r = (struct ring){.first = offset, .end = offset};
}
