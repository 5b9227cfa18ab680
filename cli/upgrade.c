/* moonctl cluster upgrade: the last step of a rolling upgrade. Nodes with a newer program behave like the older one
 * until the feature level of the cluster is raised; from then on the older program cannot be a member. */
#include <stdio.h>
#include <stdlib.h>

#include "cli/members.h"
#include "cli/output.h"

#define MERGE_WAIT_S 60.0

struct upgrade {
    struct peer node;
    bool dry_run, yes, force;
};

static int64_t number(const struct resp_value *map, const char *key)
{
    return fields_get(map, key)->integer;
}

static uint32_t count_older(const struct resp_value *status)
{
    const struct resp_value *nodes = fields_get(status, "nodes");
    uint32_t older = 0;
    for (uint32_t i = 0; i < nodes->count; i++)
        older += number(&nodes->items[i], "level") < number(status, "newest-level");
    return older;
}

static bool is_finished(const struct resp_value *status)
{
    return number(status, "level") >= number(status, "newest-level");
}

/* ---- Comparing the definitions of the nodes. */

struct held {
    struct bytes kind, name, fingerprint;
    const struct member *by;
};

/* Sorts definitions by kind and name, with the longest fingerprint first. */
static int compare_held(const void *one, const void *other)
{
    const struct held *a = one, *b = other;
    int order = bytes_compare(a->kind, b->kind);
    if (order == 0) order = bytes_compare(a->name, b->name);
    return order != 0 ? order
                      : (a->fingerprint.len < b->fingerprint.len) -
                            (a->fingerprint.len > b->fingerprint.len);
}

/* Reads a member's definitions. A replica has its own users, but gets the other definitions from
 * its primary. */
static void read_held(struct member *m, struct buf *all)
{
    const struct resp_value *list = PEER_CALL(member_peer(m), "CLUSTER", "DEFINITIONS", "LOCAL");
    for (const struct resp_value *d = list->items; d < list->items + list->count; d++) {
        if (d->count < 3 || (m->primary_id[0] != 0 && !bytes_is(d->items[0].text, "user")))
            continue;
        struct held held = {d->items[0].text, d->items[1].text, d->items[2].text, m};
        buf_add(all, &held, sizeof held);
    }
}

/* Prints the definitions that differ between nodes. A fingerprint that is a prefix of another is no
 * conflict: FT.ALTER has extended that index, and the longer one wins. */
static uint32_t name_conflicts(struct buf *all)
{
    struct held *first = (void *)all->data, *end = first + all->len / sizeof *first;
    struct buf name = {.tag = MEM_BASE};
    uint32_t conflicts = 0;
    if (all->len > 0) qsort(first, (size_t)(end - first), sizeof *first, compare_held);
    for (struct held *h = first; h < end; h++) {
        if (!bytes_equal(h->kind, first->kind) || !bytes_equal(h->name, first->name)) first = h;
        if (memcmp(h->fingerprint.data, first->fingerprint.data, h->fingerprint.len) == 0) continue;
        name.len = 0;
        output_escape(&name, h->name, true);
        fprintf(stderr, "%.*s %.*s differs between %s and %s\n", BYTES_ARG(h->kind),
                BYTES_ARG(name), first->by->address, h->by->address);
        conflicts++;
    }
    buf_free(&name);
    return conflicts;
}

static enum cli_exit compare_nodes(const struct upgrade *u, struct members *members)
{
    struct buf all = {.tag = MEM_BASE};
    enum cli_exit code = CLI_OK;
    EACH_MEMBER (m, members) {
        if (code == CLI_OK) read_held(m, &all);
        if (code == CLI_OK) code = peer_check(m->peer);
    }
    if (code == CLI_OK && name_conflicts(&all) > 0 && !u->force)
        code = cli_fail(CLI_REFUSED,
                        "Define them alike on these nodes. Or add --force: one version then stays "
                        "in force, and CLUSTER DEFINITIONS ASIDE keeps the others.",
                        "cluster upgrade: nodes have different definitions under one name");
    buf_free(&all);
    return code;
}

static enum cli_exit await_merge(struct members *members)
{
    double until_s = cli_now_s() + MERGE_WAIT_S;
    EACH_MEMBER (m, members) {
        for (;; cli_sleep(0.05)) {
            struct bytes info = PEER_CALL(m->peer, "CLUSTER", "INFO")->text;
            if (m->peer->failure != CLI_OK) return peer_check(m->peer);
            if (fields_number(info, "cluster_feature_level") > 1 &&
                bytes_is(fields_text(info, "cluster_definitions"), "ok"))
                break;
            if (cli_now_s() > until_s)
                return cli_fail(
                    CLI_TIMEOUT, "Its log says why. It keeps trying.",
                    "cluster upgrade: the level is raised, but %s has not applied the definitions",
                    m->address);
            cli_progress("waiting for %s to merge its definitions", m->address);
        }
    }
    cli_progress_end();
    return CLI_OK;
}

/* ---- moonctl cluster upgrade status and finish */

