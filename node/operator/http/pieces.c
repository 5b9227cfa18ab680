/* node/operator/http/pieces.c: a list of buffers, of which all but the last are full. */
#include "node/operator/http/pieces.h"

#include "shard/base/minmax.h"

/* A block that is charged to a workspace takes the next size class, which is closest below a power of two. */
#define PIECE_BYTES (14u << 10)

struct http_piece {
    struct http_piece *next;
    struct buf bytes;
};

static void add_piece(struct http_pieces *all)
{
    struct http_piece *p = mem_alloc(MEM_CONN, sizeof *p);
    *p = (struct http_piece){.bytes.tag = MEM_CONN};
    (void)buf_room(&p->bytes, PIECE_BYTES);
    *(all->last != NULL ? &all->last->next : &all->first) = p;
    all->last = p;
}

void http_pieces_add(struct http_pieces *all, struct bytes more)
{
    for (size_t at = 0, n; at < more.len; at += n) {
        if (all->last == NULL || all->last->bytes.len == PIECE_BYTES) add_piece(all);
        n = min_u64(more.len - at, PIECE_BYTES - all->last->bytes.len);
        buf_add(&all->last->bytes, more.data + at, n);
    }
    all->len += more.len;
}

static void free_piece(struct http_piece **link)
{
    struct http_piece *p = *link;
    *link = p->next;
    buf_free(&p->bytes);
    mem_free(MEM_CONN, p, sizeof *p);
}

void http_pieces_cut(struct http_pieces *all, size_t len)
{
    struct http_piece **link = &all->first;
    all->len = len;
    for (all->last = NULL; len > 0; link = &all->last->next) {
        all->last = *link;
        all->last->bytes.len = min_u64(len, all->last->bytes.len);
        len -= all->last->bytes.len;
    }
    while (*link != NULL)
        free_piece(link);
}

bool http_pieces_take(struct http_pieces *all, struct buf *out)
{
    if (all->first == NULL) return false;
    const struct buf empty = *out;
    *out = all->first->bytes;
    all->first->bytes = empty;
    all->len -= out->len;
    free_piece(&all->first);
    if (all->first == NULL) all->last = NULL;
    return true;
}
