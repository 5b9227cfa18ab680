/* The messages that other nodes have published. The control thread cuts them out of the pieces of a
 * batch, and worker 0 publishes them. Until then each is charged to the workspace of its channel.
 *
 * The bus has no flow control, so a message for which there is no memory is skipped unread. A notice
 * takes its place, which closes its subscribers. */
#include "cluster/control/broadcast.h"
#include "node/cluster/member/cluster.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/pubsub/pubsub_priv.h"
#include "shard/base/clock.h"
#include "shard/base/hash.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

#define NAME_BYTES_MAX                                                                             \
    1024u /* So much of a channel's name is read before its message is admitted. */
#define FEW_BYTES (1u << 20) /* So much may wait, however full the process is. */
#define COPIES 3u            /* Publishing a message makes two more. */
#define LOG_EVERY_MS 10000u

enum arrival_kind {
    CHARGED,
    UNCHARGED, /* A message outside of the workspaces with a quota. */
    NOTICE,
    ARRIVAL_KINDS
};
struct arrival {
    struct inbox_link link;
    size_t bytes; /* The size of this allocation. */
    uint64_t tenant;
    enum arrival_kind kind;
    struct record_head head;
    _Alignas(8) uint8_t text[]; /* The channel and the message. */
};

static struct inbox inbox;
static struct inbox_link *taken; /* Only for worker 0. */
static _Atomic size_t waiting_bytes[ARRIVAL_KINDS];
static atomic_bool is_announced;
static struct idset notices; /* Those that wait, so that none is repeated. */
static pthread_mutex_t notices_lock = PTHREAD_MUTEX_INITIALIZER;

/* Returns false if that changes nothing. */
static bool set_waiting(struct record_head notice, struct bytes name, bool waits)
{
    uint64_t id = hash_bytes(name) << 3 | notice.kind;
    (void)pthread_mutex_lock(&notices_lock);
    bool has_changed = waits ? idset_add(&notices, id, 0) : idset_drop(&notices, id);
    (void)pthread_mutex_unlock(&notices_lock);
    return has_changed;
}

/* ---- Publishing, on worker 0 */

static void publish(struct worker *w, const struct arrival *a)
{
    struct bytes name = bytes_view(a->text, a->head.channel_bytes);
    if (a->kind == NOTICE) {
        (void)set_waiting(a->head, name, false);
        missed__tell(w, a->head, name);
    } else {
        cluster_publish_here(w, a->head, name,
                             bytes_view(a->text + name.len, a->head.message_bytes));
    }
}

/* It pauses while the worker's pushes are behind, as a client's PUBLISH does. */
static void publish_some(struct timer *again)
{
    struct worker *w = node.workers[0];
    if (taken == NULL) taken = inbox_take(&inbox);
    while (taken != NULL && !w->pushes_behind) {
        struct arrival *a = container_of(taken, struct arrival, link);
        taken = taken->next;
        uint64_t before = account_enter(a->tenant);
        publish(w, a);
        (void)account_enter(before);
        waiting_bytes[a->kind] -= a->bytes;
        mem_free(MEM_REPLY, a, a->bytes);
    }
    if (taken != NULL || inbox_pending(&inbox)) reactor_arm(&w->shard.reactor, again, 1);
}

static void on_announcement(struct cluster_answer *answer, struct worker *w)
{
    static struct timer again = {.fire = publish_some};
    (void)answer;
    (void)w;
    is_announced = false;
    publish_some(&again);
}

/* ---- Admitting, on the control thread */

static bool has_room(const struct arrival *a, size_t bytes)
{
    size_t all = waiting_bytes[a->kind] + bytes;
    if (likely(all <= FEW_BYTES)) return true;
    bool is_share = a->kind == CHARGED
                        ? !account_must_stop(a->tenant, bytes) &&
                              (account_has_room(a->tenant, 0) || !headroom_is_tight())
                        : all - bytes < BROADCAST_BACKLOG_BYTES && all <= headroom_left() / 2;
    return is_share && headroom_has_copies(COPIES, bytes);
}

