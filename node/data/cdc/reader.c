/* node/data/cdc/reader.c: the reader thread and its jobs. Writes never wake this thread. While a job
 * waits for changes, the thread polls the ends of the WALs: often after a recent change, then less
 * often. Writes therefore pay nothing for it, and events come in batches. */
#include "node/data/cdc/reader.h"

#include <time.h>
#include <unistd.h>

#include "engines/cdc/group.h"
#include "node/core/push.h"
#include "node/data/cdc/cdc.h"
#include "node/data/cdc/intervals.h"
#include "node/data/cdc/member.h"
#include "node/data/persistence/late_log.h"
#include "node/data/persistence/renames.h"
#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"
#include "shard/base/thread.h"
#include "shard/exec/replay.h"

#define POLL_MIN_MS 1u
#define POLL_MAX_MS 10u
#define UPKEEP_MS 1000u
/* Transactions that one job may read before the other jobs run. */
#define SLICE_TRANSACTIONS 16384u
#define BATCH_BYTES (4u << 20)
#define BATCH_PARTS 256u
#define LARGE_BATCH_BYTES (64u << 10)
#define DELIVERY_MS 5000u /* The memory of a batch is expected back within this time. */
#define RETRY_MS 20u
#define ROOM_WAIT_MS_MAX 20000u
#define IDLE_FEEDS 32u
#define IDLE_FEED_MS 5000u
#define ERR_NO_LOG                                                                                 \
    "ERR change capture reads the WAL, and this node has none: CONFIG SET appendonly yes, then "   \
    "wait for its first checkpoint"

static struct {
    pthread_mutex_t lock;
    pthread_cond_t woken;
    bool started;
    struct cdc_job *submitted;
    struct journal_set *_Atomic set;
    /* With several shards, the cut limits what consumers may see. A single shard has no cut, and
     * reports its safe LSN through this listener instead. */
    struct log_listener listener;
    _Atomic uint64_t safe_lsn;
} shared = {.lock = PTHREAD_MUTEX_INITIALIZER, .woken = PTHREAD_COND_INITIALIZER};

static struct {
    pthread_mutex_t lock; /* Held while the thread runs a round of jobs. */
    struct cdc_log log;
    struct cdc_job *jobs;
    struct idle_feed {
        struct cdc_feed *feed;
        uint64_t since_ms;
    } idle[IDLE_FEEDS];
    /* Where a job last reached the end of the WAL. Generation 0 means that none has. */
    struct cdc_cursor last_end;
    uint64_t now_ms, upkeep_ms, active_ms;
    uint64_t delivered_ms; /* When a large batch last left for its consumer. */
    bool moves_base;       /* cdc_member_upkeep() has more to do. */
} reader = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- Cached feeds (open WAL readers). They stay open between jobs, because the next job usually
 * starts at the cursor where the last one ended. */

static void close_feed(struct cdc_feed **feed)
{
    if (*feed != NULL) cdc_feed_close(*feed);
    *feed = NULL;
}

static void put_aside(struct cdc_feed *feed)
{
    struct idle_feed *oldest = reader.idle;
    for (struct idle_feed *i = reader.idle; i < reader.idle + IDLE_FEEDS && oldest->feed != NULL;
         i++)
        if (i->feed == NULL || i->since_ms < oldest->since_ms) oldest = i;
    close_feed(&oldest->feed);
    *oldest = (struct idle_feed){feed, reader.now_ms};
}

enum rc cdc_reader_feed(const struct cdc_cursor *cursor, struct cdc_feed **out)
{
    for (struct idle_feed *i = reader.idle; i < reader.idle + IDLE_FEEDS; i++) {
        if (i->feed == NULL || !cdc_cursor_equal(cdc_feed_cursor(i->feed), cursor)) continue;
        *out = i->feed;
        i->feed = NULL;
        return RC_OK;
    }
    return cdc_feed_open(&reader.log, cursor, out);
}

/* ---- Running one job. */

static enum progress end_with(struct cdc_job *job, const char *error)
{
    job->error = error;
    return JOB_DONE;
}

