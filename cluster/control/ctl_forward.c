/* cluster/control/ctl_forward.c: forwards proposals to the Raft leader, on the control thread. A
 * member resends its proposal until it is answered. The leader proposes it under the member's
 * request id, so it is applied once however often it arrives, and answers with its Raft index
 * and its result. */
#include "cluster/bus/bus.h"
#include "cluster/control/ctl_priv.h"

/* On the leader: a proposal that another member has forwarded. */
struct ctl_remote {
    struct rl_call log_call;
    struct ctl *ctl;
    struct ctl_remote *next, **self;
    uint64_t from, incarnation, counter;
};

static void send_message(struct ctl *c, uint64_t to, uint8_t type, const struct wire_type *table,
                         const void *message)
{
    const struct ctl_net *net = &c->opts.net;
    struct buf body;
    buf_init(&body, MEM_CLUSTER);
    if (wire_encode(table, message, &body) == RC_OK && net->send != NULL)
        net->send(net->ctx, to, "", BUS_META, type, buf_bytes(&body));
    buf_free(&body);
}

/* ---- the proposer's side */

void ctl__forward(struct ctl *c, struct ctl_call *call, uint64_t leader)
{
    struct meta_propose m = {.incarnation = c->incarnation,
                             .counter = call->counter,
                             .done_below = ctl__done_below(c),
                             .entry = buf_bytes(&call->entry)};
    call->place = CALL_SENT;
    call->sent_to = leader;
    call->sent_ms = c->now_ms;
    send_message(c, leader, META_PROPOSE, &meta_propose_wire, &m);
}

static struct ctl_call *find_call(struct ctl *c, const struct meta_result *m)
{
    if (m->incarnation != c->incarnation) return NULL;
    for (struct ctl_call *call = c->first; call != NULL; call = call->next)
        if (call->counter == m->counter) return call;
    return NULL;
}

/* Handles an answer. It is valid even if the proposal has since been sent to another leader,
 * because all leaders share one log. */
static void take_result(struct ctl *c, const struct meta_result *m)
{
    struct ctl_call *call = find_call(c, m);
    if (call == NULL || call->place == CALL_IN_LOG || call->place == CALL_KNOWN) return;
    if (m->outcome == META_STALE) {
        ctl__call_ends(
            c, call, CTL_UNKNOWN, 0,
            "the cluster knows a later start of this node: does another process use its id?");
        return;
    }
    if (m->outcome != META_APPLIED)
        return; /* The proposal is resent after a timeout, or when the leader changes. */
    size_t len = m->text.len < sizeof call->text ? m->text.len : sizeof call->text - 1;
    if (len > 0) memcpy(call->text, m->text.data, len);
    call->text[len] = '\0';
    call->result.outcome = m->verdict == TOPOLOGY_APPLIED ? CTL_APPLIED : CTL_REFUSED;
    call->result.value = m->value;
    call->index = m->index;
    call->place = CALL_KNOWN; /* The call ends once the entry is applied here too. */
}

/* ---- the leader's side */

static void answer(struct ctl *c, uint64_t to, struct meta_result *m)
{
    send_message(c, to, META_RESULT, &meta_result_wire, m);
}

static void remote_done(struct rl_call *log_call, const struct rl_result *r)
{
    struct ctl_remote *remote = container_of(log_call, struct ctl_remote, log_call);
    struct ctl *c = remote->ctl;
    const struct topology_result *kept = ctl__result_at(c, r->index);
    struct meta_result m = {
        .incarnation = remote->incarnation, .counter = remote->counter, .outcome = META_UNKNOWN};
    if (r->outcome == RL_NOT_LEADER) m.outcome = META_NOT_LEADER;
    if (r->outcome == RL_STALE) m.outcome = META_STALE;
    if (r->outcome == RL_APPLIED && c->stop == NULL) {
        m.outcome = META_APPLIED;
        m.index = r->index;
        m.verdict = r->code;
        if (kept != NULL) {
            m.value = kept->value;
            m.text = bytes_of(kept->text);
        }
    }
    *remote->self = remote->next;
    if (remote->next != NULL) remote->next->self = remote->self;
    uint64_t from = remote->from;
    mem_free(MEM_CLUSTER, remote, sizeof *remote);
    if (!c->ending) answer(c, from, &m);
}

static void take_proposal(struct ctl *c, uint64_t from, const struct meta_propose *m)
{
    struct meta_result no = {.incarnation = m->incarnation, .counter = m->counter};
    struct rl_request request = {.node = from,
                                 .incarnation = m->incarnation,
                                 .counter = m->counter,
                                 .done_below = m->done_below};
    if (m->counter == 0 || c->ending) return;
    struct ctl_remote *remote = mem_zalloc(MEM_CLUSTER, sizeof *remote);
    remote->log_call.done = remote_done;
    remote->ctl = c;
    remote->from = from;
    remote->incarnation = m->incarnation;
    remote->counter = m->counter;
    if (c->driver->leader(c->log) == c->raft_id &&
        c->driver->propose(c->log, &remote->log_call, &request, m->entry) == RC_OK) {
        remote->next = c->remote;
        remote->self = &c->remote;
        if (c->remote != NULL) c->remote->self = &remote->next;
        c->remote = remote;
        return;
    }
    mem_free(MEM_CLUSTER, remote, sizeof *remote);
    no.outcome = META_NOT_LEADER;
    answer(c, from, &no);
}

/* ---- receiving messages */

/* With dynamic membership observers may propose too, and loop.c has already checked that the
 * sender is in the topology. With fixed voters, the sender must be in the Raft membership. */
static bool may_propose(const struct ctl *c, uint64_t id)
{
    struct rl_status s;
    if (c->is_member) return true;
    c->driver->status(c->log, &s);
    for (uint32_t i = 0; i < s.members.count; i++)
        if (s.members.at[i].id == id) return true;
    return false;
}

bool ctl__forward_receive(struct ctl *c, uint64_t from, uint8_t type, struct bytes body)
{
    struct wire_pool pool;
    struct meta_propose propose;
    struct meta_result result;
    const char *why;
    if ((type != META_PROPOSE && type != META_RESULT) || !may_propose(c, from)) return false;
    wire_pool_init(&pool);
    if (type == META_PROPOSE) {
        if (wire_decode(&meta_propose_wire, body, &pool, &propose, &why) == RC_OK)
            take_proposal(c, from, &propose);
    } else if (wire_decode(&meta_result_wire, body, &pool, &result, &why) == RC_OK) {
        take_result(c, &result);
    }
    wire_pool_free(&pool);
    return true;
}
