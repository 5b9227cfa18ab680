/* cluster/membership/join.c: the protocol by which a node that is alone (the joiner) enters the
 * cluster of another node (the host). Both sides run on the control thread.
 *
 *   joiner                               host
 *     -- JOIN { node, group, slots } -->   proposes ABSORB
 *     <- WELCOME, or REFUSE ------------
 *     -- PULL / <- PIECE ---------------   sends the topology, which now lists the joiner
 *   discards its own Raft log, and dials all nodes as a member
 *
 * A joiner that crashes halfway is still alone, although the cluster lists it. Another CLUSTER
 * MEET completes the join. */
#include <stdio.h>

#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"

#define JOINING_MS 15000u

/* ---- The side of the joining node. */

void join__begin(struct loop *l, struct topo_id host)
{
    if (!topo_id_is_none(l->joining.host) || l->admissions != NULL || l->removals != NULL ||
        !meet__can_join(l))
        return;
    peers__learn_ip(l, host);
    l->joining = (struct joining){.host = host, .until_ms = l->now_ms + JOINING_MS};
    buf_init(&l->joining.snapshot, MEM_CLUSTER);
}

/* Ends the attempt to join. If `why` is not NULL, the CLUSTER MEET fails with that text. */
static void end_joining(struct loop *l, const char *why)
{
    if (why != NULL) meet__refused(l, l->joining.host, why);
    ctl_freeze(l->ctl, NULL);
    buf_free(&l->joining.snapshot);
    l->joining.host = (struct topo_id){{0}};
}

void join__on_invite(struct loop *l, struct peer *from, const union meta_message *m)
{
    (void)m;
    if (topology_nodes(loop__topology(l)) == 1 && !ctl_is_forgotten(l->ctl) && !meet__can_join(l))
        (void)bus_send(l->bus, from->id, BUS_META, META_REFUSE, BYTES_LIT(LOOP_WHY_STRAY_KEYS));
    join__begin(l, from->id);
}

void join__on_welcome(struct loop *l, struct peer *from, const union meta_message *m)
{
    (void)m;
    if (topo_id_equal(from->id, l->joining.host)) observe__pull(l, from->id);
}

void join__on_refuse(struct loop *l, struct peer *from, const union meta_message *m)
{
    char why[LOOP_WHY_BYTES] = "";
    for (size_t i = 0; i < m->text.len && i < sizeof why - 1; i++) {
        uint8_t c = m->text.data[i];
        /* Sanitise the text, since it goes into the server log and into a reply. */
        why[i] = (char)(c >= ' ' && c < 0x7f ? c : '?');
    }
    if (topo_id_equal(from->id, l->joining.host))
        end_joining(l, why);
    else
        meet__refused(l, from->id, why); /* The peer has declined our invitation. */
}

static void send_join(struct loop *l)
{
    struct topo_range *ranges = mem_alloc(MEM_CLUSTER, TOPOLOGY_RANGES_MAX * sizeof *ranges);
    struct topo_absorb join;
    bool alone = topology_absorb_body(loop__topology(l), ranges, &join);
    /* This incarnation is later than any under which the cluster may have forgotten the node. */
    join.node.incarnation = ctl_incarnation(l->ctl);
    ctl_freeze(l->ctl, CTL_JOINING);
    l->joining.send_at_ms = l->now_ms + LOOP_REPEAT_MS;
    if (alone) loop__send(l, l->joining.host, META_JOIN, &topo_absorb_wire, &join);
    mem_free(MEM_CLUSTER, ranges, TOPOLOGY_RANGES_MAX * sizeof *ranges);
}

static void change_cluster(struct loop *l)
{
    char why[LOOP_WHY_BYTES] = "";
    struct topo_hex host = topo_id_hex(l->joining.host);
    loop__before_change(l);
    enum rc rc = ctl_join(l->ctl, buf_bytes(&l->joining.snapshot), why, sizeof why);
    loop__after_change(l);
    if (rc == RC_OK)
        log_notice("cluster", "joined the cluster of node %s{node}", host.text);
    else
        log_warning("cluster", "cannot join the cluster of node %s{node}: %s{reason}", host.text,
                    why);
    end_joining(l, rc == RC_OK ? NULL : why);
}

