#include "engines/graph/store/heap.h"
#include "shard/base/compact.h"
#include "shard/base/memory/veto.h"

/* The initial capacity for block references, enough for a small statement. */
#define FIRST_REFS 32u

void gheap_init(struct gheap *h, uint64_t first_serial)
{
    *h = (struct gheap){.first_serial = first_serial};
    buf_init(&h->fresh, MEM_EXEC);
    buf_init(&h->retired, MEM_EXEC);
}

static struct gblock_ref *fresh_at(const struct gheap *h, uint64_t index)
{
    return (struct gblock_ref *)(void *)h->fresh.data + index;
}

static void append(struct buf *refs, struct gblock_ref ref)
{
    if (refs->cap == 0) (void)buf_room(refs, FIRST_REFS * sizeof ref);
    buf_add(refs, &ref, sizeof ref);
}

static void *add_fresh(struct gheap *h, struct gblock *b, size_t bytes)
{
    const struct gblock_ref ref = {.block = b, .bytes = (uint32_t)bytes};
    uint64_t index = h->fresh.len / sizeof ref;
    if (h->vacancy == 0) {
        append(&h->fresh, ref);
    } else {
        index = h->vacancy - 1;
        h->vacancy = fresh_at(h, index)->bytes;
        *fresh_at(h, index) = ref;
    }
    h->fresh_bytes += bytes;
    b->serial = (h->first_serial + index) & (UINT64_MAX >> 12);
    return b;
}

void *gheap_try_alloc(struct gheap *h, size_t bytes)
{
    veto_end(); /* A graph has budgets of its own, and gheap_alloc() must not fail. */
    bytes = gblock_bytes(bytes);
    struct gblock *b = mem_try_alloc(MEM_ENGINE, bytes);
    if (b == NULL) return NULL;
    *b = (struct gblock){.serial = 0};
    return add_fresh(h, b, bytes);
}

void *gheap_alloc(struct gheap *h, size_t bytes)
{
    veto_begin_exemption();
    void *block = gheap_try_alloc(h, bytes);
    veto_end_exemption();
    if (block == NULL) mem_die(bytes);
    return block;
}

void gheap_retire(struct gheap *h, struct gblock *b, size_t bytes)
{
    uint64_t index = b->serial - h->first_serial;
    bytes = gblock_bytes(bytes);
    if (!gheap_owns(h, b) || fresh_at(h, index)->lent) {
        append(&h->retired, (struct gblock_ref){.block = b, .bytes = (uint32_t)bytes});
        h->retired_bytes += bytes;
        return;
    }
    *fresh_at(h, index) = (struct gblock_ref){.bytes = h->vacancy};
    h->vacancy = (uint32_t)index + 1;
    h->fresh_bytes -= bytes;
    gblock_free(b, bytes);
}

void gheap_lend(struct gheap *h, const struct gblock *b)
{
    if (gheap_owns(h, b)) fresh_at(h, b->serial - h->first_serial)->lent = true;
}

void gblock_free(struct gblock *b, size_t bytes)
{
    mem_free(MEM_ENGINE, b, gblock_bytes(bytes));
}

void *gblock_move(struct gblock *b, size_t bytes)
{
    return mem_move(b, gblock_bytes(bytes));
}
