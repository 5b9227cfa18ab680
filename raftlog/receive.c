/* raftlog/receive.c: handles messages from other members. A message that must wait for this
 * member's disk is queued, and rl__pump() retries it. */
#include "raftlog/raftlog_priv.h"

#include "shard/base/assert.h"

/* Withholds messages from libraft while a snapshot replaces its log. The leader gets only a reply
 * that shows this member is alive. */
static void receive_while_installing(struct rl *rl, const struct wire_head *head)
{
    if (head->type != WIRE_APPEND || head->term != rl->term) return;
    rl__heard_leader(rl, head->from);
    rl__send(rl, &(struct raft_message){.type = RAFT_APPEND_ENTRIES_RESULT,
                                        .server_id = head->from,
                                        .append_entries_result.term = rl->term});
}

/* Returns false if the message must wait. */
static bool deliver(struct rl *rl, const struct wire_head *head, struct bytes message)
{
    struct store_entry entries[RAFT_BATCH_ENTRIES_MAX];
    struct wire_append append;
    struct raft_message m;
    if (rl->installing)
        receive_while_installing(rl, head);
    else if (head->type == WIRE_PIECE)
        rl__pieces_receive(rl, head, message);
    else if (head->type == WIRE_PIECE_ACK)
        rl__pieces_ack(rl, head, message);
    else if (head->type == WIRE_APPEND && wire_get_append(message, entries, &append))
        return rl__receive_append(rl, append);
    else if (!wire_get(message, &m))
        rl->dropped++;
    else if (head->type == WIRE_APPEND_RESULT)
        return rl__receive_result(rl, &m);
    else if (head->type == WIRE_VOTE)
        rl__receive_vote(rl, &m);
    else if (head->type != WIRE_TIMEOUT_NOW || !guard_on(GUARD_BUSY) || !rl__disk_appends(rl))
        rl__give_message(rl, &m);
    return true;
}

static void hold(struct rl *rl, struct bytes message)
{
    if (rl->held_count == RAFT_HELD_MAX) {
        rl->dropped++;
        return;
    }
    struct held **link = &rl->held;
    while (*link != NULL)
        link = &(*link)->next;
    *link = mem_alloc(MEM_RAFT, sizeof **link + message.len);
    **link = (struct held){.bytes = (uint32_t)message.len};
    memcpy((*link)->data, message.data, message.len);
    rl->held_count++;
    rl->held_total++;
}

bool rl__deliver_held(struct rl *rl)
{
    for (struct held **link = &rl->held; *link != NULL; link = &(*link)->next) {
        struct held *h = *link;
        struct wire_head head;
        bool known = wire_head_get(rl, bytes_view(h->data, h->bytes), &head);
        assert(known);
        if (!rl->failed && !rl->closing && !deliver(rl, &head, bytes_view(h->data, h->bytes)))
            continue;
        *link = h->next;
        rl->held_count--;
        mem_free(MEM_RAFT, h, sizeof *h + h->bytes);
        return true;
    }
    return false;
}

void rl_receive(struct rl *rl, uint64_t now_ms, struct bytes message)
{
    struct wire_head head;
    if (rl->failed || rl->closing) return;
    if (now_ms > rl->now_ms) rl->now_ms = now_ms;
    if (!wire_head_get(rl, message, &head))
        rl->dropped++;
    else if (!deliver(rl, &head, message))
        hold(rl, message);
    rl__pump(rl);
}
