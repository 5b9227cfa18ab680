/* node/data/persistence/dump.c: writes a dump in three steps.
 *
 * 1. Worker 0 pauses all shards (saving.h) and starts each shard's scan.
 * 2. The shards append encoded pieces to a queue. A background thread writes them to a temporary
 *    file or a sink.
 * 3. After the last piece, that thread syncs the file and renames it over the previous dump.
 *
 * A dump that fails, is cancelled or is interrupted by shutdown leaves the previous one
 * unchanged. */
#include "node/data/persistence/dump.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "engines/rules/rules.h"
#include "engines/search/loading.h"
#include "engines/temporal/temporal.h"
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/handover.h"
#include "node/core/text.h"
#include "node/data/persistence/bypass.h"
#include "node/data/persistence/dump_file.h"
#include "node/data/persistence/dump_record.h"
#include "node/data/persistence/saving.h"
#include "node/operator/admin/pause.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/crc.h"
#include "shard/base/durable.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"
#include "shard/rdb/rdb.h"
#include "shard/script/script.h"
#include "shard/snapshot/dump.h"
#include "shard/snapshot/pieces.h"
#include "shard/snapshot/spill.h"

#define SYNC_EVERY_BYTES (32u << 20) /* Syncing at this interval keeps the final sync short. */
#define WRITE_BACK_BYTES (1u << 20)
#define CACHED_BYTES (8u << 20)
#define AGAIN_MS 5000 /* Delay before a save point retries a failed dump. */
#define TICK_MS 5u
#define LAST_TRIES 3u

struct piece {
    struct piece *next;
    struct snap_piece p;
    _Atomic uint64_t *waiting; /* The backpressure counter that includes this piece's bytes. */
    size_t len;
    /* If `spill` is set, the bytes are in that file. `rc` is the error that has lost them. */
    const struct spill *spill;
    struct spill_range range;
    enum rc rc;
};
struct dump_waiter {
    struct dump_waiter *next;
    dump_callback *dump_waiter;
    void *ctx;
};

static enum rc begin_walks(struct worker *w);
static void cannot_begin(enum rc rc);
static const struct saving dump = {.begin = begin_walks, .failed = cannot_begin};
static void cannot_send(enum rc rc);
static const struct saving sending = {.begin = begin_walks, .failed = cannot_send};

static struct {
    pthread_mutex_t mutex;
    pthread_cond_t came;
    struct piece *head, **tail; /* The queue, guarded by the mutex. */
    /* While a large value is being written in several pieces, only pieces with this key may leave
     * the queue. */
    const void *key;
    uint32_t left;            /* Shards still producing pieces, guarded by the mutex. */
    _Atomic uint64_t waiting; /* Bytes in the queue. */
    atomic_bool stops;
    struct snap_dump out[SHARDS_MAX];
    struct spill *spills[SHARDS_MAX]; /* Each shard makes its own, and the writer frees them. */
    /* Encoded function libraries and engine state, written before the keys. */
    struct spill_blocks definitions;
    uint64_t begin_dirty;
    bool has_wal;
    const struct dump_sink *sink; /* NULL when writing the dump file. */

    /* Other threads read the fields below. */
    atomic_bool failed; /* The last dump failed. Cancelling does not count as failure. */
    atomic_bool whole;  /* The last dump completed. */
    _Atomic int64_t saved_s, last_ms;
    _Atomic uint64_t saved_dirty, count;

    atomic_bool stop_asked, last;

    /* Only worker 0 uses the fields below. */
    struct dump_waiter *waiters;
    bool scheduled;
    /* Attempts at the final dump before shutdown. Writes are paused while this is above 0. */
    uint32_t last_tries;
    int64_t tried_ms;
    uint64_t layout; /* layout_of() when it was last looked at. */
    struct timer tick;
    struct timer save_point; /* Armed while a save point waits for another snapshot. */
} run = {.mutex = PTHREAD_MUTEX_INITIALIZER, .came = PTHREAD_COND_INITIALIZER, .last_ms = -1};

static struct snap_pieces *part_of(const struct worker *w)
{
    return module_state(w, dump);
}

static uint64_t dirty(void)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        sum += stat_get(&node.workers[i]->shard.stats.dirty);
    return sum;
}

