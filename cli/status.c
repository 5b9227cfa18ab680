/* moonctl status, health and ping: the state of the nodes, for people and for scripts. */
#include <errno.h>
#include <math.h>
#include <stdio.h>

#include "cli/agent.h"
#include "cli/jobs.h"
#include "cli/output.h"
#include "cli/steps.h"
#include "shard/resp/problems.h"

#define RETRY_S 0.25
#define WATCH_S 2

struct survey {
    struct members members;
    struct bytes *infos;        /* Each member's INFO, or empty if it does not answer. */
    struct buf problems, notes; /* Each line has an address, a sentence, a code and a severity. */
    struct problems_census census;
    bool votes_reported; /* All nodes see the same Raft log, so one finding is enough. */
};

static void add_problem(struct survey *s, struct bytes address, const struct problem *p)
{
    buf_addf(p->severity >= SEVERITY_WARNING ? &s->problems : &s->notes, "%.*s\t%.*s\t%.*s\t%s\n",
             BYTES_ARG(address), BYTES_ARG(p->text), BYTES_ARG(p->code),
             severity_names[p->severity]);
}

static void find_problems(struct survey *s, struct member *m, struct bytes info,
                          bool readiness_only)
{
    struct buf found = {.tag = MEM_BASE};
    enum severity of_absence = m->slots > 0 ? SEVERITY_CRITICAL : SEVERITY_WARNING;
    if (m->peer->failure != CLI_OK)
        problems_add(&found, "unreachable", of_absence, "%s", m->peer->why);
    else if (m->failed)
        problems_add(
            &found, "unreachable", of_absence,
            "the cluster has marked it as failed; if it is gone for good: CLUSTER FORGET %s",
            m->id);
    problems_of_readiness(info, &found);
    if (!readiness_only) problems_of_condition(info, &found);
    size_t before = found.len;
    bool is_apart = s->census.has_leader && fields_text(info, "cluster_raft_leader").len == 0;
    if (!readiness_only && (is_apart || !s->votes_reported))
        problems_of_votes(info, &s->census, &found);
    s->votes_reported |= found.len > before && !is_apart;
    struct problem p;
    for (struct bytes rest = buf_bytes(&found); problems_next(&rest, &p);)
        add_problem(s, bytes_of(m->address), &p);
    buf_free(&found);
}

/* Notes the replica or standby whose last complete comparison is the oldest. */
static void note_comparisons(struct survey *s)
{
    const struct member *oldest = NULL;
    double most_s = -1;
    for (size_t i = 0; i < s->members.count; i++) {
        double age_s = fields_number(s->infos[i], "compare_age_seconds");
        if (fields_text(s->infos[i], "compare_age_seconds").len == 0 || age_s <= most_s) continue;
        oldest = &s->members.all[i];
        most_s = age_s;
    }
    if (oldest != NULL)
        buf_addf(&s->notes,
                 "%s\tits keys were last compared with the original %.0f s ago, the longest of "
                 "all copies\tdiffers\tinfo\n",
                 oldest->address, most_s);
}

static void count_member(struct problems_census *census, const struct peer *p, struct bytes info)
{
    census->has_leader |= fields_text(info, "cluster_raft_leader").len > 0;
    census->voters += problems_has_vote(info);
    if (p->failure == CLI_OK) return;
    bool is_refused = strstr(p->why, strerrordesc_np(ECONNREFUSED)) != NULL;
    census->stopped += is_refused;
    census->silent += !is_refused;
}

static struct survey take_survey(struct peer *node, bool local)
{
    (void)peer_connect(node);
    struct survey s = {.members = members_read(node, local)};
    s.infos = arena_alloc(&node->arena, s.members.count * sizeof *s.infos);
    for (size_t i = 0; i < s.members.count; i++) {
        s.infos[i] = peer_info(member_peer(&s.members.all[i]));
        count_member(&s.census, s.members.all[i].peer, s.infos[i]);
    }
    for (size_t i = 0; i < s.members.count; i++)
        find_problems(&s, &s.members.all[i], s.infos[i], local);
    if (!local) note_comparisons(&s);
    const struct resp_value *problems = s.members.cluster && !local ? agent_problems(node) : NULL;
    for (uint32_t i = 0; problems != NULL && i < problems->count; i++) {
        struct problem p = agent_problem_of(&problems->items[i]);
        add_problem(&s, fields_get(&problems->items[i], "node")->text, &p);
    }
    return s;
}

static void free_survey(struct survey *s)
{
    members_free(&s->members);
    buf_free(&s->problems);
    buf_free(&s->notes);
}

