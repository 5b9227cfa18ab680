/* Bounds the memory of all connections together, checked by each worker. Unread replies count
 * toward the work budget, and a client whose replies exceed it is paused until it reads.
 *
 * Many clients write a whole pipeline before they read, and some never read the replies to their
 * writes. So a client outside a workspace is paused only after a read, and its socket is still read
 * meanwhile (conn.c). All connections together may take a quarter of the process's memory. Beyond
 * that, or beyond a workspace's share of the budget, a client with much unread output is not served.
 * It is read only as far as its account allows, and is closed after client-write-timeout-ms. */
#include "node/core/conn_memory.h"

#include <sys/resource.h>
#include <unistd.h>

#include "node/core/client_evict.h"
#include "node/core/conn_priv.h"
#include "node/core/worker.h"
#include "shard/base/cgroup.h"
#include "shard/base/limits.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/rt/io_pace.h"

#define CONNS_SHARE 4u
#define LOOK_MS 1000

static void lower(uint64_t *most, uint64_t to)
{
    if (to < *most) *most = to;
}

static void rlimit(uint64_t *most, unsigned of)
{
    struct rlimit l;
    if (getrlimit(of, &l) == 0 && l.rlim_cur != RLIM_INFINITY) lower(most, l.rlim_cur);
}

