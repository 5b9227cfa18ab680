/* The queue of output that waits for a slow send (struct out_piece), on the connection's worker. */
#include "node/core/conn.h"

#define PIECE_BYTES_MIN (256u << 10)

void conn__drop_piece(struct conn *c)
{
    struct out_piece *p = c->pieces;
    c->pieces = p->next;
    if (c->pieces == NULL) c->pieces_tail = &c->pieces;
    c->pieces_bytes -= p->bytes.len;
    buf_free(&p->bytes);
    mem_free(MEM_CONN, p, sizeof *p);
}

/* Output that waits for the WAL stays in `out`, because c->marks holds offsets into that buffer. */
static bool may_all_leave(struct conn *c)
{
    return c->marks == NULL &&
           (!(c->flags & CONN_COMMITS) || c->may_send(c, c->out.len) >= c->out.len);
}

void conn__fit_output(struct conn *c)
{
    size_t cap = mem_good_size(c->out.len);
    uint64_t before = account_enter(c->unread.tenant);
    c->out.data = mem_resize(MEM_CONN, c->out.data, c->out.cap, cap);
    (void)account_enter(before);
    c->out.cap = cap;
}

void conn__set_aside(struct conn *c)
{
    if (likely(c->out.len < PIECE_BYTES_MIN) || !may_all_leave(c)) return;
    conn__fit_output(c);
    struct out_piece *p = *c->pieces_tail = mem_alloc(MEM_CONN, sizeof *p);
    *p = (struct out_piece){.bytes = c->out};
    c->pieces_tail = &p->next;
    c->pieces_bytes += c->out.len;
    c->out_begin += c->out.len;
    buf_init(&c->out, MEM_CONN);
}

void conn__take_piece(struct conn *c)
{
    struct out_piece *p = c->pieces;
    buf_free(&c->sending);
    c->sending = p->bytes;
    c->pieces_bytes -= p->bytes.len;
    buf_init(&p->bytes, MEM_CONN);
    conn__drop_piece(c);
}
