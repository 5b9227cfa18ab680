/* moonctl cluster set, plan, jobs, pause, resume, vitals and events. The agent runs in the nodes,
 * so these verbs only declare the wanted state and watch progress. Ending moonctl does not stop the
 * agent. */
#include "cli/agent.h"

#include <stdio.h>
#include <time.h>

#include "cli/jobs.h"
#include "cli/output.h"
#include "shard/base/num.h"

#define POLL_S 0.2
#define NOT_GIVEN UINT32_MAX

static struct bytes text_of(const struct resp_value *map, const char *key)
{
    return fields_get(map, key)->text;
}

static int64_t number_of(const struct resp_value *map, const char *key)
{
    return fields_get(map, key)->integer;
}

static enum cli_exit check(struct peer *node)
{
    if (node->failure != CLI_OK && strstr(node->why, "unknown subcommand") != NULL)
        node->next_step = "This node runs a program without the agent: upgrade it, or ask another.";
    return peer_check(node);
}

bool agent_keeps_shape(struct peer *node)
{
    struct bytes state = text_of(PEER_TRY(node, "CLUSTER", "AGENT", "SHAPE"), "agent");
    return bytes_is(state, "keeps") || bytes_is(state, "paused");
}

const struct resp_value *agent_problems(struct peer *node)
{
    static const struct resp_value none;
    const struct resp_value *problems = PEER_TRY(node, "CLUSTER", "AGENT", "PROBLEMS");
    return problems->type == RESP_ARRAY ? problems : &none;
}

struct problem agent_problem_of(const struct resp_value *row)
{
    struct bytes code = text_of(row, "kind");
    return (struct problem){code, problems_severity_in_cluster(code), text_of(row, "problem")};
}

/* ---- Showing the agent's state. */

struct moment {
    char text[32];
};
static struct moment moment_of(const struct resp_value *row)
{
    struct moment m = {""};
    struct tm parts;
    time_t seconds = (time_t)(number_of(row, "time") / 1000);
    if (gmtime_r(&seconds, &parts) != NULL)
        (void)strftime(m.text, sizeof m.text, "%Y-%m-%dT%H:%M:%SZ", &parts);
    return m;
}

#define EACH_ROW(row, table)                                                                       \
    for (uint32_t i_ = 0; i_ < (table)->count && ((row) = &(table)->items[i_]); i_++)

static void output_steps(const struct resp_value *steps)
{
    const struct resp_value *row;
    output_table("steps", "step");
    EACH_ROW(row, steps)
    OUTPUT_ROW(AS_TEXT(text_of(row, "step")));
}

static enum cli_exit show_plan(struct peer *node)
{
    const struct resp_value *shape = PEER_CALL(node, "CLUSTER", "AGENT", "SHAPE");
    const struct resp_value *steps = PEER_CALL(node, "CLUSTER", "AGENT", "PLAN");
    const struct resp_value *problems = agent_problems(node), *row;
    if (node->failure != CLI_OK) return check(node);
    output_begin("cluster.plan");
    output_fact("agent", AS_TEXT(text_of(shape, "agent")));
    output_fact("primaries", AS_NUMBER(number_of(shape, "primaries")));
    output_fact("replicas", AS_NUMBER(number_of(shape, "replicas")));
    output_fact("mode", AS_TEXT(text_of(shape, "mode")));
    output_fact("min_in_sync", AS_NUMBER(number_of(shape, "min-in-sync")));
    output_fact("replace_after_seconds", AS_SECONDS(number_of(shape, "replace-after")));
    output_steps(steps);
    output_table("problems", "node problem");
    EACH_ROW(row, problems)
    OUTPUT_ROW(AS_TEXT(text_of(row, "node")), AS_TEXT(text_of(row, "problem")));
    output_end();
    if (steps->count > 0 && bytes_is(text_of(shape, "agent"), "advises"))
        fprintf(stderr,
                "These steps are advice. `moonctl cluster set` lets the agent take them.\n");
    return CLI_OK;
}