enum progress cdc_reader_fail(struct cdc_job *job, enum rc rc)
{
    close_feed(&job->feed);
    if (rc == RC_NOTFOUND) return end_with(job, ERR_CURSOR_TOO_OLD);
    if (rc == RC_EXISTS)
        return end_with(
            job,
            "CURSORTOOOLD before change capture was used, a key outside your filter was renamed "
            "into it: run BGREWRITEAOF, empty your copy and read again from cursor 0");
    log_warning("cdc", "the WAL cannot be read: %s{error}", rc_text(rc));
    if (rc == RC_NOMEM)
        return end_with(job, CDC_NO_MEMORY
                        "try again with LIMIT 1. If that fails too, free memory, or run "
                        "BGREWRITEAOF, empty your copy and read again from cursor 0");
    return end_with(job, "IOERR the WAL cannot be read at that cursor: try again; if that fails "
                         "too, run BGREWRITEAOF and read from cursor 0");
}

enum progress cdc_job_end_with_text(struct cdc_job *job)
{
    buf_add_byte(&job->text, 0);
    return end_with(job, (const char *)job->text.data);
}

void cdc_request_format_cursor(const struct cdc_request *rq, struct buf *out)
{
    if (rq->route == CDC_OF_NODE)
        cdc_cursor_format(&rq->cursor, out);
    else
        stream_cursor_format(rq->slot, &rq->stream, &rq->cursor, out);
}

static const char *refusal_of(const struct cdc_job *job, enum rc rc)
{
    if (rc == RC_TOOBIG)
        return "CURSORTOOOLD a change repeats a very long name in too many events: run "
               "BGREWRITEAOF, empty your copy and read again from cursor 0";
    return job->rq.view.as_resp
               ? CDC_NO_MEMORY "the next events are too large. Free memory and try again"
               : CDC_NO_MEMORY "the next events are too large. Read them with FORMAT RESP LIMIT 1, "
                               "which takes less";
}

enum progress cdc_reader_refuse_events(struct cdc_job *job, enum rc rc)
{
    buf_free(&job->out);
    job->text.len = 0;
    buf_addf(&job->text, "%s. To skip them, which loses them, read from cursor ",
             refusal_of(job, rc));
    cdc_request_format_cursor(&job->rq, &job->text);
    return cdc_job_end_with_text(job);
}

bool cdc_reader_awaits_room(struct cdc_job *job, struct room_wait *w)
{
    if (reader.now_ms > w->last_ms + DELIVERY_MS) w->first_ms = reader.now_ms;
    w->last_ms = reader.now_ms;
    job->retry_ms = reader.now_ms + RETRY_MS;
    return reader.now_ms < reader.delivered_ms + DELIVERY_MS &&
           reader.now_ms < w->first_ms + ROOM_WAIT_MS_MAX && !job->hurried && !node.stopping;
}

/* The earlier events must be delivered first. A feed cannot go back, so the job reads them again. */
enum progress cdc_reader_step_back(struct cdc_job *job, enum rc rc)
{
    bool waits = rc == RC_NOMEM && job->events == 0 && job->rq.route != CDC_OF_MEMBER &&
                 cdc_reader_awaits_room(job, &job->room_wait);
    if (waits) {
        close_feed(&job->feed);
        buf_free(&job->out);
        return JOB_WAITS;
    }
    if (job->events == 0) job->rq.cursor = *cdc_feed_cursor(job->feed);
    close_feed(&job->feed);
    if (job->events == 0) return cdc_reader_refuse_events(job, rc);
    buf_free(&job->out);
    job->fitting_events = job->events;
    job->events = 0;
    return JOB_GOES_ON;
}

/* A batch is copied several times on its way, perhaps by a node that is fuller than this one. */
bool cdc_job_is_full(const struct cdc_job *job)
{
    return job->events >= (uint64_t)job->rq.limit ||
           (job->fitting_events > 0 && job->events >= job->fitting_events) ||
           job->out.len > min_u64(BATCH_BYTES, memory_budget.process_bytes / BATCH_PARTS);
}