static void show_aside(const struct resp_value *aside)
{
    output_table("set_aside", "kind name node");
    for (const struct resp_value *d = aside->items; d < aside->items + aside->count; d++)
        OUTPUT_ROW(AS_TEXT(fields_get(d, "kind")->text), AS_TEXT(fields_get(d, "name")->text),
                   AS_TEXT(fields_get(d, "node")->text));
}

static enum cli_exit show(struct peer *node, const struct resp_value *status)
{
    const struct resp_value *aside = PEER_CALL(node, "CLUSTER", "DEFINITIONS", "ASIDE");
    if (node->failure != CLI_OK) return peer_check(node);
    const struct resp_value *nodes = fields_get(status, "nodes");
    output_begin("cluster.upgrade");
    output_fact("state", is_finished(status)       ? AS_WORDS("finished", STYLE_GREEN)
                         : count_older(status) > 0 ? AS_WORDS("nodes are older", STYLE_YELLOW)
                                                   : AS_WORDS("ready to finish", STYLE_YELLOW));
    output_fact("level", AS_NUMBER(number(status, "level")));
    output_fact("newest_level", AS_NUMBER(number(status, "newest-level")));
    output_table("nodes", "node id state level");
    for (const struct resp_value *n = nodes->items; n < nodes->items + nodes->count; n++)
        OUTPUT_ROW(AS_TEXT(fields_get(n, "address")->text), AS_TEXT(fields_get(n, "id")->text),
                   AS_TEXT(fields_get(n, "state")->text), AS_NUMBER(number(n, "level")));
    show_aside(aside);
    output_end();
    return CLI_OK;
}

static const struct resp_value *read_status(struct peer *node)
{
    const struct resp_value *status = PEER_CALL(node, "CLUSTER", "UPGRADE", "STATUS");
    if (node->failure != CLI_OK && strstr(node->why, "unknown subcommand") != NULL)
        node->next_step = "This node still runs the older program: upgrade it, or ask another.";
    return status;
}

static enum cli_exit finish(struct upgrade *u, struct members *members)
{
    enum cli_exit code = compare_nodes(u, members);
    if (code != CLI_OK || u->dry_run) return code;
    if (!u->yes &&
        !(cli_can_confirm() &&
          cli_confirm("After this no node can go back to the older program. Finish the upgrade?")))
        return CLI_REFUSED;
    (void)PEER_CALL(&u->node, "CLUSTER", "UPGRADE", "FINISH");
    return u->node.failure == CLI_OK ? await_merge(members) : peer_check(&u->node);
}

static enum cli_exit refuse_older(const struct resp_value *status)
{
    const struct resp_value *nodes = fields_get(status, "nodes");
    for (const struct resp_value *n = nodes->items; n < nodes->items + nodes->count; n++)
        if (number(n, "level") < number(status, "newest-level"))
            fprintf(stderr, "%.*s (%.*s) runs an older program\n",
                    BYTES_ARG(fields_get(n, "address")->text),
                    BYTES_ARG(fields_get(n, "id")->text));
    return cli_fail(CLI_REFUSED, "Upgrade or remove them first.",
                    "cluster upgrade: not all nodes are upgraded");
}

static enum cli_exit run(struct upgrade *u, bool finishes)
{
    const struct resp_value *status = read_status(&u->node);
    if (u->node.failure != CLI_OK) return peer_check(&u->node);
    if (!finishes || is_finished(status)) return show(&u->node, status);
    if (count_older(status) > 0) return refuse_older(status);
    struct members members = members_read(&u->node, false);
    enum cli_exit code = u->node.failure == CLI_OK ? finish(u, &members) : peer_check(&u->node);
    members_free(&members);
    return code == CLI_OK ? show(&u->node, read_status(&u->node)) : code;
}

enum cli_exit cli_cluster_upgrade(int argc, char **argv)
{
    struct upgrade u = {.node = PEER("cluster upgrade")};
    const struct args_option options[] = {
        {.name = "force",
         .kind = ARGS_FLAG,
         .target = &u.force,
         .help = "finish although nodes have different definitions under one name"},
        CONSENT_OPTIONS(&u),
        PEER_OPTIONS(&u.node),
        OUTPUT_OPTIONS};
    struct args args = ARGS(
        "moonctl cluster upgrade status|finish [OPTION…]", options,
        "status shows the feature level of the cluster, and the one that each node knows.\n"
        "finish raises the level of the cluster once all nodes run the new program.\n"
        "It merges their users, functions, indexes and workspaces, or names those that differ.\n"
        "Until then any node can go back to the older program; afterwards none can.\n"
        "\nexamples:\n"
        "  moonctl cluster upgrade status\n"
        "  moonctl cluster upgrade finish --dry-run\n"
        "  moonctl cluster upgrade finish --yes -h 10.0.0.5\n");
    const char *word;
    enum cli_exit code;
    if (!args_read(&args, argc, argv, &word, 1, &code)) return code;
    int chosen = args_action(&args, word);
    if (chosen < 0) return CLI_USAGE;
    code = peer_open(&u.node);
    if (code == CLI_OK) code = run(&u, chosen == 1);
    peer_close(&u.node);
    return code;
}
