/* node/data/persistence/load.c: loads the node's data at startup. The main thread advances `phase`,
 * and the workers follow:
 *
 *             main thread                        each worker
 *   CHECKS    validates the WAL, finds its end   runs its event loop, answers LOADING
 *   REPLAYS   waits                              replays its slots in time slices
 *   OPENS     creates new WAL files, waits       opens its log
 *   IMPORTS, FOLLOWS: only when Redis's files are imported (import/start.c)
 *   READIES   waits                              starts its indexes, history and expiry
 *   SERVES    waits                              worker 0 accepts clients, if it does not yet
 *
 * Shutdown can interrupt any phase, and the WAL is not modified before replay has finished. If
 * the load is short, no client is accepted until it ends, so connections wait in the listen
 * backlog instead of getting LOADING. */
#include "node/data/persistence/load.h"

#include <stdio.h>
#include <time.h>
#include <unistd.h>

#include "cluster/control/member_file.h"
#include "engines/search/loading.h"
#include "engines/temporal/temporal.h"
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/fence.h"
#include "node/core/cluster_hooks.h"
#include "node/core/worker_priv.h"
#include "node/data/persistence/aside.h"
#include "node/data/persistence/bypass.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/dump_file.h"
#include "node/data/persistence/import/import.h"
#include "node/data/persistence/lives.h"
#include "node/data/persistence/log_check.h"
#include "node/data/persistence/log_copy.h"
#include "node/data/persistence/pace.h"
#include "node/data/persistence/renames.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/db/cold.h"
#include "shard/db/reserved.h"
#include "shard/exec/compaction.h"
#include "shard/exec/links.h"
#include "shard/journal/checkpoint.h"
#include "shard/journal/scrub.h"
#include "shard/journal/ship.h"
#include "shard/rt/notify.h"

#define QUIET_MS 100 /* Clients are not accepted during a load shorter than this. */
#define OFFLOAD_WAIT_MS 20u
#define SLICE_US 1000  /* Replay time between two event-loop iterations. */
#define REPORT_MS 1000 /* Interval between progress lines in the server log. */
#define TICK_MS 2      /* Timer interval while a worker waits for key-load-delay. */
/* A service manager kills a process that is not ready in time (systemd: 90 s). Each progress
 * report extends its timeout by this much. */
#define PATIENCE_US 30000000u

int64_t load_until_us;

/* ---- Reporting the progress of the load. */

void load_progress(uint64_t *done_out, uint64_t *total_out)
{
    const struct node_load *l = &node.load;
    uint64_t total = atomic_load_explicit(&l->file_bytes, memory_order_relaxed);
    uint64_t checked = atomic_load_explicit(&l->checked_bytes, memory_order_relaxed);
    uint64_t all = atomic_load_explicit(&l->replay_bytes, memory_order_relaxed) * node.shards;
    uint64_t replayed = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        replayed += atomic_load_explicit(&node.workers[i]->replayed_bytes, memory_order_relaxed);
    if (checked > total) checked = total; /* The total is only an estimate. */
    double share = total > 0 ? (double)checked / (double)total / 2 : 0;
    if (all > 0) share = 0.5 + (double)replayed / (double)all / 2;
    *total_out = total;
    *done_out = (uint64_t)(share * (double)total);
}

static void report_progress(const char *doing)
{
    uint64_t done, total, replay;
    load_progress(&done, &total);
    replay = atomic_load_explicit(&node.load.replay_bytes, memory_order_relaxed);
    double percent = total > 0 ? (double)done * 100 / (double)total : 100;
    log_notice("recovery", "%s %.1f{mb} MB of %s{source}: %.0f{percent} %% of the load is done",
               doing, (double)(replay > 0 ? replay : total) / (1 << 20), node.load.source, percent);
    notify_service("STATUS=Loading: %.0f %% done\nEXTEND_TIMEOUT_USEC=%u", percent, PATIENCE_US);
}

/* ---- Waiting for the workers and for signals, on the main thread. */

static void note_stop(int number)
{
    if (!atomic_exchange(&node.stopping, true))
        log_notice("stop", "%s{signal} received while loading the data: shutting down",
                   number == SIGINT ? "SIGINT" : "SIGTERM");
}

