/* engines/graph/value/context.c: the pools and the error of a query. Under sanitizers every allocation is a block of its
 * own, so that a use after a rewind is seen. */
#include "engines/graph/value/context.h"

#include <stdarg.h>
#include <stdio.h>

#include "shard/base/mem.h"

#ifdef MOON_SANITIZE
#define BLOCK_BYTES 0
#else
#define BLOCK_BYTES 8192
#endif
#define ALLOCATION_BYTES_MAX ((size_t)1 << 40)
#define SPARE_BLOCKS_MAX 8
#define REPORT_STEP_BYTES ((size_t)64 << 10)

struct gpool_block {
    struct gpool_block *prev;
    size_t bytes;       /* with this head */
    size_t spare_count; /* while it is spare: blocks from here on */
};

bool gctx_fail(struct gctx *c, const char *fmt, ...)
{
    if (c->failed) return false;
    va_list args;
    va_start(args, fmt);
    vsnprintf(c->error, sizeof c->error, fmt, args);
    va_end(args);
    for (char *at = c->error; *at != '\0'; at++) /* it quotes the query, and must stay one line */
        if ((uint8_t)*at < ' ') *at = ' ';
    c->failed = true;
    return false;
}

void gctx_report_bytes(struct gctx *c, size_t bytes)
{
    bytes += c->reply_slack + c->txn_slack;
    bytes -= bytes % REPORT_STEP_BYTES;
    if (bytes == c->reported || c->transient == NULL) return;
    *c->transient += (int64_t)bytes - (int64_t)c->reported;
    c->reported = bytes;
}

void *gpool_grow(struct gctx *c, struct gpool *p, size_t bytes)
{
    size_t used = sizeof(struct gpool_block) + ((bytes + 7) & ~(size_t)7);
    size_t size = used > BLOCK_BYTES ? used : BLOCK_BYTES;
    struct gpool_block *b = NULL;
    if (bytes < ALLOCATION_BYTES_MAX && (c->bytes_max == 0 || c->bytes + size <= c->bytes_max)) {
        bool reuse = size == BLOCK_BYTES && c->spare != NULL;
        gctx_report_bytes(c, c->bytes + mem_good_size(size)); /* before other shards see it */
        b = reuse ? c->spare : mem_try_alloc(MEM_EXEC, size);
        if (reuse) c->spare = b->prev;
    }
    if (b == NULL) {
        gctx_fail(c,
                  "Query's mem consumption exceeded capacity (%zu bytes): ask for less at once, "
                  "or raise QUERY_MEM_CAPACITY with GRAPH.CONFIG SET",
                  c->bytes_max);
        return NULL;
    }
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

void gctx_free(struct gctx *c)
{
    gpool_free(c, &c->scratch);
    while (c->spare != NULL) {
        struct gpool_block *b = c->spare;
        c->spare = b->prev;
        mem_free(MEM_EXEC, b, b->bytes);
    }
}
