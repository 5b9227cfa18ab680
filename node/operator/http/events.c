/* node/operator/http/events.c: /api/v1/events, a stream of server-sent events on its connection's thread.
 * Worker 0 also records a few counters every second, so that a page has full charts as soon as
 * it opens. */
#include "node/operator/http/http_priv.h"

#include "node/core/worker.h"

#define HISTORY_SAMPLES 900u
#define INTERVAL_MS 1000

enum { TIME, COMMANDS, HITS, MISSES, NET_IN, NET_OUT, MEMORY, CLIENTS, KEYS, VALUES };
static const struct {
    const char *name, *info_field;
} values[VALUES] = {
    [TIME] = {"time", "server_time_usec"},
    [COMMANDS] = {"commands", "total_commands_processed"},
    [HITS] = {"hits", "keyspace_hits"},
    [MISSES] = {"misses", "keyspace_misses"},
    [NET_IN] = {"net_in", "total_net_input_bytes"},
    [NET_OUT] = {"net_out", "total_net_output_bytes"},
    [MEMORY] = {"memory", "used_memory"},
    [CLIENTS] = {"clients", "connected_clients"},
    [KEYS] = {"keys", ""},
};

static uint64_t history[HISTORY_SAMPLES][VALUES], samples_taken;
static pthread_mutex_t history_lock = PTHREAD_MUTEX_INITIALIZER;

void http__take_sample(struct worker *w, int64_t now_ms)
{
    if (w->index != 0 || http_opts.port == 0 || node_loading()) return;
    uint64_t sample[VALUES] = {[TIME] = (uint64_t)now_ms, [MEMORY] = mem_live_bytes_all()};
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct shard *s = &node.workers[i]->shard;
        sample[COMMANDS] += stat_get(&s->stats.commands);
        sample[HITS] += stat_get(&s->stats.hits);
        sample[MISSES] += stat_get(&s->stats.misses);
        sample[NET_IN] += stat_get(&s->stats.net_in_bytes);
        sample[NET_OUT] += stat_get(&s->stats.net_out_bytes);
        sample[CLIENTS] += stat_get32(&node.workers[i]->conns_count);
        for (uint32_t db = 0; db < config.databases; db++)
            sample[KEYS] += db_count(s->ks, (uint8_t)db);
    }
    if (pthread_mutex_trylock(&history_lock) != 0)
        return; /* The lock is busy. Skip this sample, because a shard must not wait. */
    memcpy(history[samples_taken++ % HISTORY_SAMPLES], sample, sizeof sample);
    pthread_mutex_unlock(&history_lock);
}

/* Appends the values as a JSON object without its closing brace. */
static void add_values(struct buf *out, const uint64_t *sample)
{
    for (int i = 0; i < VALUES; i++)
        buf_addf(out, "%c\"%s\":%llu", i == 0 ? '{' : ',', values[i].name,
                 (unsigned long long)sample[i]);
}

static void add_history(struct buf *out)
{
    buf_addf(out, "event: history\ndata: [");
    pthread_mutex_lock(&history_lock);
    for (uint64_t i = samples_taken > HISTORY_SAMPLES ? samples_taken - HISTORY_SAMPLES : 0;
         i < samples_taken; i++) {
        add_values(out, history[i % HISTORY_SAMPLES]);
        buf_addf(out, i + 1 < samples_taken ? "}," : "}");
    }
    pthread_mutex_unlock(&history_lock);
    buf_addf(out, "]\n\n");
}

static void add_event(struct buf *out, struct bytes info)
{
    uint64_t sample[VALUES];
    for (int i = 0; i < KEYS; i++)
        sample[i] = (uint64_t)fields_number(info, values[i].info_field);
    sample[TIME] /= 1000;
    sample[KEYS] = (uint64_t)fields_keys(info);
    buf_addf(out, "event: sample\ndata: ");
    add_values(out, sample);
    buf_addf(out, ",\"info\":");
    to_json_text(out, info);
    buf_addf(out, "}\n\n");
}

/* The newest event of any stream. Other streams reuse it, so that many consoles together cost
 * about one INFO a second. */
static struct {
    pthread_mutex_t lock;
    struct buf event;
    int64_t taken_ms;
} newest = {.lock = PTHREAD_MUTEX_INITIALIZER, .event.tag = MEM_NODE};

/* Appends a sample to x->body. *taken_ms is the time of this stream's last sample, and is
 * updated. */
static bool add_sample(struct exchange *x, int64_t *taken_ms)
{
    struct resp_value info;
    int64_t now_ms = http__now_ms();
    pthread_mutex_lock(&newest.lock);
    bool shared = newest.taken_ms > *taken_ms + INTERVAL_MS / 2 &&
                  newest.taken_ms > now_ms - 2 * (int64_t)INTERVAL_MS;
    pthread_mutex_unlock(&newest.lock);
    x->deadline_ms = now_ms + HTTP_COMMANDS_MS;
    /* INFO of an unknown section is cheap, and still checks that the user may run INFO. */
    LINK_ADD(&x->upstream, BYTES_LIT("INFO"), bytes_of(shared ? "none" : "everything"));
    if (!http__good_reply(x, &info)) return false;
    if (http__refuses_tenant(x, info.text)) return false;
    pthread_mutex_lock(&newest.lock);
    if (!shared) {
        newest.event.len = 0;
        newest.taken_ms = now_ms;
        add_event(&newest.event, info.text);
    }
    buf_add_bytes(&x->body, buf_bytes(&newest.event));
    *taken_ms = newest.taken_ms;
    pthread_mutex_unlock(&newest.lock);
    return true;
}

/* The next sample is taken only after the last one was sent, so nothing piles up for a slow
 * reader. */
void http__events(struct exchange *x)
{
    int64_t taken_ms = http__now_ms();
    add_history(&x->body);
    if (!add_sample(x, &taken_ms)) return;
    buf_addf(&x->headers,
             "Content-Type: text/event-stream\r\nConnection: close\r\nX-Accel-Buffering: no\r\n");
    if (!http__begin_stream(x, 200)) return;
    struct pollfd peer = {.fd = x->stream->fd, .events = POLLRDHUP};
    while (http__send(x->stream, buf_bytes(&x->body))) {
        buf_free(&x->body);
        if (http__poll(&peer, 1, http__now_ms() + INTERVAL_MS) != 0) return;
        if (http__session_is_over(x) || !add_sample(x, &taken_ms)) return;
    }
}