/* Waits up to wait_ms for LOAD_BELL, the workers' signal that a phase is done, or for a shutdown
 * signal. */
static void wait_bell(const sigset_t *signals, int64_t wait_ms)
{
    struct timespec t = {.tv_sec = wait_ms / 1000, .tv_nsec = wait_ms % 1000 * 1000000};
    int number = sigtimedwait(signals, NULL, &t);
    if (number == SIGTERM || number == SIGINT) note_stop(number);
}

static void enter_phase(enum node_phase phase)
{
    atomic_store_explicit(&node.load.phase, (uint32_t)phase, memory_order_release);
    for (uint32_t i = 0; i < node.shards; i++)
        io_wake(node.workers[i]->shard.io);
}

/* Waits until all workers have finished the phase. Returns false if one failed or the node is
 * shutting down. */
static bool wait_workers(const sigset_t *signals, const char *doing)
{
    struct node_load *l = &node.load;
    uint64_t reported_ns = clock_mono_ns(&clock_real);
    while (atomic_load_explicit(&l->workers_done, memory_order_acquire) < node.shards) {
        wait_bell(signals, REPORT_MS);
        if (atomic_load(&node.stopping)) return false;
        uint64_t now_ns = clock_mono_ns(&clock_real);
        if (now_ns - reported_ns < REPORT_MS * UINT64_C(1000000)) continue;
        reported_ns = now_ns;
        report_progress(doing);
    }
    atomic_store_explicit(&l->workers_done, 0, memory_order_relaxed);
    return !atomic_load_explicit(&l->failed, memory_order_acquire);
}

/* ---- Running the phases, on the main thread. */

bool load_watch(void *ctx, uint64_t done, uint64_t total)
{
    struct load_watch *w = ctx;
    atomic_store_explicit(&node.load.file_bytes, total, memory_order_relaxed);
    atomic_store_explicit(&node.load.checked_bytes, done, memory_order_relaxed);
    wait_bell(w->signals, 0);
    uint64_t now_ns = clock_mono_ns(&clock_real);
    if (now_ns - w->reported_ns >= REPORT_MS * UINT64_C(1000000)) {
        w->reported_ns = now_ns;
        report_progress("checking");
    }
    return !atomic_load(&node.stopping);
}

static void log_failure(const char *what, enum rc rc, const struct buf *why)
{
    log_warning("recovery", "%s{what}: %s{error}%s%.*s{reason}", what, rc_text(rc),
                why->len > 0 ? ": " : "", (int)why->len,
                why->len > 0 ? (const char *)why->data : "");
}

/* True if another member of this node's group was in sync, as far as the node last knew. */
static bool group_has_copy(struct io *io)
{
    struct member_file file;
    struct member me;
    char why[256];
    bool has_copy = false;
    member_file_init(&file, io, "raft");
    if (!config.cluster_enabled || member_file_read(&file, &me, why, sizeof why) != RC_OK)
        return false;
    const struct topo_group *g =
        me.topology != NULL ? topology_group_of(me.topology, me.node) : NULL;
    for (uint32_t i = 0; g != NULL && i < g->members_count; i++)
        has_copy |=
            !topo_id_equal(g->members[i].node, me.node) && g->members[i].standing != TOPO_OUTSIDE;
    topology_free(me.topology);
    return has_copy;
}

/* A member with a damaged WAL starts without one, and so can never lead before it has copied its
 * group's data. A WAL that was merely cut might, and would pass its loss on. */
static bool leave_damaged_wal(struct io *io, const struct buf *why)
{
    char name[ASIDE_NAME_BYTES];
    if (load_until_us != 0 || !group_has_copy(io) || !aside_move_wal(name)) return false;
    const uint8_t *advice = why->len > 0 ? memmem(why->data, why->len, ". Restore", 9) : NULL;
    log_warning("recovery",
                "%.*s{reason}. The WAL is SET ASIDE in %s{dir}/aside/%s{name}, and this node "
                "copies its data from its group",
                (int)(advice != NULL ? (size_t)(advice - why->data) : why->len),
                why->len > 0 ? (const char *)why->data : "", node.dir, name);
    return true;
}

