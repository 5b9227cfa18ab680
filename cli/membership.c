#include "cli/membership.h"

#include <arpa/inet.h>
#include <stdio.h>

#include "cli/output.h"
#include "shard/rt/sock.h"

#define RETRY_S 0.05
#define AGAIN "Run the command again."
#define SEE_LIST "`moonctl node list` shows addresses and ids."

/* Asks the node at that address for its identity. *fresh_out is set if it is in cluster mode, alone
 * and without slots. The caller closes m->own, which also stores any failure. */
static void identify(const struct members *list, const char *address, struct member *m,
                     bool *fresh_out)
{
    const struct peer *asked = list->self->peer;
    *m = (struct member){.own = {.verb = asked->verb, .target = asked->target, .link.fd = -1}};
    *fresh_out = false;
    if (!target_set_address(&m->own.target, bytes_of(address)) || !peer_connect(&m->own)) return;
    struct members view = members_read(&m->own, false);
    memcpy(m->id, view.self->id, sizeof m->id);
    memcpy(m->address, m->own.address, sizeof m->address);
    *fresh_out = view.cluster && view.count == 1 && view.self->slots == 0;
    members_free(&view);
}

enum cli_exit membership_plan_join(struct members *list, const char *name)
{
    struct member m;
    bool fresh;
    if (members_find(list, name) != NULL) return CLI_OK;
    identify(list, name, &m, &fresh);
    enum cli_exit code = peer_check(&m.own);
    peer_close(&m.own);
    if (code != CLI_OK || members_find(list, m.id) != NULL) return code;
    if (!fresh)
        return cli_fail(
            CLI_REFUSED,
            "Give HOST:PORT of a node with cluster-enabled yes that is alone and has no slots.",
            "%s is not a new cluster node", name);
    m.own = (struct peer){.verb = m.own.verb, .target = m.own.target, .link.fd = -1};
    m.joins = true;
    members_add(list, &m);
    return CLI_OK;
}

enum cli_exit membership_plan_leave(struct members *list, const char *name)
{
    struct member other, *m = members_find(list, name);
    bool fresh = false;
    if (m == NULL) {
        identify(list, name, &other, &fresh);
        peer_close(&other.own);
        m = members_find(list, other.id);
    }
    if (m != NULL)
        m->leaves = true;
    else if (fresh)
        fprintf(stderr, "%s is in no cluster any more.\n", name);
    else
        return cli_fail(CLI_NOT_FOUND, SEE_LIST, "%s is no member of this cluster", name);
    return CLI_OK;
}

/* Returns the number of slots of member `who` according to node `asked`, or -1 if that node does
 * not know the member. */
static int64_t slots_of(struct peer *asked, const struct member *who)
{
    struct members view = members_read(asked, false);
    const struct member *m = members_find(&view, who->id);
    int64_t slots = m != NULL ? (int64_t)m->slots : -1;
    members_free(&view);
    return slots;
}

/* Finds the seed's IP address. CLUSTER MEET takes no host name, and a node that is alone does not
 * know its own IP address. */
static const char *ip_of(const struct member *seed)
{
    struct target t = seed->own.target;
    char connected[64];
    if (strchr(t.host, ':') != NULL || inet_pton(AF_INET, t.host, &(struct in_addr){0}) == 1)
        return t.host;
    sock_peer_name(seed->peer->link.fd, connected, sizeof connected);
    (void)target_set_address(&t, bytes_of(connected));
    return t.host;
}

static enum cli_exit join(const struct member *seed, struct member *m, double wait_s)
{
    struct peer *node = member_peer(m);
    char port[12];
    snprintf(port, sizeof port, "%u", seed->own.target.port);
    PEER_CALL(node, "CLUSTER", "MEET", ip_of(seed), port, seed->bus_port);
    for (double deadline_s = cli_now_s() + wait_s;
         slots_of(node, seed) < 0 || slots_of(seed->peer, m) < 0; cli_sleep(RETRY_S)) {
        if (node->failure != CLI_OK) return peer_check(node);
        if (cli_now_s() > deadline_s)
            return cli_fail(CLI_TIMEOUT, "Its log tells why. Can it reach that bus port?",
                            "%s has not met %s@%s", m->address, seed->address, seed->bus_port);
    }
    fprintf(stderr, "%s has joined the cluster.\n", m->address);
    return CLI_OK;
}

