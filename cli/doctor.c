/* moonctl doctor finds problems before they cause harm. This file checks the nodes; doctor_host.c
 * checks the machine. */
#include "cli/doctor.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>

#include "cli/agent.h"
#include "cli/members.h"
#include "cli/output.h"
#include "cli/tag_rules.h"
#include "shard/base/clock.h"
#include "shard/resp/problems.h"
#include "shard/rt/sock.h"

#define FSYNC_MS_MAX 100
#define SKEW_S_MAX 1

static enum verdict worst;

void doctor_report(const char *check, enum verdict verdict, const char *advice, const char *fmt,
                   ...)
{
    static const char *const names[] = {"ok", "skipped", "warning", "problem"};
    static const enum style styles[] = {STYLE_GREEN, STYLE_DIM, STYLE_YELLOW, STYLE_RED};
    char finding[600];
    va_list args;
    va_start(args, fmt);
    vsnprintf(finding, sizeof finding, fmt, args);
    va_end(args);
    if (verdict > worst) worst = verdict;
    if (verdict == VERDICT_OK) advice = "";
    struct cell empty = AS_WORDS("", STYLE_PLAIN), next = AS_LITERAL(bytes_of(advice), STYLE_BOLD);
    OUTPUT_ROW(AS_WORDS(names[verdict], styles[verdict]), AS_WORDS(check, STYLE_PLAIN),
               AS_LITERAL(bytes_of(finding), STYLE_PLAIN), next);
    if (output_format == OUTPUT_TABLE && advice[0] != 0) OUTPUT_ROW(empty, empty, next);
}

/* Prints a problem of the list. `finding` replaces its own words for the fact, unless it is NULL. */
static void report_problem(struct bytes address, const struct problem *p, const char *finding)
{
    const uint8_t *colon =
        memmem(p->text.data, p->text.len, ": ", 2); /* Addresses have colons too. */
    size_t fact = colon != NULL ? (size_t)(colon - p->text.data) : p->text.len,
           skipped = fact + (colon != NULL ? 2 : 0);
    const char *advice = cli_keep(bytes_view(p->text.data + skipped, p->text.len - skipped));
    enum verdict verdict = p->severity == SEVERITY_CRITICAL ? VERDICT_PROBLEM : VERDICT_WARNING;
    if (finding != NULL)
        doctor_report(cli_keep(p->code), verdict, advice, "%s", finding);
    else
        doctor_report(cli_keep(p->code), verdict, advice, "%.*s: %.*s", BYTES_ARG(address),
                      BYTES_ARG(bytes_view(p->text.data, fact)));
}

/* Prints a node's list. For the node that was asked, three checks always show their figure. */
static void report_problems(const struct member *m, struct bytes info, bool is_self)
{
    struct {
        const char *code, *field;
        char finding[64];
    } figures[] = {{"certificate", "tls_certificate_expires_in_seconds", ""},
                   {"ca-certificate", "tls_ca_expires_in_seconds", ""},
                   {"clients", "connected_clients", ""}};
    for (size_t i = 0; i < COUNT_OF(figures) && is_self; i++) {
        double number = fields_number(info, figures[i].field);
        if (i == 2)
            snprintf(figures[i].finding, sizeof figures[i].finding, "%.0f of %.0f connections",
                     number, fields_number(info, "maxclients"));
        else if (number != 0)
            snprintf(figures[i].finding, sizeof figures[i].finding, "%.1f days left",
                     number / 86400);
    }
    struct buf list = {.tag = MEM_BASE};
    struct problem p;
    problems_of_condition(info, &list);
    if (is_self) problems_of_votes(info, &(struct problems_census){0}, &list);
    for (struct bytes rest = buf_bytes(&list); problems_next(&rest, &p);) {
        char *finding = NULL;
        for (size_t i = 0; i < COUNT_OF(figures) && is_self; i++)
            if (bytes_is(p.code, figures[i].code)) finding = figures[i].finding;
        if (p.severity > SEVERITY_INFO) report_problem(bytes_of(m->address), &p, finding);
        if (finding != NULL) finding[0] = 0;
    }
    for (size_t i = 0; i < COUNT_OF(figures); i++)
        if (figures[i].finding[0] != 0)
            doctor_report(figures[i].code, VERDICT_OK, "", "%s", figures[i].finding);
    buf_free(&list);
}

static void check_node(struct bytes info)
{
    struct bytes io = fields_text(info, "multiplexing_api");
    doctor_report("io", warn_if(!bytes_is(io, "io_uring")),
                  "io_uring needs less CPU. It takes `io auto`, Linux 6.1, and no seccomp filter "
                  "against it; the node's log says what is missing.",
                  "shards use %.*s", BYTES_ARG(io));
    bool logs = fields_number(info, "aof_enabled") != 0;
    doctor_report("durability", warn_if(!logs),
                  "Unless this is a cache: moonctl config set appendonly yes --rewrite", "%s",
                  logs ? "every change is logged"
                       : "a crash loses all changes since the last save");
    double fsync_ms = fields_number(info, "journal_last_sync_usec") / 1000;
    if (fsync_ms > 0)
        doctor_report("fsync", warn_if(fsync_ms > FSYNC_MS_MAX),
                      "Writes wait for a slow disk: put `dir` on a faster or less busy one.",
                      "the last took %.1f ms", fsync_ms);
}

