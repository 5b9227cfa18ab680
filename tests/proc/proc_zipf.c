/* The load of tests/bench/offload.py: GET and SET of 1,000 incompressible bytes, on keys with a
 * Zipf distribution.
 *
 *     proc_zipf PORT KEYS CONNECTIONS PIPELINE SECONDS EXPONENT
 *
 * With 0 seconds it writes each key once, the rarest first. It prints JSON, in which hot GETs are
 * those of the most popular 0.01 % of the keys, and cold GETs those of the rarest 80 %. */
#include <arpa/inet.h>
#include <math.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "shard/base/clock.h"
#include "shard/base/rng.h"
#include "shard/base/stat.h"

#define VALUE_BYTES 1000u
#define CONNECTIONS_MAX 1024u
#define PIPELINE_MAX 64u
#define WRITE_PERCENT 20u

static struct link {
    int fd;
    size_t due; /* the bytes of replies that are still expected */
    uint64_t sent_ns;
    /* the latency histogram in which the client's last request is counted */
    struct stat_histogram *kind;
} links[CONNECTIONS_MAX];
static struct stat_histogram hot, cold, other;
static struct rng rng;
static char noise[1 << 20], wire[PIPELINE_MAX * (VALUE_BYTES + 64)];
static uint64_t keys, requests, pipeline;
static double seconds, exponent, top;

static void need(int ok, const char *what)
{
    if (ok) return;
    (void)fprintf(stderr, "proc_zipf: %s\n", what);
    exit(1);
}

/* Picks a Zipf-distributed key rank, by inverting the continuous distribution function. */
static uint64_t draw_rank(void)
{
    double u = (double)(rng_next(&rng) >> 11) / 0x1p53;
    return (uint64_t)pow(1 + u * (top - 1), 1 / (1 - exponent)) - 1;
}

static size_t add_request(struct link *l, char *to)
{
    uint64_t rank = seconds > 0 ? draw_rank() : keys - 1 - requests % keys;
    int writes = seconds <= 0 || rng_below(&rng, 100) < WRITE_PERCENT;
    size_t len = (size_t)snprintf(
        to, 64, "%s\r\n$12\r\nkey:%08llu\r\n%s", writes ? "*3\r\n$3\r\nSET" : "*2\r\n$3\r\nGET",
        (unsigned long long)(rank % 100000000), writes ? "$1000\r\n" : "");
    requests++;
    l->due += writes ? 5 : VALUE_BYTES + 9;
    l->kind = writes ? &other : rank < keys / 10000 ? &hot : rank > keys / 5 ? &cold : &other;
    if (!writes) return len;
    memcpy(to + len, noise + rng_below(&rng, sizeof noise - VALUE_BYTES), VALUE_BYTES);
    len += VALUE_BYTES;
    to[len++] = '\r';
    to[len++] = '\n';
    return len;
}

static void send_requests(struct link *l)
{
    size_t len = 0;
    for (uint64_t i = 0; i < pipeline; i++)
        len += add_request(l, wire + len);
    l->sent_ns = clock_mono_ns(&clock_real);
    need(write(l->fd, wire, len) == (ssize_t)len, "cannot send");
}

static void open_link(struct link *l, int poller, uint16_t port)
{
    struct sockaddr_in to = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct epoll_event e = {.events = EPOLLIN, .data.ptr = l};
    l->fd = socket(AF_INET, SOCK_STREAM, 0);
    need(connect(l->fd, (struct sockaddr *)&to, sizeof to) == 0, "cannot connect");
    (void)setsockopt(l->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    need(epoll_ctl(poller, EPOLL_CTL_ADD, l->fd, &e) == 0, "cannot poll");
}

/* Runs the load, and returns the elapsed seconds. */
static double run(int poller, uint64_t busy)
{
    uint64_t start_ns = clock_mono_ns(&clock_real);
    double took = 0;
    for (uint64_t i = 0; i < busy; i++)
        send_requests(&links[i]);
    while (busy > 0) {
        struct epoll_event events[64];
        int n = epoll_wait(poller, events, 64, 30000);
        need(n > 0, "replies are missing or too short");
        for (int i = 0; i < n; i++) {
            struct link *l = events[i].data.ptr;
            ssize_t got = read(l->fd, wire, sizeof wire);
            need(got > 0 && (size_t)got <= l->due, "an error reply, or the server is gone");
            l->due -= (size_t)got;
            if (l->due > 0) continue;
            uint64_t now_ns = clock_mono_ns(&clock_real);
            stat_add(l->kind, now_ns - l->sent_ns);
            took = (double)(now_ns - start_ns) / 1e9;
            if (seconds > 0 ? took < seconds : requests < keys)
                send_requests(l);
            else
                busy--;
        }
    }
    return took;
}

static void print_ms(const char *name, const struct stat_histogram *h)
{
    printf(", \"%s\": [%.2f, %.2f, %.2f]", name, (double)stat_percentile(h, 50) / 1e6,
           (double)stat_percentile(h, 99) / 1e6, (double)stat_percentile(h, 99.9) / 1e6);
}

int main(int argc, char **argv)
{
    need(argc == 7, "usage: PORT KEYS CONNECTIONS PIPELINE SECONDS EXPONENT");
    uint64_t connections = strtoull(argv[3], NULL, 10);
    keys = strtoull(argv[2], NULL, 10);
    pipeline = strtoull(argv[4], NULL, 10);
    seconds = strtod(argv[5], NULL);
    exponent = strtod(argv[6], NULL);
    top = pow((double)keys, 1 - exponent);
    need(keys > 0 && connections <= CONNECTIONS_MAX && pipeline <= PIPELINE_MAX &&
             fabs(exponent - 1) > 1e-6,
         "at most 1024 connections, a pipeline of 64, and an exponent other than 1");
    rng_seed_random(&rng); /* A run must not find the keys of the previous run in memory. */
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (char)rng_next(&rng);
    int poller = epoll_create1(0);
    for (uint64_t i = 0; i < connections; i++)
        open_link(&links[i], poller, (uint16_t)strtoul(argv[1], NULL, 10));
    double took = run(poller, connections);
    printf("{\"requests\": %llu, \"seconds\": %f", (unsigned long long)requests, took);
    print_ms("hot", &hot);
    print_ms("cold", &cold);
    printf("}\n");
    return 0;
}