static enum cli_exit show_jobs(struct peer *node)
{
    const struct resp_value *jobs = PEER_CALL(node, "CLUSTER", "AGENT", "JOBS"), *row;
    if (node->failure != CLI_OK) return check(node);
    output_begin("cluster.jobs");
    output_table("jobs", "job time state failures step error");
    EACH_ROW(row, jobs)
    {
        struct moment began = moment_of(row);
        OUTPUT_ROW(AS_NUMBER(number_of(row, "job")), AS_WORDS(began.text, STYLE_PLAIN),
                   AS_TEXT(text_of(row, "state")), AS_NUMBER(number_of(row, "failures")),
                   AS_TEXT(text_of(row, "step")), AS_TEXT(text_of(row, "error")));
    }
    output_end();
    return CLI_OK;
}

static enum cli_exit show_events(struct peer *node)
{
    const struct resp_value *events = PEER_CALL(node, "CLUSTER", "EVENTS"), *row;
    if (node->failure != CLI_OK) return check(node);
    output_begin("cluster.events");
    output_table("events", "time event");
    EACH_ROW(row, events)
    {
        struct moment at = moment_of(row);
        OUTPUT_ROW(AS_WORDS(at.text, STYLE_PLAIN), AS_LITERAL(text_of(row, "event"), STYLE_PLAIN));
    }
    output_end();
    return CLI_OK;
}

static enum cli_exit show_vitals(struct peer *node)
{
    const struct resp_value *nodes = PEER_CALL(node, "CLUSTER", "VITALS"), *n;
    if (node->failure != CLI_OK) return check(node);
    output_begin("cluster.vitals");
    output_table("nodes", "node role state zone machine slots keys memory_bytes disk_free_bytes "
                          "cpu_percent ops_per_s blocked_percent");
    EACH_ROW(n, nodes)
    OUTPUT_ROW(AS_TEXT(text_of(n, "node")), AS_TEXT(text_of(n, "role")),
               AS_TEXT(text_of(n, "state")), AS_TEXT(text_of(n, "zone")),
               AS_TEXT(text_of(n, "machine")), AS_NUMBER(number_of(n, "slots")),
               AS_NUMBER(number_of(n, "keys")), AS_BYTES(number_of(n, "memory")),
               AS_BYTES(number_of(n, "disk-free")), AS_NUMBER(number_of(n, "cpu")),
               AS_NUMBER(number_of(n, "ops")), AS_NUMBER(number_of(n, "blocked")));
    output_end();
    return CLI_OK;
}

static enum cli_exit pause_agent(struct peer *node)
{
    (void)PEER_CALL(node, "CLUSTER", "AGENT", "PAUSE");
    return show_plan(node);
}

static enum cli_exit resume_agent(struct peer *node)
{
    (void)PEER_CALL(node, "CLUSTER", "AGENT", "RESUME");
    return show_plan(node);
}

enum cli_exit cli_cluster_agent(int argc, char **argv)
{
    static const struct {
        const char *name, *text;
        enum cli_exit (*run)(struct peer *node);
    } verbs[] = {
        {"plan", "Shows the declared shape, the steps that lead to it, and what is wrong.",
         show_plan},
        {"jobs", "Shows the latest steps of the agent.", show_jobs},
        {"pause", "The agent begins no further step, until `resume`. Failovers go on.",
         pause_agent},
        {"resume", "The agent goes on after `pause`.", resume_agent},
        {"vitals", "Shows the role, place, load and condition of every node, as gossip tells them.",
         show_vitals},
        {"events", "Shows what has happened in the cluster, oldest first.", show_events},
    };
    size_t i = 0;
    while (i + 1 < COUNT_OF(verbs) && strcmp(verbs[i].name, argv[0]) != 0)
        i++;
    char usage[64], help[400];
    snprintf(usage, sizeof usage, "moonctl cluster %s [OPTION…]", verbs[i].name);
    snprintf(help, sizeof help,
             "%s\n\nexamples:\n  moonctl cluster %s\n  moonctl cluster %s -h 10.0.0.5\n  moonctl "
             "cluster %s -o json\n",
             verbs[i].text, verbs[i].name, verbs[i].name, verbs[i].name);
    struct peer node = PEER("cluster");
    const struct args_option options[] = {PEER_OPTIONS(&node), OUTPUT_OPTIONS};
    struct args args = ARGS(usage, options, help);
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    code = peer_open(&node);
    if (code == CLI_OK) code = verbs[i].run(&node);
    peer_close(&node);
    return code;
}

