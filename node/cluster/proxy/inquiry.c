/* node/cluster/proxy/inquiry.c: finds out what became of a forwarded request whose primary was lost before it
 * answered. The request had a ticket, and the successor has the receipts
 * (node/requests/dispatch/receipt.h). Two commands serve this:
 *
 *   @TICKET ticket   numbers a peer's requests from here on; no reply
 *   @RECEIPT [question]   replies with the request's reply as a string, or with an enum
 *                    receipt_finding. Without a question it only waits for the replicas. */
#include "node/cluster/proxy/proxy_priv.h"
#include "node/data/replication/group/flow.h"
#include "node/data/replication/group/receipts.h"
#include "shard/base/crc.h"

/* ---- On the client's node */

bool inquiry__has_successor(const struct slotmap *m, uint16_t group)
{
    return group != SLOTMAP_NONE && m->groups[group].members_count > 1;
}

bool inquiry__promises(const struct slotmap *m, uint16_t group)
{
    return inquiry__has_successor(m, group) && m->groups[group].mode != TOPO_ASYNC &&
           m->marks_count == 0;
}

/* A read leaves a receipt only if a write follows it, and only on one shard. */
bool inquiry__is_sure(const struct fragment *f)
{
    const struct proxy_job *j = f->job;
    if (!(j->flags & JOB_HAS_RECEIPT) || j->map->level < LEVEL_0_4) return false;
    return !(j->flags & JOB_READS) || (j->number < j->client->last_write && !f->several);
}

void inquiry__number(struct upstream *u, struct fragment *f)
{
    struct mux_channel *ch = &u->channel;
    if (!u->is_numbered) {
        const struct ticket ticket = {ch->name, *ch->serial};
        upstream__tell(
            u, (struct bytes[]){BYTES_LIT("@TICKET"), bytes_view(&ticket, sizeof ticket)}, 2);
        u->serial = *ch->serial = ticket.serial;
        u->is_numbered = true;
    }
    f->question.ticket = (struct ticket){ch->name, u->serial += f->commands};
    if (u->serial > *ch->serial) *ch->serial = u->serial;
}

uint64_t inquiry__slots_of(const struct slotmap *m, const struct slotmap_group *g)
{
    return crc64(0, m->ranges + g->first_range, g->ranges_count * sizeof *m->ranges);
}

bool inquiry__begin(struct fragment *f)
{
    const struct proxy_job *j = f->job;
    uint16_t index = slotmap_node_find(j->map, f->node);
    if (f->inquires) return true;
    if (f->question.ticket.channel == 0 || index == SLOTMAP_NONE ||
        j->map->nodes[index].group == SLOTMAP_NONE || j->client->conn == NULL)
        return false;
    /* A later request without a receipt may have run, and this one must not run after it. */
    for (const struct proxy_job *later = j->next; later != NULL; later = later->next)
        if (!(later->flags & (JOB_HAS_RECEIPT | JOB_READS)) &&
            later->fragments[0].state != FRAGMENT_UNSENT)
            return false;
    const struct slotmap_group *g = &j->map->groups[j->map->nodes[index].group];
    f->question.primary = (struct topo_member){f->node, j->map->nodes[index].info.incarnation};
    f->lost_group = g->id;
    f->lost_slots = inquiry__slots_of(j->map, g);
    f->inquires = true;
    j->client->inquiries++;
    return true;
}

void inquiry__end(struct fragment *f)
{
    f->job->client->inquiries -= f->inquires;
    f->inquires = false;
}

/* A slot that has left the group may have taken the write along, past the successor. A blocked
 * request outlasts many moves of other slots, so only its own counts. */
static bool has_kept_slots(const struct fragment *f)
{
    const struct slotmap *m = f->job->client->worker->map;
    uint16_t group = slotmap_group_find(m, f->lost_group);
    if (group == SLOTMAP_NONE) return false;
    if (f->slot != NO_SLOT && slotmap_marks(m, f->slot) != NULL) return false;
    if (f->slot != NO_SLOT && !f->several && !(f->job->flags & JOB_SCRIPT))
        return m->group_of[f->slot] == group;
    return m->marks_count == 0 &&
           (f->job->flags & JOB_BLOCKS ? m->group_of[f->slot] == group
                                       : inquiry__slots_of(m, &m->groups[group]) == f->lost_slots);
}

enum inquiry_answer inquiry__read(struct fragment *f)
{
    struct bytes wire = buf_bytes(&f->reply);
    int64_t number = 0;
    if (wire.data[0] == '-') return INQUIRY_LATER;
    size_t head = dispatch_wire_head(wire, &number);
    /* Each shard's stream ends somewhere else. A request is one transaction on all shards that it has held, so
     * those that have outlived it are for other keys. */
    if (wire.data[0] == ':' && number == RECEIPT_OVERTAKEN && f->is_sure) number = RECEIPT_NOT_RUN;
    if (wire.data[0] != '$' || number <= 0)
        return number == RECEIPT_NOT_RUN && has_kept_slots(f) ? INQUIRY_NOT_RUN : INQUIRY_UNKNOWN;
    buf_consume(&f->reply, head);
    f->reply.len = (size_t)number;
    return INQUIRY_REPLY;
}

/* ---- On the node that runs the requests, and on its successor */

void inquiry__run_ticket(struct call *call)
{
    const struct conn *c = call_conn(call);
    struct ticket *base = &proxy__of(c)->peer.ticket;
    if (READ_AS(*base, call->argv[1])) base->serial -= c->commands;
}

/* A request that has been taken back has none: its client is lost with this node, which may be a replica. */
struct ticket inquiry__ticket_of(const struct conn *c, bool writes)
{
    const struct proxy_client *p = proxy__of(c);
    if (p == NULL || p->peer.coordinates || !(writes || p->peer.keeps_reads))
        return (struct ticket){0};
    return (struct ticket){p->peer.ticket.channel, p->peer.ticket.serial + c->commands};
}

void inquiry__run_receipt(struct call *call)
{
    struct conn *c = call_conn(call);
    const struct worker *w = c->worker;
    struct question question = {.ticket.channel = 0};
    struct bytes reply;
    if (node_loading() || !flow_may_write(w) || !cluster_is_primary(w) || w->map->unconfirmed) {
        reply_error(call->reply, RESEND_ERROR);
        return;
    }
    if (call->argc == 2) (void)READ_AS(question, call->argv[1]);
    enum receipt_finding finding = receipts_find(question.primary, question.ticket, &reply);
    receipts_await_replicas(c);
    if (finding == RECEIPT_FOUND)
        reply_bulk(call->reply, reply);
    else
        reply_i64(call->reply, finding);
}