static bool open_logs(struct io *io, const sigset_t *signals, bool *failed_out)
{
    struct load_watch w = {.signals = signals, .reported_ns = clock_mono_ns(&clock_real)};
    struct journal_opts opts = node_journal_opts(config.log_repair);
    struct buf why;
    char what[300];
    opts.until_us = load_until_us;
    journal_trusts_checkpoint = bypass_is_on;
    opts.watch = load_watch;
    opts.watch_ctx = &w;
    buf_init(&why, MEM_NODE);
    enum rc rc = journal_set_open(&opts, io, &node.journal_set, &why);
    bool was_damaged = rc == RC_CORRUPT && leave_damaged_wal(io, &why);
    if (was_damaged) {
        why.len = 0;
        rc = journal_set_open(&opts, io, &node.journal_set, &why);
    }
    (void)snprintf(what, sizeof what, "cannot open the WAL in %s", node.dir);
    bool stopped = rc == RC_CLOSED && atomic_load(&node.stopping);
    *failed_out = rc != RC_OK && !stopped;
    if (*failed_out) log_failure(what, rc, &why);
    buf_free(&why);
    if (rc == RC_OK) import_drop_part(io, was_damaged);
    if (rc == RC_OK)
        atomic_store_explicit(&node.load.replay_bytes, journal_set_bytes(node.journal_set),
                              memory_order_relaxed);
    return rc == RC_OK;
}

static bool begin_generation(void)
{
    struct buf why;
    buf_init(&why, MEM_NODE);
    enum rc rc = journal_set_start(node.journal_set, &why);
    if (rc != RC_OK) log_failure("cannot begin a new generation of the WAL", rc, &why);
    buf_free(&why);
    return rc == RC_OK;
}

/* Warns about keys in databases beyond `databases`, which may have been higher when the WAL was
 * written. */
static void report_hidden(uint64_t keys, uint32_t last)
{
    if (keys == 0) return;
    log_warning(
        "recovery",
        "%llu{keys} keys in databases up to %u{db} are kept, but no client reaches them: databases "
        "is %u. To use them start with databases %u",
        (unsigned long long)keys, last, config.databases, last + 1);
}

void load_report(uint64_t bytes)
{
    uint64_t keys = 0, hidden = 0;
    uint32_t last = 0;
    int64_t took_us = clock_wall_us(&clock_real) - node.load.start_wall_us;
    for (uint32_t i = 0; i < node.shards; i++)
        for (uint32_t db = 0; db < DATABASES_MAX; db++) {
            uint64_t here = db_count(node.workers[i]->shard.ks, (uint8_t)db);
            keys += here;
            if (db < config.databases || here == 0 ||
                (db == RESERVED_DB && (config.cluster_enabled || here <= PLACES_OF_ONE_NODE)))
                continue;
            hidden += here;
            if (db > last) last = db;
        }
    log_notice("recovery",
               "%llu{keys} keys loaded from %.1f{mb} MB of %s{source} in %.3f{seconds} seconds",
               (unsigned long long)keys, (double)bytes / (1 << 20), node.load.source,
               (double)took_us / 1e6);
    report_hidden(hidden, last);
}

/* It is not inlined, because the rules and the WAL's options together exceed a frame's limit. */
__attribute__((noinline)) static void take_tag_rules(void)
{
    struct tag_rules tags = journal_tag_rules(node.journal_set);
    slot_set_base_rules(&tags);
}

/* A member of a cluster needs no such check: without its WAL it never leads on its own authority. */
static bool wal_is_lost(void)
{
    if (config.cluster_enabled || !lives_had_wal() || access("log/MANIFEST", F_OK) == 0)
        return false;
    if (config.log_repair)
        log_warning("recovery", "the WAL of this node is gone: log-repair starts it without");
    else
        log_warning(
            "recovery",
            "the WAL of this node is gone: %s{dir}/log has no MANIFEST. Put the folder back, "
            "or mount its disk. To give up its data and start empty or from a dump, as before "
            "you restore a backup, delete %s/ancestry and what is left of log",
            node.dir, node.dir);
    return !config.log_repair;
}

