/* node/data/persistence/aside.c: makes and counts the safety copies of the node's files under
 * <dir>/aside (see aside.h). A copy is built under a name that ends in .part, and renamed when it
 * is on disk. */
#include "node/data/persistence/aside.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "node/core/node.h"
#include "node/core/worker.h"
#include "node/data/persistence/log_check.h"
#include "shard/base/durable.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"
#include "shard/base/thread.h"
#include "shard/journal/copy.h"

#define PATH_BYTES 1400u
#define FAILOVERS_KEPT 2
#define RETRY_MS 5000u
#define UNFINISHED ".part"

static const char *const kind_names[] = {
    [ASIDE_AHEAD] = "ahead",       [ASIDE_FOREIGN] = "foreign", [ASIDE_FAILOVER] = "failover",
    [ASIDE_REPLACED] = "replaced", [ASIDE_DIFFERS] = "differs", [ASIDE_DAMAGED] = "damaged"};
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* One copy is made at a time. */
static _Atomic uint32_t copies;
static atomic_bool fails;

struct path {
    char text[PATH_BYTES];
};

static struct path path_of(const char *name, const char *rest)
{
    struct path p;
    (void)snprintf(p.text, sizeof p.text, "%s/aside/%.255s%s", node.dir, name, rest);
    return p;
}

/* ---- Listing and deleting the copies. */

static int is_visible(const struct dirent *entry)
{
    return entry->d_name[0] != '.';
}

static int newest_first(const void *a, const void *b)
{
    return strcmp(b, a);
}

static bool ends_with(const char *name, const char *end)
{
    return strlen(name) >= strlen(end) && strcmp(name + strlen(name) - strlen(end), end) == 0;
}

static void remove_folder(const char *path)
{
    DIR *folder = opendir(path);
    for (struct dirent *e; folder != NULL && (e = readdir(folder)) != NULL;)
        (void)unlinkat(dirfd(folder), e->d_name, 0);
    if (folder != NULL) (void)closedir(folder);
    (void)rmdir(path);
}

static void remove_copy(const char *name)
{
    assert(name[0] != '\0' && name[0] != '.' && strchr(name, '/') == NULL);
    remove_folder(path_of(name, "/log").text);
    remove_folder(path_of(name, "").text);
}

/* Counts the safety copies. If `made` names a new copy, this also deletes the unfinished copies and
 * the oldest of those made for async failovers. The new copy is always kept, even if the clock went
 * back and its name does not sort as the newest. */
static void visit_copies(const char *made)
{
    struct buf found = {.tag = MEM_NODE};
    uint32_t others = 0, failovers = 0;
    DIR *folder = opendir(path_of("", "").text);
    for (struct dirent *e; folder != NULL && (e = readdir(folder)) != NULL;) {
        char name[NAME_MAX + 1] = "";
        (void)snprintf(name, sizeof name, "%s", e->d_name);
        if (is_visible(e)) buf_add(&found, name, sizeof name);
    }
    if (folder != NULL) (void)closedir(folder);
    if (found.len > 0) qsort(found.data, found.len / (NAME_MAX + 1), NAME_MAX + 1, newest_first);
    for (size_t at = 0; at < found.len; at += NAME_MAX + 1) {
        const char *name = (const char *)found.data + at;
        bool unfinished = ends_with(name, UNFINISHED), failover = ends_with(name, "-failover");
        others += !unfinished && !failover;
        bool surplus = failover && ++failovers > FAILOVERS_KEPT;
        if (made != NULL && (unfinished || surplus) && strcmp(name, made) != 0) remove_copy(name);
    }
    buf_free(&found);
    copies = others;
}

void aside_delete(const char *name)
{
    remove_copy(name);
    visit_copies(NULL);
}

void aside_look(void)
{
    visit_copies(NULL);
}

struct aside_facts aside_facts(void)
{
    return (struct aside_facts){.copies = copies, .fails = fails};
}

/* ---- Making a copy. */

void aside_choose_name(enum aside_kind kind, char out[static ASIDE_NAME_BYTES])
{
    struct tm tm;
    int64_t us = clock_wall_us(&clock_real);
    time_t s = us / 1000000;
    size_t n = strftime(out, ASIDE_NAME_BYTES, "%Y%m%dT%H%M%S", gmtime_r(&s, &tm));
    (void)snprintf(out + n, ASIDE_NAME_BYTES - n, ".%03dZ-%s", (int)(us / 1000 % 1000),
                   kind_names[kind]);
}

uint64_t aside_count_keys(void)
{
    uint64_t keys = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        for (uint32_t db = 0; db < DATABASES_MAX; db++)
            keys += db_count(node.workers[i]->shard.ks, (uint8_t)db);
    return keys;
}

static bool write_about(struct path path, enum aside_kind kind, bool is_loaded,
                        const struct lineage *l)
{
    FILE *f = fopen(path.text, "we");
    if (f == NULL) return false;
    (void)fprintf(f, "reason:%s\n", kind_names[kind]);
    if (is_loaded) (void)fprintf(f, "keys:%" PRIu64 "\n", aside_count_keys());
    if (l != NULL)
        (void)fprintf(f, "group:%s\nposition:%" PRIu64 "-%" PRIu64 "\n", topo_id_hex(l->group).text,
                      l->history, lineage_offset(l));
    bool ok = fflush(f) == 0 && fdatasync(fileno(f)) == 0;
    return fclose(f) == 0 && ok;
}

