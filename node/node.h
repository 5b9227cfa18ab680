/* node/node.h: the process: its settings, its workers (one per shard), its command registry. One struct
 * node per process, filled by main.c, alive until exit. */
#ifndef MOON_NODE_NODE_H
#define MOON_NODE_NODE_H

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>

#include "shard/base/limits.h"
#include "shard/exec/shard.h"

struct worker;

/* How far the start is: load.c. */
enum node_phase {
    NODE_CHECKS,
    NODE_REPLAYS,
    NODE_OPENS,
    NODE_IMPORTS, /* keys of redis-server's files; then commands */
    NODE_FOLLOWS,
    NODE_SERVES
};
/* Reasons to refuse requests (replication/role.h). They are one word, so a primary without any pays for one test. */
enum role_limit {
    ROLE_STARTING = 1 << 0,     /* node_loading() may be true */
    ROLE_REPLICA = 1 << 1,      /* by role_set_replica() */
    ROLE_LOADING = 1 << 2,      /* a full sync replaces the data: LOADING */
    ROLE_LINK_DOWN = 1 << 3,    /* MASTERDOWN, under `replica-serve-stale-data no` */
    ROLE_FEW_REPLICAS = 1 << 4, /* NOREPLICAS, by role_count_replicas() */
    ROLE_BUSY = 1 << 5,         /* a script is over busy-reply-threshold: BUSY */
};
/* Signals of main's waits: the two that stop, and this one, by which workers ring. */
#define LOAD_BELL SIGUSR1
#define STAGING_FIRST_DB (DATABASES_MAX / 2)
struct node_load {
    _Atomic uint32_t phase;        /* enum node_phase */
    _Atomic uint32_t workers_done; /* with the phase */
    atomic_bool failed;            /* a worker could not */
    int64_t start_wall_us;
    _Atomic uint64_t file_bytes, checked_bytes; /* main checks the logs */
    _Atomic uint64_t replay_bytes;              /* what each worker reads of them */
    _Atomic uint64_t units;                     /* that the logs held */
    const char *source;                         /* main: what is read now */
    /* A full sync is being loaded; it uses the databases from STAGING_FIRST_DB on (replication/psync/staging.h). */
    atomic_bool syncs, stages;
};

struct node {
    struct shard_shared shared;
    struct worker *workers[SHARDS_MAX];
    uint32_t shards;
    struct journal_set *journal_set; /* NULL: appendonly no */
    struct journal_track *track;     /* the cut over all logs; NULL: one shard, or no log */
    int64_t start_wall_us;
    uint64_t start_bytes; /* memory in use before any data */
    char run_id[41];
    char executable[256], config_file[256]; /* config_file empty: none */
    char dir[256];                          /* data directory, absolute */
    _Atomic uint64_t next_client_id;
    _Atomic uint32_t clients; /* connected, all shards */
    _Atomic int32_t blocked;  /* of them, in a blocking command */
    atomic_bool cron_paused;  /* DEBUG PAUSE-CRON */
    struct node_load load;
    /* Clients are dealt to so many workers, from the first on (dispatch/balance.c). */
    _Atomic uint32_t active;
    uint32_t cpus; /* that the process may use */
    /* The questions to all workers that are in flight. No connection moves meanwhile, or it could be missed. */
    _Alignas(64) _Atomic uint32_t asking;
    _Alignas(64) _Atomic uint64_t monitors; /* bits: workers with a client in MONITOR */
    _Alignas(64) _Atomic uint64_t
        tickets; /* every transaction over several shards takes one: multishard.c */
    _Alignas(64) _Atomic uint32_t role_limits; /* enum role_limit */
    _Alignas(64) atomic_bool stopping;
    _Atomic uint32_t stop_quiet, stop_logs; /* workers that have taken that step: stop.c */
    const char *io_name;                    /* of the shards: "io_uring", "epoll" or both */
    const char *_Atomic why_epoll;          /* static text; NULL: no shard had to take it */
};
extern struct node node;

/* Sets of shards are bit masks. */
static inline uint64_t shard_bit(uint32_t shard)
{
    return UINT64_C(1) << shard;
}
static inline uint64_t shards_all(void)
{
    return UINT64_MAX >> (64 - node.shards);
}

/* Asks the process to stop (SHUTDOWN, SIGTERM). Any thread. */
void node_stop(void);
/* Ends the process at once, for a thread of it never will. What was answered is kept, what is under way is lost as a whole. */
COLD void node_abandon(const char *why) __attribute__((noreturn));
/* Sends a signal to the main thread, which waits for some. */
void node_ring(int signal_number);
/* The data is not all there yet. Any thread. */
static inline bool node_loading(void)
{
    return atomic_load_explicit(&node.load.phase, memory_order_relaxed) != NODE_SERVES;
}
static inline bool role_is_limited(void)
{
    return unlikely(atomic_load_explicit(&node.role_limits, memory_order_relaxed) != 0);
}
static inline bool node_is_busy(void)
{
    return unlikely(atomic_load_explicit(&node.role_limits, memory_order_relaxed) & ROLE_BUSY);
}
static inline bool role_is_replica(void)
{
    return atomic_load(&node.role_limits) & ROLE_REPLICA;
}

#endif
