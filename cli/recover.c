/* moonctl cluster recover asks every node for its topology, lets the one with the newest start a
 * new Raft log, and makes the others follow. A second run adds the nodes that the first one
 * missed. */
#include <stdio.h>

#include "cli/members.h"
#include "cli/output.h"

#define POLL_S 0.1
#define LEADER_S 30.0
/* A Raft log that has had no leader for less than this may only be electing one. */
#define ELECTION_S 3.0

struct recovery {
    struct peer node;
    bool yes, dry_run;
};

static const struct resp_value *status_of(struct member *m)
{
    return PEER_CALL(member_peer(m), "CLUSTER", "RECOVER", "STATUS");
}

/* True if the member answers with its own id. Another node may have taken a lost member's
 * address. */
static bool survives(struct member *m)
{
    return bytes_is(PEER_CALL(member_peer(m), "CLUSTER", "MYID")->text, m->id);
}

/* Returns a surviving member that knows a Raft leader, or NULL. */
static struct member *find_led(struct members *list)
{
    EACH_MEMBER (m, list) {
        if (survives(m) && fields_get(status_of(m), "leader")->text.len > 0) return m;
    }
    return NULL;
}

static struct member *find_newest(struct members *list)
{
    struct member *newest = NULL;
    int64_t version = -1;
    EACH_MEMBER (m, list) {
        int64_t own = survives(m) ? fields_get(status_of(m), "version")->integer : -1;
        if (own <= version) continue;
        newest = m;
        version = own;
    }
    return newest;
}

static const char *consequence(struct members *list, struct member *m)
{
    if (survives(m)) return "goes on with its data";
    if (m->slots == 0) return "is lost";
    EACH_MEMBER (other, list) {
        if (members_primary_of(list, other) == m && survives(other))
            return "is lost: its replica takes over if it was in sync";
    }
    return "is lost with all its slots: restore them, or give them up by CLUSTER FORGET";
}

static void show_losses(struct members *list)
{
    output_begin("cluster.recover");
    output_table("nodes", "node id slots result");
    EACH_MEMBER (m, list) {
        OUTPUT_ROW(AS_WORDS(m->address, survives(m) ? STYLE_PLAIN : STYLE_RED),
                   AS_WORDS(m->id, STYLE_PLAIN), AS_NUMBER(m->slots),
                   AS_WORDS(consequence(list, m), STYLE_PLAIN));
    }
    output_end();
}

static enum cli_exit follow(struct members *list, struct member *founder)
{
    const char *cluster = cli_keep(fields_get(status_of(founder), "cluster")->text);
    enum cli_exit code = peer_check(founder->peer);
    double deadline_s = cli_now_s() + LEADER_S;
    if (code != CLI_OK) return code;
    EACH_MEMBER (m, list) {
        if (!survives(m)) continue;
        (void)PEER_CALL(m->peer, "CLUSTER", "RECOVER", "FOLLOW", cluster);
        while (fields_get(status_of(m), "leader")->text.len == 0 && m->peer->failure == CLI_OK) {
            if (cli_now_s() > deadline_s)
                return cli_fail(CLI_TIMEOUT, "See its log, and run the command again.",
                                "%s does not hear the new leader", m->address);
            cli_sleep(POLL_S);
        }
        if (m->peer->failure != CLI_OK) code = peer_check(m->peer);
    }
    if (code == CLI_OK)
        fprintf(stderr,
                "The Raft log has a leader again. `moonctl health` shows what is left to do.\n");
    return code;
}

/* Handles a Raft log that has a leader: it was either never lost, or an earlier run has recovered
 * it. Nodes that the earlier run missed are made to follow. */
