/* engines/graph/value/context.c: the memory pools and the error of a query. Under sanitizers every
 * allocation is a separate block, so that a use after a rewind is detected. */
#include "engines/graph/value/context.h"

#include <stdarg.h>
#include <stdio.h>

#include "shard/base/mem.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/veto.h"

#ifdef MOON_SANITIZE
#define BLOCK_BYTES 0
#else
#define BLOCK_BYTES 8192
#endif
#define ALLOCATION_BYTES_MAX ((size_t)1 << 40)
#define SPARE_BLOCKS_MAX 8

struct gpool_block {
    struct gpool_block *prev;
    size_t bytes;       /* The size includes this header. */
    size_t spare_count; /* On the spare list: the number of blocks from this one to the end. */
};

bool gctx_fail(struct gctx *c, const char *fmt, ...)
{
    if (c->failed) return false;
    va_list args;
    va_start(args, fmt);
    vsnprintf(c->error, sizeof c->error, fmt, args);
    va_end(args);
    /* The error may quote the query, and must stay one line. */
    for (char *at = c->error; *at != '\0'; at++)
        if ((uint8_t)*at < ' ') *at = ' ';
    c->failed = true;
    return false;
}

bool gctx_fits(struct gctx *c, size_t more, const char *advice)
{
    if (c->bytes_max != 0 && c->bytes + more > c->bytes_max)
        return gctx_fail(c,
                         "Query's mem consumption exceeded capacity (%zu bytes): %s, or raise "
                         "QUERY_MEM_CAPACITY with GRAPH.CONFIG SET",
                         c->bytes_max, advice);
    /* Stored data must load, however much of the work budget is left. */
    return work_memory_resize(&c->memory, c->bytes + more) || c->is_unlimited || veto_is_exempt() ||
           gctx_fail(c, "%s", ERR_BUDGET);
}

void *gpool_grow(struct gctx *c, struct gpool *p, size_t bytes)
{
    if (bytes > ALLOCATION_BYTES_MAX) bytes = ALLOCATION_BYTES_MAX;
    size_t used = sizeof(struct gpool_block) + ((bytes + 7) & ~(size_t)7);
    size_t size = used > BLOCK_BYTES ? used : BLOCK_BYTES;
    if (!gctx_fits(c, size, "ask for less at once")) return NULL;
    veto_end(); /* The budget has admitted the block, and an index cannot bear a failure. */
    bool reuse = size == BLOCK_BYTES && c->spare != NULL;
    uint32_t veto = c->is_unlimited ? veto_lift() : 0;
    veto_begin_exemption();
    struct gpool_block *b = reuse                          ? c->spare
                            : bytes < ALLOCATION_BYTES_MAX ? mem_try_alloc(MEM_EXEC, size)
                                                           : NULL;
    veto_end_exemption();
    if (veto != 0) veto_resume(veto);
    if (b == NULL) {
        gctx_fail(c, "%s", ERR_BUDGET);
        return NULL;
    }
    if (reuse) c->spare = b->prev;
    *b = (struct gpool_block){.prev = p->head, .bytes = size};
    c->bytes += mem_good_size(size);
    *p = (struct gpool){.head = b, .next = (uint8_t *)b + used, .end = (uint8_t *)b + size};
    return b + 1;
}

void gpool_drop_blocks(struct gctx *c, struct gpool *p, const struct gpool_block *until)
{
    while (p->head != until) {
        struct gpool_block *b = p->head;
        p->head = b->prev;
        c->bytes -= mem_good_size(b->bytes);
        b->spare_count = c->spare != NULL ? c->spare->spare_count + 1 : 1;
        if (b->bytes == BLOCK_BYTES && b->spare_count <= SPARE_BLOCKS_MAX) {
            b->prev = c->spare;
            c->spare = b;
        } else {
            mem_free(MEM_EXEC, b, b->bytes);
        }
    }
}

bool gpool_drop_block(struct gctx *c, struct gpool *p)
{
    if (p->head != NULL) gpool_rewind(c, p, (struct gpool){.head = p->head->prev});
    return p->head != NULL;
}

void gpool_disown(struct gpool *p)
{
    for (struct gpool_block *b = p->head; b != NULL; b = b->prev)
        account_disown(b, b->bytes);
}

void gctx_release(struct gctx *c)
{
    gpool_free(c, &c->scratch);
    work_memory_release(&c->memory);
    if (c->fresh_counted != 0) budget_count_as_work(-(int64_t)c->fresh_counted);
    c->fresh_counted = 0;
}

void gctx_free(struct gctx *c)
{
    gctx_release(c);
    while (c->spare != NULL) {
        struct gpool_block *b = c->spare;
        c->spare = b->prev;
        mem_free(MEM_EXEC, b, b->bytes);
    }
}

bool gctx_lead_error(struct gctx *c, const char *lead)
{
    char old[GRAPH_ERROR_BYTES];
    memcpy(old, c->error, sizeof old);
    if (strncmp(old, "TypeError: ", 11) != 0 && strncmp(old, "ArgumentError: ", 15) != 0)
        return false;
    int class_len = (int)strcspn(old, ":");
    c->failed = false;
    return gctx_fail(c, "%.*s: %s%s", class_len, old, lead, old + class_len);
}
