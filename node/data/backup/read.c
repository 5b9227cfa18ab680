/* node/data/backup/read.c: BACKUP.READ, and this folder's worker hooks. One reader thread reads the
 * WAL files for all requests, so no shard waits for the disk. The worker then sends the reply in
 * small slices, one in each iteration of its event loop, so that other clients hardly wait. */
#include <sched.h>

#include "node/data/backup/backup.h"
#include "node/data/persistence/late_log.h"
#include "node/data/persistence/notes.h"
#include "node/data/persistence/scrub.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/base/steady.h"
#include "shard/base/thread.h"
#include "shard/rt/inbox.h"

#define REPLY_BYTES (1u << 20) /* A reply ends with the WAL frame that brings it to this size. */
#define SLICE_BYTES (16u << 10)
/* If sending in slices takes longer than this, the rest of the reply is queued at once. */
#define SLICING_MS_MAX 1000u
#define AT_ONCE_MAX 16u /* The maximum number of jobs per worker. */
/* For this long in each job, the reader thread yields its CPU to the shards. */
#define POLITE_NS 10000000u

struct job {
    struct inbox_link done;
    struct worker *worker;
    struct everywhere *ask;
    struct journal_set *set;
    struct log_range range;
    int64_t until_us;
    const char *error;
    struct buf frames;
    /* The client, and the state of sending to it. */
    uint64_t conn_id, slicing_since_ms;
    uint32_t conn_index;
    size_t sent;
    struct job *next; /* Links the job in the reader's queue, and later in the `sending` list. */
};
struct backup_work {
    struct inbox done;
    struct job *sending;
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
    assert(users.count > 0); /* A wrong count would let the WAL be closed under a reader. */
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

static uint64_t polite_until_ns; /* Used only by the reader thread. */

/* Yields the CPU, so that a shard that has woken on it need not wait for the end of the reader's
 * time slice. Yielding is limited in time, because on a CPU that is never idle it would stall the
 * backup. */
static void give_way(void)
{
    if (clock_mono_ns(&clock_real) < polite_until_ns) (void)sched_yield();
}

static void read_frames(struct job *j)
{
    struct worker *w = j->worker;
    /* Preallocate, to avoid copies while the buffer grows. */
    if (j->range.to - j->range.from > REPLY_BYTES)
        (void)buf_room(&j->frames, REPLY_BYTES + REPLY_BYTES / 4);
    polite_until_ns = clock_mono_ns(&clock_real) + POLITE_NS;
    enum rc rc = journal_read_frames(j->set, w->shard.io, &j->range, j->until_us, REPLY_BYTES,
                                     give_way, &j->frames);
    if (rc == RC_NOTFOUND)
        j->error = "LOGGONE a checkpoint has removed that part of the WAL";
    else if (rc != RC_OK)
        j->error = "IOERR the WAL cannot be read at that position";
    if (rc == RC_IO || rc == RC_CORRUPT) scrub_now();
    inbox_add(&((struct backup_work *)module_state(w, backup))->done, &j->done);
    reactor_wake(&w->shard.reactor);
    /* Must come last: a shutdown waits for this call before it frees the worker. */
    backup_leave_log();
}

/* The reader thread starts with the first request and never exits, because starting a thread delays
 * a shard as much as a hundred commands do. */
static struct {
    pthread_mutex_t lock;
    pthread_cond_t came;
    struct job *first;
    bool runs;
} reader = {.lock = PTHREAD_MUTEX_INITIALIZER, .came = PTHREAD_COND_INITIALIZER};

static void *reader_main(void *unused)
{
    (void)unused;
    for (;;) {
        (void)pthread_mutex_lock(&reader.lock);
        while (reader.first == NULL)
            (void)pthread_cond_wait(&reader.came, &reader.lock);
        struct job *j = reader.first;
        reader.first = j->next;
        (void)pthread_mutex_unlock(&reader.lock);
        read_frames(j);
    }
    return NULL;
}

/* Returns false if the thread cannot be started. */
static bool give_to_reader(struct job *j)
{
    (void)pthread_mutex_lock(&reader.lock);
    reader.runs =
        reader.runs || thread_start_with("backup", reader_main, NULL, NULL,
                                         (struct thread_opts){.priority = THREAD_BATCH}) == 0;
    bool runs = reader.runs;
    struct job **link = &reader.first;
    while (*link != NULL)
        link = &(*link)->next;
    if (runs) *link = j;
    (void)pthread_mutex_unlock(&reader.lock);
    (void)pthread_cond_signal(&reader.came);
    return runs;
}

/* Returns the job's client if the rest of the reply is to go to it in slices, or else NULL. */
static struct conn *takes_slices(const struct job *j)
{
    const struct worker *w = j->worker;
    struct conn *c = j->conn_index < w->conns_cap ? w->conns[j->conn_index] : NULL;
    bool goes_on = j->error == NULL && j->frames.len - j->sent > SLICE_BYTES &&
                   reactor_mono_ms(&w->shard.reactor) - j->slicing_since_ms < SLICING_MS_MAX &&
                   !atomic_load(&node.stopping);
    /* The connection reads no further requests meanwhile, so if one reply is pending, it is this
     * request's. */
    return goes_on && c != NULL && c->id == j->conn_id && !(c->flags & CONN_CLOSING) &&
                   c->pends_count == 1 && conn_is_next(c, c->pends_head)
               ? c
               : NULL;
}

static void send_slice(struct job *j, struct conn *c)
{
    if (conn_output_bytes(c) > 0) return;
    assert(j->frames.len - j->sent > SLICE_BYTES);
    if (j->sent == 0) buf_addf(&c->out, "$%zu\r\n", j->frames.len);
    buf_add(&c->out, j->frames.data + j->sent, SLICE_BYTES);
    j->sent += SLICE_BYTES;
    conn__dirty(c);
}

static void go_on(struct worker *w)
{
    struct backup_work *work = module_state(w, backup);
    if (likely(work->count == 0)) return;
    for (struct inbox_link *link = inbox_take(&work->done); link != NULL;) {
        struct job *j = container_of(link, struct job, done);
        link = link->next;
        j->slicing_since_ms = reactor_mono_ms(&w->shard.reactor);
        j->next = work->sending;
        work->sending = j;
    }
    for (struct job **link = &work->sending, *j; (j = *link) != NULL;) {
        struct conn *c = takes_slices(j);
        if (c != NULL) {
            send_slice(j, c);
            link = &j->next;
            continue;
        }
        *link = j->next;
        work->count--;
        worker_answer(w, j->ask);
    }
}

static void begin(struct worker *w, struct everywhere *ask, void *job)
{
    struct job *j = job;
    struct backup_work *work = module_state(w, backup);
    j->worker = w;
    j->ask = ask;
    module_use(MODULE_backup);
    j->set = backup_enter_log(w);
    if (j->set != NULL && work->count < AT_ONCE_MAX && give_to_reader(j)) {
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
    else if (j->sent == 0)
        reply_bulk(c->reply, buf_bytes(&j->frames));
    else {
        reply_raw(c->reply, bytes_view(j->frames.data + j->sent, j->frames.len - j->sent));
        reply_raw(c->reply, BYTES_LIT("\r\n"));
    }
    buf_free(&j->frames);
    mem_free(MEM_NODE, j, sizeof *j);
}

void backup_read(struct call *c, const struct log_range *range, int64_t until_us)
{
    struct job *j = mem_alloc(MEM_NODE, sizeof *j);
    *j = (struct job){.range = *range,
                      .until_us = until_us,
                      .frames.tag = MEM_REPLY,
                      .conn_id = call_conn(c)->id,
                      .conn_index = call_conn(c)->index};
    worker_ask(c, call_conn(c)->worker->index, begin, finish, j);
}

/* ---- The hooks that each worker calls. */

static bool has_work(const struct worker *w)
{
    struct backup_work *work = module_state(w, backup);
    if (likely(work->count == 0)) return false;
    for (const struct job *j = work->sending; j != NULL; j = j->next) {
        const struct conn *c = takes_slices(j);
        if (c == NULL || conn_output_bytes(c) == 0) return true;
    }
    return inbox_pending(&work->done);
}

static void remember_clock(struct steady_memory m)
{
    note_set(NOTE_LEAD, m.lead_us);
    note_set(NOTE_LEAD_SINCE, m.since_us);
    note_set(NOTE_DOUBT_FROM, m.doubt_from_us);
    note_set(NOTE_DOUBT_UNTIL, m.doubt_until_us);
}

static bool init(void)
{
    agent_add_flags(backup_vitals_flags);
    notes_load(node.dir);
    steady_start((struct steady_memory){note_get(NOTE_LEAD), note_get(NOTE_LEAD_SINCE),
                                        note_get(NOTE_DOUBT_FROM), note_get(NOTE_DOUBT_UNTIL)},
                 remember_clock);
    if (!config.cluster_enabled && note_get(NOTE_COPIED) == INT64_MAX)
        /* A restart interrupted a full sync from another node. Outside a cluster that sync will
         * never finish, so mark it as ended. */
        note_set(NOTE_COPIED, steady_stamp_now());
    return true;
}

static void close_files(struct worker *w)
{
    if (w->index == 0) notes_flush();
}

const struct worker_module backup_module = {.on_demand = true,
                                            .state_bytes = sizeof(struct backup_work),
                                            .run_tool = recovery_run,
                                            .init = init,
                                            .go_on = go_on,
                                            .pending = has_work,
                                            .has_pending_work = backup_digest_runs,
                                            .release_log = release_log,
                                            .close_files = close_files};
const struct worker_module timeline_module = {.cluster_only = true,
                                              .enter_cluster = timeline_enter_cluster,
                                              .iteration_begin = timeline_follow};