/* ---- Step 2: the queue through which the shards pass pieces to the writer thread. */

static void push(struct piece *p)
{
    (void)pthread_mutex_lock(&run.mutex);
    if (p != NULL) {
        *run.tail = p;
        run.tail = &p->next;
    } else {
        run.left--;
    }
    (void)pthread_cond_signal(&run.came);
    (void)pthread_mutex_unlock(&run.mutex);
}

/* Without a usable disk the piece stays in memory, for as long as there is any. */
static void spill_piece(struct spill **spill, struct piece *p)
{
    if (*spill == NULL) *spill = spill_new();
    enum rc rc = spill_write(*spill, buf_bytes(&p->p.bytes), &p->range);
    if (rc != RC_OK && headroom_has(headroom_reserve() / 2)) return;
    p->spill = *spill;
    p->rc = rc;
    buf_free(&p->p.bytes);
}

static void on_piece(struct snap_pieces *d, const struct snap_piece *piece)
{
    struct piece *p = mem_alloc(MEM_EXEC, sizeof *p);
    *p = (struct piece){.p = *piece,
                        .len = piece->bytes.len,
                        .waiting = piece->key != NULL ? &d->held_waiting : &run.waiting};
    if (p->len > 0 && spill_is_due(atomic_fetch_add(p->waiting, p->len) + p->len))
        spill_piece(&run.spills[d->shard->index], p);
    push(p);
}

static void on_over(struct snap_pieces *d)
{
    (void)d;
    push(NULL);
}

/* Removes and returns the first piece that may be written next, or NULL if there is none yet. */
static struct piece *take_piece(void)
{
    struct piece **link = &run.head;
    while (*link != NULL && run.key != NULL && (*link)->p.key != run.key)
        link = &(*link)->next;
    struct piece *p = *link;
    if (p == NULL) return NULL;
    *link = p->next;
    if (run.tail == &p->next) run.tail = link;
    run.key = p->p.more ? p->p.key : NULL;
    return p;
}

/* Waits for the next piece. Returns NULL when no more will come. After a cancellation a large
 * value may be incomplete, which is harmless because the file is discarded. */
static struct piece *next_piece(void)
{
    (void)pthread_mutex_lock(&run.mutex);
    struct piece *p = take_piece();
    while (p == NULL && run.left > 0) {
        (void)pthread_cond_wait(&run.came, &run.mutex);
        p = take_piece();
    }
    run.key = p == NULL ? NULL : run.key;
    if (p == NULL) p = take_piece();
    (void)pthread_mutex_unlock(&run.mutex);
    return p;
}

/* ---- steps 2 and 3: the writer thread */

struct file {
    char path[64];
    struct dump_file out;
    int fd, err; /* `err` is the errno of the first failure. */
    uint64_t sum, bytes, sent, synced;
};

static void fail(struct file *f, int err)
{
    if (f->err == 0) f->err = err;
    atomic_store(&run.stops, true); /* The remaining pieces are discarded. */
}

/* Starts writing the file to the disk in small steps, because a sync of many megabytes keeps a CPU
 * for milliseconds. Beside a WAL no start reads the dump, so its pages are reused as soon as they
 * are on disk. Both calls are only advice: the next sync reports a failure. */
