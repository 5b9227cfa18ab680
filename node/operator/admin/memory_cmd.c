/* node/operator/admin/memory_cmd.c: the MEMORY command, which reports what a key and the node use, and
 * gives advice. USAGE runs on the key's shard, and the others on the connection's worker. */
#include <stdio.h>

#include "node/core/commands.h"
#include "node/core/worker.h"
#include "node/operator/admin/memory.h"
#include "node/operator/config/config.h"
#include "shard/types/engine_value.h"

#define MIB (UINT64_C(1) << 20)
/* A key's average share of its hash table, with 7 keys per 64-byte bucket at the usual load. */
#define TABLE_BYTES_PER_KEY 16u

static _Atomic uint64_t peak;
struct replication_memory (*memory_of_replication)(void);

uint64_t memory_at_start(void)
{
    return node.start_bytes;
}

uint64_t memory_peak(uint64_t used)
{
    uint64_t most = atomic_load_explicit(&peak, memory_order_relaxed);
    while (used > most && !atomic_compare_exchange_weak(&peak, &most, used))
        continue;
    return used > most ? used : most;
}

/* ---- USAGE */

/* SAMPLES is validated but ignored, because every value knows its exact size. */
static bool usage_options(struct exec *x)
{
    for (uint32_t i = 3; i < x->argc; i += 2) {
        int64_t samples;
        if (!bytes_is(x->argv[i], "samples") || i + 1 == x->argc) {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
        if (!exec_arg_i64(x, i + 1, &samples)) return false;
        if (samples < 0) {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

static void run_usage(struct exec *x)
{
    if (!usage_options(x)) return;
    struct db_key key = exec_key(x, x->argv[2]);
    const struct record *r = exec_peek(x, &key);
    if (r == NULL) {
        reply_null(x->reply);
        return;
    }
    /* Ask an engine's value for its size, since it may have grown in the background since it was
     * last counted. */
    const struct engine_value *v = record_is_engine(r) ? engine_value_of(r) : NULL;
    size_t bytes = v != NULL ? record_block_bytes(r) + v->type->bytes(v) : value_bytes(r);
    reply_i64(x->reply, (int64_t)(bytes + TABLE_BYTES_PER_KEY));
}

/* ---- STATS */

struct usage {
    struct mem_stats heap;
    uint64_t used, rss, most, data, tables, clients, log, scripts, links;
    uint64_t keys;
};

static uint64_t keys_of(uint32_t db)
{
    uint64_t keys = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        keys += db_count(node.workers[i]->shard.ks, (uint8_t)db);
    return keys;
}

static void read_usage(struct usage *u)
{
    *u = (struct usage){.used = mem_live_bytes_all(),
                        .rss = mem_rss_bytes(),
                        .data = mem_live_bytes(MEM_DATA),
                        .tables = mem_live_bytes(MEM_TABLE),
                        .clients = mem_live_bytes(MEM_CONN) + mem_live_bytes(MEM_REPLY),
                        .log = mem_live_bytes(MEM_JOURNAL),
                        .scripts = mem_live_bytes(MEM_SCRIPT),
                        .links = mem_live_bytes(MEM_CLUSTER) + mem_live_bytes(MEM_RAFT)};
    mem_stats_read(&u->heap);
    u->most = memory_peak(u->used);
    for (uint32_t db = 0; db < config.databases; db++)
        u->keys += keys_of(db);
}

static double ratio(uint64_t a, uint64_t b)
{
    return b > 0 ? (double)a / (double)b : 0;
}

/* Writes the ratio of `a` to `b`, and their difference. */
static void excess(struct reply *r, const char *ratio_name, const char *bytes_name, uint64_t a,
                   uint64_t b)
{
    reply_bulk_text(r, ratio_name);
    reply_double(r, ratio(a, b));
    reply_bulk_text(r, bytes_name);
    reply_i64(r, (int64_t)a - (int64_t)b);
}

/* Writes an entry for each database that has keys, and returns their number. Table memory is
 * counted only for all databases together, so it is apportioned by key count. */
static uint32_t reply_databases(struct reply *r, const struct usage *u)
{
    uint32_t count = 0;
    for (uint32_t db = 0; db < config.databases; db++) {
        /* Other shards keep running, so this may exceed the total read earlier. */
        uint64_t keys = keys_of(db);
        if (keys == 0) continue;
        char name[16];
        (void)snprintf(name, sizeof name, "db.%u", db);
        reply_bulk_text(r, name);
        reply_map(r, 1);
        reply_pair_u64(
            r, "overhead.hashtable.main",
            (uint64_t)((double)u->tables * ratio(keys, u->keys > keys ? u->keys : keys)));
        count++;
    }
    return count;
}

static void reply_heap(struct reply *r, const struct usage *u)
{
    const struct mem_stats *h = &u->heap;
    reply_pair_u64(r, "allocator.allocated", h->allocated_bytes);
    reply_pair_u64(r, "allocator.active", h->active_bytes);
    reply_pair_u64(r, "allocator.resident", h->resident_bytes);
    excess(r, "allocator-fragmentation.ratio", "allocator-fragmentation.bytes", h->active_bytes,
           h->allocated_bytes);
    excess(r, "allocator-rss.ratio", "allocator-rss.bytes", h->resident_bytes, h->active_bytes);
    excess(r, "rss-overhead.ratio", "rss-overhead.bytes", u->rss, h->resident_bytes);
    excess(r, "fragmentation", "fragmentation.bytes", u->rss, u->used);
}

static void run_stats(struct call *c)
{
    struct reply *r = c->reply;
    struct usage u;
    read_usage(&u);
    uint64_t since_start = u.used > node.start_bytes ? u.used - node.start_bytes : 0;
    struct reply_later map = reply_later(r, '%');
    reply_pair_u64(r, "peak.allocated", u.most);
    reply_pair_u64(r, "total.allocated", u.used);
    reply_pair_u64(r, "startup.allocated", node.start_bytes);
    struct replication_memory stream = memory_of_replication();
    /* The replication streams are allocated under the same memory tag as the WAL. */
    uint64_t streamed = stream.backlog + stream.replicas;
    reply_pair_u64(r, "replication.backlog", stream.backlog);
    reply_pair_u64(r, "clients.slaves", stream.replicas);
    reply_pair_u64(r, "clients.normal", u.clients);
    reply_pair_u64(r, "cluster.links", u.links);
    reply_pair_u64(r, "aof.buffer", u.log > streamed ? u.log - streamed : 0);
    reply_pair_u64(r, "lua.caches", u.scripts);
    uint32_t databases = reply_databases(r, &u);
    reply_pair_u64(r, "overhead.total", u.used - u.data);
    reply_pair_u64(r, "keys.count", u.keys);
    reply_pair_u64(r, "keys.bytes-per-key", u.keys > 0 ? since_start / u.keys : 0);
    reply_pair_u64(r, "dataset.bytes", u.data);
    reply_bulk_text(r, "dataset.percentage");
    reply_double(r, 100 * ratio(u.data, since_start > u.data ? since_start : u.data));
    reply_bulk_text(r, "peak.percentage");
    reply_double(r, 100 * ratio(u.used, u.most));
    reply_heap(r, &u);
    reply_later_done(r, map, 15 + 11 + databases);
}

/* ---- DOCTOR */

/* Below this, the node's own overhead dominates and ratios mean little. */
#define SMALL_BYTES (5 * MIB)

static void look_at_limit(struct buf *out, const struct usage *u)
{
    uint64_t max = atomic_load_explicit(&node.shared.maxmemory, memory_order_relaxed);
    if (max == 0 || u->used - u->log < max / 10 * 9) return;
    if (node.shared.evict.order == EVICT_NOTHING)
        buf_addf(out,
                 " * %.0f%% of maxmemory are used, and maxmemory-policy is noeviction: writes are "
                 "refused when it "
                 "is full. Raise maxmemory, or choose a policy.\n",
                 100 * ratio(u->used - u->log, max));
    else
        buf_addf(
            out,
            " * The node is at maxmemory and evicts keys. Look at keyspace_misses in INFO: if they "
            "cost too much, raise maxmemory.\n");
}

static void look_at_rest(struct buf *out, const struct usage *u)
{
    if (u->most > u->used + u->used / 2)
        buf_addf(
            out,
            " * At its peak the node used %.1f times as much as now. The process may have kept "
            "some of it: "
            "MEMORY PURGE gives it back.\n",
            ratio(u->most, u->used));
    if (u->rss > u->used + u->used / 2 && u->rss - u->used > 64 * MIB)
        buf_addf(out,
                 " * The process takes %.1f times what is used: memory is fragmented, or was just "
                 "freed. With activedefrag yes, keys and values are compacted; indexes are not.\n",
                 ratio(u->rss, u->used));
    if (u->clients > u->used / 4 && u->clients > 10 * MIB)
        buf_addf(out,
                 " * Connections take %.0f%% of the memory: some read their replies too slowly. "
                 "CLIENT LIST shows "
                 "them (omem), client-output-buffer-limit ends them.\n",
                 100 * ratio(u->clients, u->used));
}

static void run_doctor(struct call *c)
{
    struct usage u;
    read_usage(&u);
    struct buf advice;
    buf_init(&advice, MEM_NODE);
    look_at_limit(&advice, &u);
    if (u.used >= SMALL_BYTES) look_at_rest(&advice, &u);
    struct buf text;
    buf_init(&text, MEM_NODE);
    struct memory_account account;
    memory_account_read(&account);
    buf_addf(&text, "%.1f MiB are used. The process holds %.1f MiB:", ratio(u.used, MIB),
             ratio(account.resident, MIB));
    for (uint32_t i = 0; i < MEMORY_KINDS; i++)
        buf_addf(&text, " %s %.1f%s", account.kinds[i].name, ratio(account.kinds[i].bytes, MIB),
                 i + 1 < MEMORY_KINDS ? "," : ".\n");
    if (advice.len == 0) buf_addf(&text, "Nothing about it needs attention.\n");
    buf_add_bytes(&text, buf_bytes(&advice));
    reply_verbatim(c->reply, "txt", buf_bytes(&text));
    buf_free(&advice);
    buf_free(&text);
}

/* ---- Subcommands about the allocator */

static void take_text(void *ctx, const char *text)
{
    buf_add_bytes(ctx, bytes_of(text));
}

static void run_malloc_stats(struct call *c)
{
    struct buf text;
    buf_init(&text, MEM_NODE);
    mem_report(take_text, &text);
    reply_verbatim(c->reply, "txt", buf_bytes(&text));
    buf_free(&text);
}

static void run_purge(struct call *c)
{
    mem_purge();
    reply_ok(c->reply);
}

#define ALL_SHARDS "nondeterministic_output request_policy:all_shards response_policy:special"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "DOCTOR", .run_conn = run_doctor, .arity = 2, .group = "server", .preset = PRESET_ADMIN, .since = "4.0.0", .complexity = "O(1)", .summary = "Tells what memory is used for, with advice.", .syntax = "", .tips = ALL_SHARDS},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .since = "4.0.0", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "MALLOC-STATS", .run_conn = run_malloc_stats, .arity = 2, .group = "server", .preset = PRESET_ADMIN, .since = "4.0.0", .complexity = "Depends on how much memory is allocated.", .summary = "Returns the statistics of the allocator.", .syntax = "", .tips = ALL_SHARDS},
    {.name = "PURGE", .run_conn = run_purge, .arity = 2, .group = "server", .preset = PRESET_ADMIN, .since = "4.0.0", .complexity = "Depends on how much memory is allocated.", .summary = "Gives unused memory back to the operating system.", .syntax = "", .tips = "request_policy:all_shards response_policy:all_succeeded"},
    {.name = "STATS", .run_conn = run_stats, .arity = 2, .group = "server", .preset = PRESET_ADMIN, .since = "4.0.0", .complexity = "O(1)", .summary = "Returns what memory is used for.", .syntax = "", .tips = ALL_SHARDS},
    {.name = "USAGE", .run = run_usage, .arity = -3, .flags = CMD_NO_VALUE | CMD_READONLY, .keys = {2, 2, 1}, .spread = SPREAD_KEY, .key_flags = KEY_RO, .preset = PRESET_DATA,
     .group = "server", .since = "4.0.0", .complexity = "O(1)", .summary = "Returns the bytes that a key takes.", .syntax = "key [SAMPLES count]"},
};
static const struct cmd_spec rows[] = {
    {.name = "MEMORY", .arity = -2, .group = "server", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "4.0.0", .complexity = "Depends on subcommand.", .summary = "A container for commands about memory.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table memory_cmds = {.rows = rows, .count = COUNT_OF(rows)};