static bool load_data(struct io *io, const sigset_t *signals, bool *failed_out)
{
    *failed_out = wal_is_lost();
    if (*failed_out || !open_logs(io, signals, failed_out)) return false;
    take_tag_rules();
    enter_phase(NODE_REPLAYS);
    *failed_out = !wait_workers(signals, "replaying") && !atomic_load(&node.stopping);
    if (*failed_out || atomic_load(&node.stopping)) return false;
    uint64_t base = journal_checkpoint_bytes(node.journal_set),
             all = journal_set_bytes(node.journal_set);
    if (all > 0) load_report(all);
    checkpoint_found(base, all - base);
    *failed_out = !begin_generation();
    if (!*failed_out && node.shards > 1) node.track = journal_track_new(node.shards);
    return !*failed_out;
}

bool load_step(enum node_phase phase, const sigset_t *signals, const char *doing)
{
    enter_phase(phase);
    return wait_workers(signals, doing);
}

static bool load_node(struct io *io, const sigset_t *signals, bool *failed_out)
{
    *failed_out = false;
    node.load.start_wall_us = clock_wall_us(&clock_real);
    node.load.source = "log";
    if (config.appendonly && !load_data(io, signals, failed_out)) return false;
    *failed_out = !load_step(NODE_OPENS, signals, "opening") && !atomic_load(&node.stopping);
    if (*failed_out || atomic_load(&node.stopping)) return false;
    /* An RDB file stores no slots, so load the cluster's tag rules first, to put imported keys into
     * the right slots. */
    if (config.cluster_enabled && cluster_keys() == 0) cluster_take_tag_rules();
    *failed_out = !import_run(io, signals) && !atomic_load(&node.stopping);
    if (*failed_out || atomic_load(&node.stopping)) return false;
    *failed_out = !load_step(NODE_READIES, signals, "preparing") && !atomic_load(&node.stopping);
    if (*failed_out || atomic_load(&node.stopping)) return false;
    /* Clients may be served from here on. Leave shutdown signals pending for the normal shutdown
     * path, which saves data and hands over. */
    sigset_t bell;
    (void)sigemptyset(&bell);
    (void)sigaddset(&bell, LOAD_BELL);
    *failed_out = !load_step(NODE_SERVES, &bell, "starting") && !atomic_load(&node.stopping);
    return !*failed_out && !atomic_load(&node.stopping);
}

/* ---- Each worker's share of the load. */

struct loading { /* Lets worker 0 begin accepting clients if the load takes long. */
    struct worker *worker;
    struct timer quiet;
    bool listens, failed;
};

static void accept_clients(struct loading *l)
{
    if (l->worker->index != 0 || l->listens || l->failed) return;
    l->listens = listen__open(l->worker);
    l->failed = !l->listens;
}

/* Starts accepting clients once QUIET_MS has passed. With no data to load it keeps waiting, so
 * that slow file creation never causes LOADING replies. */
static void on_quiet_over(struct timer *t)
{
    struct loading *l = container_of(t, struct loading, quiet);
    if (atomic_load_explicit(&node.load.file_bytes, memory_order_relaxed) > 0)
        accept_clients(l);
    else
        reactor_arm(&l->worker->shard.reactor, t, QUIET_MS);
}

/* Runs the event loop until the main thread reaches `phase`. Returns false if the node is
 * shutting down. */
static bool await(struct worker *w, enum node_phase phase)
{
    while (!atomic_load(&node.stopping)) {
        if (atomic_load_explicit(&node.load.phase, memory_order_acquire) >= (uint32_t)phase)
            return true;
        reactor_turn(&w->shard.reactor, true);
    }
    return false;
}

static void report(bool ok)
{
    if (!ok) atomic_store_explicit(&node.load.failed, true, memory_order_release);
    uint32_t done = atomic_fetch_add_explicit(&node.load.workers_done, 1, memory_order_acq_rel) + 1;
    if (done == node.shards) node_ring(LOAD_BELL);
}

struct pause {
    struct timer tick;
    struct reactor *reactor;
};

