/* cluster/control/broadcast.c: keeps a queue of outgoing batches with one cursor per link, and
 * reassembles incoming batches from their pieces. Runs on the control thread. */
#include "cluster/control/broadcast.h"

#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"

#define PIECE_BYTES (60u << 10) /* A piece fits in one frame. */
#define QUEUED_MAX 16u          /* A link is fed only while fewer messages are queued on it. */
#define BATCH_BYTES_MAX (1u << 30)
#define LOG_EVERY_MS 10000u

struct broadcast_batch {
    struct broadcast_batch *next;
    struct buf bytes;
    bool own_group_only;
    uint32_t readers; /* How many links have their cursor at this batch. */
};
struct broadcast_link {
    struct broadcast_link *next;
    struct topo_id node;
    /* The batch being sent on this link; NULL if all have been sent. */
    struct broadcast_batch *batch;
    size_t offset;
    struct buf arriving;
};

static void move_to(struct broadcast_link *k, struct broadcast_batch *batch)
{
    if (k->batch != NULL) k->batch->readers--;
    if (batch != NULL) batch->readers++;
    k->batch = batch;
    k->offset = 0;
}

static struct broadcast_link **find(struct broadcast *b, struct topo_id node)
{
    struct broadcast_link **at = &b->links;
    while (*at != NULL && !topo_id_equal((*at)->node, node))
        at = &(*at)->next;
    return at;
}

void broadcast_link(struct broadcast *b, struct topo_id node, bool up)
{
    struct broadcast_link **at = find(b, node), *k = *at;
    if (up && k == NULL) {
        *at = k = mem_zalloc(MEM_CLUSTER, sizeof *k);
        k->node = node;
        buf_init(&k->arriving, MEM_CLUSTER);
    } else if (!up && k != NULL) {
        *at = k->next;
        move_to(k, NULL);
        buf_free(&k->arriving);
        mem_free(MEM_CLUSTER, k, sizeof *k);
    }
}

/* ---- Sending batches in pieces. */

static size_t cost_of(const struct broadcast_batch *batch)
{
    return sizeof *batch + batch->bytes.cap;
}

void broadcast_add(struct broadcast *b, struct buf batch, bool own_group_only)
{
    struct broadcast_batch *fresh = mem_alloc(MEM_CLUSTER, sizeof *fresh);
    *fresh = (struct broadcast_batch){.bytes = batch, .own_group_only = own_group_only};
    *(b->oldest != NULL ? &b->newest->next : &b->oldest) = fresh;
    b->newest = fresh;
    b->bytes += cost_of(fresh);
    for (struct broadcast_link *k = b->links; k != NULL; k = k->next)
        if (k->batch == NULL) move_to(k, fresh);
}

static void feed(struct loop *l, struct broadcast_link *k)
{
    while (k->batch != NULL && bus_queued(l->bus, k->node, BUS_META) < QUEUED_MAX) {
        const struct buf *bytes = &k->batch->bytes;
        const struct topo_group *own = k->batch->own_group_only ? loop__own_group(l) : NULL;
        bool wanted =
            !k->batch->own_group_only || (own != NULL && topology__member(own, k->node) != NULL);
        size_t left = bytes->len - k->offset;
        struct meta_piece piece = {
            .offset = k->offset,
            .total = bytes->len,
            .data = bytes_view(bytes->data + k->offset, left < PIECE_BYTES ? left : PIECE_BYTES)};
        if (wanted) loop__send(l, k->node, META_BROADCAST, &meta_piece_wire, &piece);
        k->offset += piece.data.len;
        if (!wanted || k->offset == bytes->len) move_to(k, k->batch->next);
    }
}

static void drop_oldest(struct broadcast *b)
{
    struct broadcast_batch *batch = b->oldest;
    b->oldest = batch->next;
    b->bytes -= cost_of(batch);
    buf_free(&batch->bytes);
    mem_free(MEM_CLUSTER, batch, sizeof *batch);
}

static void skip_oldest(struct broadcast *b, uint64_t now_ms)
{
    for (struct broadcast_link *k = b->links; k != NULL; k = k->next) {
        if (k->batch != b->oldest) continue;
        move_to(k, b->oldest->next);
        if (now_ms < b->log_at_ms) continue;
        b->log_at_ms = now_ms + LOG_EVERY_MS;
        log_warning(
            "cluster",
            "node %s{node} misses published messages: its link is over %u{limit_mib} MiB behind",
            topo_id_hex(k->node).text, BROADCAST_BACKLOG_BYTES >> 20);
    }
}

void broadcast_send(struct broadcast *b, struct loop *l)
{
    if (b->oldest == NULL) return;
    for (struct broadcast_link *k = b->links; k != NULL; k = k->next)
        feed(l, k);
    while (b->oldest != NULL) {
        if (b->bytes - cost_of(b->oldest) > BROADCAST_BACKLOG_BYTES) skip_oldest(b, l->now_ms);
        if (b->oldest->readers > 0) return;
        drop_oldest(b);
    }
}

/* ---- Reassembling received pieces. */

static void take_piece(struct broadcast_link *k, const struct meta_piece *piece,
                       void (*arrives)(struct buf batch))
{
    if (piece->offset != k->arriving.len)
        buf_free(&k->arriving); /* A piece was lost, so discard the partial batch. */
    if (piece->offset != k->arriving.len || piece->total > BATCH_BYTES_MAX) return;
    buf_add_bytes(&k->arriving, piece->data);
    if (k->arriving.len < piece->total) return;
    arrives(k->arriving);
    buf_init(&k->arriving, MEM_CLUSTER);
}

bool broadcast_receive(struct broadcast *b, struct topo_id from, uint16_t channel, uint8_t type,
                       struct bytes body, void (*arrives)(struct buf batch))
{
    struct wire_pool pool;
    struct meta_piece piece;
    const char *why;
    if (channel != BUS_META || type != META_BROADCAST) return false;
    struct broadcast_link *k = *find(b, from);
    wire_pool_init(&pool);
    if (k != NULL && wire_decode(&meta_piece_wire, body, &pool, &piece, &why) == RC_OK)
        take_piece(k, &piece, arrives);
    wire_pool_free(&pool);
    return true;
}

void broadcast_free(struct broadcast *b)
{
    while (b->links != NULL)
        broadcast_link(b, b->links->node, false);
    while (b->oldest != NULL)
        drop_oldest(b);
}