/* Reads one slice of transactions, and makes events of them if `keeps`. Returns RC_OK if there
 * may be more, RC_AGAIN at the end of the WAL, RC_CLOSED if events do not fit, or RC_TOOBIG if they
 * repeat a long name. */
static enum rc read_slice(struct cdc_job *job, bool keeps)
{
    enum rc rc = RC_OK;
    for (uint32_t i = 0; i < SLICE_TRANSACTIONS; i++) {
        struct buf *changes;
        if ((rc = cdc_feed_next(job->feed, &changes)) != RC_OK) break;
        job->moved = true;
        reader.active_ms = reader.now_ms;
        if (!keeps) continue;
        if (cdc_member_takes_over(&job->rq, changes)) break;
        if (cdc_view_lacks_value(&job->rq.view, changes)) return RC_EXISTS;
        rc = cdc_add_events(&job->out, &job->rq.view, cdc_feed_cursor(job->feed), changes,
                            &job->events);
        if (rc != RC_OK) return rc == RC_NOMEM ? RC_CLOSED : RC_TOOBIG;
        if (cdc_job_is_full(job)) break;
    }
    if (rc == RC_AGAIN && !keeps) job->rq.start = CDC_FROM_CURSOR;
    return rc;
}

/* True if a checkpoint has passed the cursor. Nothing holds the WAL for a job that only seeks its end. */
static bool is_overtaken(const struct cdc_cursor *at)
{
    struct cdc_cursor origin;
    cdc_origin(&reader.log, false, &origin);
    return cdc_cursor_lags(at, &origin);
}

static enum progress run_at_cursor(struct cdc_job *job)
{
    struct cdc_request *rq = &job->rq;
    enum rc rc = job->feed != NULL ? RC_OK : cdc_reader_feed(&rq->cursor, &job->feed);
    /* To start at $ (the end of the stream), read up to the end: only reading finds an end position
     * that splits no transaction. */
    bool seeks = rq->start == CDC_FROM_END, hurried = job->hurried || node.stopping;
    if (rc == RC_OK && (seeks || rq->verb == CDC_READ)) rc = read_slice(job, !seeks);
    if (rc == RC_NOTFOUND && seeks && is_overtaken(&rq->cursor)) {
        close_feed(&job->feed);
        return JOB_GOES_ON;
    }
    if (rc == RC_CLOSED || rc == RC_TOOBIG)
        return cdc_reader_step_back(job, rc == RC_CLOSED ? RC_NOMEM : rc);
    if (rc != RC_OK && rc != RC_AGAIN) return cdc_reader_fail(job, rc);
    rq->cursor = *cdc_feed_cursor(job->feed);
    if (rq->route == CDC_OF_STREAM) {
        rq->cursor.generation = 0;
        return JOB_DONE;
    }
    if (rc == RC_AGAIN && job->moved) reader.last_end = rq->cursor;
    if (seeks)
        return hurried ? end_with(job, "UNBLOCKED the end of the WAL was not reached: try again")
                       : JOB_GOES_ON;
    if (rq->verb == CDC_SLOT_CREATE)
        return end_with(job, cdc_slot_create(&reader.log, rq->slot, &rq->cursor));
    if (rq->verb == CDC_SUBSCRIBE || job->events > 0 || hurried) return JOB_DONE;
    if (rc == RC_OK) return JOB_GOES_ON;
    return reader.now_ms >= job->until_ms ? JOB_DONE : JOB_WAITS;
}

static enum progress list_slots(struct cdc_job *job)
{
    struct reply r = {.out = &job->out, .proto = job->rq.view.proto};
    struct reply_later head = reply_later(&r, '*');
    (void)cdc_member_upkeep(&reader.log);
    uint32_t count = cdc_slots_reply(&reader.log, &r);
    if (job->rq.group != 0) count += cdc_member_list(&job->rq, &r);
    reply_later_done(&r, head, count);
    return JOB_DONE;
}