static void on_pause_tick(struct timer *t)
{
    struct pause *p = container_of(t, struct pause, tick);
    reactor_arm(p->reactor, t, TICK_MS);
}

void load_pause(struct worker *w, uint64_t records)
{
    int64_t delay = config.key_load_delay;
    if (delay == 0) return;
    uint64_t us = delay > 0 ? records * (uint64_t)delay : records / (uint64_t)-delay;
    uint64_t until_ns = clock_mono_ns(&clock_real) + us * 1000;
    struct pause p = {.tick = {.fire = on_pause_tick}, .reactor = &w->shard.reactor};
    reactor_arm(p.reactor, &p.tick, TICK_MS);
    while (clock_mono_ns(&clock_real) < until_ns && !atomic_load(&node.stopping) &&
           config.key_load_delay != 0)
        reactor_turn(p.reactor, true);
    timer_cancel(p.reactor->timers, &p.tick);
}

/* The WAL repeats the changes that left holes, but not the compaction that closed them. */
static void close_holes(struct shard *s)
{
    while (compaction_catch_up(s))
        reactor_turn(&s->reactor, false);
}

/* Other shards may have the values that must go to disk. This one sleeps, or it would offload the
 * value that it is building. */
static void let_others_offload(const struct shard *s)
{
    for (uint32_t ms = 0; ms < OFFLOAD_WAIT_MS; ms++) {
        if (!db_is_behind(s->ks) || headroom_has(headroom_reserve() / 4)) return;
        (void)usleep(1000);
    }
}

static bool wait_for_other_shards(struct shard *s)
{
    struct pause p = {.tick = {.fire = on_pause_tick}, .reactor = &s->reactor};
    reactor_arm(p.reactor, &p.tick, 1);
    reactor_turn(p.reactor, true);
    timer_cancel(p.reactor->timers, &p.tick);
    return !atomic_load(&node.stopping) && !atomic_load(&node.load.failed);
}

static bool wait_for_renamed_value(struct shard *s)
{
    pace_note_blocked(s);
    return wait_for_other_shards(s);
}

static bool wait_and_close_holes(struct shard *s)
{
    bool goes_on = wait_for_other_shards(s);
    if (goes_on) close_holes(s);
    return goes_on;
}

static enum rc replay_all(struct worker *w, struct shard_replay *p, struct buf *why)
{
    enum rc rc = RC_OK;
    bool more = true;
    while (rc == RC_OK && more && !atomic_load(&node.stopping)) {
        uint64_t records = shard_replay_records(p);
        rc = shard_replay_step(p, SLICE_US, &more, why);
        atomic_store_explicit(&w->replayed_bytes, shard_replay_bytes(p), memory_order_relaxed);
        reactor_turn(&w->shard.reactor, false);
        close_holes(&w->shard);
        let_others_offload(&w->shard);
        load_pause(w, shard_replay_records(p) - records);
    }
    return rc;
}

static bool replay(struct worker *w)
{
    if (node.journal_set == NULL) return true;
    struct shard_replay *p;
    struct buf why;
    buf_init(&why, MEM_NODE);
    enum rc rc = shard_replay_begin(&w->shard, node.journal_set, &p);
    if (rc == RC_OK) {
        if (!bypass_is_on) pace_begin(&w->shard, p, wait_and_close_holes);
        rc = bypass_begin(w, p, &why);
        if (rc == RC_OK) rc = replay_all(w, p, &why);
        bypass_end(w);
        pace_end(&w->shard);
        atomic_fetch_add(&node.load.records, shard_replay_records(p));
        shard_replay_end(p);
    }
    if (rc != RC_OK && !atomic_load(&node.stopping)) {
        char what[32];
        (void)snprintf(what, sizeof what, "shard %u", w->index);
        log_failure(what, rc, &why);
    }
    buf_free(&why);
    return rc == RC_OK;
}

bool load_take(struct worker *w, enum node_phase phase, bool (*step)(struct worker *w))
{
    if (!await(w, phase)) return false;
    if (atomic_load_explicit(&node.load.phase, memory_order_acquire) == (uint32_t)phase)
        report(step(w));
    return true;
}

