/* Finds and repairs damage in the offload file. A scrub reads one block a second, and any read
 * verifies its entry. A value has no other copy in the process, so each block has a page of parity,
 * from which any one of its pages can be rebuilt. The entries' checksums tell which. */
#include "shard/offload/scrub.h"

#include "shard/base/log.h"
#include "shard/offload/entry.h"

#define SKIPS_MAX 1024u /* At most this many unused blocks are passed over at once. */

struct tier_scrubs tier_scrubs;

static bool is_on_disk(const struct block *b)
{
    return b->live > 0 && b->write == NULL;
}

/* ---- Parity. */

static uint32_t pages_of(const struct block *b)
{
    return (b->used + STORE_PAGE_BYTES - 1) / STORE_PAGE_BYTES;
}

static uint8_t *page_at(uint8_t *data, uint32_t page)
{
    return data + (size_t)page * STORE_PAGE_BYTES;
}

static void xor_page(uint8_t *restrict to, const uint8_t *restrict from)
{
    for (uint32_t i = 0; i < STORE_PAGE_BYTES; i++)
        to[i] ^= from[i];
}

/* Adds the entries' pages to the parity page. If that was right, it is then all zeros. */
static uint8_t *add_pages(const struct block *b, uint8_t *data)
{
    uint8_t *parity = page_at(data, pages_of(b));
    for (uint32_t page = 0; page < pages_of(b); page++)
        xor_page(parity, page_at(data, page));
    return parity;
}

uint32_t store_add_parity(const struct block *b, uint8_t *data)
{
    uint32_t bytes = (pages_of(b) + 1) * STORE_PAGE_BYTES;
    memset(data + b->used, 0, bytes - b->used);
    (void)add_pages(b, data);
    return bytes;
}

/* ---- Repairing a block. */

/* A page that cannot be read counts as zeros. */
static void read_pages(const struct block *b, uint8_t *data)
{
    const struct store *s = b->store;
    for (uint32_t page = 0; page <= pages_of(b); page++) {
        uint64_t at = (uint64_t)b->index * STORE_BLOCK_BYTES + (uint64_t)page * STORE_PAGE_BYTES;
        if (s->io->ops->file_pread(s->io, s->fd, page_at(data, page), STORE_PAGE_BYTES, at) !=
            STORE_PAGE_BYTES)
            memset(page_at(data, page), 0, STORE_PAGE_BYTES);
    }
}

/* Applies the error that the parity shows to one page after another, until all checksums hold. */
static bool rebuild(struct block *b, uint8_t *data)
{
    uint32_t damaged_at = entry_first_damaged(b, data);
    const uint8_t *error = add_pages(b, data);
    if (damaged_at == b->used) return true;
    for (uint32_t page = damaged_at / STORE_PAGE_BYTES; page < pages_of(b); page++) {
        xor_page(page_at(data, page), error);
        if (entry_first_damaged(b, data) == b->used) return true;
        xor_page(page_at(data, page), error);
    }
    return false;
}

static bool write_again(const struct block *b, uint8_t *data)
{
    const struct store *s = b->store;
    const struct iovec iov = {.iov_base = data, .iov_len = store_add_parity(b, data)};
    return s->io->ops->file_pwritev(s->io, s->fd, &iov, 1,
                                    (uint64_t)b->index * STORE_BLOCK_BYTES) == (int64_t)iov.iov_len;
}

bool store_mend(struct extent at, uint8_t *out)
{
    struct block *b = at.block;
    if (b->write != NULL) return false;
    uint8_t *data = mem_alloc_aligned(MEM_JOURNAL, STORE_PAGE_BYTES, STORE_BLOCK_BYTES);
    read_pages(b, data);
    bool is_rebuilt = rebuild(b, data), is_mended = is_rebuilt && write_again(b, data);
    if (is_rebuilt && at.bytes > 0) memcpy(out, data + at.offset, at.bytes);
    mem_free_aligned(MEM_JOURNAL, data, STORE_PAGE_BYTES, STORE_BLOCK_BYTES);
    if (is_mended)
        log_warning("offload",
                    "block %u{block} of a file in disk-offload-dir was damaged, and is rebuilt "
                    "from its parity. Check the disk",
                    b->index);
    else if (!b->is_damaged)
        log_warning("offload",
                    "block %u{block} of a file in disk-offload-dir cannot be repaired, and the "
                    "node may stop "
                    "when it needs that. Check the disk, and restart the node: it loads its WAL",
                    b->index);
    tier_scrubs.mended_blocks += is_mended;
    tier_scrubs.damaged_blocks += (uint64_t)(!is_mended - b->is_damaged);
    b->is_damaged = !is_mended;
    return is_rebuilt;
}

/* ---- Scrubbing. */

static bool is_intact(struct block *b, uint8_t *data, int32_t bytes)
{
    if (bytes != (int32_t)((pages_of(b) + 1) * STORE_PAGE_BYTES) ||
        entry_first_damaged(b, data) < b->used)
        return false;
    const uint8_t *error = add_pages(b, data);
    return error[0] == 0 && memcmp(error, error + 1, STORE_PAGE_BYTES - 1) == 0;
}

static void on_read(struct io_op *op, int32_t result)
{
    struct store_scrub *scrub = container_of(op, struct store_scrub, op);
    struct block *b = scrub->block;
    /* The read holds no reference, so the block may have been freed or refilled meanwhile. */
    if (b->serial == scrub->serial && is_on_disk(b) && !b->is_damaged &&
        !is_intact(b, scrub->buffer, result))
        (void)store_mend((struct extent){.block = b}, NULL);
    mem_free_aligned(MEM_JOURNAL, scrub->buffer, STORE_PAGE_BYTES, STORE_BLOCK_BYTES);
    scrub->buffer = NULL;
    scrub->block = b->older;
}

void store_scrub(struct store *s)
{
    struct store_scrub *scrub = &s->scrub;
    if (scrub->buffer != NULL) return;
    if (scrub->block == NULL && scrub->round != tier_scrubs.round) {
        scrub->round = tier_scrubs.round;
        scrub->block = s->newest;
    }
    for (uint32_t i = 0; i < SKIPS_MAX && scrub->block != NULL && !is_on_disk(scrub->block); i++)
        scrub->block = scrub->block->older;
    const struct block *b = scrub->block;
    if (b == NULL || !is_on_disk(b)) return;
    scrub->serial = b->serial;
    scrub->buffer = mem_alloc_aligned(MEM_JOURNAL, STORE_PAGE_BYTES, STORE_BLOCK_BYTES);
    scrub->op.done = on_read;
    s->io->ops->read(s->io, &scrub->op, s->fd, scrub->buffer,
                     (size_t)(pages_of(b) + 1) * STORE_PAGE_BYTES,
                     (uint64_t)b->index * STORE_BLOCK_BYTES);
}