static void show_state(const struct survey *s)
{
    output_fact("state", s->problems.len == 0 ? AS_WORDS("healthy", STYLE_GREEN)
                                              : AS_WORDS("unhealthy", STYLE_RED));
}

static void show_lines(const char *name, const char *columns, const struct buf *lines)
{
    output_table(name, columns);
    for (struct bytes rest = buf_bytes(lines); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), address = fields_cut(&line, '\t');
        struct bytes text = fields_cut(&line, '\t'), code = fields_cut(&line, '\t');
        OUTPUT_ROW(AS_TEXT(address), AS_TEXT(text), AS_TEXT(code), AS_TEXT(line));
    }
}

static void show_problems(const struct survey *s)
{
    show_lines("problems", "node problem code severity", &s->problems);
    if (s->notes.len > 0) show_lines("notes", "node note code severity", &s->notes);
}

/* ---- moonctl status */

static double number_if_known(struct bytes info, const char *name)
{
    return fields_text(info, name).len > 0 ? fields_number(info, name) : (double)NAN;
}

static void show_nodes(const struct survey *s)
{
    output_table("nodes",
                 "node role slots shards keys memory_bytes clients ops_per_s uptime_seconds");
    for (size_t i = 0; i < s->members.count; i++) {
        const struct member *m = &s->members.all[i];
        struct bytes info = s->infos[i];
        bool replica = m->primary_id[0] != 0 || bytes_is(fields_text(info, "role"), "slave");
        OUTPUT_ROW(AS_WORDS(m->address, info.len > 0 ? STYLE_PLAIN : STYLE_RED),
                   AS_WORDS(replica ? "replica" : "primary", STYLE_PLAIN),
                   AS_NUMBER(s->members.cluster && !replica ? m->slots : (double)NAN),
                   AS_NUMBER(number_if_known(info, "shards")),
                   AS_NUMBER(info.len > 0 ? fields_keys(info) : (double)NAN),
                   AS_BYTES(number_if_known(info, "used_memory")),
                   AS_NUMBER(number_if_known(info, "connected_clients")),
                   AS_NUMBER(number_if_known(info, "instantaneous_ops_per_sec")),
                   AS_SECONDS(number_if_known(info, "uptime_in_seconds")));
    }
}

/* Lists the replicas as their primaries report them, so that the lag compares two offsets of the
 * same moment. */
static void show_replicas(const struct survey *s)
{
    output_table("replicas", "replica primary link lag_bytes");
    for (size_t i = 0; i < s->members.count; i++) {
        struct fields_replica r;
        for (uint32_t k = 0; fields_replica(s->infos[i], k, &r); k++)
            OUTPUT_ROW(AS_WORDS(r.address, STYLE_PLAIN),
                       AS_WORDS(s->members.all[i].address, STYLE_PLAIN), AS_TEXT(r.state),
                       AS_BYTES(r.lag_bytes));
    }
}

static void show_status(const struct survey *s, const struct peer *node)
{
    struct bytes info = s->infos[s->members.self - s->members.all];
    double admin_port = fields_number(info, "admin_port");
    char console[320];
    snprintf(console, sizeof console,
             strchr(node->target.host, ':') != NULL ? "http%s://[%s]:%.0f/" : "http%s://%s:%.0f/",
             fields_number(info, "admin_tls") != 0 ? "s" : "", node->target.host, admin_port);
    output_begin("status");
    show_state(s);
    output_fact("mode", AS_TEXT(fields_text(info, "redis_mode")));
    output_fact("version", AS_TEXT(fields_text(info, "moon_version")));
    if (admin_port != 0) output_fact("console", AS_WORDS(console, STYLE_PLAIN));
    show_nodes(s);
    show_replicas(s);
    jobs_show(&s->members, s->infos);
    show_problems(s);
    output_end();
}

enum cli_exit cli_status(int argc, char **argv)
{
    struct peer node = PEER("status");
    bool watch = false;
    const struct args_option options[] = {
        {.letter = 'w',
         .name = "watch",
         .kind = ARGS_FLAG,
         .target = &watch,
         .help = "again every two seconds"},
        PEER_OPTIONS(&node),
        OUTPUT_OPTIONS,
    };
    struct args args =
        ARGS("moonctl status [OPTION…]", options,
             "Shows the node, or all nodes of its cluster, and what is wrong with them.\n"
             "\nexamples:\n"
             "  moonctl status\n"
             "  moonctl status -h 10.0.0.5 --watch\n"
             "  moonctl status -o json\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    for (code = target_resolve(&node.target); code == CLI_OK; cli_sleep(WATCH_S)) {
        struct survey s = take_survey(&node, false);
        if (!watch || node.failure == CLI_AUTH) code = peer_check(&node);
        if (code == CLI_OK && watch) output_clear_screen();
        if (code == CLI_OK) show_status(&s, &node);
        free_survey(&s);
        if (!watch || code != CLI_OK) break;
    }
    peer_close(&node);
    return code;
}

