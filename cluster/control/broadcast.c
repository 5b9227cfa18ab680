/* cluster/control/broadcast.c: keeps a queue of outgoing batches with one cursor per link, and
 * passes on the pieces of incoming batches. Runs on the control thread. */
#include "cluster/control/broadcast.h"

#include "cluster/control/loop_priv.h"
#include "shard/base/buf_array.h"
#include "shard/base/hash.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

/* Beyond this backlog, a node also gets notices of what it misses because its link breaks. */
#define BEHIND_BYTES (1u << 20)
/* More pieces are queued on a link only while it has fewer messages than this waiting. */
#define QUEUED_MAX 16u
#define LOG_EVERY_MS 10000u
#define LINK_WAIT_MS 10000u /* Batches wait this long for a link that is opened on demand. */
/* After a detour, pieces wait this long before they take another way, so that they overtake none. */
#define SWITCH_MS 250u

struct broadcast_batch {
    struct broadcast_batch *next;
    struct buf bytes, charges;
    bool own_group_only;
    uint32_t readers; /* How many links have their cursor at this batch. */
};
struct broadcast_link {
    struct topo_id node;
    bool up;
    /* The deadline until which the batches wait for this link to open, or 0 if they are not
     * waiting. */
    uint64_t wait_until_ms;
    /* The batch being sent on this link; NULL if all have been sent. */
    struct broadcast_batch *batch;
    size_t offset;
    bool is_torn; /* The link broke in the middle of that batch. */
    struct buf notices;
    struct topo_id via;    /* The third node through which the last piece went, or all zeros. */
    uint64_t via_until_ms; /* Until then no piece takes another way. */
    size_t arrived;        /* The bytes of the incoming batch so far. */
    struct broadcast_reader reader;
};

static void end_reading(struct broadcast_link *k)
{
    buf_free(&k->reader.start);
    buf_free(&k->reader.message);
    k->arrived = k->reader.due = 0;
}

static void move_to(struct broadcast_link *k, struct broadcast_batch *batch)
{
    if (k->batch != NULL) k->batch->readers--;
    if (batch != NULL) batch->readers++;
    k->batch = batch;
    k->offset = 0;
    k->is_torn = false;
}

/* ---- The list of links. */

#define FIRST_LINK(b) ((struct broadcast_link *)(void *)(b)->links.data)
#define LINKS(b) ((b)->links.len / sizeof(struct broadcast_link))
#define EACH_LINK(k, b)                                                                            \
    for (struct broadcast_link *k = FIRST_LINK(b); k != NULL && k < FIRST_LINK(b) + LINKS(b); k++)

/* Returns the node's entry, which is added if there is none. */
static struct broadcast_link *link_to(struct broadcast *b, struct topo_id node)
{
    size_t from = 0, to = LINKS(b);
    while (from < to) {
        size_t mid = from + (to - from) / 2;
        int order = topo_id_compare(FIRST_LINK(b)[mid].node, node);
        if (order == 0) return &FIRST_LINK(b)[mid];
        if (order < 0)
            from = mid + 1;
        else
            to = mid;
    }
    struct broadcast_link fresh = {.node = node,
                                   .notices.tag = MEM_CLUSTER,
                                   .reader = {.start.tag = MEM_CLUSTER, .message.tag = MEM_REPLY}};
    if (b->links.data == NULL) buf_init(&b->links, MEM_CLUSTER);
    buf_add(&b->links, &fresh, sizeof fresh);
    struct broadcast_link *k = &FIRST_LINK(b)[from];
    memmove(k + 1, k, (LINKS(b) - from - 1) * sizeof *k);
    *k = fresh;
    return k;
}

/* Removes the entries of nodes that have no link, no detour and nothing on its way. */
static void drop_unused(struct broadcast *b)
{
    size_t kept = 0;
    EACH_LINK(k, b)
    {
        if (k->up || k->batch != NULL || k->notices.len > 0 || !topo_id_is_none(k->via))
            FIRST_LINK(b)[kept++] = *k;
    }
    b->links.len = kept * sizeof(struct broadcast_link);
}

void broadcast_link(struct broadcast *b, struct topo_id node, bool up)
{
    struct broadcast_link *k = link_to(b, node);
    k->up = up;
    if (up) return;
    k->is_torn = k->offset > 0;
    end_reading(k);
    drop_unused(b);
}

