/* node/operator/jobs/jobs.c: keeps the declared jobs running, as child processes of the Raft leader.
 * Worker 0 starts and stops them once a second, and a thread watches each child. */
#include <stdio.h>
#include <stdlib.h>

#include "node/cluster/member/cluster.h"
#include "node/data/site/site.h"
#include "node/operator/admin/info.h"
#include "node/operator/agent/agent.h"
#include "node/operator/jobs/child.h"
#include "shard/base/log.h"
#include "shard/base/minmax.h"
#include "shard/base/thread.h"
#include "shard/base/xxh3.h"
#include "shard/resp/fields.h"

#define REST_MS_MIN 500
#define REST_MS_MAX 15000

static struct job {
    const char *name, *verb, *action;
    /* Only worker 0 uses these, and the main thread at the end. */
    struct child *child;
    pthread_t thread;
    int64_t start_at_ms, rest_ms;
    /* The lock guards the rest. */
    uint64_t declared; /* The hash of the declaration that `is_well` and `error` are about. */
    uint64_t said;     /* The hash of the last line that was logged. */
    bool is_well;
    char error[600];
} jobs[JOB_KINDS] = {[JOB_BACKUP] = {.name = "backup", .verb = "backup", .action = "run"},
                     [JOB_STANDBY] = {.name = "standby", .verb = "import", .action = "follow"}};
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_mutex_t turn = PTHREAD_MUTEX_INITIALIZER; /* Held while jobs start or stop. */
static atomic_bool leads;

/* A standby is not backed up, because its source is. A closed site has handed its backups over. */
static bool is_due(enum job_kind kind)
{
    return kind == JOB_STANDBY ? (site_flags() & SITE_STANDBY) != 0
                               : (site_flags() & (SITE_STANDBY | SITE_CLOSED)) == 0;
}

static bool runs_here(void)
{
    return (!config.cluster_enabled || leads) && !node_loading() && !node.stopping;
}

/* ---- A job's thread. */

static void hear(void *job, struct bytes line)
{
    struct job *j = job;
    struct bytes error = line;
    bool is_well = bytes_is(line, JOB_IS_WELL), is_error = fields_skip(&error, "moonctl: ");
    (void)pthread_mutex_lock(&lock);
    size_t used = strlen(j->error);
    if (is_error) {
        (void)snprintf(j->error, sizeof j->error, "%.*s", (int)error.len, (const char *)error.data);
    } else if (used > 0 && fields_skip(&error, "  ")) { /* The next step follows its error. */
        (void)snprintf(j->error + used, sizeof j->error - used, ". %.*s", (int)error.len,
                       (const char *)error.data);
    }
    bool is_news = is_well ? used > 0 : !bytes_begins(line, "  ") && xxh3(line) != j->said;
    if (is_news) j->said = xxh3(line);
    if (is_well) j->error[0] = 0;
    if (is_well || is_error) j->is_well = is_well;
    (void)pthread_mutex_unlock(&lock);
    if (is_news && is_error)
        log_warning("jobs", "the %s{job} job: %.*s{error}", j->name, (int)line.len,
                    (const char *)line.data);
    else if (is_news)
        log_notice("jobs", "the %s{job} job: %.*s{text}", j->name, (int)line.len,
                   (const char *)line.data);
}

static void *watch(void *job)
{
    struct job *j = job;
    char text[64];
    int code = child_run(j->child, INT64_MAX);
    (void)snprintf(text, sizeof text, "moonctl: it was ended by signal %d", code - 128);
    if (code > 128) hear(j, bytes_of(text));
    return NULL;
}

/* ---- Starting and stopping. */

/* Names in capitals are secrets, and travel in the environment. */
static struct child *child_of(struct job *j, struct bytes lines, const struct site_record *site)
{
    struct child *c = child_new(j->name);
    child_add(c, "%s", j->verb);
    child_add(c, "%s", j->action);
    while (lines.len > 0) {
        struct bytes value = fields_cut(&lines, '\n'), name = fields_cut(&value, ':');
        char variable[32];
        (void)snprintf(variable, sizeof variable, "%.*s", (int)name.len, (const char *)name.data);
        if (variable[0] <= 'Z')
            child_set(c, variable, value);
        else if (bytes_is(name, "url"))
            child_add(c, "%.*s", (int)value.len, (const char *)value.data);
        else if (bytes_is(name, JOB_INHERITED))
            child_add(c, "--adopt-before=%lld", (long long)site->promoted_us);
        else
            child_add(c, "--%s=%.*s", variable, (int)value.len, (const char *)value.data);
    }
    if (j == &jobs[JOB_BACKUP] && config.key_file[0] != 0)
        child_add(c, "--key-file=%s", config.key_file);
    child_add_own_node(c, true);
    child_add(c, "--user=" JOB_USER);
    child_set(c, "MOONCTL_AUTH", bytes_of(site->job_password));
    child_set(c, JOB_VARIABLE, BYTES_LIT("yes"));
    child_set(c, "TMPDIR", bytes_of(child_work_place()));
    child_listen(c, hear, j);
    return c;
}

