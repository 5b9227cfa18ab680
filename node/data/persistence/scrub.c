/* node/data/persistence/scrub.c: see scrub.h. Worker 0 starts a thread for each scrub. After a finding
 * it asks for the repair, and for another scrub, which alone clears the finding. */
#include "node/data/persistence/scrub.h"

#include <stdio.h>
#include <unistd.h>

#include "cluster/control/member_file.h"
#include "cluster/topology/slotmap.h"
#include "node/cluster/member/cluster.h"
#include "node/data/persistence/bypass.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/late_log.h"
#include "node/operator/admin/info.h"
#include "raftlog/raftlog.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"
#include "shard/journal/scrub.h"
#include "shard/offload/scrub.h"

#define NAP_US 20000
#define RETRY_MS_MAX 600000

struct scrub_opts scrub_opts;

struct finding {
    atomic_bool is_damaged, wants_repair;
};
static struct {
    /* Each worker updates these once a second. */
    _Atomic uint64_t generation[SHARDS_MAX], written[SHARDS_MAX], synced[SHARDS_MAX];
    /* The calls of scrub_now() so far, those before each worker's update, and those served. */
    _Atomic uint64_t asked, asked_before[SHARDS_MAX], served;
    _Atomic uint64_t rate; /* 0 is unlimited. */
    atomic_bool runs, must_end;
    struct finding wal, raft;
    _Atomic uint64_t count, found, bytes, cpu_ns;
    _Atomic int64_t ended_ms;
    /* Worker 0 sets these before it starts the thread. */
    struct journal_set *set;
    uint64_t due_ns;
    bool had_peers;
    /* Only worker 0 uses these. */
    int64_t began_ms, retry_ms;
} scrub;

void scrub_now(void)
{
    scrub.asked++;
}

static bool is_asked(void)
{
    return scrub.asked != scrub.served;
}

uint64_t scrub_count(void)
{
    return scrub.count;
}

bool scrub_wal_is_damaged(void)
{
    return scrub.wal.is_damaged;
}

/* ---- The thread. */

static void count_cpu(void)
{
    static _Thread_local uint64_t counted_ns;
    uint64_t now_ns = clock_thread_cpu_ns();
    scrub.cpu_ns += now_ns - counted_ns;
    counted_ns = now_ns;
}

static bool pace(uint64_t bytes)
{
    uint64_t rate = scrub.rate;
    scrub.bytes += bytes;
    count_cpu();
    scrub.due_ns += rate > 0 ? bytes * 1000000000 / rate : 0;
    while (!scrub.must_end && !node.stopping && !is_asked() &&
           scrub.due_ns > clock_mono_ns(&clock_real) + NAP_US * 1000)
        (void)usleep(NAP_US);
    return !scrub.must_end && !node.stopping && !(is_asked() && rate > 0);
}

static void note(struct finding *f, enum rc rc, const char *what, struct bytes why)
{
    if (rc == RC_OK && f->is_damaged) log_notice("scrub", "the %s{files} is intact again", what);
    if (rc == RC_CORRUPT && !f->is_damaged) {
        log_warning("scrub", "the %s{files} is written anew from memory: %.*s{reason}", what,
                    (int)why.len, (const char *)why.data);
        scrub.found++;
    }
    if (rc == RC_OK || rc == RC_CORRUPT) f->wants_repair = f->is_damaged = rc == RC_CORRUPT;
}

static enum rc check_member_file(struct io *io, const char *dir, char *why, size_t why_bytes)
{
    struct member_file file;
    struct member member;
    member_file_init(&file, io, dir);
    enum rc rc = member_file_read(&file, &member, why, why_bytes);
    if (rc == RC_OK) topology_free(member.topology);
    return rc;
}

static void scrub_raft_log(struct io *io)
{
    char dir[sizeof node.dir + 8], why[RL_WHY_BYTES] = "";
    enum rc rc = RC_CORRUPT;
    bool lacks_member = false;
    (void)snprintf(dir, sizeof dir, "%s/raft", node.dir);
    /* The log is written meanwhile, which may look like damage for a moment. */
    for (uint32_t tries = 0; tries < 3 && rc != RC_OK; tries++) {
        if (tries > 0) (void)usleep(10 * NAP_US);
        rc = rl_check(io, dir, true, why, sizeof why);
        if (rc != RC_OK) continue;
        rc = check_member_file(io, dir, why, sizeof why);
        lacks_member = rc == RC_NOTFOUND;
        if (lacks_member) rc = RC_OK;
    }
    bool is_damaged = rc != RC_OK && rc != RC_FULL && rc != RC_NOMEM;
    note(&scrub.raft, is_damaged ? RC_CORRUPT : rc, "Raft log", bytes_of(why));
    /* This is not counted as damage, because the node may have left its cluster just now. */
    if (!lacks_member || !scrub.had_peers) return;
    log_warning("scrub", "%s{dir}/member is missing, and is written anew", dir);
    scrub.raft.wants_repair = true;
}