static bool build(const char *name, enum aside_kind kind, const struct lineage *l, struct buf *why)
{
    struct path part = path_of(name, UNFINISHED), all = path_of("", "");
    struct journal_copy copy = {
        .source = node.dir, .target = part.text, .until_us = INT64_MAX, .links = true};
    struct journal_opts opts = node_journal_opts(false);
    struct journal_copied copied;
    enum rc rc = RC_OK;
    bool ok =
        (mkdir(all.text, FOLDER_MODE) == 0 || errno == EEXIST) &&
        (rc = journal_copy_run(&copy, &opts, node.workers[0]->shard.io, &copied, why)) == RC_OK &&
        write_about(path_of(name, UNFINISHED "/ABOUT"), kind, true, l) && durable_sync(part.text) &&
        rename(part.text, path_of(name, "").text) == 0 && durable_sync(all.text) &&
        durable_sync(node.dir);
    if (!ok && why->len == 0) buf_addf(why, "%s", rc != RC_OK ? rc_text(rc) : strerror(errno));
    return ok;
}

bool aside_make(enum aside_kind kind, const struct lineage *lineage,
                char name_out[static ASIDE_NAME_BYTES])
{
    assert(worker_is_self(NULL));
    struct buf why = {.tag = MEM_NODE};
    (void)pthread_mutex_lock(&lock);
    aside_choose_name(kind, name_out);
    bool ok = build(name_out, kind, lineage, &why);
    visit_copies(name_out);
    fails = !ok;
    (void)pthread_mutex_unlock(&lock);
    if (!ok)
        log_warning("aside", "this node's files cannot be set aside: %.*s{reason}", (int)why.len,
                    (const char *)why.data);
    buf_free(&why);
    return ok;
}

bool aside_can_move(const char *folder)
{
    struct stat it, parent;
    if (lstat(folder, &it) != 0) return errno == ENOENT;
    return S_ISDIR(it.st_mode) && stat(".", &parent) == 0 && it.st_dev == parent.st_dev;
}

static bool make_folder(const char *path)
{
    return mkdir(path, FOLDER_MODE) == 0 || errno == EEXIST;
}

/* The copy has its final name before it gets the files, because an unfinished one is deleted. */
bool aside_move(enum aside_kind kind, const char *name, const char *const *files)
{
    struct path all = path_of("", ""), copy = path_of(name, "");
    bool ok = make_folder(all.text) && make_folder(copy.text) &&
              write_about(path_of(name, "/ABOUT"), kind, false, NULL) && durable_sync(all.text) &&
              durable_sync(node.dir);
    for (char rest[300]; ok && *files != NULL; files++) {
        (void)snprintf(rest, sizeof rest, "/%s", *files);
        ok = rename(*files, path_of(name, rest).text) == 0 || errno == ENOENT;
    }
    return ok && durable_sync(copy.text) && durable_sync(node.dir);
}

bool aside_move_wal(char name_out[static ASIDE_NAME_BYTES])
{
    aside_choose_name(ASIDE_DAMAGED, name_out);
    if (!aside_can_move("log")) return false;
    bool ok = aside_move(ASIDE_DAMAGED, name_out, (const char *const[]){"log", NULL});
    if (!ok)
        log_warning("aside", "the damaged WAL cannot be set aside: %s{error}", strerror(errno));
    if (!ok && access("log", F_OK) == 0) remove_copy(name_out);
    visit_copies(NULL);
    return ok;
}

void aside_announce(const char *name)
{
    log_warning("aside",
                "this node's data is replaced by a copy that may lack some of it. Its files are "
                "SET ASIDE in %s{path}: `moonctl data list %s` shows them",
                path_of(name, "").text, node.dir);
}

/* ---- Making a copy in the background. */

static _Atomic uint32_t jobs;

static void *run_job(void *arg)
{
    struct aside_job *job = arg;
    char name[ASIDE_NAME_BYTES];
    log_set_thread("aside");
    bool ok = aside_make(job->kind, job->has_lineage ? &job->lineage : NULL, name);
    if (ok) aside_announce(name);
    job->retry_at_ms = ok ? 0 : clock_now_ms() + RETRY_MS;
    job->stage = ok ? ASIDE_DONE : ASIDE_IDLE;
    jobs--;
    return NULL;
}

bool aside_advance(struct aside_job *job, enum aside_kind kind, const struct lineage *lineage)
{
    if (job->stage != ASIDE_IDLE || clock_now_ms() < job->retry_at_ms || node.stopping)
        return job->stage == ASIDE_DONE;
    job->kind = kind;
    job->has_lineage = lineage != NULL;
    if (lineage != NULL) job->lineage = *lineage;
    job->stage = ASIDE_RUNS;
    jobs++;
    if (thread_start("aside", run_job, job, NULL) != 0) {
        jobs--;
        job->stage = ASIDE_IDLE;
    }
    return false;
}

static bool has_pending_work(const struct worker *w)
{
    return w->index == 0 && jobs > 0;
}

const struct worker_module aside_module = {.has_pending_work = has_pending_work};