/* ---- Sending batches in pieces. */

static size_t cost_of(const struct broadcast_batch *batch)
{
    return sizeof *batch + batch->bytes.cap + batch->charges.cap;
}

/* A detour is taken only once the link has closed, because that may still deliver earlier pieces. */
static struct topo_id detour_to(const struct peer *p)
{
    return p != NULL && !p->has_link ? p->reach.detour : (struct topo_id){{0}};
}

void broadcast_add(struct broadcast *b, struct loop *l, struct buf batch, bool own_group_only)
{
    for (uint32_t i = 0; i < l->peers.count; i++) {
        const struct peer *p = l->peers.at[i];
        if ((!p->has_link && (!own_group_only || p->awaited) && health__needs_no_link(l, p)) ||
            !topo_id_is_none(detour_to(p)))
            (void)link_to(b, p->id);
    }
    struct broadcast_batch *fresh = mem_alloc(MEM_CLUSTER, sizeof *fresh);
    *fresh = (struct broadcast_batch){.bytes = batch, .own_group_only = own_group_only};
    *(b->oldest != NULL ? &b->newest->next : &b->oldest) = fresh;
    b->newest = fresh;
    b->bytes += cost_of(fresh);
    EACH_LINK(k, b)
    {
        if (k->batch == NULL) move_to(k, fresh);
    }
}

void broadcast_keep_charges(struct broadcast *b, struct buf charges)
{
    b->newest->charges = charges;
    b->bytes += charges.cap;
}

void broadcast_end_charges(struct buf *charges)
{
    EACH_IN (struct account_charge, c, charges)
        account_set_charge(c, 0, 0);
    buf_free(charges);
}

static bool wants_batch(struct loop *l, const struct broadcast_link *k)
{
    const struct topo_group *own = k->batch->own_group_only ? loop__own_group(l) : NULL;
    return !k->batch->own_group_only || (own != NULL && topology__member(own, k->node) != NULL);
}

static void skip_batch(struct broadcast *b, struct loop *l, struct broadcast_link *k)
{
    if (b->note_missed != NULL && b->bytes > BEHIND_BYTES && wants_batch(l, k))
        b->note_missed(&k->notices, buf_bytes(&k->batch->bytes), k->is_torn ? 0 : k->offset);
    b->has_notices |= k->notices.len > 0;
    move_to(k, k->batch->next);
}

/* Returns true if the link can be used. If it is not worth waiting for, the node misses all
 * queued batches. */
static bool is_open(struct broadcast *b, struct loop *l, struct broadcast_link *k,
                    struct topo_id via)
{
    if (!topo_id_equal(via, k->via) && l->now_ms < k->via_until_ms) return false;
    k->via = via;
    if (!topo_id_is_none(via)) k->via_until_ms = l->now_ms + SWITCH_MS;
    if (loop_link(l, topo_id_is_none(via) ? k->node : via)) {
        k->wait_until_ms = 0;
        return true;
    }
    const struct peer *p = peers__find(l, k->node);
    if (k->wait_until_ms == 0) k->wait_until_ms = l->now_ms + LINK_WAIT_MS;
    if (p != NULL && (k->up || health__needs_no_link(l, p)) && l->now_ms < k->wait_until_ms)
        return false;
    k->wait_until_ms = 0;
    while (k->batch != NULL)
        skip_batch(b, l, k);
    return false;
}

static void send_piece(struct loop *l, const struct broadcast_link *k,
                       const struct meta_piece *piece)
{
    struct buf body = {.tag = MEM_CLUSTER};
    if (topo_id_is_none(k->via))
        loop__send(l, k->node, META_BROADCAST, &meta_piece_wire, piece);
    else if (wire_encode(&meta_piece_wire, piece, &body) == RC_OK)
        relay__send_via(l, k->via, k->node, META_BROADCAST, buf_bytes(&body));
    buf_free(&body);
}

static void send_notices(struct loop *l, struct broadcast_link *k)
{
    if (k->notices.len == 0) return;
    send_piece(l, k, &(struct meta_piece){.total = k->notices.len, .data = buf_bytes(&k->notices)});
    buf_free(&k->notices);
}

