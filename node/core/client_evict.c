/* Enforces maxmemory-clients. Each worker checks at the end of its loop iterations and once a
 * second. Over the limit it closes its largest connections, unless another worker has a larger
 * one; then it wakes that worker to do it. Connections with CLIENT NO-EVICT do not count. */
#include "node/core/client_evict.h"

#include "node/core/worker.h"
#include "shard/base/log.h"

#define LOOK_NS (10 * UINT64_C(1000000)) /* Minimum time between two scans of all connections. */

struct client_evict_opts client_evict_opts;
static _Atomic uint64_t evicted;

struct client_evict { /* Per-worker state. */
    /* Total and largest memory use of this worker's evictable connections. Other threads read
     * them with stat_get(). */
    uint64_t sum, largest;
    struct conn *largest_conn;
    uint64_t looked_ns;
};

static struct client_evict *state_of(const struct worker *w)
{
    return module_state(w, client_evict);
}

bool client_evict_configure(void)
{
    if (client_evict_opts.limit != 0) module_use(MODULE_client_evict);
    return true;
}

uint64_t client_evicted_count(void)
{
    return atomic_load_explicit(&evicted, memory_order_relaxed);
}

/* A lower limit would also close the connection that tries to correct the setting. */
#define LIMIT_BYTES_MIN (128u << 10)

uint64_t client_evict_limit_bytes(void)
{
    int64_t limit = client_evict_opts.limit;
    if (likely(limit == 0)) return 0;
    uint64_t maxmemory = atomic_load_explicit(&node.shared.maxmemory, memory_order_relaxed);
    uint64_t bytes = limit > 0 ? (uint64_t)limit : maxmemory / 100 * (uint64_t)-limit;
    return limit < 0 && maxmemory == 0 ? 0 : bytes > LIMIT_BYTES_MIN ? bytes : LIMIT_BYTES_MIN;
}

static void weigh(struct conn *c, void *ctx)
{
    struct client_evict *e = ctx;
    if (c->session.no_evict || (c->flags & CONN_CLOSING)) return;
    size_t bytes = conn_memory_bytes(c);
    e->sum += bytes;
    if (bytes <= e->largest) return;
    e->largest = bytes;
    e->largest_conn = c;
}

static void find_largest(struct worker *w)
{
    struct client_evict found = {.sum = 0};
    worker_each_conn(w, weigh, &found);
    state_of(w)->largest_conn = found.largest_conn;
    stat_set(&state_of(w)->largest, found.largest);
    stat_set(&state_of(w)->sum, found.sum);
}

/* If another worker has a larger connection than w, wakes that worker and returns true. */
static bool is_others(struct worker *w)
{
    struct worker *most = w;
    for (uint32_t i = 0; i < node.shards; i++)
        if (stat_get(&state_of(node.workers[i])->largest) > stat_get(&state_of(most)->largest))
            most = node.workers[i];
    if (most != w) reactor_wake(&most->shard.reactor);
    return most != w;
}

static void close_largest(struct worker *w)
{
    struct conn *c = state_of(w)->largest_conn;
    log_notice("net",
               "closing client id=%llu{client_id} addr=%s{peer}, which uses the most memory "
               "(%llu{bytes} bytes): all "
               "clients together exceed maxmemory-clients",
               (unsigned long long)c->id, c->peer, (unsigned long long)state_of(w)->largest);
    conn_close_now(c);
    atomic_fetch_add_explicit(&evicted, 1, memory_order_relaxed);
}

static uint64_t sum_of_all(void)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        sum += stat_get(&state_of(node.workers[i])->sum);
    return sum;
}

static void evict(struct worker *w, uint64_t limit)
{
    uint64_t now_ns = clock_mono_ns(&clock_real);
    if (now_ns - state_of(w)->looked_ns < LOOK_NS) return;
    state_of(w)->looked_ns = now_ns;
    find_largest(w);
    while (sum_of_all() > limit && state_of(w)->largest_conn != NULL && !is_others(w)) {
        close_largest(w);
        find_largest(w);
    }
}

static void look(struct worker *w)
{
    uint64_t limit = client_evict_limit_bytes();
    if (unlikely(limit != 0) && mem_live_bytes(MEM_CONN) > limit) evict(w, limit);
}

static void look_again(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (client_evict_limit_bytes() != 0) find_largest(w);
    look(w);
}

const struct worker_module client_evict_module = {.on_demand = true,
                                                  .init = client_evict_configure,
                                                  .state_bytes = sizeof(struct client_evict),
                                                  .iteration_end = look,
                                                  .cron = look_again};
