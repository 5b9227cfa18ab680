/* node/operator/admin/latency_cmd.c: the command specs of LATENCY, and LATENCY HISTOGRAM and INFO
 * latencystats. Both merge the per-command histograms that every shard keeps anyway, on the
 * connection's worker. */
#include "node/operator/admin/latency.h"

#include <stdio.h>

#include "node/core/commands.h"
#include "node/core/worker.h"
#include "node/operator/admin/info.h"
#include "node/operator/admin/latency_timeline.h"

struct latency_opts latency_opts;

/* The upper edges of the reported buckets are 1024 ns, 2048 ns and so on. Their labels are those
 * of Redis, which rounds its own edges to microseconds: 1, 2, 4, 8, 16, 33, 66, 132 ... */
#define EDGE_NS(k) ((uint64_t)1024 << (k))
#define EDGE_NAME(k) ((int64_t)((((uint64_t)1032 << (k)) - 1) / 1000))
#define EDGES_MAX 30u /* Reaches 2^39 ns, far above stat_histogram's last bucket at 2^35. */

/* The requested commands, in order and without duplicates. The workers and the merge walk this
 * list in the same order. */
struct wanted {
    uint32_t count, cap;
    uint16_t ids[];
};

static size_t wanted_bytes(uint32_t cap)
{
    return sizeof(struct wanted) + (size_t)cap * sizeof(uint16_t);
}

/* Adds a command unless `seen` has its id. A request may repeat a name thousands of times. */
static void want(struct wanted *w, bool *seen, const struct cmd_spec *s)
{
    if (seen[s->id]) return;
    seen[s->id] = true;
    w->ids[w->count++] = s->id;
}

static void want_named(struct wanted *w, bool *seen, struct bytes name)
{
    const struct cmd_spec *s = commands_find_full(name);
    if (s == NULL) return;
    want(w, seen, s);
    for (uint32_t i = 0; i < s->subs_count; i++)
        want(w, seen, &s->subs[i]);
}

/* Each worker answers with {id, histogram} for the requested commands that have run. */
static void histogram_on_worker(struct worker *w, void *arg, struct buf *out)
{
    const struct wanted *wanted = arg;
    for (uint32_t i = 0; i < wanted->count; i++) {
        const struct stat_histogram *h = w->shard.cmd_stats[wanted->ids[i]].latency;
        if (h == NULL || h->count == 0) continue;
        buf_add(out, &wanted->ids[i], sizeof wanted->ids[i]);
        buf_add(out, h, sizeof *h);
    }
}

/* If a worker's next histogram belongs to command `id`, adds it to `sum` and advances past it. */
static void merge_one(struct stat_histogram *sum, struct bytes *part, uint16_t id)
{
    uint16_t part_id;
    struct stat_histogram h;
    if (part->len == 0) return;
    memcpy(&part_id, part->data, sizeof part_id);
    if (part_id != id) return;
    memcpy(&h, part->data + sizeof part_id, sizeof h);
    stat_merge(sum, &h);
    *part =
        bytes_view(part->data + sizeof part_id + sizeof h, part->len - sizeof part_id - sizeof h);
}

static void reply_histogram(struct reply *r, const char *name, const struct stat_histogram *h)
{
    reply_bulk_text(r, name);
    reply_map(r, 2);
    reply_bulk_text(r, "calls");
    reply_i64(r, (int64_t)h->count);
    reply_bulk_text(r, "histogram_usec");
    struct reply_later buckets = reply_later(r, '%');
    int64_t shown = 0;
    uint64_t before = 0;
    for (uint32_t k = 0; k < EDGES_MAX && before < h->count; k++) {
        uint64_t below = stat_count_below(h, EDGE_NS(k));
        /* Like Redis, list only the buckets where the count rises. */
        if (below == before) continue;
        reply_i64(r, EDGE_NAME(k));
        reply_i64(r, (int64_t)below);
        before = below;
        shown++;
    }
    reply_later_done(r, buckets, shown);
}

static void histogram_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct wanted *wanted = arg;
    struct bytes rest[SHARDS_MAX];
    struct stat_histogram sum = {.count = 0};
    memcpy(rest, answers, count * sizeof *rest);
    struct reply_later map = reply_later(c->reply, '%');
    int64_t shown = 0;
    for (uint32_t i = 0; i < wanted->count; i++) {
        /* Clear only when needed, since most commands have never run. */
        if (sum.count > 0) stat_clear(&sum);
        for (uint32_t s = 0; s < count; s++)
            merge_one(&sum, &rest[s], wanted->ids[i]);
        if (sum.count == 0) continue;
        reply_histogram(c->reply, commands_full_name(commands_by_id(wanted->ids[i])), &sum);
        shown++;
    }
    reply_later_done(c->reply, map, shown);
    mem_free(MEM_EXEC, wanted, wanted_bytes(wanted->cap));
}