/* Notices that no batch takes along wait until the node is back, or has left the cluster. */
static void feed_notices(struct broadcast *b, struct loop *l, struct broadcast_link *k)
{
    if (likely(k->notices.len == 0)) return;
    const struct peer *p = peers__find(l, k->node);
    struct topo_id via = detour_to(p);
    if (p == NULL)
        buf_free(&k->notices);
    else if (k->batch == NULL && (k->up || !topo_id_is_none(via)) && is_open(b, l, k, via))
        send_notices(l, k);
    b->has_notices |= k->notices.len > 0;
}

static void feed(struct broadcast *b, struct loop *l, struct broadcast_link *k)
{
    /* The first messages of a partial batch may have been delivered, so it is not sent again. */
    if (k->is_torn) skip_batch(b, l, k);
    if (k->batch == NULL) return;
    struct topo_id via = detour_to(peers__find(l, k->node));
    struct topo_id next = topo_id_is_none(via) ? k->node : via;
    while (k->batch != NULL && bus_queued(l->bus, next, BUS_META) < QUEUED_MAX) {
        const struct buf *bytes = &k->batch->bytes;
        bool wanted = wants_batch(l, k);
        if (wanted && !is_open(b, l, k, via)) return;
        if (wanted) send_notices(l, k);
        size_t left = bytes->len - k->offset;
        struct meta_piece piece = {
            .offset = k->offset,
            .total = bytes->len,
            .data = bytes_view(bytes->data + k->offset, min_u64(left, BROADCAST_PIECE_BYTES))};
        if (wanted) send_piece(l, k, &piece);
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
    broadcast_end_charges(&batch->charges);
    mem_free(MEM_CLUSTER, batch, sizeof *batch);
}

static void skip_oldest(struct broadcast *b, struct loop *l)
{
    EACH_LINK(k, b)
    {
        if (k->batch != b->oldest) continue;
        skip_batch(b, l, k);
        if (l->now_ms < b->log_at_ms) continue;
        b->log_at_ms = l->now_ms + LOG_EVERY_MS;
        log_warning(
            "cluster",
            "node %s{node} misses published messages: its link is over %u{limit_mib} MiB behind",
            topo_id_hex(k->node).text, (unsigned)min_u64(b->bytes, BROADCAST_BACKLOG_BYTES) >> 20);
    }
}

/* Publishers are refused before the process is short, but keyspace events cannot be. */
static bool is_too_far(size_t behind)
{
    return behind > BROADCAST_BACKLOG_BYTES ||
           (headroom_is_short(headroom_lately()) && headroom_lacks_for_backlog(behind));
}

void broadcast_send(struct broadcast *b, struct loop *l)
{
    if ((b->oldest == NULL && !b->has_notices) || l->bus == NULL) return;
    b->has_notices = false;
    EACH_LINK(k, b)
    {
        feed(b, l, k);
        feed_notices(b, l, k);
    }
    drop_unused(b);
    while (b->oldest != NULL) {
        if (is_too_far(b->bytes - cost_of(b->oldest))) skip_oldest(b, l);
        if (b->oldest->readers > 0) return;
        drop_oldest(b);
    }
}

/* ---- Receiving pieces. */

static void take_piece(struct broadcast_link *k, const struct meta_piece *piece,
                       broadcast_read *read)
{
    if (piece->offset != k->arrived)
        end_reading(k); /* A piece was lost, and so is the rest of its batch. */
    if (piece->offset != k->arrived) return;
    read(&k->reader, piece->data);
    k->arrived += piece->data.len;
    if (k->arrived < piece->total) return;
    end_reading(k);
}

bool broadcast_receive(struct broadcast *b, struct topo_id from, uint16_t channel, uint8_t type,
                       struct bytes body, broadcast_read *read)
{
    struct wire_pool pool;
    struct meta_piece piece;
    const char *why;
    if (channel != BUS_META || type != META_BROADCAST) return false;
    struct broadcast_link *k = link_to(b, from);
    wire_pool_init(&pool);
    if (wire_decode(&meta_piece_wire, body, &pool, &piece, &why) == RC_OK)
        take_piece(k, &piece, read);
    wire_pool_free(&pool);
    return true;
}

void broadcast_free(struct broadcast *b)
{
    EACH_LINK(k, b)
    {
        end_reading(k);
        buf_free(&k->notices);
    }
    buf_free(&b->links);
    while (b->oldest != NULL)
        drop_oldest(b);
}
