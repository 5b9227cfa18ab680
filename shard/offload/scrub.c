/* Reads the offload file again, one block a second, and verifies its checksums. A damaged value
 * has no other copy in the process, so this only reports it before a read stops the node. */
#include "shard/offload/scrub.h"

#include "shard/base/log.h"
#include "shard/offload/entry.h"

#define PAGE_BYTES 4096u
#define SKIPS_MAX 1024u /* At most this many unused blocks are passed over at once. */

struct tier_scrubs tier_scrubs;

static bool is_on_disk(const struct block *b)
{
    return b->live > 0 && b->write == NULL;
}

static void on_read(struct io_op *op, int32_t result)
{
    struct store_scrub *scrub = container_of(op, struct store_scrub, op);
    struct block *b = scrub->block;
    /* The read holds no reference, so the block may have been freed or refilled meanwhile. */
    if (b->serial == scrub->serial && is_on_disk(b) && !b->is_damaged &&
        (result < (int32_t)b->used || !entry_all_intact(b, scrub->buffer))) {
        log_warning("offload",
                    "block %u{block} of a file in disk-offload-dir is damaged, and the node stops "
                    "when it needs that. Check the disk, and restart the node: it loads its WAL",
                    b->index);
        b->is_damaged = true;
        tier_scrubs.damaged_blocks++;
    }
    mem_free_aligned(MEM_JOURNAL, scrub->buffer, PAGE_BYTES, STORE_BLOCK_BYTES);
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
    scrub->buffer = mem_alloc_aligned(MEM_JOURNAL, PAGE_BYTES, STORE_BLOCK_BYTES);
    scrub->op.done = on_read;
    s->io->ops->read(s->io, &scrub->op, s->fd, scrub->buffer,
                     (b->used + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES,
                     (uint64_t)b->index * STORE_BLOCK_BYTES);
}
