/* cli/jobs.c: see jobs.h. The nodes run `moonctl backup run` and `moonctl import follow`, so a
 * declaration only holds the arguments of those. */
#include "cli/jobs.h"

#include <stdio.h>
#include <stdlib.h>

#include "cli/copy/import.h"
#include "cli/output.h"
#include "shard/resp/job.h"

#define POLL_S 0.2
#define FAILING_S 2.0 /* A shorter error may pass. */
#define WAIT_S 20.0

static const char *const names[] = {"backup", "standby"};

static struct bytes field_of(struct bytes info, const char *job, const char *suffix)
{
    char name[32];
    snprintf(name, sizeof name, "%s_job%s", job, suffix);
    return fields_text(info, name);
}

void jobs_show(const struct members *members, const struct bytes *infos)
{
    bool has_table = false;
    for (size_t k = 0; k < COUNT_OF(names); k++) {
        size_t at = (size_t)(members->self - members->all);
        for (size_t i = 0; i < members->count; i++)
            if (bytes_is(field_of(infos[at], names[k], ""), "elsewhere") && infos[i].len > 0)
                at = i;
        struct bytes state = field_of(infos[at], names[k], "");
        bool is_nowhere = bytes_is(state, "elsewhere");
        if (state.len == 0 || bytes_is(state, "none")) continue;
        if (!has_table) output_table("jobs", "job state node url");
        has_table = true;
        OUTPUT_ROW(
            AS_WORDS(names[k], STYLE_PLAIN), AS_TEXT(is_nowhere ? BYTES_LIT("unknown") : state),
            AS_WORDS(is_nowhere || bytes_is(state, "dormant") ? "" : members->all[at].address,
                     STYLE_PLAIN),
            AS_TEXT(field_of(infos[at], names[k], "_url")));
    }
}

/* Returns the job's state on the node that runs it. */
static const char *state_of(struct peer *node, const char *job, const char **error_out)
{
    const char *state = "elsewhere";
    peer_forget(node);
    struct members list = members_read(node, false);
    EACH_MEMBER (m, &list) {
        if (m->failed || strcmp(state, "elsewhere") != 0) continue;
        struct bytes info = PEER_CALL(member_peer(m), "INFO", "replication")->text;
        struct bytes found = field_of(info, job, "");
        if (found.len > 0 && (m == list.self || !bytes_is(found, "none"))) state = cli_keep(found);
        *error_out = cli_keep(field_of(info, job, "_error"));
    }
    members_free(&list);
    return state;
}

static enum cli_exit await_job(struct peer *node, const char *job, double wait_s)
{
    const char *state, *error = "";
    double failing_s = 0;
    for (double end_s = cli_now_s() + (wait_s > 0 ? wait_s : WAIT_S);; cli_sleep(POLL_S)) {
        state = state_of(node, job, &error);
        failing_s += strcmp(state, "failing") == 0 ? POLL_S : 0;
        bool waits =
            strcmp(state, "running") != 0 && strcmp(state, "dormant") != 0 && failing_s < FAILING_S;
        if (!waits || cli_now_s() > end_s || node->failure != CLI_OK) break;
        cli_progress("the %s job makes its first copy", job);
    }
    cli_progress_end();
    if (strcmp(state, "failing") == 0)
        return cli_fail(CLI_UNHEALTHY,
                        "It stays declared, and is tried again. Mend that, or declare it anew.",
                        "the %s job fails: %s", job, error);
    if (strcmp(state, "running") == 0)
        printf("the %s job is running\n", job);
    else if (strcmp(state, "dormant") == 0)
        printf("the %s job is declared, and begins when this site takes writes\n", job);
    else if (wait_s > 0)
        return cli_fail(CLI_TIMEOUT, "It goes on. See `moonctl status`.",
                        "the %s job has not made its first copy after %g seconds", job, wait_s);
    else
        printf("the %s job is declared, and still starting: see `moonctl status`\n", job);
    return CLI_OK;
}

/* ---- The declarations */

static void add(struct buf *lines, const char *name, const char *value)
{
    if (value == NULL || value[0] == 0) return;
    buf_addf(lines, "%s:", name);
    for (; *value != 0; value++) /* The node refuses control characters. */
        buf_add_byte(lines, *value == '\n' ? '\r' : (uint8_t)*value);
    buf_add_byte(lines, '\n');
}

static void describe_backup(const struct job_options *o, struct peer *node, struct buf *lines)
{
    static const char *const secrets[] = {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY",
                                          "AWS_SESSION_TOKEN"};
    add(lines, "url", o->backup);
    add(lines, "keep", o->keep);
    add(lines, "keep-last", o->keep_last);
    add(lines, "every", o->every);
    add(lines, "interval", o->interval);
    add(lines, "prove-every", o->prove_every);
    add(lines, "max-rate", o->max_rate);
    add(lines, "adopt", o->adopt);
    if (o->backup[0] == '/') {
        if (fields_number(PEER_TRY(node, "CLUSTER", "INFO")->text, "cluster_known_nodes") > 1)
            fprintf(stderr, "Any node may run the job, so all must have the same %s mounted.\n",
                    o->backup);
        return;
    }
    add(lines, "s3-endpoint", o->s3_endpoint != NULL ? o->s3_endpoint : getenv("AWS_ENDPOINT_URL"));
    add(lines, "s3-region", o->s3_region != NULL ? o->s3_region : getenv("AWS_REGION"));
    for (size_t i = 0; i < COUNT_OF(secrets); i++)
        add(lines, secrets[i], getenv(secrets[i]));
    if (getenv(secrets[0]) == NULL)
        fprintf(stderr, "%s is not set here, so the nodes use their own credentials.\n",
                secrets[0]);
    if (getenv(secrets[2]) != NULL)
        fprintf(stderr, "WARNING: the job will fail when %s expires.\n", secrets[2]);
}