static void write_back(struct file *f)
{
    if (f->bytes - f->sent < WRITE_BACK_BYTES) return;
    f->sent = f->bytes;
    (void)sync_file_range(f->fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    if (run.has_wal && f->sent > CACHED_BYTES)
        (void)posix_fadvise(f->fd, 0, (off_t)(f->sent - CACHED_BYTES), POSIX_FADV_DONTNEED);
}

static void write_out(struct file *f, struct bytes b, bool sums)
{
    /* moonctl reads the dump of a restore from a Unix socket, and ignores its checksum. */
    if (sums && !bypass_is_on) f->sum = crc64(f->sum, b.data, b.len);
    if (run.sink != NULL) {
        if (atomic_load(&run.stops) || !run.sink->write(b)) fail(f, ECANCELED);
        return;
    }
    int err = f->err == 0 ? dump_file_write(&f->out, b) : 0;
    if (err != 0) fail(f, err);
    f->bytes += b.len;
    if (f->err == 0) write_back(f);
    if (f->err != 0 || f->bytes - f->synced < SYNC_EVERY_BYTES) return;
    f->synced = f->bytes;
    if (fdatasync(f->fd) != 0) fail(f, errno);
}

static void fail_for_spill(struct file *f, enum rc rc)
{
    log_warning("dump",
                "memory is short, and a temporary file has failed: %s{error}; check the disk of "
                "the data directory",
                rc_text(rc));
    fail(f, rc == RC_NOSPACE ? ENOSPC : EIO);
}

static void write_piece(struct file *f, struct piece *p)
{
    if (p->spill != NULL && p->rc == RC_OK) p->rc = spill_read(p->spill, &p->range, &p->p.bytes);
    if (p->rc == RC_OK)
        write_out(f, buf_bytes(&p->p.bytes), true);
    else
        fail_for_spill(f, p->rc);
}

static void write_definitions(struct file *f)
{
    for (enum rc rc = RC_AGAIN; rc == RC_AGAIN;) {
        struct buf block;
        rc = spill_blocks_take(&run.definitions, &block);
        if (rc == RC_OK || rc == RC_AGAIN)
            write_out(f, buf_bytes(&block), true);
        else
            fail_for_spill(f, rc);
        buf_free(&block);
    }
    spill_blocks_free(&run.definitions);
}

static void free_spills(void)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        if (run.spills[i] != NULL) spill_free(run.spills[i]);
        run.spills[i] = NULL;
    }
}

static void write_all(struct file *f)
{
    struct buf around;
    buf_init(&around, MEM_EXEC);
    rdb_save_head(&around, REDIS_VERSION_SPOKEN, clock_wall_us(&clock_real) / 1000000);
    write_out(f, buf_bytes(&around), true);
    write_definitions(f);
    for (struct buf bypassed; bypass_take(&bypassed); buf_free(&bypassed))
        write_out(f, buf_bytes(&bypassed), true);
    for (struct piece *p = next_piece(); p != NULL; p = next_piece()) {
        if (!atomic_load(&run.stops)) write_piece(f, p);
        atomic_fetch_sub(p->waiting, p->len);
        buf_free(&p->p.bytes);
        mem_free(MEM_EXEC, p, sizeof *p);
    }
    free_spills();
    around.len = 0;
    rdb_save_end(&around, f->sum);
    write_out(f, buf_bytes(&around), false);
    buf_free(&around);
    int err = f->err == 0 && run.sink == NULL ? dump_file_end(&f->out) : 0;
    if (err != 0) fail(f, err);
}

/* Syncs the file and renames it over the previous dump. Returns true on success. */
static bool publish(struct file *f)
{
    char name[256];
    config_text("dbfilename", name);
    if (f->fd >= 0 && f->err == 0 && fdatasync(f->fd) != 0) fail(f, errno);
    if (f->fd >= 0 && close(f->fd) != 0) fail(f, errno);
    bool whole = f->err == 0 && !atomic_load(&run.stops);
    if (whole && rename(f->path, name) != 0) fail(f, errno);
    if (whole && f->err == 0 && !durable_sync(".")) fail(f, errno);
    if (!whole || f->err != 0) (void)unlink(f->path);
    return whole && f->err == 0;
}

static void note_end(bool ok, bool failed)
{
    atomic_store(&run.whole, ok);
    if (ok || failed) atomic_store(&run.failed, failed);
    atomic_store(&run.last_ms, saving_ms(&dump));
    if (ok) {
        atomic_store(&run.saved_s, clock_wall_us(&clock_real) / 1000000);
        atomic_store(&run.saved_dirty, run.begin_dirty);
        atomic_fetch_add(&run.count, 1);
    }
    saving_over();
}

static void *write_file(void *arg)
{
    (void)arg;
    struct file f = {.fd = -1};
    (void)snprintf(f.path, sizeof f.path, "temp-%d.rdb", (int)getpid());
    f.fd = open(f.path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, FILE_MODE);
    int err = f.fd < 0 ? errno : dump_file_begin(&f.out, f.fd);
    if (err != 0) fail(&f, err);
    write_all(&f);
    dump_file_free(&f.out);
    bool ok = publish(&f);
    if (ok)
        log_notice("dump", "%.1f{mb} MB saved", (double)f.bytes / (1 << 20));
    else if (f.err != 0)
        log_warning("dump", "the dump failed, and the previous one is kept: %s{error}",
                    strerror(f.err));
    else
        log_notice("dump", "the dump was cancelled, and the previous one is kept");
    note_end(ok, f.err != 0);
    return NULL;
}