/* ---- Waiting for the agent. */

/* Returns the agent's next step or the reason why it is stuck, or empty text if the cluster has its
 * declared shape. Problems that do not concern the shape, such as a slow node, are ignored. */
static struct bytes what_is_left(struct peer *node)
{
    const struct resp_value *steps = PEER_CALL(node, "CLUSTER", "AGENT", "PLAN"), *row;
    if (steps->count > 0) return text_of(&steps->items[0], "step");
    const struct resp_value *problems = agent_problems(node);
    EACH_ROW(row, problems)
    if (bytes_is(text_of(row, "kind"), "shape") || bytes_is(text_of(row, "kind"), "replicas"))
        return text_of(row, "problem");
    return BYTES_LIT("");
}

static bool is_listed(const struct resp_value *vitals, const char *id)
{
    const struct resp_value *row;
    EACH_ROW(row, vitals)
    if (bytes_is(text_of(row, "id"), id)) return true;
    return false;
}

static bool any_is_still_to_leave(struct peer *node, const struct members *list)
{
    const struct resp_value *vitals = PEER_CALL(node, "CLUSTER", "VITALS");
    bool any = false;
    EACH_MEMBER (m, list) {
        any |= m->leaves && is_listed(vitals, m->id);
    }
    return any;
}

/* Waits until the members marked as leaving in `list` have left or, if `list` is NULL, until the
 * cluster has its declared shape. The node may restart meanwhile. */
static enum cli_exit await(struct peer *node, const struct members *list, double wait_s)
{
    for (double deadline_s = cli_now_s() + wait_s;; cli_sleep(POLL_S)) {
        peer_forget(node);
        if (node->failure != CLI_OK) (void)peer_connect(node);
        struct bytes left = what_is_left(node);
        bool waits = list != NULL ? any_is_still_to_leave(node, list) : left.len > 0;
        if (node->failure == CLI_AUTH) return check(node);
        if (node->failure != CLI_OK)
            left = bytes_of(node->why);
        else if (!waits)
            break;
        if (cli_now_s() > deadline_s)
            return cli_fail(
                CLI_TIMEOUT,
                "The agent goes on. See `moonctl cluster plan` and `moonctl cluster jobs`.",
                "not done after %g seconds: %.*s", wait_s, BYTES_ARG(left));
        cli_progress("%.*s", BYTES_ARG(left));
    }
    cli_progress_end();
    return CLI_OK;
}

enum cli_exit agent_retire(struct members *list, double wait_s)
{
    struct peer *stays = list->self->leaves ? NULL : list->self->peer;
    EACH_MEMBER (m, list) {
        if (stays == NULL && !m->leaves && !m->failed && member_peer(m)->failure == CLI_OK)
            stays = m->peer;
    }
    if (stays == NULL) return cli_fail(CLI_REFUSED, NULL, "no node would stay");
    EACH_MEMBER (m, list) {
        if (m->leaves) (void)PEER_CALL(stays, "CLUSTER", "AGENT", "RETIRE", m->id);
    }
    return stays->failure == CLI_OK ? await(stays, list, wait_s) : check(stays);
}

/* ---- moonctl cluster set */

struct declaration {
    struct peer node;
    uint32_t primaries, replicas, min_in_sync, mode, ordinals;
    double replace_after_s, wait_s;
    bool yes, dry_run;
    struct job_options jobs;
};
static const char *const modes[] = {"async", "sync", "sync-fsync", "any", NULL};

