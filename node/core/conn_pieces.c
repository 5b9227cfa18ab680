/* The queue of output that waits for a slow send (struct out_piece).
 *
 * The reply of a write may hold popped elements, so a dismissed connection cannot drop it. It moves to a
 * nameless file instead, one for each worker, and comes back a block at a time. */
#include "node/core/conn.h"

#include "node/core/secure.h"
#include "node/core/worker.h"
#include "shard/base/log.h"
#include "shard/base/minmax.h"
#include "shard/rt/io_pace.h"

#define PIECE_BYTES_MIN (256u << 10)
#define READ_BYTES (16u << 10)
#define SPILLED_BYTES_MIN (2 * READ_BYTES)
/* Writing blocks the shard, so it has a rate, with a burst of BURST_MS. */
#define BYTES_PER_MS (256u << 10)
#define BURST_MS 32
#define FAILURE_MS 10000 /* After a failed write, none is tried for so long. */

static struct reply_file {
    struct spill *spill; /* NULL while no piece is in it. */
    size_t pieces;
    uint64_t busy_until_ms, failed_until_ms;
} files[SHARDS_MAX];

static _Atomic uint64_t all_spilled_bytes;

static struct reply_file *file_of(const struct conn *c)
{
    return &files[c->worker->index];
}

static uint64_t now_ms_of(const struct conn *c)
{
    return reactor_mono_ms(&c->worker->shard.reactor);
}

static void leave_file(struct reply_file *f, struct spill_range range)
{
    all_spilled_bytes -= (uint64_t)(range.end - range.begin);
    spill_discard(f->spill, range);
    if (--f->pieces > 0) return;
    spill_free(f->spill);
    f->spill = NULL;
}

/* ---- The queue */

/* Takes over `bytes`, and leaves it empty. */
static struct out_piece *insert(struct conn *c, struct out_piece **at, struct buf *bytes)
{
    struct out_piece *p = mem_alloc(MEM_CONN, sizeof *p);
    *p = (struct out_piece){.next = *at, .bytes = *bytes};
    *at = p;
    if (p->next == NULL) c->pieces_tail = &p->next;
    c->pieces_bytes += bytes->len;
    buf_init(bytes, MEM_CONN);
    return p;
}