static void run_histogram(struct call *c)
{
    uint32_t cap = commands_count();
    struct wanted *wanted = mem_alloc(MEM_EXEC, wanted_bytes(cap));
    bool *seen = mem_zalloc(MEM_EXEC, cap * sizeof *seen);
    *wanted = (struct wanted){.cap = cap};
    if (c->argc == 2)
        for (uint32_t id = 0; id < cap; id++)
            want(wanted, seen, commands_by_id(id));
    for (uint32_t i = 2; i < c->argc; i++)
        want_named(wanted, seen, c->argv[i]);
    mem_free(MEM_EXEC, seen, cap * sizeof *seen);
    worker_everywhere(c, histogram_on_worker, histogram_join, wanted);
}

/* ---- INFO latencystats */

void latencystats_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    struct stat_histogram sum = {.count = 0};
    for (uint32_t id = 0; id < commands_count() && latency_opts.tracking; id++) {
        /* Clear only when needed, since most commands have never run. */
        if (sum.count > 0) stat_clear(&sum);
        for (uint32_t i = 0; i < node.shards; i++) {
            const struct stat_histogram *h = shard_latency(&node.workers[i]->shard.cmd_stats[id]);
            if (h != NULL && stat_get(&h->count) > 0) stat_merge(&sum, h);
        }
        if (sum.count == 0) continue;
        char name[96];
        (void)snprintf(name, sizeof name, "latency_percentiles_usec_%s",
                       commands_full_name(commands_by_id(id)));
        struct buf text;
        buf_init(&text, MEM_REPLY);
        for (uint32_t i = 0; i < latency_opts.percentile_count; i++)
            buf_addf(&text, "%sp%.10g=%.3f", i == 0 ? "" : ",", latency_opts.percentile[i],
                     (double)stat_percentile(&sum, latency_opts.percentile[i]) / 1000);
        info_fmt(w, name, "%.*s", (int)text.len, text.len > 0 ? (const char *)text.data : "");
        buf_free(&text);
    }
}

#define SUB                                                                                        \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE, .group = "server",                \
    .since = "2.8.13", .complexity = "O(1)"
#define READS .tips = "nondeterministic_output request_policy:all_nodes response_policy:special"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "DOCTOR", .run_conn = latency_run_doctor, .arity = 2, SUB, READS, .preset = PRESET_ADMIN, .summary = "Reports the latency monitor's findings.", .syntax = ""},
    {.name = "GRAPH", .run_conn = latency_run_graph, .arity = 3, SUB, READS, .preset = PRESET_ADMIN, .summary = "Draws the samples of a latency event.", .syntax = "event"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS, .since = "2.8.13", .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "HISTOGRAM", .run_conn = run_histogram, .arity = -2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE, .group = "server", .since = "7.0.0", READS, .preset = PRESET_ADMIN,
     .complexity = "O(N), N the number of commands asked for", .summary = "Returns the cumulative distribution of the latencies of commands.", .syntax = "[command [command ...]]"},
    {.name = "HISTORY", .run_conn = latency_run_history, .arity = 3, SUB, READS, .preset = PRESET_ADMIN, .summary = "Returns the samples of a latency event.", .syntax = "event"},
    {.name = "LATEST", .run_conn = latency_run_latest, .arity = 2, SUB, READS, .preset = PRESET_ADMIN, .summary = "Returns the newest sample of each latency event.", .syntax = ""},
    {.name = "RESET", .run_conn = latency_run_reset, .arity = -2, SUB, .preset = PRESET_ADMIN, .summary = "Forgets the samples of latency events.", .syntax = "[event [event ...]]", .tips = "request_policy:all_nodes response_policy:agg_sum"},
    {.name = "TIMELINE", .run_conn = latency_run_timeline, .arity = -2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE, .group = "server", .since = "1.0.0", READS, .preset = PRESET_ADMIN,
     .complexity = "O(N), N the samples, at most 4,320", .summary = "Returns commands, errors and latency for each five seconds of the last six hours.", .syntax = "[after-unix-time-milliseconds]"},
};
static const struct cmd_spec rows[] = {
    {.name = "LATENCY", .arity = -2, .group = "server", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "2.8.13", .complexity = "Depends on subcommand.", .summary = "A container for commands about latencies.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table latency_cmds = {.rows = rows, .count = COUNT_OF(rows)};