static void *write_to_sink(void *arg)
{
    (void)arg;
    struct file f = {.fd = -1};
    write_all(&f);
    run.sink->end(f.err == 0);
    saving_over();
    return NULL;
}

/* ---- step 1: begin, with all shards paused */

static bool is_data(uint8_t db, const struct record *r)
{
    (void)r;
    return db < STAGING_FIRST_DB || !node.load.stages;
}

static void save_definition(void *blocks, uint8_t engine, const struct engine_record *u)
{
    struct spill_blocks *b = blocks;
    dump_record_write(&b->open, engine, u);
    spill_blocks_cut(b);
}

static enum rc begin_walks(struct worker *leader)
{
    if (rules_are_torn()) return RC_AGAIN;
    run.tail = &run.head;
    run.key = NULL;
    run.left = node.shards;
    run.begin_dirty = dirty();
    run.has_wal = config.appendonly;
    atomic_store(&run.stops, false);
    spill_blocks_init(&run.definitions, MEM_EXEC);
    if (slot_rules()->len > 0)
        rdb_save_about(&run.definitions.open, RDB_TAG_RULES, tag_rules_text(slot_rules()));
    script_save_libraries(&run.definitions.open);
    /* This state is the same on all shards, so one shard's copy suffices. */
    engines_restate(&leader->shard, save_definition, &run.definitions);
    int64_t now_ms = reactor_now_ms(&leader->shard.reactor);
    for (uint32_t i = 0; i < node.shards; i++) {
        snap_dump_init(&run.out[i], now_ms);
        run.out[i].out.wants = is_data;
        run.out[i].out.engine_record = dump_record_write;
    }
    bool keeps_expired = run.sink != NULL || temporal_is_on(&leader->shard);
    bool with_words = run.sink == NULL || run.sink->begin(&run.definitions.open, run.out);
    for (uint32_t i = 0; i < node.shards; i++) {
        snap_pieces_begin(part_of(node.workers[i]), &run.out[i].out, keeps_expired ? 0 : now_ms);
        if (!with_words) search_leave_out_words(&node.workers[i]->shard);
    }
    /* The scans have begun and only this thread can finish the dump, so failing to create it is
     * fatal. */
    int err = thread_start("dump", run.sink != NULL ? write_to_sink : write_file, NULL, NULL);
    assert(err == 0);
    return RC_OK;
}

static void cannot_begin(enum rc rc)
{
    if (rc != RC_CLOSED) log_warning("dump", "cannot begin: %s{error}", rc_text(rc));
    atomic_store(&run.whole, false);
    atomic_store(&run.failed, true);
    saving_over();
}

static void cannot_send(enum rc rc)
{
    (void)rc;
    run.sink->end(false);
    saving_over();
}

/* ---- Starting, cancelling and waiting for dumps, on worker 0. */

bool dump_send(struct worker *w, const struct dump_sink *sink)
{
    if (rules_are_torn() || !saving_begin(w, &sending)) return false;
    run.sink = sink;
    return true;
}

static void arm(struct worker *w)
{
    if (!timer_armed(&run.tick)) reactor_arm(&w->shard.reactor, &run.tick, TICK_MS);
}

/* Returns a digest of what decides which keys are this node's, or 0 if that is not known now. */
static uint64_t layout_of(const struct worker *w)
{
    const struct slotmap *m = w->map;
    if (m == NULL || m->unconfirmed || rules_are_torn()) return 0;
    uint64_t sum = crc64(0, slot_rules()->text, slot_rules()->len);
    uint16_t group = m->nodes[w->map_me].group;
    if (group != SLOTMAP_NONE)
        sum = crc64(sum, m->ranges + m->groups[group].first_range,
                    m->groups[group].ranges_count * sizeof *m->ranges);
    return sum | 1;
}

