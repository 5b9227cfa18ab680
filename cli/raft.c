/* moonctl raft status shows the state of a node's Raft log, from its CLUSTER INFO. */
#include <stdio.h>

#include "cli/members.h"
#include "shard/resp/to_json.h"

#define USAGE "moonctl raft status [OPTION…]"
#define NEXT_USAGE "`moonctl raft --help` shows the form."

static const char epilogue[] =
    "The log is this node's part of the cluster's Raft log: who owns which slot, members, "
    "settings.\n"
    "Exit 10: it has stopped, or nobody leads. Exit 5: the node is not in cluster mode.\n"
    "A password is read from MOONCTL_AUTH ([user:]password).\n"
    "\nexamples:\n"
    "  moonctl raft status\n"
    "  moonctl raft status -h 10.0.0.5 -p 7000\n"
    "  moonctl raft status -o json\n";

struct raft_args {
    struct peer node;
    const char *action;
    uint32_t output;
};

/* Each row has a field of CLUSTER INFO, its name for people, and whether it is a number. */
static const struct {
    const char *field, *title, *key;
    bool number;
} rows[] = {
    {"cluster_raft_role", "role", "role", false},
    {"cluster_raft_leader", "leader", "leader", false},
    {"cluster_raft_term", "term", "term", true},
    {"cluster_raft_members", "members", "members", true},
    {"cluster_raft_commit_index", "committed", "commit_index", true},
    {"cluster_raft_applied_index", "applied", "applied_index", true},
    {"cluster_raft_snapshot_index", "snapshot at", "snapshot_index", true},
    {"cluster_meta_version", "state's version", "meta_version", true},
    {"cluster_raft_failure", "failure", "failure", false},
};

static enum cli_exit parse(struct raft_args *r, int argc, char **argv, bool *helped)
{
    static const char *const outputs[] = {"table", "json", NULL};
    const struct args_option options[] = {
        PEER_OPTIONS(&r->node),
        {.letter = 'o',
         .name = "output",
         .kind = ARGS_CHOICE,
         .target = &r->output,
         .choices = outputs,
         .help = "table or json"},
    };
    struct args args = {.usage = USAGE,
                        .epilogue = epilogue,
                        .options = options,
                        .options_count = COUNT_OF(options)};
    const char *words[2]; /* One extra entry lets an error message name a surplus argument. */
    uint32_t count = 0;
    enum args_result result = args_parse_words(&args, argc, argv, words, COUNT_OF(words), &count);
    *helped = result == ARGS_HELPED;
    if (result != ARGS_DONE) return *helped ? CLI_OK : CLI_USAGE;
    if (count > 1)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "raft: one word too many: \"%.64s\"", words[1]);
    r->action = words[0];
    if (r->action == NULL || strcmp(r->action, "status") != 0)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "raft: status is all there is so far");
    return CLI_OK;
}

/* ---- Showing the state of the Raft log. */

static void print_json_text(struct bytes text)
{
    struct buf json = {.tag = MEM_BASE};
    to_json_text(&json, text);
    printf("%.*s", BYTES_ARG(json));
    buf_free(&json);
}

static void print_all(struct bytes info, bool json)
{
    if (json) fputs("{\"schema\": \"moonctl.raft.status/1\"", stdout);
    for (size_t i = 0; i < COUNT_OF(rows); i++) {
        struct bytes value = fields_text(info, rows[i].field);
        if (!json) {
            printf("%-16s %.*s\n", rows[i].title, value.len > 0 ? (int)value.len : 1,
                   value.len > 0 ? (const char *)value.data : "-");
            continue;
        }
        printf(", \"%s\": ", rows[i].key);
        if (rows[i].number)
            printf("%.*s", value.len > 0 ? (int)value.len : 4,
                   value.len > 0 ? (const char *)value.data : "null");
        else
            print_json_text(value);
    }
    if (json) fputs("}\n", stdout);
}

static enum cli_exit show(struct bytes info, bool json)
{
    struct bytes role = fields_text(info, "cluster_raft_role");
    if (role.len == 0)
        return cli_fail(CLI_REFUSED, NULL, "raft: this server has no Raft log: is it Moon?");
    print_all(info, json);
    bool led = fields_text(info, "cluster_raft_leader").len > 0;
    bool healthy = fields_text(info, "cluster_raft_failure").len == 0;
    return led && healthy ? CLI_OK : CLI_UNHEALTHY;
}

enum cli_exit cli_raft(int argc, char **argv)
{
    struct raft_args r = {.node = PEER("raft")};
    bool helped = false;
    enum cli_exit code = parse(&r, argc, argv, &helped);
    if (code != CLI_OK || helped) return code;
    code = peer_open(&r.node);
    if (code != CLI_OK) return code;
    peer_ask_node_only(&r.node);
    struct bytes info = PEER_CALL(&r.node, "CLUSTER", "INFO")->text;
    if (r.node.failure == CLI_REFUSED)
        r.node.next_step = "A node has one with `cluster-enabled yes`.";
    code = r.node.failure == CLI_OK ? show(info, r.output == 1) : peer_check(&r.node);
    peer_close(&r.node);
    return code;
}