static enum progress run(struct cdc_job *job)
{
    struct cdc_request *rq = &job->rq;
    const struct cdc_log *log = &reader.log;
    if (log->set == NULL)
        return end_with(job,
                        shared.set == NULL
                            ? ERR_NO_LOG
                            : "IOERR the file log/SLOTS cannot be read: check its permissions");
    if (rq->route == CDC_OF_MEMBER) {
        reader.active_ms = reader.now_ms;
        return cdc_member_run(log, job, reader.now_ms);
    }
    if (rq->verb == CDC_SLOT_ADVANCE && cdc_member_advances_widened(log, job)) return JOB_DONE;
    if (rq->verb == CDC_SLOT_ADVANCE && !cdc_slot_exists(rq->slot) &&
        cdc_lag(log, &rq->cursor, &(uint64_t){0}) && cdc_member_give_up(rq->slot))
        return end_with(job, cdc_slot_create(log, rq->slot, &rq->cursor));
    if (rq->verb == CDC_SLOT_ADVANCE)
        return end_with(job, cdc_slot_advance(log, rq->slot, &rq->cursor));
    if (rq->verb == CDC_SLOT_DROP) return end_with(job, cdc_slot_drop(log, rq->slot));
    if (rq->verb == CDC_SLOT_LIST) return list_slots(job);
    if (job->feed == NULL && rq->start == CDC_FROM_SLOT)
        job->error = cdc_slot_cursor(rq->slot, &rq->cursor);
    else if (job->feed == NULL && rq->start != CDC_FROM_CURSOR)
        cdc_origin(log, rq->start == CDC_FROM_ORIGIN, &rq->cursor);
    if (job->feed == NULL && rq->start == CDC_FROM_END &&
        !cdc_cursor_lags(&reader.last_end, &rq->cursor))
        rq->cursor = reader.last_end;
    return job->error != NULL ? JOB_DONE : run_at_cursor(job);
}

static void arrive(struct worker *w, struct bytes body)
{
    struct cdc_job *job;
    memcpy(&job, body.data, sizeof(struct cdc_job *));
    job->done(w, job);
}

void cdc_job_return(struct cdc_job *job)
{
    worker_post(job->home, arrive, bytes_view(&job, sizeof(struct cdc_job *)));
}

/* ---- The main loop of the reader thread. */

static uint64_t visible(uint32_t log)
{
    return node.shards > 1 ? journal_track_cut(journal_track_shared(node.track), log)
                           : shared.safe_lsn;
}

static void upkeep(void)
{
    if (reader.log.set == NULL) {
        reader.log = (struct cdc_log){
            .set = shared.set, .io = node.workers[0]->shard.io, .visible = visible};
        if (reader.log.set != NULL && !cdc_slots_load(&reader.log)) reader.log.set = NULL;
    }
    if (reader.log.set == NULL) return;
    bool is_due = reader.now_ms >= reader.upkeep_ms;
    if (is_due || reader.moves_base) reader.moves_base = cdc_member_upkeep(&reader.log);
    if (!is_due) return;
    if (reader.now_ms > IDLE_FEED_MS) intervals_close(reader.now_ms - IDLE_FEED_MS);
    reader.upkeep_ms = reader.now_ms + UPKEEP_MS;
    cdc_slots_upkeep(&reader.log);
    for (struct idle_feed *i = reader.idle; i < reader.idle + IDLE_FEEDS; i++)
        if (reader.now_ms - i->since_ms > IDLE_FEED_MS) close_feed(&i->feed);
}

/* Runs one slice of every job. Returns how many milliseconds the thread may sleep. */
static uint64_t turn(struct cdc_job *fresh)
{
    reader.now_ms = clock_now_ms();
    if (shared.set != NULL) upkeep();
    bool goes_on = reader.moves_base;
    for (struct cdc_job *job; (job = fresh) != NULL; reader.jobs = job) {
        fresh = job->next;
        job->next = reader.jobs;
    }
    for (struct cdc_job **link = &reader.jobs, *job; (job = *link) != NULL;) {
        bool rests = reader.now_ms < job->retry_ms && !job->hurried;
        enum progress progress = rests ? JOB_WAITS : run(job);
        if (job->feed != NULL) cdc_feed_rest(job->feed);
        goes_on |= progress == JOB_GOES_ON;
        if (progress != JOB_DONE) {
            link = &job->next;
            continue;
        }
        *link = job->next;
        if (job->out.len > LARGE_BATCH_BYTES) reader.delivered_ms = reader.now_ms;
        if (job->feed != NULL) put_aside(job->feed);
        cdc_job_return(job);
    }
    if (goes_on || reader.jobs == NULL) return goes_on ? 0 : UPKEEP_MS;
    return reader.now_ms - reader.active_ms < UPKEEP_MS ? POLL_MIN_MS : POLL_MAX_MS;
}