/* Starts a shard's indexes, history and expiry. All shards do this before any serves clients,
 * because a transaction may run on another worker's shard before that worker has noticed the end of
 * the load. */
static bool make_ready(struct worker *w)
{
    search_set_loading(&w->shard, false);
    temporal_start(&w->shard);
    /* Start expiry only now: until the load ends, later commands may still need keys that have
     * expired. */
    shard_start_upkeep(&w->shard);
    if (w->index == 0) across.loaded(w);
    if (w->index == 0) cluster_rules_loaded(w);
    return true;
}

static void follow(struct worker *w, struct loading *l)
{
    if (config.appendonly) {
        if (!await(w, NODE_REPLAYS)) return;
        bool ok = replay(w);
        if (atomic_load(&node.stopping)) return;
        report(ok);
        while (node.load.phase == NODE_REPLAYS && wait_and_close_holes(&w->shard))
            continue;
    }
    if (!await(w, NODE_OPENS)) return;
    bool ok = worker__open_log(w);
    if (ok && w->index == 0 && w->shard.journal != NULL && !bypass_is_on)
        lives_begin(journal_recovered_us(w->shard.journal));
    if (ok && w->index == 0) ok = cluster_take_slots(w);
    report(ok);
    if (!import_follow(w) || !load_take(w, NODE_READIES, make_ready)) return;
    if (!await(w, NODE_SERVES)) return;
    accept_clients(l);
    report(!l->failed);
}

static bool holds_shard(uint32_t index)
{
    return worker_is_held(node.workers[index]);
}

static void load_shard(struct worker *w)
{
    struct loading l = {.worker = w, .quiet = {.fire = on_quiet_over}};
    search_set_loading(&w->shard, true);
    reactor_arm(&w->shard.reactor, &l.quiet, QUIET_MS);
    follow(w, &l);
    if (timer_armed(&l.quiet)) timer_cancel(w->shard.reactor.timers, &l.quiet);
}

static int run_tool(struct io *io)
{
    if (config.copy_log[0] != NULL) return log_copy_run(io);
    if (config.decrypt_dump[0] != NULL)
        return dump_file_decrypt(io, config.decrypt_dump[0], config.decrypt_dump[1]);
    return config.check_log ? log_check_run(io) : -1;
}

/* Opening the Raft log encrypts it with the first key. A wrong key file must be refused before
 * that, or the directory would need both files from then on. */
bool load_check_keys(struct io *io)
{
    struct buf why = {.tag = MEM_NODE};
    if (load_until_us != 0) return true; /* What is discarded needs no key. */
    enum rc rc = config.appendonly ? journal_check_keys(io, node.dir, &why) : RC_NOTFOUND;
    if (rc == RC_NOTFOUND) why.len = 0;
    bool ok = rc == RC_NOTFOUND ? import_can_decrypt(io, &why) : rc == RC_OK;
    if (!ok)
        log_warning("start",
                    "cannot read the data: %.*s{reason}. Nothing was changed. Start with "
                    "the encryption-key-file that it was written with",
                    (int)why.len, (const char *)why.data);
    buf_free(&why);
    return ok;
}

static bool init(void)
{
    node.shared.is_held_here = holds_shard;
    links_need_one_slot = &config.cluster_enabled;
    rename_host = (struct rename_host){.may_log_names = renames_may_log_names,
                                       .wait = wait_for_renamed_value};
    return true;
}

/* Keeps a cluster member's previous number of shards unless `shards` is set. A different number
 * loses its position in the group's replication stream, which failover relies on, so a new
 * machine or default must not change it. */
static void choose_shards(struct io *io)
{
    if (config.shards != 0 || !config.cluster_enabled) return;
    uint32_t logs = journal_dir_logs(io, node_journal_opts(false).dir);
    if (logs == 0 || logs == node.shards) return;
    log_notice(
        "start",
        "this member keeps the %u{shards} shard%s of its data; set `shards %u` to use all CPUs",
        logs, logs == 1 ? "" : "s", node.shards);
    node.shards = logs;
}

const struct worker_module load_module = {.choose_shards = choose_shards,
                                          .init = init,
                                          .run_tool = run_tool,
                                          .load = load_node,
                                          .load_shard = load_shard};
