/* node/operator/admin/latency_timeline.c: throughput, errors and latency of the last six hours, for
 * LATENCY TIMELINE and for gossip. Every five seconds worker 0 adds up the counters and
 * histograms that the shards keep anyway, and stores how much they have grown. Any thread may
 * read the samples. Intervals end at multiples of five seconds, so those of several nodes line
 * up. */
#include "node/operator/admin/latency_timeline.h"

#include "node/core/commands.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"

#define INTERVAL_MS 5000
#define SAMPLES (6u * 3600 * 1000 / INTERVAL_MS)

static struct timeline_sample samples[SAMPLES];
static uint64_t taken;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/* The totals at the end of the last interval. Only worker 0 uses them. */
static struct {
    int64_t time_ms;
    uint64_t commands, errors;
    struct stat_histogram latency;
} before;

/* True for commands that the timeline leaves out: administrative ones and those that run without
 * the data, except DEBUG. Otherwise an idle node would show the latency of its monitoring tools. */
static bool is_monitoring(const struct cmd_spec *spec)
{
    return (spec->flags & (CMD_ADMIN | CMD_LOADING | CMD_STALE)) != 0 &&
           (spec->flags & (CMD_PUBSUB | CMD_WRITE | CMD_READONLY | CMD_PROTECTED)) == 0 &&
           spec->spread != SPREAD_SCRIPT;
}

static void add_histograms(struct stat_histogram *sum)
{
    for (uint32_t i = 0; i < node.shards; i++)
        for (uint32_t id = 0; id < commands_count(); id++) {
            const struct stat_histogram *h = shard_latency(&node.workers[i]->shard.cmd_stats[id]);
            if (h != NULL && !is_monitoring(commands_by_id(id))) stat_merge(sum, h);
        }
}

static void measure_latency(struct timeline_sample *out)
{
    struct stat_histogram now = {.count = 0};
    add_histograms(&now);
    struct stat_histogram grown = {.max_ns = now.max_ns};
    bool was_reset = now.count < before.latency.count;
    for (uint32_t i = 0; i < STAT_BUCKETS; i++) {
        /* The buckets' counters may wrap around. */
        uint32_t more = now.bucket[i] - before.latency.bucket[i];
        grown.bucket[i] = was_reset || more > INT32_MAX ? now.bucket[i] : more;
        grown.count += grown.bucket[i];
    }
    before.latency = now;
    out->p50_ns = stat_percentile(&grown, 50);
    out->p99_ns = stat_percentile(&grown, 99);
    out->max_ns = stat_percentile(&grown, 100);
}

/* Returns how much a counter has grown, allowing for CONFIG RESETSTAT, which sets it back to 0. */
static uint64_t growth(uint64_t *was, uint64_t now)
{
    uint64_t more = now >= *was ? now - *was : now;
    *was = now;
    return more;
}

void latency_timeline_tick(struct worker *w, int64_t now_ms)
{
    if (w->index != 0 || node_loading()) return;
    if (before.time_ms == 0) before.time_ms = now_ms;
    if (now_ms / INTERVAL_MS == before.time_ms / INTERVAL_MS) return;
    struct timeline_sample s = {
        .time_ms = (uint64_t)(now_ms - now_ms % INTERVAL_MS),
        .length_ms = (uint64_t)(now_ms > before.time_ms ? now_ms - before.time_ms : INTERVAL_MS),
        .memory = mem_live_bytes_all()};
    before.time_ms = now_ms;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct shard *shard = &node.workers[i]->shard;
        s.commands += stat_get(&shard->stats.commands);
        s.errors += stat_get(&shard->stats.error_replies);
        for (uint32_t db = 0; db < config.databases; db++)
            s.keys += db_count(shard->ks, (uint8_t)db);
    }
    s.commands = growth(&before.commands, s.commands);
    s.errors = growth(&before.errors, s.errors);
    if (s.commands > 0) measure_latency(&s);
    pthread_mutex_lock(&lock);
    samples[taken++ % SAMPLES] = s;
    pthread_mutex_unlock(&lock);
}

struct timeline_sample latency_timeline_newest(void)
{
    pthread_mutex_lock(&lock);
    struct timeline_sample s = samples[(taken + SAMPLES - 1) % SAMPLES];
    pthread_mutex_unlock(&lock);
    return s;
}

static void reply_sample(struct reply *r, const struct timeline_sample *s)
{
    const uint64_t values[] = {s->time_ms, s->length_ms, s->commands, s->errors, s->p50_ns,
                               s->p99_ns,  s->max_ns,    s->memory,   s->keys};
    reply_array(r, COUNT_OF(values));
    for (size_t i = 0; i < COUNT_OF(values); i++)
        reply_i64(r, (int64_t)values[i]);
}

void latency_run_timeline(struct call *c)
{
    uint64_t after_ms = 0;
    if (c->argc > 3 || (c->argc == 3 && !num_parse_u64(c->argv[2], &after_ms))) {
        reply_error(c->reply, "ERR LATENCY TIMELINE takes at most a time in Unix milliseconds");
        return;
    }
    /* The reply is written from a copy, so that the lock is held for microseconds. */
    struct timeline_sample *copy = mem_alloc(MEM_REPLY, sizeof samples);
    uint32_t count = 0;
    pthread_mutex_lock(&lock);
    for (uint64_t i = taken > SAMPLES ? taken - SAMPLES : 0; i < taken; i++)
        if (samples[i % SAMPLES].time_ms > after_ms) copy[count++] = samples[i % SAMPLES];
    pthread_mutex_unlock(&lock);
    reply_array(c->reply, count);
    for (uint32_t i = 0; i < count; i++)
        reply_sample(c->reply, &copy[i]);
    mem_free(MEM_REPLY, copy, sizeof samples);
}