static struct cdc_job *wait_for_jobs(uint64_t ms)
{
    int64_t ns = (int64_t)(clock_mono_ns(&clock_real) + ms * 1000000);
    const struct timespec until = {ns / 1000000000, ns % 1000000000};
    (void)pthread_mutex_lock(&shared.lock);
    if (shared.submitted == NULL && ms > 0)
        (void)pthread_cond_clockwait(&shared.woken, &shared.lock, CLOCK_MONOTONIC, &until);
    struct cdc_job *jobs = shared.submitted;
    shared.submitted = NULL;
    (void)pthread_mutex_unlock(&shared.lock);
    return jobs;
}

static void *read_for_ever(void *unused)
{
    for (uint64_t sleep_ms = 0;;) {
        struct cdc_job *fresh = wait_for_jobs(sleep_ms);
        (void)pthread_mutex_lock(&reader.lock);
        sleep_ms = turn(fresh);
        (void)pthread_mutex_unlock(&reader.lock);
    }
    return unused;
}

/* ---- Functions that other threads call. */

static void note_safe_lsn(void *ctx)
{
    const struct shard *s = ctx;
    uint64_t lsn = s->journal != NULL ? journal_safe_lsn(s->journal) : 0;
    if (lsn > shared.safe_lsn) atomic_store_explicit(&shared.safe_lsn, lsn, memory_order_release);
}

const char *cdc_reader_start(struct worker *w)
{
    if (w->shard.journal == NULL || late_log_is_partial()) return ERR_NO_LOG;
    if (shared.set != NULL) return NULL;
    renames_keep_values();
    if (node.shards == 1) {
        if (shared.listener.ctx == NULL) shard_on_log(&w->shard, &shared.listener);
        shared.listener.moved = note_safe_lsn;
        shared.listener.ctx = &w->shard;
        shared.safe_lsn = journal_safe_lsn(w->shard.journal);
    }
    (void)pthread_mutex_lock(&shared.lock);
    shared.started = shared.started || thread_start("cdc", read_for_ever, NULL, NULL) == 0;
    if (shared.started) shared.set = node.journal_set;
    (void)pthread_mutex_unlock(&shared.lock);
    return shared.set != NULL
               ? NULL
               : "ERR the thread that reads the WAL cannot start: raise the limit of processes";
}

void cdc_reader_submit(struct cdc_job *job)
{
    int64_t block_ms = job->rq.block_ms;
    job->until_ms = block_ms < 0    ? 0
                    : block_ms == 0 ? UINT64_MAX
                                    : clock_now_ms() + 1 + (uint64_t)block_ms;
    (void)pthread_mutex_lock(&shared.lock);
    job->next = shared.submitted;
    shared.submitted = job;
    (void)pthread_mutex_unlock(&shared.lock);
    (void)pthread_cond_signal(&shared.woken);
}

void cdc_release_log(void)
{
    (void)pthread_mutex_lock(&reader.lock);
    shared.set = NULL;
    if (reader.log.set != NULL) cdc_slots_upkeep(&reader.log);
    reader.log.set = NULL;
    reader.last_end.generation = 0;
    reader.moves_base = false;
    intervals_close(UINT64_MAX);
    for (struct cdc_job *job = reader.jobs; job != NULL; job = job->next)
        close_feed(&job->feed);
    for (uint32_t i = 0; i < IDLE_FEEDS; i++)
        close_feed(&reader.idle[i].feed);
    (void)pthread_mutex_unlock(&reader.lock);
}
