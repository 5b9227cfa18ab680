/* cli/bench_load_priv.h: one thread of the generator, shared by bench_load.c (threads, window,
 * totals) and bench_conn.c (connections, sends, replies). */
#ifndef MOON_CLI_BENCH_LOAD_PRIV_H
#define MOON_CLI_BENCH_LOAD_PRIV_H

#include "cli/bench_load.h"

#include <stdatomic.h>

struct load_worker;

struct load_conn {
    struct io_stream stream;
    struct load_worker *worker;
    struct load_conn *next_ready;
    /* The encoded batch of plan->pipeline requests. It must not change while it is being sent. */
    uint8_t *wire;
    struct buf carry;     /* The start of a reply whose rest has not arrived. */
    uint32_t outstanding; /* The number of replies still to come. */
    bool sending, opened, authenticating;
    uint64_t start_ns; /* The latency of the batch in flight counts from here. */
};

/* The state that the threads share. */
struct load_shared {
    const struct bench_plan *plan;
    atomic_bool stop;  /* One thread has failed, so all end. */
    uint64_t start_ns; /* The common start time, which thread 0 writes between the two barriers. */
};

struct load_worker {
    struct load_shared *shared;
    const struct bench_plan *plan;
    uint32_t index;
    struct io *io;
    enum io_kind io_kind; /* The backend that io_open() chose. */
    const char *io_why;
    struct load_conn *conns;
    size_t wire_bytes; /* The size of each connection's `wire`. */
    /* Unready connections are not authenticated yet. */
    uint32_t conns_count, gone_count, unready_count;
    /* The idle connections, in a FIFO queue so that they take turns. */
    struct load_conn *ready, **ready_tail;
    struct rng rng;
    uint64_t sequence;  /* The next number of a sequential run. */
    uint64_t quota;     /* The number of requests that may still be sent. */
    uint64_t in_flight; /* The number of requests that were sent and not answered. */
    /* The time of the current io_turn()'s completions, or 0 if the clock was not read yet. */
    uint64_t turn_ns;
    double interval_ns;   /* The time between batches in an open loop, or 0 for a closed one. */
    uint64_t schedule_ns; /* In an open loop: when batch 0 was due. */
    uint64_t batches_due; /* In an open loop: the number of the next batch. */
    bool measuring;
    atomic_uint_fast64_t done; /* The requests answered since the start, which thread 0 adds up. */
    uint64_t measured, errors, nulls;
    uint64_t window_start_ns, window_end_ns, cpu_start_ns, cpu_end_ns;
    enum cli_exit failed; /* CLI_OK unless the worker has failed. */
    char why[BENCH_TEXT_MAX];
    char first_error[BENCH_TEXT_MAX];
    struct stat_histogram latency;
};

/* Opens this thread's connections, and authenticates if a password was given. */
void load__open(struct load_worker *w);
/* Starts the batches that are due at now_ns. Returns when the next one is due, or UINT64_MAX if
 * that depends only on replies. */
uint64_t load__start_batches(struct load_worker *w, uint64_t now_ns);
/* Runs one io_turn(), waiting at most wait_us (-1: no limit). */
void load__turn(struct load_worker *w, int64_t wait_us);
/* Closes and frees everything that load__open() created, even if it failed partway. */
void load__close(struct load_worker *w);
/* Records a thread's failure, keeping only the first, and stops all threads. */
COLD void load__fail(struct load_worker *w, enum cli_exit code, const char *fmt, ...)
    PRINTF_LIKE(3, 4);

#endif