static void hand_over(struct buf *block)
{
    struct arrival *a = (void *)block->data;
    a->bytes = block->cap;
    waiting_bytes[a->kind] += a->bytes;
    inbox_add(&inbox, &a->link);
    buf_init(block, MEM_REPLY);
}

static void log_miss(void)
{
    static uint64_t log_at_ms;
    if (clock_now_ms() < log_at_ms) return;
    log_at_ms = clock_now_ms() + LOG_EVERY_MS;
    log_warning(
        "cluster",
        "this node misses published messages for lack of memory, and closes their subscribers");
}

static COLD void miss(struct record_head head, struct bytes name)
{
    if (head.kind == BROADCAST_HEARD) return;
    bool is_exact = name.len == head.channel_bytes && waiting_bytes[NOTICE] < FEW_BYTES;
    struct arrival a = {.kind = NOTICE, .head = missed__notice(head, name, is_exact)};
    name.len = a.head.channel_bytes;
    if (!set_waiting(a.head, name, true)) return;
    struct buf block = {.tag = MEM_REPLY};
    buf_add(&block, &a, sizeof a);
    buf_add_bytes(&block, name);
    hand_over(&block);
    if (head.kind < BROADCAST_MISSED) log_miss();
}

/* `name` is what has been read of the channel. The whole message gets its memory at once, so that those of
 * other nodes find it taken. */
static void admit(struct broadcast_reader *r, struct record_head head, struct bytes name)
{
    struct arrival a = {.tenant = work_memory_for(name).tenant, .head = head};
    a.kind = account_quota(a.tenant) != 0 ? CHARGED : UNCHARGED;
    r->due = (size_t)head.channel_bytes - name.len + head.message_bytes;
    size_t bytes = sizeof a + name.len + r->due;
    uint64_t before = account_enter(a.tenant);
    bool is_kept =
        head.kind < BROADCAST_MISSED && has_room(&a, bytes) && buf_try_room(&r->message, bytes);
    (void)account_enter(before);
    if (is_kept) {
        buf_add(&r->message, &a, sizeof a);
        buf_add_bytes(&r->message, name);
    } else {
        miss(head, name);
    }
}

/* ---- Cutting pieces into messages, on the control thread */

static struct bytes cut(struct bytes *piece, size_t most)
{
    struct bytes first = bytes_view(piece->data, min_u64(piece->len, most));
    *piece = bytes_view(piece->data + first.len, piece->len - first.len);
    return first;
}

static bool fill(struct buf *b, size_t len, struct bytes *piece)
{
    if (b->len < len) buf_add_bytes(b, cut(piece, len - b->len));
    return b->len >= len;
}

/* Returns false if the piece ends too soon. */
static bool read_start(struct broadcast_reader *r, struct bytes *piece)
{
    struct record_head head;
    if (!fill(&r->start, sizeof head, piece)) return false;
    memcpy(&head, r->start.data, sizeof head);
    size_t name_bytes = min_u64(head.channel_bytes, NAME_BYTES_MAX);
    if (!fill(&r->start, sizeof head + name_bytes, piece)) return false;
    admit(r, head, bytes_view(r->start.data + sizeof head, name_bytes));
    r->start.len = 0;
    return true;
}

void arrivals__read(struct broadcast_reader *r, struct bytes piece)
{
    static struct cluster_answer announcement = {.run = on_announcement};
    while (piece.len > 0 && (r->due > 0 || read_start(r, &piece))) {
        struct bytes more = cut(&piece, r->due);
        r->due -= more.len;
        if (r->message.len == 0) continue;
        buf_add_bytes(&r->message, more);
        if (r->due == 0) hand_over(&r->message);
    }
    if (inbox_pending(&inbox) && !atomic_exchange(&is_announced, true))
        cluster_answer(&announcement);
}