enum dump_begin dump_begin(struct worker *w)
{
    /* A dump would lack the keys that are between two slots. One that nobody waits for does not
     * hurry the snapshot before it. */
    bool begins = !rules_are_torn() && saving_now() == NULL && saving_begin(w, &dump);
    if (run.waiters != NULL || dump_is_last()) saving_await();
    if (begins) {
        run.sink = NULL;
        if (layout_of(w) != 0) run.layout = layout_of(w);
        run.tried_ms = (int64_t)reactor_mono_ms(&w->shard.reactor);
        return DUMP_BEGINS;
    }
    return saving_now() == &dump ? DUMP_RUNS : DUMP_HINDERED;
}

void dump_wait(struct worker *w, dump_callback *dump_waiter, void *ctx)
{
    struct dump_waiter *n = mem_alloc(MEM_NODE, sizeof *n);
    *n = (struct dump_waiter){.next = run.waiters, .dump_waiter = dump_waiter, .ctx = ctx};
    run.waiters = n;
    saving_await();
    arm(w);
}

void dump_schedule(struct worker *w)
{
    run.scheduled = true;
    arm(w);
}

enum dump_cancelled dump_cancel(struct worker *w)
{
    (void)w;
    if (dump_is_last()) return DUMP_NONE;
    if (saving_now() == &dump) {
        atomic_store(&run.stops, true);
        return DUMP_CANCELLED;
    }
    bool was = run.scheduled;
    run.scheduled = false;
    return was ? DUMP_UNSCHEDULED : DUMP_NONE;
}

static void notify_waiters(struct worker *w)
{
    struct dump_waiter *list = run.waiters;
    run.waiters = NULL;
    while (list != NULL) {
        struct dump_waiter *n = list;
        list = n->next;
        n->dump_waiter(w, n->ctx, atomic_load(&run.whole));
        mem_free(MEM_NODE, n, sizeof *n);
    }
}

static void give_up_stop(void)
{
    log_warning("stop", "the keys could not be saved, so the node keeps running. A second signal "
                        "or SHUTDOWN NOSAVE stops it without saving");
    handover_cancel();
    if (run.last_tries > 0) pause_writes(false);
    pause_look_everywhere();
    run.last_tries = 0;
    atomic_store(&run.whole, false);
    atomic_store(&run.last, false);
}

static void after_dump(struct worker *w)
{
    if (dump_is_last() && !atomic_load(&node.stopping)) {
        if (run.last_tries == 0) return;
        if (!atomic_load(&run.whole)) {
            give_up_stop();
        } else if (dirty() != run.begin_dirty && !role_is_replica() &&
                   run.last_tries++ < LAST_TRIES) {
            /* A write was still in flight when the dump began, so dump again. */
            run.scheduled = true;
            return;
        } else {
            node_stop();
        }
    }
    notify_waiters(w);
}

static void on_tick(struct timer *t)
{
    (void)t;
    struct worker *w = node.workers[0];
    if (saving_now() != &dump && !run.scheduled) after_dump(w);
    if (run.scheduled && dump_begin(w) == DUMP_BEGINS) run.scheduled = false;
    if (run.scheduled || run.waiters != NULL || dump_is_last()) arm(w);
}

/* ---- Save points (the `save` setting). */

/* Keys that have moved here are in no dump that would be loaded for them, however old they are. */
static bool lacks_moved_keys(const struct worker *w, uint64_t dumps)
{
    static uint64_t dumps_due;
    uint64_t now = layout_of(w);
    if (now == 0 || !dump_is_due_at_stop()) return false;
    if (now != run.layout && run.layout != 0 && cluster_keys() > 0) dumps_due = dumps + 1;
    run.layout = now;
    return dumps < dumps_due;
}

static bool is_due(const struct worker *w)
{
    char text[256];
    int64_t seconds, changes, now_s = reactor_now_ms(&w->shard.reactor) / 1000;
    struct dump_facts f;
    dump_facts(&f);
    if (f.failed && (int64_t)reactor_mono_ms(&w->shard.reactor) - run.tried_ms < AGAIN_MS)
        return false;
    if (lacks_moved_keys(w, f.count)) return true;
    config_text("save", text);
    for (char *at = text, *end; *at != 0; at = end) {
        seconds = strtoll(at, &end, 10);
        changes = strtoll(end, &end, 10);
        if (end == at) return false; /* The setting's text was truncated. */
        if (f.changes >= (uint64_t)changes && now_s - f.saved_s > seconds) return true;
    }
    return false;
}