static bool binds_beyond_loopback(const struct resp_value *settings, const char *name)
{
    for (struct bytes rest = fields_get(settings, name)->text; rest.len > 0;) {
        struct bytes address = fields_cut(&rest, ' ');
        (void)fields_skip(&address, "-");
        if (!bytes_is(address, "localhost") && sock_scope_of(cli_keep(address)) != SOCK_LOOPBACK)
            return true;
    }
    return false;
}

static bool is(const struct resp_value *settings, const char *name, const char *value)
{
    return bytes_is(fields_get(settings, name)->text, value);
}

static void check_access(struct peer *node, const struct resp_value *s)
{
    const struct resp_value *flags =
        fields_get(PEER_TRY(node, "ACL", "GETUSER", "default"), "flags");
    int signs = 0;
    for (uint32_t i = 0; i < flags->count; i++)
        signs += bytes_is(flags->items[i].text, "on") || bytes_is(flags->items[i].text, "nopass");
    bool needs_certificate = is(s, "port", "0") && is(s, "tls-auth-clients", "yes");
    bool exposed =
        (is(s, "protected-mode", "no") && binds_beyond_loopback(s, "bind") && !needs_certificate) ||
        (is(s, "admin-protected-mode", "no") && binds_beyond_loopback(s, "admin-bind") &&
         !is(s, "admin-port", "0"));
    bool open = exposed && signs == 2;
    if (flags->null)
        doctor_report("access", VERDICT_SKIPPED, "Log in as a user who may run ACL GETUSER.",
                      "users cannot be read");
    else
        doctor_report(
            "access", open ? VERDICT_PROBLEM : VERDICT_OK,
            "Any client that reaches the port can read and change all data: set requirepass.",
            "other machines %s in without a login", open ? "get" : "do not get");
    if (is(s, "enable-debug-command", "yes") || is(s, "enable-protected-configs", "yes"))
        doctor_report("debug", VERDICT_WARNING,
                      "Set enable-debug-command and enable-protected-configs to no.",
                      "clients may crash the node or choose its files");
}

static void check_cluster(struct bytes info, const struct resp_value *s)
{
    struct bytes admission = fields_text(info, "cluster_admission");
    bool has_own_bind = fields_get(s, "cluster-bus-bind")->text.len > 0;
    bool is_exposed = binds_beyond_loopback(s, has_own_bind ? "cluster-bus-bind" : "bind");
    bool is_open = bytes_is(admission, "anybody");
    bool is_old =
        fields_number(info, "cluster_feature_level") < fields_number(info, "cluster_newest_level");
    if (admission.len == 0) return; /* The node is not in a cluster, or runs an older version. */
    if (is_open)
        doctor_report("joining", is_exposed ? VERDICT_PROBLEM : VERDICT_OK,
                      "A node that joins can read all data: give every user who may run "
                      "CLUSTER MEET a password.",
                      "any node %s can join the cluster",
                      is_exposed ? "that reaches the bus port" : "on this machine");
    else
        doctor_report("joining", VERDICT_OK, "", "a node needs a %.*s to join the cluster",
                      BYTES_ARG(admission));
    if (is_old)
        doctor_report("upgrade", VERDICT_WARNING,
                      "When all nodes run this program: moonctl cluster upgrade finish",
                      "the cluster still works at the feature level of an earlier release");
    if (fields_number(info, "cluster_definitions_awaited") > 0)
        doctor_report("password", VERDICT_WARNING,
                      "Restart them with the new one, or end it now: CONFIG SET requirepass NEW",
                      "the former one is still valid: %.0f nodes have not started with the new one",
                      fields_number(info, "cluster_definitions_awaited"));
    if (fields_number(info, "cluster_definitions_aside") > 0)
        doctor_report(
            "definitions", VERDICT_WARNING,
            "CLUSTER DEFINITIONS ASIDE shows them, and CLUSTER DEFINITIONS DISCARD removes them.",
            "%.0f differed from the cluster's and were set aside",
            fields_number(info, "cluster_definitions_aside"));
}

static void check_identity(const struct resp_value *s)
{
    if (!is(s, "cluster-proxy-identity", "cluster") ||
        (is(s, "cluster-proxy-port", "0") && is(s, "cluster-proxy-tls-port", "0")))
        return;
    doctor_report("identity", VERDICT_WARNING,
                  "Unless cluster clients use it: moonctl config set cluster-proxy-identity "
                  "standalone --all",
                  "the proxy port calls itself a cluster, so some libraries leave it");
}