static enum cli_exit describe_standby(const struct job_options *o, struct peer *node, bool yes,
                                      bool dry_run, struct buf *lines)
{
    struct target source = {.url = o->follow,
                            .db = TARGET_NO_DB,
                            .password_file = o->source_password_file,
                            .ca_file = o->source_cacert,
                            .cert_file = o->source_cert,
                            .key_file = o->source_key};
    enum cli_exit code = import_prepare_job(&source, node, o->replaces_live, yes, dry_run);
    struct buf text = {.tag = MEM_CONN};
    if (code != CLI_OK || dry_run) return code;
    buf_addf(lines, strchr(source.host, ':') != NULL ? "url:%s://[%s]:%u\n" : "url:%s://%s:%u\n",
             source.tls ? "rediss" : "redis", source.host, source.port);
    buf_addf(&text, "%s:%s%c", source.user != NULL ? source.user : "default",
             source.password != NULL ? source.password : "", 0);
    if (source.password != NULL) add(lines, "MOONCTL_SOURCE_AUTH", (const char *)text.data);
    buf_free(&text);
    add(lines, "source-cacert", o->source_cacert);
    add(lines, "source-cert", o->source_cert);
    add(lines, "source-key", o->source_key);
    return CLI_OK;
}

static bool is_off(const char *url)
{
    return strcmp(url, "off") == 0;
}

static enum cli_exit send_job(struct peer *node, const char *job, struct buf *lines, double wait_s)
{
    struct buf said = {.tag = MEM_CONN};
    bool ends = lines->len == 0;
    buf_add_byte(lines, 0);
    enum cli_exit code = SITE_CHANGE(node, &said, "JOB", job, (const char *)lines->data)
                             ? CLI_OK
                             : cli_fail(CLI_REFUSED, NULL, "%.*s", (int)said.len - 1, said.data);
    buf_free(&said);
    buf_free(lines);
    if (code == CLI_OK && ends) printf("no %s job is declared now\n", job);
    return code == CLI_OK && !ends ? await_job(node, job, wait_s) : code;
}

enum cli_exit jobs_check(const struct job_options *o)
{
    const char *const files[] = {o->source_cacert, o->source_cert, o->source_key};
    bool of_backup = o->keep || o->keep_last || o->every || o->interval || o->prove_every ||
                     o->max_rate || o->adopt || o->s3_endpoint || o->s3_region;
    bool of_standby = o->replaces_live || o->source_password_file != NULL;
    for (size_t i = 0; i < COUNT_OF(files); i++) {
        of_standby |= files[i] != NULL;
        if (files[i] != NULL && files[i][0] != '/')
            return cli_fail(CLI_USAGE, NULL, "the nodes read %s, so give its whole path", files[i]);
    }
    if ((of_backup && o->backup == NULL) || (of_standby && o->follow == NULL))
        return cli_fail(CLI_USAGE, "A job is declared as a whole, with all of its options.",
                        "%s is missing", of_backup && !o->backup ? "--backup URL" : "--follow URL");
    if (o->backup == NULL || is_off(o->backup)) return CLI_OK;
    if (o->backup[0] != '/' && strncmp(o->backup, "s3://", 5) != 0)
        return cli_fail(CLI_USAGE, NULL,
                        "--backup takes s3://bucket/prefix, the whole path of a folder, or off");
    const char *const pairs[][2] = {{"--keep", o->keep},         {"--keep-last", o->keep_last},
                                    {"--every", o->every},       {"--prove-every", o->prove_every},
                                    {"--interval", o->interval}, {"--max-rate", o->max_rate}};
    char *words[3 + 2 * COUNT_OF(pairs)] = {cli_keep(BYTES_LIT("backup")),
                                            cli_keep(BYTES_LIT("run")), cli_keep(BYTES_LIT("/"))};
    int count = 3;
    for (size_t i = 0; i < 2 * COUNT_OF(pairs); i++)
        if (pairs[i / 2][1] != NULL) words[count++] = cli_keep(bytes_of(pairs[i / 2][i % 2]));
    return cli_backup_check(count, words);
}

enum cli_exit jobs_declare(const struct job_options *o, struct peer *node, bool yes, bool dry_run,
                           double wait_s)
{
    struct buf lines = {.tag = MEM_CONN};
    const struct resp_value *known = PEER_TRY(node, "SITE", "JOB", "backup");
    enum cli_exit code = CLI_OK;
    if (known->type == RESP_ERROR && strstr(cli_keep(known->text), "unknown") != NULL)
        return cli_fail(CLI_REFUSED, "Upgrade it first.", "%s cannot run jobs", node->address);
    (void)peer_expect(node, known);
    if (node->failure != CLI_OK) return peer_check(node);
    if (o->follow != NULL && !is_off(o->follow))
        code = describe_standby(o, node, yes, dry_run, &lines);
    if (o->follow != NULL && code == CLI_OK && !dry_run)
        code = send_job(node, "standby", &lines, wait_s);
    if (o->backup == NULL || code != CLI_OK || dry_run) return code;
    if (!is_off(o->backup)) describe_backup(o, node, &lines);
    return send_job(node, "backup", &lines, wait_s);
}