/* ---- moonctl health and ping */

/* Surveys until there is no problem, the time is up, or, unless `is_patient`, a node is unreachable. */
static struct survey await_health(struct peer *node, bool local, double wait_s, bool is_patient)
{
    double deadline_s = cli_now_s() + wait_s;
    struct survey s = take_survey(node, local);
    while (s.problems.len > 0 && node->failure != CLI_AUTH && cli_now_s() < deadline_s &&
           (is_patient || s.census.silent + s.census.stopped == 0)) {
        struct bytes rest = buf_bytes(&s.problems), address = fields_cut(&rest, '\t'),
                     text = fields_cut(&rest, '\t');
        cli_progress("waiting, %.0f s left: %.*s: %.*s", deadline_s - cli_now_s(),
                     BYTES_ARG(address), BYTES_ARG(text));
        free_survey(&s);
        cli_sleep(RETRY_S);
        s = take_survey(node, local);
    }
    cli_progress_end();
    return s;
}

enum cli_exit step_await_health(struct peer *node, double wait_s)
{
    struct survey s = await_health(node, false, wait_s, false);
    enum cli_exit code = node->failure == CLI_AUTH ? peer_check(node) : CLI_OK;
    for (struct bytes rest = buf_bytes(&s.problems); code == CLI_OK && rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), address = fields_cut(&line, '\t'),
                     text = fields_cut(&line, '\t');
        fprintf(stderr, "%.*s: %.*s\n", BYTES_ARG(address), BYTES_ARG(text));
    }
    if (code == CLI_OK && s.problems.len > 0)
        code = cli_fail(CLI_UNHEALTHY, "Mend that, and run this command again.",
                        "%s: paused, because the cluster is not healthy", node->verb);
    free_survey(&s);
    return code;
}

static enum cli_exit wait_for_health(struct peer *node, bool local, double wait_s)
{
    struct survey s = await_health(node, local, wait_s, true);
    enum cli_exit code = node->failure == CLI_AUTH ? peer_check(node)
                         : s.problems.len > 0      ? CLI_UNHEALTHY
                                                   : CLI_OK;
    if (code != CLI_AUTH) {
        output_begin("health");
        show_state(&s);
        show_problems(&s);
        output_end();
    }
    free_survey(&s);
    return code;
}

enum cli_exit cli_health(int argc, char **argv)
{
    struct peer node = PEER("health");
    bool local = false;
    double wait_s = 0;
    const struct args_option options[] = {
        {.name = "wait",
         .kind = ARGS_SECONDS,
         .target = &wait_s,
         .help = "so long for it to become healthy"},
        {.name = "local",
         .kind = ARGS_FLAG,
         .target = &local,
         .help = "only whether this node is ready, as /readyz"},
        PEER_OPTIONS(&node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS("moonctl health [OPTION…]", options,
                            "Exit 0 if all nodes work and any one of them may be taken down; else "
                            "10, and the reasons.\n"
                            "\nexamples:\n"
                            "  moonctl health\n"
                            "  moonctl health --wait 60s && ./deploy\n"
                            "  moonctl health --local -o json\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    code = target_resolve(&node.target);
    if (code == CLI_OK) code = wait_for_health(&node, local, wait_s);
    peer_close(&node);
    return code;
}

enum cli_exit cli_ping(int argc, char **argv)
{
    struct peer node = PEER("ping");
    const struct args_option options[] = {PEER_OPTIONS(&node)};
    struct args args = ARGS("moonctl ping [OPTION…]", options,
                            "Exit 0 only if the node answers PONG: any error reply is a failure.\n"
                            "\nexamples:\n"
                            "  moonctl ping\n"
                            "  moonctl ping --password-file /run/secrets/moon\n"
                            "  moonctl ping -u rediss://moon.example --cacert ca.pem\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    code = peer_open(&node);
    if (code == CLI_OK) {
        struct bytes answer = PEER_CALL(&node, "PING")->text;
        code = peer_check(&node);
        if (code == CLI_OK) printf("%.*s\n", BYTES_ARG(answer));
    }
    peer_close(&node);
    return code;
}
