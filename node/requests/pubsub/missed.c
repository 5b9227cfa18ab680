/* Notices, which take the place of messages that a node misses, and close their subscribers there. A notice
 * is a record without a message. Any thread may make one. */
#include "cluster/control/broadcast.h"
#include "node/requests/pubsub/channels.h"
#include "node/requests/pubsub/pubsub_priv.h"
#include "shard/base/minmax.h"
#include "shard/base/scope.h"

#define EXACT_BYTES_MAX (4u << 10)
#define PREFIXES_BYTES_MAX (BROADCAST_PIECE_BYTES - 1024u)

struct record_head missed__notice(struct record_head head, struct bytes name, bool is_exact)
{
    struct record_head notice = {.kind = head.kind, .channel_bytes = (uint32_t)name.len};
    if (!is_exact && name.len > 0) {
        notice.kind = BROADCAST_MISSED_PREFIX;
        notice.channel_bytes = (uint32_t)max_u64(scope_of(name).len, 1);
    } else if (head.kind == BROADCAST_SHARD) {
        notice.kind = BROADCAST_MISSED_SHARD;
    } else if (head.kind < BROADCAST_MISSED) {
        notice.kind = BROADCAST_MISSED;
    }
    return notice;
}

static bool has_notice(const struct buf *notices, struct record_head notice, const uint8_t *name)
{
    struct record_head head;
    for (size_t at = 0; at < notices->len; at += record_bytes(head)) {
        memcpy(&head, notices->data + at, sizeof head);
        if (head.kind == notice.kind && head.channel_bytes == notice.channel_bytes &&
            memcmp(notices->data + at + sizeof head, name, head.channel_bytes) == 0)
            return true;
    }
    return false;
}

void missed__add(struct buf *notices, struct record_head head, struct bytes name)
{
    if (head.kind == BROADCAST_HEARD) return;
    struct record_head notice =
        notices->len < PREFIXES_BYTES_MAX
            ? missed__notice(head, name, notices->len + name.len < EXACT_BYTES_MAX)
            : (struct record_head){.kind = BROADCAST_MISSED_PREFIX};
    if (has_notice(notices, notice, name.data)) return;
    buf_add(notices, &notice, sizeof notice);
    buf_add(notices, name.data, notice.channel_bytes);
}

void missed__add_batch(struct buf *notices, struct bytes batch, size_t sent)
{
    struct record_head head;
    for (size_t at = 0; at < batch.len; at += record_bytes(head)) {
        memcpy(&head, batch.data + at, sizeof head);
        if (at + record_bytes(head) > sent)
            missed__add(notices, head,
                        bytes_view(batch.data + at + sizeof head, head.channel_bytes));
    }
}

void missed__tell(struct worker *w, struct record_head notice, struct bytes name)
{
    if (notice.kind == BROADCAST_MISSED_PREFIX)
        channel__lose_prefix(w, name);
    else
        channel__lose(w, notice.kind == BROADCAST_MISSED_SHARD ? CHANNEL_SHARD : CHANNEL_PLAIN,
                      name);
}

void missed__everywhere(struct worker *w, enum channel_kind kind, struct bytes name, bool is_whole)
{
    struct record_head head = {.kind = kind == CHANNEL_SHARD ? BROADCAST_SHARD : BROADCAST_PLAIN};
    head = missed__notice(head, name, is_whole);
    name.len = head.channel_bytes;
    missed__tell(w, head, name);
    if (w->map != NULL) cluster_publish(w, head.kind, name, BYTES_LIT(""));
}
