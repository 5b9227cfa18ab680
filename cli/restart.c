/* moonctl cluster restart: restarts one member after another with its installed program. Each step
 * waits until the list of problems is empty, and nothing else decides. The roll keeps no state: it
 * pauses when moonctl ends, and the next run sees which members still run a replaced program. */
#include <stdio.h>

#include "cli/members.h"
#include "cli/output.h"
#include "cli/steps.h"

#define POLL_S 0.2
#define SETTLE_S 10  /* The cluster has this long to become healthy before the roll begins. */
#define REDIRECT_S 1 /* A former primary sends its clients on for this long. */
#define NEXT_RUN "Mend that, and run this command again. It goes on with the nodes that are left."

struct roll {
    struct peer node;
    bool yes, dry_run;
    double wait_s;
    const char **ids; /* The members that are still to restart. */
    size_t count;
    struct arena arena;
};

static bool has_replica(const struct members *members, const struct member *m)
{
    return m + 1 < members->all + members->count && members_primary_of(members, m + 1) == m;
}

/* Has every member check its configuration, so that a fault shows before any node has stopped. If
 * some have a new program, only those are chosen. */
static enum cli_exit choose(struct roll *r, struct members *members)
{
    bool any_is_new = false;
    r->ids = arena_alloc(&r->arena, members->count * sizeof *r->ids);
    EACH_MEMBER (m, members) {
        const struct resp_value *answer = PEER_TRY(member_peer(m), "SHUTDOWN", "RESTART", "DRYRUN");
        if (m->peer->failure != CLI_OK) return peer_check(m->peer);
        if (bytes_is(answer->text, "ERR syntax error")) {
            fprintf(stderr, "%s is left out: its program cannot restart itself.\n", m->address);
            continue;
        }
        if (answer->type == RESP_ERROR)
            return cli_fail(peer_exit_of(answer->text), "No node was restarted.",
                            "cluster restart: %s: %.*s", m->address, BYTES_ARG(answer->text));
        bool is_new = bytes_is(answer->text, "new program");
        if (is_new && !any_is_new) r->count = 0;
        any_is_new |= is_new;
        if (is_new || !any_is_new) r->ids[r->count++] = cli_keep(bytes_of(m->id));
    }
    if (r->count == 0)
        return cli_fail(CLI_REFUSED, "Restart them one by one: see the manual's page on upgrading.",
                        "cluster restart: no node can restart itself");
    fprintf(stderr, "%zu of %zu nodes restart, one at a time, with %s.\n", r->count, members->count,
            any_is_new ? "the program that was installed there" : "the program that they run now");
    fprintf(stderr, "That undoes what commands have set on one node alone, unless CONFIG REWRITE "
                    "has saved it.\n");
    return CLI_OK;
}

static enum cli_exit weigh_risks(const struct roll *r, struct members *members)
{
    for (size_t i = 0; i < r->count; i++) {
        struct member *m = members_find(members, r->ids[i]);
        struct bytes info = peer_info(m->peer),
                     group = PEER_TRY(m->peer, "CLUSTER", "GROUP", "INFO")->text;
        if (m->slots == 0) continue;
        if (has_replica(members, m)) {
            if (fields_number(group, "min_in_sync") > fields_number(info, "connected_slaves"))
                fprintf(stderr, "The group of %s refuses writes while any of its nodes is away.\n",
                        m->address);
        } else if (bytes_is(fields_text(info, "data_is_kept"), "0") && fields_keys(info) > 0) {
            return cli_fail(
                CLI_REFUSED,
                "Give it a replica in a cluster, or set appendonly yes in its configuration and "
                "with CONFIG SET.",
                "cluster restart: %s has neither a WAL nor a replica, and could lose its keys",
                m->address);
        } else {
            fprintf(stderr, "%s has no replica, so its keys are not served while it restarts.\n",
                    m->address);
        }
    }
    return CLI_OK;
}

