/* tests/sim/net_raft.h: a simulated cluster of Raft members, run on one thread from one seed. Each
 * node has a disk (io_sim), a clock with its own rate, and the real raftlog/ code. The network
 * delays, loses, duplicates and reorders messages. Raft's guarantees are checked after every event.
 * The first violation ends the process, and prints the seed and the last events. */
#ifndef MOON_TESTS_NET_RAFT_H
#define MOON_TESTS_NET_RAFT_H

#include <stdbool.h>
#include <stdint.h>

#include "raftlog/raftlog.h"
#include "shard/base/rng.h"
#include "tests/sim/io_sim.h"

#define NET_NODES_MAX 8u
#define NET_CLIENTS 3u
#define NET_WINDOW 8u /* the most unresolved proposals of one client */
#define NET_EVENTS_KEPT 400u

/* The options of a run, chosen by its seed. A value of 0 turns that feature or fault off. */
struct net_opts {
    uint32_t voters, spares; /* the nodes at the start, and the nodes that may join later */
    uint32_t delay_us_min, delay_us_max, tail_permille;
    uint32_t loss_permille, repeat_permille;
    uint32_t disk_us_min, disk_us_max;
    uint64_t disk_bytes;
    /* the mean interval between faults of each kind */
    uint32_t crash_ms, pause_ms, cut_ms, disk_fault_ms, churn_ms, transfer_ms;
    uint32_t flip_permille; /* the share of crashes that damage a file */
    uint32_t propose_ms, payload_bytes_max;
    uint32_t snapshot_entries, snapshot_bytes, trailing_entries, segment_bytes;
    uint32_t election_ms, heartbeat_ms;
    uint32_t rate_ppm; /* The rates of the clocks differ by up to this much. */
    uint32_t safety_ms, live_ms;
    bool topology; /* The entries are real topology entries. */
};
void net_swarm(struct net_opts *o, uint64_t seed);

struct net;
struct net_message {
    uint64_t from, to; /* These are Raft ids. */
    struct bytes bytes;
};
/* NET_KEEP holds the message until net_release(). NET_COPY delivers it now, and again at
 * net_release(). */
enum net_verdict { NET_PASS, NET_DROP, NET_KEEP, NET_COPY };

struct net *net_new(uint64_t seed, const struct net_opts *opts);
void net_free(struct net *n);
/* Injects all faults for safety_ms, then removes them and requires progress. Returns the number of
 * steps. */
uint64_t net_campaign(struct net *n);

/* ---- Controls for scripted tests, which name a node by its position, 0 .. voters + spares - 1 */
void net_run_ms(struct net *n, uint64_t ms);
bool net_run_until(struct net *n, bool (*met)(struct net *n, void *ctx), void *ctx, uint64_t ms);
struct rl *net_rl(struct net *n, uint32_t node); /* Returns NULL if the node is down. */
uint64_t net_id(const struct net *n, uint32_t node);
struct io_sim *net_disk(struct net *n, uint32_t node);
uint64_t net_now_ms(const struct net *n, uint32_t node);
/* Returns NET_NODES_MAX if no node has that id. */
uint32_t net_place(const struct net *n, uint64_t id);
void net_crash(struct net *n, uint32_t node); /* Cuts the node's power. */
void net_start(struct net *n, uint32_t node);
void net_stop(struct net *n, uint32_t node); /* Stops the node cleanly. */
void net_pause(struct net *n, uint32_t node, uint64_t ms);
/* Cuts or restores one direction. */
void net_cut(struct net *n, uint32_t from, uint32_t to, bool cut);
void net_isolate(struct net *n, uint32_t node, bool isolated);
void net_filter(struct net *n, enum net_verdict (*filter)(void *ctx, const struct net_message *m),
                void *ctx);
void net_release(struct net *n); /* Delivers the messages that the filter kept. */
/* Stops or resumes the node's timers. */
void net_no_ticks(struct net *n, uint32_t node, bool frozen);
/* Makes the node's next write, and all later ones, fail. */
void net_disk_will_fail(struct net *n, uint32_t node, int err);
/* Returns the highest index that any node has applied. */
uint64_t net_applied(const struct net *n);
uint32_t net_resolved(const struct net *n);
/* Returns the position of a ready leader, or NET_NODES_MAX. */
uint32_t net_leader(struct net *n);
/* Returns true if there is a leader and all its members have caught up. */
bool net_converged(struct net *n, void *ctx);
_Noreturn void net_fail(struct net *n, const char *fmt, ...) PRINTF_LIKE(2, 3);
void net_note(struct net *n, uint32_t node, const char *what, uint64_t a, uint64_t b);

/* ---- Per-process counts of what the runs exercised, so that a run that did nothing is not taken
 * for a pass */
enum net_sum { /* The lower values count the applied entries by type. */
               NET_SUM_REFUSED = 56,
               NET_SUM_REPEATED,
               NET_SUM_RESTORED, /* snapshots restored at a start or from the leader */
               NET_SUM_INSTALLED,
               NET_SUM_LEADERS,
               NET_SUM_RESOLVED, /* proposals that were resolved */
               NET_SUM_FAULTS,
               /* the time from the last fault until all proposals are resolved and all members
                * agree */
               NET_SUM_HEAL_MS,
               NET_SUMS,
};
extern uint64_t net_sums[NET_SUMS];

/* ---- runs of many seeds, each in its own process */
struct net_counts {
    uint32_t passed, failed;
    uint64_t steps, first_failed;
    uint64_t sums[NET_SUMS];
};
extern uint32_t net_fork_jobs;
/* Runs each seed in its own process. run() returns its number of steps, and a seed fails unless its
 * process exits with 0. */
void net_fork_seeds(uint64_t first, uint32_t count, uint64_t (*run)(uint64_t seed), bool quiet,
                    struct net_counts *out);

#endif
