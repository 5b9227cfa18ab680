/* node/operator/admin/spans.c: the queue of spans, which workers fill, and the thread that posts them to
 * an OpenTelemetry collector. See spans.h. */
#include "node/operator/admin/spans.h"

#include <ctype.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#include "node/operator/admin/collector.h"
#include "node/operator/admin/info.h"
#include "node/operator/config/config.h"
#include "shard/base/clock.h"
#include "shard/base/log.h"
#include "shard/base/num.h"
#include "shard/base/rng.h"
#include "shard/base/thread.h"
#include "shard/resp/fields.h"
#include "shard/resp/to_json.h"
#include "version.h"

#define QUEUE_SPANS 2048u
#define BATCH_SPANS 512u
#define PAUSE_MS 200
#define RETRY_PAUSE_MS_MAX 30000

struct spans_opts spans_opts;

/* The queue of spans, a ring buffer. Workers append under the lock. The exporter reads the
 * oldest spans without the lock, because their places are not reused until it advances `head`. */
static struct {
    pthread_mutex_t lock;
    pthread_cond_t wake;
    struct span *ring;
    uint64_t head, tail, exported, dropped;
    bool runs, stops;
    pthread_t thread;
    struct collector *collector;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER, .wake = PTHREAD_COND_INITIALIZER};

void spans_add(const struct span *s)
{
    pthread_mutex_lock(&queue.lock);
    if (queue.runs && queue.tail - queue.head < QUEUE_SPANS)
        queue.ring[queue.tail++ % QUEUE_SPANS] = *s;
    else
        queue.dropped++;
    pthread_mutex_unlock(&queue.lock);
}

void spans_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    if (spans_opts.endpoint[0] == 0) return;
    pthread_mutex_lock(&queue.lock);
    uint64_t exported = queue.exported, dropped = queue.dropped, queued = queue.tail - queue.head;
    pthread_mutex_unlock(&queue.lock);
    info_u64(w, "otel_spans_exported", exported);
    info_u64(w, "otel_spans_dropped", dropped);
    info_u64(w, "otel_spans_queued", queued);
}

/* ---- the body of a request. OTLP's JSON writes ids in hex and 64-bit integers as strings. */

static void add_text(struct buf *out, const char *key, struct bytes value)
{
    if (value.len == 0) return;
    buf_addf(out, "{\"key\":\"%s\",\"value\":{\"stringValue\":", key);
    to_json_text(out, value);
    buf_addf(out, "}},");
}

static void add_integer(struct buf *out, const char *key, uint64_t value)
{
    buf_addf(out, "{\"key\":\"%s\",\"value\":{\"intValue\":\"%" PRIu64 "\"}},", key, value);
}

/* Replaces the comma after the last element of an array. */
static void end_array(struct buf *out, const char *tail)
{
    out->len--;
    buf_addf(out, "]%s", tail);
}

static void add_client(struct buf *out, const struct span *s)
{
    const char *colon = strrchr(s->client, ':');
    uint64_t port;
    if (colon == NULL) return;
    struct bytes host = bytes_view(s->client, (size_t)(colon - s->client));
    if (fields_skip(&host, "[")) host = fields_cut(&host, ']');
    add_text(out, "client.address", host);
    if (num_parse_u64(bytes_of(colon + 1), &port) && port > 0)
        add_integer(out, "client.port", port);
    add_text(out, "moon.client.name", bytes_of(s->client_name));
}

/* The span's ids follow from `salt` and the slow-log entry's id, so a batch that is sent twice
 * has the same ids. */
static void add_span(struct buf *out, const struct span *s, uint64_t salt)
{
    char name[64] = "", db[NUM_I64_TEXT_MAX];
    struct rng ids;
    for (size_t i = 0; s->command[i] != 0 && i + 1 < sizeof name; i++)
        name[i] = (char)(s->command[i] == '|' ? ' ' : toupper((uint8_t)s->command[i]));
    rng_seed(&ids, salt + s->slowlog_id);
    uint64_t high = rng_next(&ids), low = rng_next(&ids);
    buf_addf(out,
             "{\"traceId\":\"%016" PRIx64 "%016" PRIx64 "\",\"spanId\":\"%016" PRIx64 "\","
             "\"name\":\"%s\",\"kind\":2,\"startTimeUnixNano\":\"%" PRId64 "000\","
             "\"endTimeUnixNano\":\"%" PRId64 "000\",\"attributes\":[",
             high, low, rng_next(&ids), name, s->end_us - (int64_t)s->duration_us, s->end_us);
    add_text(out, "db.system.name", BYTES_LIT("redis"));
    add_text(out, "db.operation.name", bytes_of(name));
    add_text(out, "db.namespace", bytes_view(db, num_format_u64(db, s->db)));
    add_text(out, "moon.key", bytes_view(s->key, s->key_len));
    add_client(out, s);
    add_integer(out, "moon.arguments", s->argc - 1);
    add_integer(out, "moon.shard", s->shard);
    add_integer(out, "moon.slowlog.id", s->slowlog_id);
    end_array(out, "},");
}