static const struct resp_value *send_shape(struct declaration *d, const char *subcommand,
                                           uint32_t primaries)
{
    const struct {
        const char *name;
        uint32_t value;
    } numbers[] = {
        {"PRIMARIES", primaries},
        {"REPLICAS", d->replicas},
        {"MIN-IN-SYNC", d->min_in_sync},
        {"REPLACE-AFTER", d->replace_after_s < 0 ? NOT_GIVEN : (uint32_t)d->replace_after_s}};
    const char *words[16] = {"CLUSTER", "AGENT", subcommand};
    char digits[COUNT_OF(numbers)][12];
    size_t count = 3;
    for (size_t i = 0; i < COUNT_OF(numbers); i++) {
        if (numbers[i].value == NOT_GIVEN) continue;
        snprintf(digits[i], sizeof digits[i], "%u", numbers[i].value);
        words[count++] = numbers[i].name;
        words[count++] = digits[i];
    }
    if (d->mode != NOT_GIVEN) {
        words[count++] = "MODE";
        words[count] = modes[d->mode];
    }
    return peer_expect(&d->node, peer_try(&d->node, words));
}

/* True if the address names a StatefulSet pod (NAME-0, NAME-1, …) whose ordinal is at least
 * `ordinals`. */
static bool is_beyond(struct bytes address, uint32_t ordinals)
{
    struct bytes host = fields_cut(&address, ':'), label = fields_cut(&host, '.');
    const uint8_t *dash = label.len > 0 ? memrchr(label.data, '-', label.len) : NULL;
    uint64_t ordinal;
    return dash != NULL &&
           num_parse_u64(bytes_view(dash + 1, (size_t)(label.data + label.len - dash - 1)),
                         &ordinal) &&
           ordinal >= ordinals;
}

/* Marks the members whose pod ordinal is beyond the new count as leaving. Returns their number. */
static uint32_t mark_by_ordinal(struct declaration *d, struct members *list)
{
    const struct resp_value *vitals = PEER_CALL(&d->node, "CLUSTER", "VITALS"), *row;
    uint32_t count = 0;
    EACH_ROW(row, vitals)
    {
        struct member *m = members_find(list, cli_keep(text_of(row, "id")));
        if (m == NULL) continue;
        m->leaves = is_beyond(text_of(row, "node"), d->ordinals);
        count += m->leaves;
        if (m->leaves)
            fprintf(stderr, "%.*s will leave the cluster.\n", BYTES_ARG(text_of(row, "node")));
    }
    return count;
}

static enum cli_exit apply(struct declaration *d, struct members *list, uint32_t primaries,
                           uint32_t leaving)
{
    (void)send_shape(d, "SHAPE", primaries);
    EACH_MEMBER (m, list) {
        if (d->ordinals != NOT_GIVEN && !m->leaves)
            (void)PEER_CALL(&d->node, "CLUSTER", "AGENT", "KEEP", m->id);
    }
    if (d->node.failure != CLI_OK) return check(&d->node);
    if (leaving > 0) return agent_retire(list, d->wait_s);
    /* Do not wait in a StatefulSet: the pods that a larger shape needs are started only after this
     * command has ended. */
    enum cli_exit code =
        d->wait_s > 0 && d->ordinals == NOT_GIVEN ? await(&d->node, NULL, d->wait_s) : CLI_OK;
    return code == CLI_OK ? show_plan(&d->node) : code;
}