static void *run(void *io)
{
    struct journal_scrub job = {.generation = (uint32_t)scrub.generation[0], .pace = pace};
    struct buf why = {.tag = MEM_NODE};
    for (uint32_t i = 0; i < node.shards; i++) {
        if (scrub.generation[i] != job.generation) continue;
        job.synced[i] = scrub.synced[i];
        job.written[i] = scrub.written[i];
    }
    scrub_raft_log(io);
    enum rc rc = scrub.set != NULL ? journal_scrub(scrub.set, io, &job, &why) : RC_OK;
    note(&scrub.wal, rc, "WAL", buf_bytes(&why));
    buf_free(&why);
    if ((rc == RC_OK || rc == RC_CORRUPT) && !is_asked()) {
        scrub.ended_ms = (int64_t)clock_now_ms();
        scrub.count++;
    }
    count_cpu();
    scrub.runs = false;
    return NULL;
}

/* ---- The workers' side. */

/* The pause between repairs doubles for as long as they do not help. */
static bool is_due(void)
{
    struct checkpoint_facts checkpoint;
    int64_t waited_ms = (int64_t)clock_now_ms() - scrub.began_ms;
    checkpoint_facts(&checkpoint);
    if (!scrub.wal.is_damaged && !scrub.raft.is_damaged) {
        scrub.retry_ms = 500;
        return is_asked() ||
               (scrub_opts.interval_s > 0 && waited_ms + 500 >= scrub_opts.interval_s * 1000LL);
    }
    if (scrub.wal.is_damaged && (checkpoint.runs || checkpoint.scheduled)) return false;
    if (waited_ms < scrub.retry_ms) return false;
    if (scrub.retry_ms < RETRY_MS_MAX) scrub.retry_ms *= 2;
    return true;
}

static void lead(struct worker *w)
{
    bool scheduled, repairs = false;
    if (atomic_exchange(&scrub.wal.wants_repair, false)) {
        (void)checkpoint_ask(w, &scheduled);
        repairs = true;
    }
    if (atomic_exchange(&scrub.raft.wants_repair, false)) {
        cluster_rewrite_raft_log();
        repairs = true;
    }
    uint64_t asked = scrub.asked;
    for (uint32_t i = 0; i < node.shards; i++)
        if (scrub.asked_before[i] < asked) asked = scrub.asked_before[i];
    /* The damage that a reader has met may be in the newest part of the WAL. */
    if (repairs || (is_asked() && asked <= scrub.served) || !is_due()) return;
    scrub.began_ms = (int64_t)clock_now_ms();
    scrub.due_ns = clock_mono_ns(&clock_real);
    bool hurries = is_asked() || scrub.wal.is_damaged;
    scrub.served = asked;
    scrub.rate = hurries ? 0 : scrub_opts.rate;
    scrub.set = w->shard.journal != NULL && !late_log_is_partial() ? node.journal_set : NULL;
    scrub.had_peers = w->map != NULL && w->map->nodes_count > 1;
    scrub.must_end = false;
    tier_scrubs.round++;
    scrub.runs = true;
    if (thread_start_with("scrub", run, w->shard.io, NULL,
                          (struct thread_opts){.priority = THREAD_BATCH}) != 0)
        scrub.runs = false;
}

static void cron(struct worker *w, int64_t now_ms)
{
    const struct journal *j = w->shard.journal;
    uint64_t asked = scrub.asked;
    (void)now_ms;
    scrub.written[w->index] = j != NULL ? journal_safe_lsn(j) : 0;
    scrub.synced[w->index] = j != NULL ? journal_durable_lsn(j) : 0;
    scrub.generation[w->index] = j != NULL ? journal_generation(j) : 0;
    scrub.asked_before[w->index] = asked;
    if (w->index != 0 || scrub.runs) return;
    if (node_loading() || scrub.began_ms == 0) scrub.began_ms = (int64_t)clock_now_ms();
    /* The temporary node of a restore lacks keys, so it must never write a checkpoint. */
    if (!node_loading() && !node.stopping && !bypass_is_on) lead(w);
}

static bool is_running(const struct worker *w)
{
    return w->index == 0 && scrub.runs;
}

static void release_log(void)
{
    while (scrub.runs && scrub.set != NULL) {
        scrub.must_end = true;
        (void)usleep(1000);
    }
}

const struct worker_module scrub_module = {
    .cron = cron, .has_pending_work = is_running, .release_log = release_log};

void scrub_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "scrubs", scrub.count);
    info_u64(w, "scrub_bytes", scrub.bytes);
    info_u64(w, "scrub_cpu_milliseconds", scrub.cpu_ns / 1000000);
    info_i64(w, "scrub_age_seconds",
             scrub.count > 0 ? ((int64_t)clock_now_ms() - scrub.ended_ms) / 1000 : -1);
    info_u64(w, "scrub_damage_found", scrub.found + tier_scrubs.mended_blocks);
    info_i64(w, "scrub_damage_left", scrub.wal.is_damaged || scrub.raft.is_damaged);
    info_u64(w, "scrub_offload_blocks_damaged", tier_scrubs.damaged_blocks);
}