uint64_t machine_memory_bytes(void)
{
    return (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
}

static uint64_t read_memory_bytes(void)
{
    uint64_t most = machine_memory_bytes();
    lower(&most, cgroup_memory_limit());
    rlimit(&most, RLIMIT_AS);
    rlimit(&most, RLIMIT_DATA);
    return most;
}

/* ---- The number of shards that a limit on memory allows */

#define MIB (UINT64_C(1) << 20)
#define SHARD_BYTES (8 * MIB)         /* Its buffers, Lua state and partly used pages. */
#define SHARD_MAPPED_BYTES (14 * MIB) /* The same with its stack. */
#define BASE_MAPPED_BYTES (128 * MIB) /* The program, other threads, and the least room for work. */

static uint64_t address_space_bytes(void)
{
    uint64_t most = UINT64_MAX;
    rlimit(&most, RLIMIT_AS);
    rlimit(&most, RLIMIT_DATA);
    return most;
}

/* Each shard has two mailboxes for every other one. They are hardly ever resident. */
static uint64_t mapped_by(uint64_t shards)
{
    return shards * (SHARD_MAPPED_BYTES + (shards - 1) * 2 * MAILBOX_BYTES);
}

uint32_t shards_for_memory(uint32_t cpus)
{
    uint64_t memory = read_memory_bytes(), space = address_space_bytes();
    uint32_t shards = cpus;
    while (shards > 1 && (shards * SHARD_BYTES > memory / 10 || mapped_by(shards) > space / 4))
        shards--;
    return shards;
}

bool shards_fit_memory(uint32_t shards)
{
    uint64_t space = address_space_bytes(), memory = read_memory_bytes(),
             needed = BASE_MAPPED_BYTES + mapped_by(shards) + shards * SHARD_BYTES;
    if (shards > 1 && needed > space) {
        log_warning("start",
                    "%u{shards} shards need %llu{needed_mib} MiB of address space, and the process "
                    "is limited to "
                    "%llu{limit_mib} MiB. Set `shards %u`, or raise the limit (ulimit -v and -d)",
                    shards, (unsigned long long)(needed / MIB), (unsigned long long)(space / MIB),
                    shards_for_memory(shards));
        return false;
    }
    if (shards > 1 && shards * SHARD_BYTES > memory / 2)
        log_warning("start",
                    "the buffers of %u{shards} shards can take over half of the process's "
                    "%llu{limit_mib} MiB. "
                    "Set `shards %u`, or raise the limit",
                    shards, (unsigned long long)(memory / MIB), shards_for_memory(shards));
    return true;
}

/* ---- The memory of connections */

#define RECEIVE_BUFFERS_MAX 256u
#define RECEIVE_BUFFERS_MIN 32u

/* Every buffer becomes resident in time, and a link of the cluster can copy all of them in one iteration. So those
 * of all shards get a sixty-fourth of the memory. */
uint32_t receive_buffers_for_memory(void)
{
    uint64_t part = read_memory_bytes() / 64 / node.shards;
    uint32_t count = RECEIVE_BUFFERS_MAX;
    while (count > RECEIVE_BUFFERS_MIN && count * RECEIVE_BUFFER_BYTES > part)
        count /= 2;
    return count;
}

/* The limits are reread because they can change while the process runs. */
uint64_t process_memory_bytes(int64_t now_ms)
{
    static _Thread_local uint64_t most;
    static _Thread_local int64_t looked_ms;
    if (most == 0 || now_ms - looked_ms >= LOOK_MS) {
        most = read_memory_bytes();
        looked_ms = now_ms;
    }
    return most;
}

size_t conn_memory_bytes(const struct conn *c)
{
    size_t of_parts = c->relay != NULL ? c->relay->held_bytes : 0;
    FOR_MODULES(p, conn_bytes)
    of_parts += p->conn_bytes(c);
    return sizeof *c + c->in.cap + c->out.cap + c->sending.cap + c->pieces_bytes + c->held.cap +
           c->pends_cap * sizeof *c->pends + of_parts;
}

bool conn__memory_is_short(const struct conn *c)
{
    int64_t now_ms = reactor_now_ms(&c->worker->shard.reactor);
    return c->is_over_budget ||
           mem_live_bytes(MEM_CONN) > process_memory_bytes(now_ms) / CONNS_SHARE;
}

#define BULK_BYTES_MIN (8u << 10)
#define KEPT_BYTES_MAX (1u << 20)
#define KEPT_PART 8u   /* All clients together could keep this part of the free memory. */
#define LIMITS_PART 4u /* No buffer is kept once this part of a limit is in use. */

/* A kept buffer must not cost a request its working memory, or a client its connection. Summing the
 * counters takes a lock, so the answer holds for a millisecond. */
static bool are_limits_far(int64_t now_ms)
{
    static _Thread_local bool are_far;
    static _Thread_local int64_t looked_ms;
    if (now_ms == looked_ms) return are_far;
    struct memory_use use = budget_use();
    uint64_t of_clients = client_evict_limit_bytes();
    looked_ms = now_ms;
    are_far = use.work <= budget_limit(use) / LIMITS_PART &&
              (of_clients == 0 || mem_live_bytes(MEM_CONN) <= of_clients / LIMITS_PART);
    return are_far;
}

/* The heap returns large free areas to the kernel at once, so each pipeline would fault its buffers in again. */
bool conn__is_worth_keeping(const struct conn *c, const struct buf *b, size_t bytes)
{
    uint64_t clients = atomic_load_explicit(&node.clients, memory_order_relaxed);
    return bytes >= BULK_BYTES_MIN && c->unread.tenant == 0 && !conn_is_peer(c) &&
           !conn__is_too_large_to_keep(c, b, KEPT_BYTES_MAX) &&
           headroom_lately() > (int64_t)(clients * 2 * KEPT_BYTES_MAX * KEPT_PART) &&
           are_limits_far(reactor_now_ms(&c->worker->shard.reactor));
}

void conn_pace_early(struct conn *c)
{
    if (c->stream.fd >= 0) io_stream_pace(c->io, &c->stream);
}

void conn_pace(struct conn *c)
{
    if (c->unread.tenant != 0) conn_pace_early(c);
}

static bool has_just_read(const struct conn *c)
{
    return c->last_spec != NULL && (c->last_spec->flags & CMD_READONLY);
}

/* Charges c's unread output to the work budget, and returns false if it does not fit. A client
 * outside a workspace is not closed if it never reads. So its replies may fill the budget only up
 * to a quarter, which leaves another quarter for cursors. */
static bool keep_unread(struct conn *c)
{
    uint64_t others = (uint64_t)work_memory_held() - c->unread.held;
    uint64_t quarter = budget_limit(budget_use()) / 4;
    uint64_t room = quarter > others ? quarter - others : 0;
    if (c->unread.tenant != 0 || conn_output_bytes(c) <= room)
        return work_memory_keep(&c->unread, conn_output_bytes(c));
    /* The output may overshoot, because replies from other shards can arrive together. Charge as
     * much of it as fits. */
    if (room > c->unread.held && !work_memory_keep(&c->unread, room)) return false;
    memory_budget.refusals++;
    return false;
}

/* The client's own node keeps the replies that it has not read. So its peer here only stays a little
 * ahead of the channel's credit. Held replies do not count, because they wait for an earlier one. */
static bool is_ahead_of_channel(const struct conn *c)
{
    return conn_is_peer(c) && c->stream.fd < 0 &&
           conn_output_bytes(c) - c->held_bytes > OUT_PAUSE_BYTES;
}

bool conn__look_at_memory(struct conn *c)
{
    bool counts = c->unread.tenant != 0 || has_just_read(c);
    if (counts && conn_output_bytes(c) > c->unread.held) {
        bool fits = keep_unread(c);
        c->is_over_budget = !fits && c->unread.tenant != 0;
        if (!fits) return false;
    }
    if (is_ahead_of_channel(c) || conn__memory_is_short(c)) return false;
    c->output_fits = conn_output_bytes(c) + OUT_PAUSE_BYTES;
    return true;
}