void conn__drop_piece(struct conn *c)
{
    struct out_piece *p = c->pieces;
    if (p->on_disk.end != 0) leave_file(file_of(c), p->on_disk);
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

static void queue_out(struct conn *c)
{
    c->out_begin += c->out.len;
    (void)insert(c, c->pieces_tail, &c->out);
}

void conn__fit_output(struct conn *c)
{
    size_t cap = mem_good_size(c->out.len);
    uint64_t before = account_work_for(c->unread.tenant);
    c->out.data = mem_resize(MEM_CONN, c->out.data, c->out.cap, cap);
    (void)account_work_for(before);
    c->out.cap = cap;
}

void conn__set_aside(struct conn *c)
{
    if (likely(c->out.len < PIECE_BYTES_MIN) || !may_all_leave(c)) return;
    conn__fit_output(c);
    queue_out(c);
}

static bool read_block(struct conn *c, struct out_piece *p)
{
    uint64_t before = account_work_for(c->unread.tenant);
    enum rc rc = spill_read(file_of(c)->spill, &p->unread, &c->sending);
    (void)account_work_for(before);
    if (rc != RC_OK)
        log_warning("net",
                    "closing client id=%llu{client_id}: cannot read its replies from the data "
                    "directory: %s{error}",
                    (unsigned long long)c->id, rc_text(rc));
    return rc == RC_OK;
}

bool conn__take_piece(struct conn *c)
{
    struct out_piece *p = c->pieces;
    buf_free(&c->sending);
    c->sending = p->bytes;
    c->pieces_bytes -= p->bytes.len;
    buf_init(&p->bytes, MEM_CONN);
    if (p->on_disk.end != 0 && !read_block(c, p)) return false;
    if (p->unread.begin == p->unread.end) conn__drop_piece(c);
    return true;
}

/* ---- Moving output to disk */

static enum rc write_blocks(struct spill *s, struct bytes all, struct spill_range *out)
{
    enum rc rc = RC_OK;
    for (size_t at = 0; at < all.len && rc == RC_OK; at += READ_BYTES) {
        struct spill_range block;
        rc = spill_write(s, bytes_view(all.data + at, min_u64(all.len - at, READ_BYTES)), &block);
        *out = (struct spill_range){at == 0 ? block.begin : out->begin, block.end};
    }
    return rc;
}

/* If it returns false, the piece is still in memory. */
static bool spill_piece(struct conn *c, struct out_piece *p)
{
    struct reply_file *f = file_of(c);
    struct spill_range range = {0};
    if (f->pieces++ == 0) f->spill = spill_new();
    enum rc rc = write_blocks(f->spill, buf_bytes(&p->bytes), &range);
    all_spilled_bytes += (uint64_t)(range.end - range.begin);
    if (rc != RC_OK) {
        log_warning("net", "cannot move unread replies to the data directory: %s{error}",
                    rc_text(rc));
        f->failed_until_ms = now_ms_of(c) + FAILURE_MS;
        leave_file(f, range);
        return false;
    }
    p->on_disk = p->unread = range;
    c->pieces_bytes -= p->bytes.len;
    buf_free(&p->bytes);
    return true;
}

static void spill_pieces(struct conn *c)
{
    for (struct out_piece *p = c->pieces; p != NULL; p = p->next)
        if (p->bytes.len > 0 && !spill_piece(c, p)) return;
    if (conn_output_bytes(c) < OUT_RESUME_BYTES) work_memory_release(&c->unread);
}

void conn__take_back_unsent(struct conn *c)
{
    size_t unsent = (c->flags & CONN_TLS) ? secure_cut_send(c) : c->stream.send_left;
    if (!(c->flags & CONN_TLS)) c->stream.send_left = 0;
    if (unsent == 0) {
        buf_free(&c->sending);
        return;
    }
    buf_consume(&c->sending, c->sending.len - unsent);
    insert(c, &c->pieces, &c->sending)->is_counted = true;
    spill_pieces(c);
}

/* The replies of reads leave half to those of writes. */
static bool has_room_on_disk(const struct conn *c, size_t bytes)
{
    uint64_t room = min_u64(memory_budget.process_bytes, spill_room_bytes());
    return now_ms_of(c) >= file_of(c)->failed_until_ms &&
           all_spilled_bytes + bytes <= ((c->flags & CONN_OWES_WRITE) ? room : room / 2);
}

static bool take_turn(const struct conn *c, size_t bytes)
{
    struct reply_file *f = file_of(c);
    if (f->busy_until_ms > now_ms_of(c) + BURST_MS) return false;
    f->busy_until_ms = max_u64(f->busy_until_ms, now_ms_of(c)) + bytes / BYTES_PER_MS;
    return true;
}

bool conn__spill(struct conn *c)
{
    if (!(c->flags & CONN_SENDING)) return false;
    bool moves_out = c->out.len >= READ_BYTES && may_all_leave(c);
    size_t bytes = c->sending.len + c->pieces_bytes + (moves_out ? c->out.len : 0);
    if (bytes < SPILLED_BYTES_MIN) return c->flags & CONN_SPILLS;
    if (!has_room_on_disk(c, bytes)) return false;
    if (!take_turn(c, bytes)) return true;
    c->flags |= CONN_SPILLS;
    if (moves_out) queue_out(c);
    spill_pieces(c);
    if (c->sending.len > READ_BYTES &&
        ((c->flags & CONN_TLS) || io_stream_cut_send(c->io, &c->stream)))
        conn__take_back_unsent(c);
    return true;
}
