/* cli/bench_load.h: the load generator. Each thread owns an io_uring (or epoll), its share of the
 * connections, and one histogram. The threads share only the measured time window and counters.
 *
 * A connection sends its whole pipeline in one send, and may start the next when the last reply has
 * arrived. In a closed loop it does so at once. In an open loop (rate > 0) it follows a schedule: a
 * batch that finds no connection free waits, and its latency counts from when it should have been
 * sent. */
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
    int64_t server_pid; /* The server's process id, or 0 if it is unknown. */
};
struct bench_result {
    /* The requests answered inside the measured window, including those answered with errors. */
    uint64_t requests;
    uint64_t errors, nulls;
    uint64_t wall_ns;
    double generator_share; /* The busiest thread's CPU time over the wall time. */
    bool server_known;
    uint64_t server_cpu_ns; /* The server's CPU time inside the window. */
    /* The time for which the server was runnable while another process had its CPU. */
    uint64_t server_wait_ns;
    /* The requests answered between the two samples of the server's CPU time. */
    uint64_t server_requests;
    /* The server's RSS before and after the whole run, including the warm-up. */
    uint64_t server_rss_before, server_rss_after;
    enum io_kind io; /* The I/O backend that was used. */
    /* Static text that says why io_uring was not used, or NULL. */
    const char *io_why;
    char first_error[BENCH_TEXT_MAX];
    struct stat_histogram latency;
};

/* Returns CLI_OK with *out filled, even if replies were errors. Any other result has been reported
 * on stderr. */
MUST_CHECK enum cli_exit bench_load_run(const struct bench_plan *plan, struct bench_result *out);

#endif