static void check_settings(const struct resp_value *settings, struct bytes info)
{
    bool unlimited = is(settings, "maxmemory", "0");
    struct bytes limit = unlimited ? BYTES_LIT("no limit") : fields_text(info, "maxmemory_human"),
                 used = fields_text(info, "used_memory_human");
    doctor_report("maxmemory", warn_if(unlimited),
                  "The kernel kills a node that outgrows the machine: moonctl config set maxmemory "
                  "SIZE --rewrite",
                  "%.*s, %.*s in use", BYTES_ARG(limit), BYTES_ARG(used));
}

/* Estimates the node's clock skew, by reading its clock between two readings of ours. */
static double clock_skew_s(struct peer *node)
{
    double before = (double)clock_wall_us(&clock_real);
    double theirs = fields_number(PEER_CALL(node, "INFO", "server")->text, "server_time_usec");
    return theirs == 0 ? 0
                       : fmax(before - theirs, theirs - (double)clock_wall_us(&clock_real)) / 1e6;
}

static void check_member(const struct members *members, struct member *m, struct bytes info,
                         struct bytes own_version)
{
    struct bytes version = fields_text(info, "moon_version");
    struct buf reasons = {.tag = MEM_BASE};
    struct problem first = {.text = m->peer->failure != CLI_OK ? bytes_of(m->peer->why)
                                                               : BYTES_LIT("ready")};
    problems_of_readiness(info, &reasons);
    struct bytes rest = buf_bytes(&reasons);
    bool is_unready = m->peer->failure != CLI_OK || problems_next(&rest, &first);
    doctor_report("node", is_unready ? VERDICT_PROBLEM : VERDICT_OK,
                  "See `moonctl status` and that node's log.", "%s: %.*s", m->address,
                  BYTES_ARG(first.text));
    buf_free(&reasons);
    if (info.len > 0 && !bytes_equal(version, own_version))
        doctor_report("version", VERDICT_WARNING, "Finish the upgrade, replicas first.",
                      "%s runs %.*s, this node %.*s", m->address, BYTES_ARG(version),
                      BYTES_ARG(own_version));
    report_problems(m, info, m == members->self);
    double skew_s = clock_skew_s(m->peer);
    if (skew_s > SKEW_S_MAX)
        doctor_report("clock", VERDICT_WARNING,
                      "Keys expire by the clock: timedatectl set-ntp true",
                      "%s is %.1f s off this machine", m->address, skew_s);
    bool has_replica =
        m + 1 < members->all + members->count && members_primary_of(members, m + 1) == m;
    if (members->cluster && m->slots > 0 && !has_replica)
        doctor_report("replicas", VERDICT_WARNING,
                      "Its slots go down with it: run CLUSTER REPLICATE on another node.",
                      "%s has none", m->address);
}

static void check_agent(struct peer *node)
{
    const struct resp_value *problems = agent_problems(node);
    for (uint32_t i = 0; i < problems->count; i++) {
        struct problem p = agent_problem_of(&problems->items[i]);
        report_problem(fields_get(&problems->items[i], "node")->text, &p, NULL);
    }
}

static enum cli_exit examine(struct peer *node, bool strict)
{
    peer_ask_node_only(node);
    struct bytes info = peer_info(node);
    const struct resp_value *settings = PEER_CALL(node, "CONFIG", "GET", "*");
    if (node->failure != CLI_OK) return peer_check(node);
    struct members members = members_read(node, false);
    output_begin("doctor");
    output_table("findings", output_format == OUTPUT_TABLE ? "result check finding"
                                                           : "result check finding advice");
    struct bytes *infos = arena_alloc(&node->arena, members.count * sizeof *infos);
    for (size_t i = 0; i < members.count; i++) {
        infos[i] = peer_info(member_peer(&members.all[i]));
        check_member(&members, &members.all[i], infos[i], fields_text(info, "moon_version"));
    }
    if (members.cluster) doctor_check_zones(&members, infos);
    if (members.cluster) check_agent(node);
    if (members.cluster) tag_rules_examine(&members);
    check_node(info);
    check_access(node, settings);
    check_cluster(info, settings);
    if (members.cluster) check_identity(settings);
    check_settings(settings, info);
    doctor_check_host(info, settings);
    output_end();
    members_free(&members);
    return worst >= (strict ? VERDICT_WARNING : VERDICT_PROBLEM) ? CLI_UNHEALTHY : CLI_OK;
}

enum cli_exit cli_doctor(int argc, char **argv)
{
    struct peer node = PEER("doctor");
    bool strict = false;
    const struct args_option options[] = {
        {.name = "strict",
         .kind = ARGS_FLAG,
         .target = &strict,
         .help = "exit 10 for warnings, too"},
        PEER_OPTIONS(&node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS("moonctl doctor [OPTION…]", options,
                            "Checks settings, certificate, clocks and versions; on the node's "
                            "machine also kernel, limits\n"
                            "and disk. It changes nothing. Exit 10 if there is a problem.\n"
                            "\nexamples:\n"
                            "  sudo moonctl doctor\n"
                            "  moonctl doctor -h 10.0.0.5\n"
                            "  moonctl doctor --strict -o json\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    code = peer_open(&node);
    if (code == CLI_OK) code = examine(&node, strict);
    peer_close(&node);
    return code;
}