static void reap(struct job *j)
{
    (void)pthread_join(j->thread, NULL);
    child_free(j->child);
    j->child = NULL;
}

static void supervise(enum job_kind kind, const struct site_record *site)
{
    struct job *j = &jobs[kind];
    struct bytes lines = bytes_of(site->jobs[kind]);
    int64_t now_ms = (int64_t)clock_now_ms();
    bool is_wanted = lines.len > 0 && runs_here(), is_other = xxh3(lines) != j->declared;
    /* After a promotion the standby's job ends by itself, as it may be the one that promotes. */
    if (j->child != NULL && (!is_wanted || is_other || (kind == JOB_BACKUP && !is_due(kind))))
        child_cancel(j->child);
    if (j->child != NULL && !child_has_ended(j->child)) return;
    if (j->child != NULL) reap(j);
    is_wanted &= is_due(kind);
    (void)pthread_mutex_lock(&lock);
    if (j->is_well || is_other || !is_wanted) j->start_at_ms = j->rest_ms = 0;
    if (is_other || !is_wanted) j->error[0] = 0;
    j->is_well = false;
    j->declared = xxh3(lines);
    (void)pthread_mutex_unlock(&lock);
    if (!is_wanted || now_ms < j->start_at_ms) return;
    j->rest_ms = min_i64(2 * j->rest_ms + REST_MS_MIN, REST_MS_MAX);
    j->start_at_ms = now_ms + j->rest_ms;
    j->child = child_of(j, lines, site);
    if (thread_start("job", watch, j, &j->thread) == 0) return;
    child_free(j->child);
    j->child = NULL;
    hear(j, BYTES_LIT("moonctl: the node cannot start a thread for it"));
}

static void cron(struct worker *w, int64_t wall_ms)
{
    static struct site_record site;
    (void)wall_ms;
    if (w->index != 0 || pthread_mutex_trylock(&turn) != 0) return;
    site_get(&site);
    for (enum job_kind kind = 0; kind < JOB_KINDS; kind++)
        supervise(kind, &site);
    (void)pthread_mutex_unlock(&turn);
}

/* A child is told to stop as soon as the node does. */
static void stop(void)
{
    (void)pthread_mutex_lock(&turn);
    for (struct job *j = jobs; j < jobs + JOB_KINDS; j++)
        if (j->child != NULL) reap(j);
    (void)pthread_mutex_unlock(&turn);
}

const struct worker_module jobs_module = {.cron = cron, .stop = stop};

static void note_leader(struct loop *l)
{
    leads = agent_leads(l);
}

const struct loop_module jobs_loop_module = {.tick = note_leader};

/* ---- INFO */

void jobs_info(struct info_writer *w, const struct info_sums *t)
{
    static struct site_record site; /* Guarded by the lock. */
    (void)t;
    (void)pthread_mutex_lock(&lock);
    site_get(&site);
    for (enum job_kind kind = 0; kind < JOB_KINDS; kind++) {
        const struct job *j = &jobs[kind];
        struct bytes lines = bytes_of(site.jobs[kind]), url = fields_text(lines, "url");
        bool is_current = xxh3(lines) == j->declared;
        const char *state = lines.len == 0                   ? "none"
                            : !is_due(kind)                  ? "dormant"
                            : !runs_here()                   ? "elsewhere"
                            : is_current && j->is_well       ? "running"
                            : is_current && j->error[0] != 0 ? "failing"
                                                             : "starting";
        buf_addf(w->out, "%s_job:%s\r\n%s_job_url:%.*s\r\n%s_job_error:%s\r\n", j->name, state,
                 j->name, (int)url.len, (const char *)url.data, j->name,
                 strcmp(state, "failing") == 0 ? j->error : "");
    }
    (void)pthread_mutex_unlock(&lock);
}