/* ---- the final dump before shutdown */

bool dump_is_due_at_stop(void)
{
    char points[256];
    /* The lock is needed because the main thread calls this too, and no barrier pauses that
     * thread. */
    config_lock();
    config_text("save", points);
    bool has_wal = config.appendonly;
    config_unlock();
    return !has_wal && points[0] != 0 && !node_loading() &&
           !(atomic_load(&node.role_limits) & ROLE_LOADING);
}

static bool save_before_stop(const sigset_t *signals, const char *signal_name)
{
    (void)signals;
    if (!dump_is_due_at_stop()) return false;
    log_notice("stop", "%s{signal} received: saving all keys first", signal_name);
    atomic_store(&run.stop_asked, true);
    return true;
}

bool dump_is_last(void)
{
    return atomic_load(&run.last);
}

static void hold_writes(struct worker *w)
{
    if (!barrier_begin(w)) {
        give_up_stop();
        return;
    }
    pause_writes(true);
    barrier_end();
    run.last_tries = 1;
    /* Cancel a running dump: it began before writes were paused. */
    if (saving_now() == &dump) atomic_store(&run.stops, true);
    dump_schedule(w);
}

void dump_last(struct worker *w)
{
    if (!atomic_exchange(&run.last, true)) worker_later(w, hold_writes);
}

/* Under heavy writes a checkpoint runs at every whole second, so a save point that is due looks for
 * the gap after it. */
static void begin_if_due(struct timer *t)
{
    struct worker *w = node.workers[0];
    if (node_loading() || atomic_load(&node.stopping) || dump_is_last()) return;
    if (atomic_load(&node.role_limits) & ROLE_LOADING)
        return; /* A full sync has dropped the keys, so do not overwrite the last dump. */
    if (saving_now() == &dump || !is_due(w)) return;
    if (saving_now() == NULL)
        (void)dump_begin(w);
    else if (!timer_armed(t))
        reactor_arm(&w->shard.reactor, t, TICK_MS);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index != 0 || node_loading() || atomic_load(&node.stopping)) return;
    if (atomic_exchange(&run.stop_asked, false)) dump_last(w);
    begin_if_due(&run.save_point);
}

static bool has_time(void)
{
    return saving_now() == &dump && !saving_is_awaited() && !dump_is_last();
}

static bool open_module(struct worker *w)
{
    struct snap_pieces *d = part_of(w);
    d->shard = &w->shard;
    d->piece = on_piece;
    d->over = on_over;
    d->waiting = &run.waiting;
    d->stops = &run.stops;
    d->has_time = has_time;
    snap_pieces_init(d);
    if (w->index != 0) return true;
    atomic_store(&run.saved_s, node.start_wall_us / 1000000);
    run.tick = (struct timer){.fire = on_tick};
    run.save_point = (struct timer){.fire = begin_if_due};
    return true;
}

static bool has_pending_work(const struct worker *w)
{
    bool runs = saving_now() == &dump || saving_now() == &sending;
    if (runs) atomic_store(&run.stops, true);
    return part_of(w)->out != NULL || (w->index == 0 && (runs || run.waiters != NULL));
}

const struct worker_module dump_module = {.state_bytes = sizeof(struct snap_pieces),
                                          .open = open_module,
                                          .cron = cron,
                                          .has_pending_work = has_pending_work,
                                          .before_stop = save_before_stop};

/* ---- Statistics for INFO. */

void dump_facts(struct dump_facts *out)
{
    bool runs = saving_now() == &dump;
    *out = (struct dump_facts){
        .runs = runs,
        .failed = atomic_load(&run.failed),
        .saved_s = atomic_load(&run.saved_s),
        .last_ms = atomic_load(&run.last_ms),
        .current_ms = saving_ms(&dump),
        .changes = dirty() - atomic_load(&run.saved_dirty),
        .count = atomic_load(&run.count),
    };
    for (uint32_t i = 0; runs && i < node.shards; i++) {
        out->keys += stat_get(&part_of(node.workers[i])->keys);
        out->keys_total += stat_get(&part_of(node.workers[i])->keys_total);
    }
}