static enum cli_exit complete(const struct recovery *r, struct members *list, struct member *led)
{
    struct bytes cluster = fields_get(status_of(led), "cluster")->text;
    uint32_t missed = 0;
    EACH_MEMBER (m, list) {
        if (!survives(m) || bytes_equal(fields_get(status_of(m), "cluster")->text, cluster))
            continue;
        fprintf(stderr, "%s will follow the recovered cluster.\n", m->address);
        missed++;
    }
    if (missed == 0)
        return cli_fail(CLI_REFUSED, "`moonctl health` shows what else is wrong.",
                        "the Raft log has a leader: there is nothing to recover");
    if (r->dry_run) return CLI_OK;
    return r->yes || cli_confirm("Go on?") ? follow(list, led) : CLI_REFUSED;
}

static enum cli_exit found(const struct recovery *r, struct members *list, struct member *founder)
{
    show_losses(list);
    fprintf(
        stderr,
        "%s has the newest topology. Changes that only the lost nodes knew are lost: failovers,\n"
        "slot moves, users and other definitions. If a lost node still runs, its clients' writes "
        "are lost too.\n",
        founder->address);
    if (r->dry_run) return CLI_OK;
    if (!r->yes && !cli_confirm("Are the lost nodes stopped for good?")) return CLI_REFUSED;
    (void)PEER_CALL(founder->peer, "CLUSTER", "RECOVER", "FOUND");
    return follow(list, founder);
}

/* A node that answers with an error is not lost: it may still be loading the best data that is left. */
static enum cli_exit check_refusals(struct members *list)
{
    EACH_MEMBER (m, list) {
        const struct resp_value *id = PEER_TRY(member_peer(m), "CLUSTER", "MYID");
        if (id->type == RESP_ERROR)
            return cli_fail(CLI_REFUSED, "Run the command again when it answers, or stop it.",
                            "%s runs, but answers: %.*s", m->address, BYTES_ARG(id->text));
        if (m->peer->failure == CLI_AUTH) return peer_check(m->peer);
        if (survives(m) && status_of(m)->type != RESP_MAP) return peer_check(m->peer);
    }
    return CLI_OK;
}

static enum cli_exit recover(struct recovery *r, struct members *list)
{
    enum cli_exit code = check_refusals(list);
    if (code != CLI_OK) return code;
    struct member *led = find_led(list);
    for (double until_s = cli_now_s() + ELECTION_S; led == NULL && cli_now_s() < until_s;
         led = find_led(list))
        cli_sleep(POLL_S);
    if (led != NULL) return complete(r, list, led);
    struct member *newest = find_newest(list);
    if (newest == NULL) return peer_check(&r->node);
    /* List the members again from the node with the newest topology, which may know more than the
     * one that the user named. */
    struct members known = members_read(newest->peer, false);
    code = check_refusals(&known);
    if (code == CLI_OK) code = found(r, &known, find_newest(&known));
    members_free(&known);
    return code;
}

enum cli_exit cli_cluster_recover(int argc, char **argv)
{
    struct recovery r = {.node = PEER("cluster recover")};
    const struct args_option options[] = {CONSENT_OPTIONS(&r), PEER_OPTIONS(&r.node),
                                          OUTPUT_OPTIONS};
    struct args args = ARGS("moonctl cluster recover [OPTION…]", options,
                            "For a cluster that has lost most voters of its Raft log for good. The "
                            "nodes that are left\n"
                            "begin a new log, and keep their ids, slots and data. Start every node "
                            "that can run first.\n"
                            "\nexamples:\n"
                            "  moonctl cluster recover --dry-run\n"
                            "  moonctl cluster recover -h 10.0.0.5\n"
                            "  moonctl cluster recover --yes -o json\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    code = peer_open(&r.node);
    if (code == CLI_OK) {
        (void)PEER_CALL(&r.node, "CLUSTER", "RECOVER", "STATUS");
        struct members list = members_read(&r.node, false);
        code = r.node.failure == CLI_OK ? recover(&r, &list) : peer_check(&r.node);
        members_free(&list);
    }
    peer_close(&r.node);
    return code;
}
