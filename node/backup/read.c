/* node/backup/read.c: BACKUP.READ, and this folder's worker hooks. Each request reads the WAL
 * files on its own thread, so no shard waits for the disk. */
#include "node/backup/backup.h"
#include "node/config/config.h"
#include "node/persistence/late_log.h"
#include "node/persistence/notes.h"
#include "shard/base/cpu.h"
#include "shard/rt/inbox.h"

#define REPLY_BYTES (256u << 10) /* A reply ends with the frame that reaches this size. */
#define AT_ONCE_MAX 16u          /* The maximum number of reading threads per worker. */

struct job {
    struct inbox_link done;
    struct worker *worker;
    struct everywhere *ask;
    struct journal_set *set;
    pthread_t thread;
    struct log_range range;
    int64_t until_us;
    const char *error;
    struct buf frames;
};
struct backup_work {
    struct inbox done;
    uint32_t count;
};

/* ---- A count of the WAL directory's users, because CONFIG SET appendonly no can close it at
 * any time. */

static struct {
    pthread_mutex_t lock;
    pthread_cond_t left;
    uint32_t count;
} users = {.lock = PTHREAD_MUTEX_INITIALIZER, .left = PTHREAD_COND_INITIALIZER};

struct journal_set *backup_enter_log(const struct worker *w)
{
    if (w->shard.journal == NULL || late_log_is_partial()) return NULL;
    (void)pthread_mutex_lock(&users.lock);
    users.count++;
    (void)pthread_mutex_unlock(&users.lock);
    return node.journal_set;
}

void backup_leave_log(void)
{
    (void)pthread_mutex_lock(&users.lock);
    users.count--;
    (void)pthread_cond_broadcast(&users.left);
    (void)pthread_mutex_unlock(&users.lock);
}

static void release_log(void)
{
    (void)pthread_mutex_lock(&users.lock);
    while (users.count > 0)
        (void)pthread_cond_wait(&users.left, &users.lock);
    (void)pthread_mutex_unlock(&users.lock);
}

/* ---- Serving one BACKUP.READ request. */

static void *read_frames(void *job)
{
    struct job *j = job;
    struct worker *w = j->worker;
    cpu_unpin_thread();
    enum rc rc =
        journal_read_frames(j->set, w->shard.io, &j->range, j->until_us, REPLY_BYTES, &j->frames);
    backup_leave_log();
    if (rc == RC_NOTFOUND)
        j->error = "LOGGONE a checkpoint has removed that part of the WAL";
    else if (rc != RC_OK)
        j->error = "IOERR the WAL cannot be read at that position";
    inbox_add(&((struct backup_work *)part_state(w, backup))->done, &j->done);
    reactor_wake(&w->shard.reactor);
    return NULL;
}

static void take_done(struct worker *w)
{
    struct backup_work *work = part_state(w, backup);
    if (likely(work->count == 0)) return;
    for (struct inbox_link *link = inbox_take(&work->done); link != NULL;) {
        struct job *j = container_of(link, struct job, done);
        link = link->next;
        (void)pthread_join(j->thread, NULL);
        work->count--;
        worker_answer(w, j->ask);
    }
}

static void begin(struct worker *w, struct everywhere *ask, void *job)
{
    struct job *j = job;
    struct backup_work *work = part_state(w, backup);
    j->worker = w;
    j->ask = ask;
    j->set = backup_enter_log(w);
    if (j->set != NULL && work->count < AT_ONCE_MAX &&
        pthread_create(&j->thread, NULL, read_frames, j) == 0) {
        work->count++;
        return;
    }
    j->error =
        j->set == NULL ? ERR_BACKUP_NO_LOG : "TRYAGAIN too many reads of the WAL are in progress";
    if (j->set != NULL) backup_leave_log();
    worker_answer(w, ask);
}

static void finish(struct call *c, void *job, const struct bytes *parts, uint32_t count)
{
    struct job *j = job;
    (void)parts, (void)count;
    if (j->error != NULL)
        reply_error(c->reply, j->error);
    else
        reply_bulk(c->reply, buf_bytes(&j->frames));
    buf_free(&j->frames);
    mem_free(MEM_NODE, j, sizeof *j);
}

void backup_read(struct call *c, const struct log_range *range, int64_t until_us)
{
    struct job *j = mem_alloc(MEM_NODE, sizeof *j);
    *j = (struct job){.range = *range, .until_us = until_us, .frames.tag = MEM_REPLY};
    worker_ask(c, call_conn(c)->worker->index, begin, finish, j);
}

/* ---- The hooks that each worker calls. */

static bool has_done(const struct worker *w)
{
    struct backup_work *work = part_state(w, backup);
    return unlikely(work->count > 0) && inbox_pending(&work->done);
}

static bool init(void)
{
    notes_load(node.dir);
    if (!config.cluster_enabled && note_get(NOTE_COPIED) == INT64_MAX)
        /* A restart interrupted the copy of another node's data, and outside a cluster that copy
         * will never finish. */
        note_set(NOTE_COPIED, node.start_wall_us);
    return true;
}

const struct worker_part backup_part = {.state_bytes = sizeof(struct backup_work),
                                        .run_tool = recovery_run,
                                        .init = init,
                                        .go_on = take_done,
                                        .pending = has_done,
                                        .release_log = release_log};
const struct worker_part timeline_part = {.cluster_only = true, .pass_begin = timeline_follow};