static void write_body(struct buf *out, uint64_t first, uint64_t count, uint64_t salt)
{
    char host[256] = "", instance[300];
    (void)gethostname(host, sizeof host - 1);
    config_lock();
    (void)snprintf(instance, sizeof instance, "%s:%u", host, config.port);
    config_unlock();
    buf_addf(out, "{\"resourceSpans\":[{\"resource\":{\"attributes\":[");
    add_text(out, "service.name", bytes_of(spans_opts.service));
    add_text(out, "service.version", BYTES_LIT(MOON_VERSION));
    add_text(out, "service.instance.id", bytes_of(instance));
    add_text(out, "host.name", bytes_of(host));
    end_array(out, "},\"scopeSpans\":[{\"scope\":{\"name\":\"moon.slowlog\"},\"spans\":[");
    for (uint64_t i = first; i < first + count; i++)
        add_span(out, &queue.ring[i % QUEUE_SPANS], salt);
    end_array(out, "}]}]}");
}

/* ---- the exporter thread */

struct exporter {
    uint64_t salt;
    int64_t pause_ms;
    bool failing; /* Exports are failing. Only changes of this state are logged. */
};

static void export_batch(struct exporter *x, uint64_t first, uint64_t count)
{
    struct buf body;
    buf_init(&body, MEM_NODE);
    write_body(&body, first, count, x->salt);
    struct collector_answer a = collector_post(queue.collector, buf_bytes(&body));
    buf_free(&body);
    uint64_t taken = a.outcome == COLLECTOR_TOOK && a.rejected < count ? count - a.rejected : 0;
    if (taken == count && x->failing) log_notice("otel", "the collector takes spans again");
    if (taken < count && !x->failing)
        log_warning("otel", "spans cannot be sent to %s{endpoint}: %s{reason}. Check otel-endpoint",
                    spans_opts.endpoint, a.why);
    x->failing = taken < count;
    if (a.outcome == COLLECTOR_ASK_AGAIN) {
        x->pause_ms = 2 * x->pause_ms + PAUSE_MS;
        if (x->pause_ms > RETRY_PAUSE_MS_MAX) x->pause_ms = RETRY_PAUSE_MS_MAX;
        if (x->pause_ms < a.wait_ms) x->pause_ms = a.wait_ms;
        return;
    }
    x->pause_ms = count == BATCH_SPANS ? 0 : PAUSE_MS;
    pthread_mutex_lock(&queue.lock);
    queue.head += count;
    queue.exported += taken;
    queue.dropped += count - taken;
    pthread_mutex_unlock(&queue.lock);
}

/* Sleeps, then returns how many spans wait, or -1 if the node stops. Workers never wake this
 * thread: that would cost them a system call. */
static int64_t pause_and_count(int64_t ms)
{
    uint64_t until_ns = clock_mono_ns(&clock_real) + (uint64_t)ms * 1000000;
    const struct timespec until = {(time_t)(until_ns / 1000000000), (long)(until_ns % 1000000000)};
    pthread_mutex_lock(&queue.lock);
    if (!queue.stops)
        (void)pthread_cond_clockwait(&queue.wake, &queue.lock, CLOCK_MONOTONIC, &until);
    int64_t count = queue.stops ? -1 : (int64_t)(queue.tail - queue.head);
    pthread_mutex_unlock(&queue.lock);
    return count;
}

static void *run_exporter(void *unused)
{
    struct exporter x = {.pause_ms = PAUSE_MS};
    rng_secret(&x.salt, sizeof x.salt);
    for (int64_t count; (count = pause_and_count(x.pause_ms)) >= 0;) {
        if (count == 0)
            x.pause_ms = PAUSE_MS;
        else
            export_batch(&x, queue.head, count < BATCH_SPANS ? (uint64_t)count : BATCH_SPANS);
    }
    return unused;
}

static void set_running(bool runs)
{
    pthread_mutex_lock(&queue.lock);
    queue.runs = runs;
    queue.stops = !runs;
    pthread_cond_signal(&queue.wake);
    pthread_mutex_unlock(&queue.lock);
}

void spans_start(void)
{
    if (spans_opts.endpoint[0] == 0) return;
    queue.collector = collector_open();
    if (queue.collector == NULL) {
        log_warning("otel",
                    "no spans are exported: install libcurl (Debian: libcurl4), and restart");
        return;
    }
    queue.ring = mem_alloc(MEM_NODE, QUEUE_SPANS * sizeof *queue.ring);
    set_running(true);
    int error = thread_start("otel", run_exporter, NULL, &queue.thread);
    if (error == 0) return;
    set_running(false);
    collector_close(queue.collector);
    mem_free(MEM_NODE, queue.ring, QUEUE_SPANS * sizeof *queue.ring);
    log_warning("otel", "no spans are exported: the thread did not start: %s{error}",
                strerror(error));
}

void spans_stop(void)
{
    if (!queue.runs) return;
    set_running(false);
    (void)pthread_join(queue.thread, NULL);
    collector_close(queue.collector);
    mem_free(MEM_NODE, queue.ring, QUEUE_SPANS * sizeof *queue.ring);
}
