/* engines/graph/cypher/compiler.c: reports errors with their position, and grows arrays in
 * pools. */
#include "engines/graph/cypher/compiler.h"

#include <stdarg.h>
#include <stdio.h>

#include "shard/base/utf8.h"

#define QUOTED_BYTES_MAX 48
/* This many bytes are copied or cleared between two points where the query may be suspended. */
#define PIECE_BYTES ((size_t)16 << 10)
#define ARRAY_ITEMS_MIN 2

bool compiler_run(struct compiler *cc, void (*pass)(struct compiler *cc, void *arg), void *arg)
{
    if (setjmp(cc->failure) != 0) return false;
    pass(cc, arg);
    return true;
}

void compiler_abort(struct compiler *cc)
{
    longjmp(cc->failure, 1);
}

int quoted_length(struct bytes text)
{
    size_t len = 0;
    while (len < text.len && len < QUOTED_BYTES_MAX) {
        size_t more = utf8_char_len(text.data + len, text.len - len);
        if (more == 0) break;
        len += more;
    }
    return (int)len;
}

void compiler_fail_as(struct compiler *cc, const char *error_class, uint32_t at, const char *fmt,
                      ...)
{
    char what[GRAPH_ERROR_BYTES - 80];
    va_list args;
    va_start(args, fmt);
    vsnprintf(what, sizeof what, fmt, args);
    va_end(args);
    uint32_t line = 1, column = 1;
    for (uint32_t i = 0; i < at && i < cc->text.len; i++) {
        if (i % 32 == 0) compiler_work(cc, 1);
        column += (cc->text.data[i] & 0xc0) != 0x80;
        if (cc->text.data[i] != '\n') continue;
        line++;
        column = 1;
    }
    gctx_fail(cc->c, "%s: %s (line %u, column %u)", error_class, what, line, column);
    compiler_abort(cc);
}

/* Copies `source` in pieces, or clears the target if that is NULL. */
static void *fill(struct gctx *c, uint8_t *target, const uint8_t *source, size_t bytes)
{
    for (size_t done = 0; target != NULL && done < bytes; done += PIECE_BYTES) {
        size_t piece = bytes - done < PIECE_BYTES ? bytes - done : PIECE_BYTES;
        if (source != NULL)
            memcpy(target + done, source + done, piece);
        else
            memset(target + done, 0, piece);
        if (!gctx_work(c, 1 + piece / 32)) return NULL;
    }
    return target;
}

void *gpool_zeroed(struct gctx *c, struct gpool *pool, size_t bytes)
{
    return fill(c, gpool_alloc(c, pool, bytes), NULL, bytes);
}

void *gpool_room(struct gctx *c, struct gpool *pool, void *items, size_t count, size_t item_bytes)
{
    if (count == 0) return gpool_alloc(c, pool, ARRAY_ITEMS_MIN * item_bytes);
    if (count < ARRAY_ITEMS_MIN || (count & (count - 1)) != 0) return items;
    /* Counts have 32 bits. Beyond that, ask for an impossible size so that the allocation fails. */
    size_t bytes = count <= INT32_MAX ? 2 * count * item_bytes : SIZE_MAX / 2;
    return fill(c, gpool_alloc(c, pool, bytes), items, count * item_bytes);
}

void *compiler_alloc(struct compiler *cc, size_t bytes)
{
    void *p = gpool_zeroed(cc->c, cc->pool, bytes);
    if (p == NULL) compiler_abort(cc);
    return p;
}

void *compiler_room(struct compiler *cc, void *items, size_t count, size_t item_bytes)
{
    void *p = gpool_room(cc->c, cc->pool, items, count, item_bytes);
    if (p == NULL) compiler_abort(cc);
    return p;
}