static enum cli_exit declare(struct declaration *d, struct members *list)
{
    const struct resp_value *shape = PEER_CALL(&d->node, "CLUSTER", "AGENT", "SHAPE"), *row;
    uint32_t primaries =
        d->primaries != NOT_GIVEN ? d->primaries : (uint32_t)number_of(shape, "primaries");
    const struct resp_value *steps = send_shape(d, "PLAN", primaries);
    uint32_t leaving = d->ordinals != NOT_GIVEN ? mark_by_ordinal(d, list) : 0;
    if (d->node.failure != CLI_OK) return check(&d->node);
    if (d->dry_run) {
        output_begin("cluster.set");
        output_steps(steps);
        output_end();
        return CLI_OK;
    }
    EACH_ROW(row, steps)
    fprintf(stderr, "- %.*s\n", BYTES_ARG(text_of(row, "step")));
    if (steps->count + leaving > 0 && !d->yes && !cli_confirm("Go on?")) return CLI_REFUSED;
    return apply(d, list, primaries, leaving);
}

enum cli_exit cli_cluster_set(int argc, char **argv)
{
    struct declaration d = {
        PEER("cluster set"),  NOT_GIVEN, NOT_GIVEN, NOT_GIVEN, NOT_GIVEN, NOT_GIVEN,
        .replace_after_s = -1};
    // clang-format off
    const struct args_option options[] = {
        {.name = "primaries", .kind = ARGS_U32, .target = &d.primaries, .min = 1, .max = 4096, .help = "groups that share the slots"},
        {.name = "replicas", .kind = ARGS_U32, .target = &d.replicas, .max = 31, .help = "of each primary"},
        {.name = "mode", .kind = ARGS_CHOICE, .target = &d.mode, .choices = modes, .help = "async, sync, sync-fsync; any: as each group has it"},
        {.name = "min-in-sync", .kind = ARGS_U32, .target = &d.min_in_sync, .min = 1, .max = 32, .help = "copies that a write needs, the primary too"},
        {.name = "replace-after", .kind = ARGS_SECONDS, .target = &d.replace_after_s, .help = "a node that is down for so long is replaced (5m)"},
        {.name = "ordinals", .kind = ARGS_U32, .target = &d.ordinals, .min = 1, .max = 4096, .help = "pods NAME-N and higher of a StatefulSet leave"},
        {.name = "wait", .kind = ARGS_SECONDS, .target = &d.wait_s, .help = "so long for the shape or a job; with --ordinals, for the pods that leave"},
        JOB_OPTIONS(&d.jobs), CONSENT_OPTIONS(&d), PEER_OPTIONS(&d.node), OUTPUT_OPTIONS};
    // clang-format on
    struct args args = ARGS(
        "moonctl cluster set [OPTION…]", options,
        "Declares the shape of the cluster. From then on its agent replaces lost nodes, spreads\n"
        "copies over zones and machines, grows, shrinks and balances.\n"
        "What is not given stays as it is declared, or else as the cluster is now.\n"
        "--backup and --follow declare jobs, which a cluster or a single node keeps running.\n"
        "\nexamples:\n"
        "  moonctl cluster set --primaries 3 --replicas 1 --mode sync\n"
        "  moonctl cluster set --primaries 5 --dry-run\n"
        "  moonctl cluster set --primaries 5 --yes --wait 1h\n"
        "  moonctl cluster set --backup s3://acme/moon --keep 7d\n"
        "  moonctl cluster set --follow redis://10.1.0.1:6379\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    if (d.replace_after_s > INT32_MAX)
        return cli_fail(CLI_USAGE, args.usage, "--replace-after is too long");
    bool has_jobs = d.jobs.backup != NULL || d.jobs.follow != NULL;
    bool has_shape = d.replace_after_s >= 0 ||
                     (d.primaries & d.replicas & d.min_in_sync & d.mode & d.ordinals) != NOT_GIVEN;
    code = jobs_check(&d.jobs);
    if (code == CLI_OK) code = peer_open(&d.node);
    if (code == CLI_OK && (has_shape || !has_jobs)) {
        struct members list = members_read(&d.node, false);
        code = declare(&d, &list);
        members_free(&list);
    }
    if (code == CLI_OK && has_jobs)
        code = jobs_declare(&d.jobs, &d.node, d.yes, d.dry_run, d.wait_s);
    peer_close(&d.node);
    return code;
}