enum cli_exit membership_join(struct members *list, double wait_s)
{
    enum cli_exit code = CLI_OK;
    EACH_MEMBER (m, list) {
        if (m->joins && code == CLI_OK) code = join(list->self, m, wait_s);
    }
    return code;
}

/* Returns a connection to a member that stays in the cluster, since the node that the user named
 * may be leaving. */
static struct peer *staying_peer(const struct members *list)
{
    if (!list->self->leaves) return list->self->peer;
    EACH_MEMBER (m, list) {
        if (!m->leaves && !m->failed) return member_peer(m);
    }
    return list->self->peer;
}

/* Returns the name of a CDC slot of the cluster that has yet to read what the node had at `since_s`,
 * or an empty text. */
static struct bytes lagging_cdc_slot(struct peer *node, double since_s)
{
    double age_ms = (cli_now_s() - since_s) * 1000;
    const struct resp_value *all = PEER_TRY(node, "CDC.SLOT", "LIST");
    for (uint32_t i = 0; i < all->count; i++) {
        const struct resp_value *s = &all->items[i];
        if (bytes_is(fields_get(s, "scope")->text, "cluster") &&
            !bytes_is(fields_get(s, "state")->text, "broken") &&
            (bytes_is(fields_get(s, "state")->text, "snapshot") ||
             (double)fields_get(s, "lag-ms")->integer > age_ms))
            return fields_get(s, "name")->text;
    }
    return BYTES_LIT("");
}

/* A group's changes leave with its primary. A consumer also needs that group until it has read the
 * arrival of its hash slots in the others. */
static enum cli_exit await_cdc_consumers(struct members *list, double wait_s)
{
    double since_s = cli_now_s();
    bool ends_stream = false;
    EACH_MEMBER (m, list) {
        ends_stream |= m->leaves && !m->failed && m->primary_id[0] == 0 &&
                       PEER_TRY(member_peer(m), "CDC.SLOT", "LIST")->count > 0;
    }
    EACH_MEMBER (m, list) {
        if (!ends_stream || m->failed || m->primary_id[0] != 0) continue;
        for (struct bytes name; (name = lagging_cdc_slot(member_peer(m), since_s)).len > 0;
             cli_sleep(RETRY_S)) {
            if (cli_now_s() > since_s + wait_s || cli_interrupted)
                return cli_fail(
                    CLI_TIMEOUT,
                    "Let its consumer catch up, or drop it with CDC.SLOT DROP. Then run the "
                    "command again.",
                    "no node has left, because the CDC slot %.*s has unconfirmed changes on %s",
                    BYTES_ARG(name), m->address);
        }
    }
    return CLI_OK;
}

/* Removes one member with CLUSTER RESET, which would give up any slots, and is refused until the
 * keys of its former slots are purged. A failed node cannot be asked, so the cluster is told to
 * forget it. */
static enum cli_exit leave(const struct members *list, struct member *m, double wait_s)
{
    struct peer *node = m->failed ? staying_peer(list) : member_peer(m);
    for (double deadline_s = cli_now_s() + wait_s;; cli_sleep(RETRY_S)) {
        const struct resp_value *answer = NULL;
        if (slots_of(node, m) <= 0)
            answer = m->failed ? PEER_TRY(node, "CLUSTER", "FORGET", m->id)
                               : PEER_TRY(node, "CLUSTER", "RESET", "HARD");
        if (node->failure != CLI_OK) return peer_check(node);
        if (answer != NULL && answer->type != RESP_ERROR) break;
        struct bytes why = answer != NULL ? answer->text : BYTES_LIT("it still has slots");
        if (cli_now_s() > deadline_s || cli_interrupted)
            return cli_fail(CLI_TIMEOUT, AGAIN, "%s is still a member: %.*s", m->address,
                            BYTES_ARG(why));
    }
    fprintf(stderr, "%s has left the cluster and may be stopped.\n", m->address);
    return CLI_OK;
}

enum cli_exit membership_leave(struct members *list, double wait_s)
{
    enum cli_exit code = await_cdc_consumers(list, wait_s);
    /* Replicas leave before their primary. */
    for (size_t i = list->count; i-- > 0 && code == CLI_OK;)
        if (list->all[i].leaves) code = leave(list, &list->all[i], wait_s);
    return code;
}
