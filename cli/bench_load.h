/* cli/bench_load.h: the load generator. Each thread owns a ring (or epoll), its share of the
 * connections, and one histogram; what they share is a window of time and counters.
 *
 * A connection sends its whole pipeline in one send and starts the next one when the last reply is
 * in. Closed loop: at once. Open loop (rate > 0): when the schedule says so; a batch that finds no
 * connection free waits, and its latency counts from when it should have been sent. */
#ifndef MOON_CLI_BENCH_LOAD_H
#define MOON_CLI_BENCH_LOAD_H

#include "cli/bench_request.h"
#include "cli/cli.h"
#include "shard/base/stat.h"
#include "shard/rt/io.h"

#define BENCH_CONNS_MAX 10000u
#define BENCH_PIPELINE_MAX 10000u
#define BENCH_THREADS_MAX 64u
#define BENCH_TEXT_MAX 160u

struct bench_target {
    const char *host;
    uint16_t port;
    const char *path; /* A Unix socket to use instead, or NULL. */
    const char *auth; /* "password" or "user:password", or NULL */
};
struct bench_plan {
    struct bench_target target;
    const struct bench_request *request; /* The plan borrows the request. */
    enum io_kind io;
    uint32_t conns, pipeline, threads;
    /* The number of measured requests over all threads, or 0 to go by duration. */
    uint64_t requests;
    uint64_t duration_ns;
    uint64_t warmup_ns; /* The same load runs this long before the measurement. */
    double rate;        /* The requests a second over all threads, or 0 for a closed loop. */
    uint64_t seed;
    bool sequential;    /* Use the numbers 0, 1, 2 … instead of random ones. */
    int32_t cpu;        /* Thread i is pinned to cpu + i, unless this is -1. */
    int64_t server_pid; /* It is 0 if it is not known. */
};
struct bench_result {
    /* The requests that were answered inside the measured window, with errors. */
    uint64_t requests;
    uint64_t errors, nulls;
    uint64_t wall_ns;
    double generator_share; /* The busiest thread's CPU time over the wall time. */
    bool server_known;
    uint64_t server_cpu_ns; /* The server's CPU time inside the window. */
    /* The time for which it was ready to run while another process had its CPU. */
    uint64_t server_wait_ns;
    /* The requests answered in that time, counted when the server was sampled. */
    uint64_t server_requests;
    /* These are measured around the whole run, with its warm-up. */
    uint64_t server_rss_before, server_rss_after;
    enum io_kind io; /* The I/O backend that was used. */
    /* A static text that says why it is not io_uring, or NULL. */
    const char *io_why;
    char first_error[BENCH_TEXT_MAX];
    struct stat_histogram latency;
};

/* CLI_OK with *out filled, also when replies were errors; anything else was said on stderr. */
MUST_CHECK enum cli_exit bench_load_run(const struct bench_plan *plan, struct bench_result *out);

#endif