static enum cli_exit restart(const struct roll *r, struct members *members, struct member *m)
{
    struct peer *p = member_peer(m);
    const char *run_id = cli_keep(fields_text(peer_info(p), "run_id"));
    if (m->slots > 0 && has_replica(members, m)) {
        enum cli_exit code = step_hand_over(p, r->wait_s);
        if (code != CLI_OK) return code;
        cli_sleep(REDIRECT_S);
    }
    if (p->failure != CLI_OK) return peer_check(p);
    /* Only a refusal is answered. Otherwise the connection closes. */
    const struct resp_value *answer = PEER_TRY(p, "SHUTDOWN", "RESTART");
    if (answer->type == RESP_ERROR)
        return cli_fail(CLI_FAILED, NEXT_RUN, "cluster restart: %s: %.*s", m->address,
                        BYTES_ARG(answer->text));
    for (double deadline_s = cli_now_s() + r->wait_s; cli_now_s() < deadline_s; cli_sleep(POLL_S)) {
        struct bytes now = peer_connect(p) ? fields_text(peer_info(p), "run_id") : BYTES_LIT("");
        if (now.len > 0 && !bytes_is(now, run_id)) return CLI_OK;
        if (p->failure == CLI_AUTH) return peer_check(p);
        cli_progress("waiting for %s to start", m->address);
    }
    return cli_fail(CLI_TIMEOUT, NEXT_RUN,
                    "cluster restart: %s is not back after %g seconds: see its log", m->address,
                    r->wait_s);
}

/* Restarts one member. Those without slots go first, so that a primary hands over to a new program. */
static enum cli_exit take_step(struct roll *r, size_t done)
{
    struct members members = members_read(&r->node, false);
    struct member *next = NULL;
    size_t at = 0;
    for (size_t i = 0; i < r->count; i++) {
        struct member *m = members_find(&members, r->ids[i]);
        if (next != NULL && (m == NULL || m->slots >= next->slots)) continue;
        next = m;
        at = i;
    }
    enum cli_exit code = peer_check(&r->node);
    if (code == CLI_OK && next != NULL) {
        fprintf(stderr, "%zu of %zu: %s\n", done + 1, done + r->count, next->address);
        code = restart(r, &members, next);
    }
    r->ids[at] = r->ids[--r->count];
    members_free(&members);
    return code;
}

static enum cli_exit run(struct roll *r)
{
    enum cli_exit code = step_await_health(&r->node, SETTLE_S);
    if (code != CLI_OK) return code;
    struct members members = members_read(&r->node, false);
    code = choose(r, &members);
    if (code == CLI_OK) code = weigh_risks(r, &members);
    members_free(&members);
    if (code != CLI_OK) return code;
    if (!r->dry_run && !r->yes && !cli_confirm("Go on?")) return CLI_REFUSED;
    size_t done = 0;
    /* The answer to the question may have taken long, so the first step checks again too. */
    while (!r->dry_run && (code = step_await_health(&r->node, r->wait_s)) == CLI_OK &&
           r->count > 0) {
        if ((code = take_step(r, done)) != CLI_OK) break;
        done++;
    }
    output_begin("cluster.restart");
    output_fact("state", code != CLI_OK ? AS_WORDS("paused", STYLE_RED)
                                        : AS_WORDS(r->dry_run ? "dry run" : "done", STYLE_GREEN));
    output_fact("restarted", AS_NUMBER(done));
    output_end();
    return code;
}

enum cli_exit cli_cluster_restart(int argc, char **argv)
{
    struct roll r = {.node = PEER("cluster restart"), .wait_s = 600};
    const struct args_option options[] = {
        {.name = "wait",
         .kind = ARGS_SECONDS,
         .target = &r.wait_s,
         .help = "so long for each node to be back in sync (10m)"},
        CONSENT_OPTIONS(&r),
        PEER_OPTIONS(&r.node),
        OUTPUT_OPTIONS};
    struct args args = ARGS(
        "moonctl cluster restart [OPTION…]", options,
        "Restarts the nodes one at a time with their installed program and configuration, while\n"
        "the cluster serves. It pauses at the first problem, and goes on when it is run again.\n"
        "\nexamples:\n"
        "  moonctl cluster restart\n"
        "  moonctl cluster restart --dry-run\n"
        "  moonctl cluster restart --yes -h 10.0.0.5\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, NULL, 0, &code)) return code;
    arena_init(&r.arena);
    code = peer_open(&r.node);
    if (code == CLI_OK) code = run(&r);
    peer_close(&r.node);
    arena_free(&r.arena);
    return code;
}