static void joiner_tick(struct loop *l)
{
    const struct joining *j = &l->joining;
    if (j->snapshot.len > 0)
        change_cluster(l);
    else if (ctl_failure(l->ctl) != NULL)
        end_joining(l, ctl_failure(l->ctl));
    else if (l->now_ms >= j->until_ms)
        end_joining(l, "it has stopped answering");
    else if (bus_find(l->bus, j->host) == NULL)
        end_joining(l, NULL); /* The link is gone; meet.c redials and starts over. */
    else if (l->now_ms >= j->send_at_ms && ctl_is_idle(l->ctl))
        send_join(l);
}

/* ---- The side of the host, whose cluster is joined. */

struct admission {
    struct admission *next;
    struct loop *loop;
    struct topo_id node;
    struct buf request;
    struct ctl_call call;
    bool proposed, done;
};

static void refuse(struct loop *l, struct topo_id node, const char *why)
{
    if (l->bus != NULL) (void)bus_send(l->bus, node, BUS_META, META_REFUSE, bytes_of(why));
    meet__refused(l, node, why);
}

static void admit(struct loop *l, const struct topo_absorb *join)
{
    for (const struct admission *a = l->admissions; a != NULL; a = a->next)
        if (topo_id_equal(a->node, join->node.id)) return;
    struct admission *a = mem_alloc(MEM_CLUSTER, sizeof *a);
    *a = (struct admission){.next = l->admissions, .loop = l, .node = join->node.id};
    buf_init(&a->request, MEM_CLUSTER);
    a->done = wire_encode(&topo_absorb_wire, join, &a->request) != RC_OK;
    l->admissions = a;
    peers__learn_ip(l, a->node);
}

void join__on_join(struct loop *l, struct peer *from, const union meta_message *m)
{
    const struct topology *t = loop__topology(l);
    const struct topo_group *group = topology_group_of(t, from->id);
    if (!topo_id_is_none(l->joining.host) || !topo_id_equal(m->join.node.id, from->id)) return;
    if (topology_node_find(t, from->id) == NULL)
        admit(l, &m->join);
    else if (group != NULL && topo_id_equal(group->id, m->join.group))
        loop__send(l, from->id, META_WELCOME, NULL, NULL);
    else
        /* The node cannot rejoin under its old entry: it may have been a voter, and its reset
         * erased its Raft log and votes. */
        refuse(l, from->id,
               "the cluster still lists the joining node from before its reset: CLUSTER FORGET it "
               "first");
}

static void absorbed(struct ctl_call *call, const struct ctl_result *result)
{
    struct admission *a = container_of(call, struct admission, call);
    a->done = true;
    if (result->outcome == CTL_APPLIED)
        loop__send(a->loop, a->node, META_WELCOME, NULL, NULL);
    else
        refuse(a->loop, a->node, result->text);
}

static void propose(struct loop *l, struct admission *a)
{
    char text[LOOP_WHY_BYTES] = "";
    const char *why = text;
    struct wire_pool pool;
    struct topo_absorb join;
    wire_pool_init(&pool);
    a->call.done = absorbed;
    a->proposed =
        ctl_become_member(l->ctl, text, sizeof text) == RC_OK &&
        wire_decode(&topo_absorb_wire, buf_bytes(&a->request), &pool, &join, &why) == RC_OK &&
        ctl_propose(l->ctl, &a->call, TOPO_ABSORB, &join, &why);
    wire_pool_free(&pool);
    if (a->proposed) return;
    a->done = true;
    refuse(l, a->node, why);
}

static void free_admissions(struct loop *l, bool all)
{
    for (struct admission **at = &l->admissions, *a; (a = *at) != NULL;) {
        if (!a->done && !all) {
            at = &a->next;
            continue;
        }
        *at = a->next;
        buf_free(&a->request);
        mem_free(MEM_CLUSTER, a, sizeof *a);
    }
}

/* Must run after ctl_tick(), which proposes the host's own address, so that the joiner finds
 * that address in its first topology. */
void join__tick(struct loop *l)
{
    if (!topo_id_is_none(l->joining.host)) joiner_tick(l);
    for (struct admission *a = l->admissions; a != NULL; a = a->next)
        if (!a->proposed && !a->done) propose(l, a);
    free_admissions(l, false);
}

void join__close(struct loop *l)
{
    free_admissions(l, true);
    buf_free(&l->joining.snapshot);
}
