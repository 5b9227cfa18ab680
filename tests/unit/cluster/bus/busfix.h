/* A fixture that runs several buses in one process, over real loopback sockets, with one io and a
 * clock that the test controls. It also opens raw connections, which can send what no real bus
 * would. */
#ifndef MOON_TESTS_UNIT_CLUSTER_BUS_BUSFIX_H
#define MOON_TESTS_UNIT_CLUSTER_BUS_BUSFIX_H

#include "cluster/bus/hello.h"
#include "shard/rt/io.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define BUSFIX_NODES 4u

struct busnode {
    struct bus *bus;
    struct topo_id id;
    char address[64];
    uint32_t ups, downs, messages;
    bool refuse_all; /* admit() refuses every peer. */
    bool with_admit;
    uint64_t got_bytes, got_sum;
    uint64_t last_number; /* Numbered messages must arrive in order. */
    uint64_t out_of_order;
    struct buf last; /* the body of the last message */
    uint16_t last_channel;
    uint8_t last_type;
    struct bus_node from;
};
struct busfix {
    struct io *io;
    uint64_t now_ms;
    uint32_t silence_ms; /* busfix_opts() uses this value, or the default if it is 0. */
    struct busnode at[BUSFIX_NODES];
    char log_path[64];
};

/* Returns false if the kernel refuses that backend. */
bool busfix_open(struct busfix *f, enum io_kind kind);
void busfix_open_or_skip(struct busfix *f, enum io_kind kind);
/* Opens the fixture with nodes 0 and 1 linked. `dialler` is the node that dials. */
void busfix_open_linked(struct busfix *f, enum io_kind kind, uint32_t dialler, uint32_t other);
void busfix_close(struct busfix *f); /* Closes the fixture, and checks that no memory has leaked. */
/* Returns default options for node n of cluster 1, on 127.0.0.1 and a free port. The caller may
 * change them. */
struct bus_opts busfix_opts(struct busfix *f, uint32_t n);
void busfix_start(struct busfix *f, uint32_t n, const struct bus_opts *opts);
void busfix_stop(struct busfix *f, uint32_t n);
/* Starts the first `count` nodes with the options of busfix_opts(). */
void busfix_plain(struct busfix *f, uint32_t count);
void busfix_peer(struct busfix *f, uint32_t n, uint32_t of);
/* Runs one turn and one tick, and advances the fixture's clock by 5 ms. */
void busfix_step(struct busfix *f);
void busfix_steps(struct busfix *f, uint32_t count);
bool busfix_linked(const struct busfix *f, uint32_t a, uint32_t b);
/* Runs steps until both nodes have the link. Fails after 5 s on the fixture's clock. */
void busfix_link(struct busfix *f, uint32_t a, uint32_t b);
uint64_t busfix_refused(const struct busfix *f, uint32_t n, enum bus_refusal r);
struct bus_stats busfix_stats(const struct busfix *f, uint32_t n);
/* Runs steps until node n has refused `count` connections for reason r. */
void busfix_await_refused(struct busfix *f, uint32_t n, enum bus_refusal r, uint64_t count);

/* ---- raw connections */
int raw_open(const struct busfix *f, uint32_t n);
void raw_send(int fd, const void *bytes, size_t len);
void raw_send_buf(int fd, struct buf *b); /* Sends the buffer and frees it. */
/* Runs until a frame of that type arrives, and stores its body in `body` unless that is NULL.
 * Returns false if the peer closes the connection first. */
bool raw_await(struct busfix *f, int fd, uint8_t type, struct buf *body);
void raw_close(int fd);
/* Reads the challenge from fd, and returns the hello that node `n` would answer with. */
struct bus_hello raw_hello(struct busfix *f, int fd, uint32_t n);
void raw_put_hello(struct buf *out, const struct bus_hello *h);

/* ---- Capturing the server log */
void log_catch(struct busfix *f);
/* Returns how many lines captured since log_catch() contain `text`, and ends the capture. */
uint32_t log_caught(struct busfix *f, const char *text);

#endif
