/* node/core/node.h: state of the whole process, shared by all threads: its workers (one per shard),
 * its startup progress and its role. There is one struct node. main.c fills it in, and it lives
 * until exit. */
#ifndef MOON_NODE_CORE_NODE_H
#define MOON_NODE_CORE_NODE_H

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>

#include "shard/base/limits.h"
#include "shard/exec/shard.h"

struct worker;

/* The phases of startup, in order (persistence/load.c). */
enum node_phase {
    NODE_CHECKS,
    NODE_REPLAYS,
    NODE_OPENS,
    /* Imports keys from redis-server's files. NODE_FOLLOWS then replays their commands. */
    NODE_IMPORTS,
    NODE_FOLLOWS,
    NODE_READIES,
    NODE_SERVES
};
/* Reasons to refuse requests (replication/role.h). They are bits of one integer, so a primary
 * checks all of them with a single test. */
enum role_limit {
    ROLE_STARTING = 1 << 0,     /* node_loading() may be true. */
    ROLE_REPLICA = 1 << 1,      /* Set by role_set_replica(). */
    ROLE_LOADING = 1 << 2,      /* A full sync is replacing the data, so clients get LOADING. */
    ROLE_LINK_DOWN = 1 << 3,    /* Clients get MASTERDOWN under `replica-serve-stale-data no`. */
    ROLE_FEW_REPLICAS = 1 << 4, /* Writes get NOREPLICAS; set by role_count_replicas(). */
    /* A script or query has exceeded busy-reply-threshold, so clients get BUSY. */
    ROLE_BUSY = 1 << 5,
    ROLE_DISK_LOW = 1 << 6, /* Writes that add data get MISCONF (persistence/disk.h). */
    ROLE_FENCED = 1 << 7,   /* Another site has taken over, so writes are refused (site/site.h). */
};
/* Workers send this signal to wake the main thread while the data loads. */
#define LOAD_BELL SIGUSR1
#define STAGING_FIRST_DB (DATABASES_MAX / 2)
struct node_load {
    _Atomic uint32_t phase;        /* An enum node_phase. */
    _Atomic uint32_t workers_done; /* Workers that have finished the current phase. */
    atomic_bool failed;            /* A worker failed to load its data. */
    int64_t start_wall_us;
    /* Progress of the main thread's check of the WAL files. */
    _Atomic uint64_t file_bytes, checked_bytes;
    _Atomic uint64_t replay_bytes; /* Bytes of WAL that each worker has to read. */
    _Atomic uint64_t records;      /* Number of WAL records found. */
    const char *source;            /* Names what is being read now. Main thread only. */
    /* A full sync is being loaded. It is staged in the databases from STAGING_FIRST_DB on
     * (replication/psync/staging.h). */
    atomic_bool syncs, stages;
};

struct node {
    struct shard_shared shared;
    struct worker *workers[SHARDS_MAX];
    uint32_t shards;
    struct journal_set *journal_set; /* The WALs of all shards. NULL under `appendonly no`. */
    /* Tracks the cut over all WALs. NULL with one shard or without a WAL. */
    struct journal_track *track;
    int64_t start_wall_us;
    uint64_t start_bytes; /* Memory in use before any data was loaded. */
    char run_id[41];
    char executable[256], config_file[256]; /* config_file is empty if there is none. */
    char dir[256];                          /* Absolute path of the data directory. */
    _Atomic uint64_t next_client_id;
    _Atomic uint32_t clients;      /* Connected clients on all workers. */
    _Atomic int32_t blocked;       /* Clients that wait in a blocking command. */
    _Atomic int32_t blocked_timed; /* Blocked clients whose command has a timeout. */
    atomic_bool cron_paused;       /* Set by DEBUG PAUSE-CRON. */
    struct node_load load;
    /* Connections are spread over the first `active` workers (dispatch/balance.c). */
    _Atomic uint32_t active;
    uint32_t cpus; /* Number of CPUs that the process may use. */
    /* Number of worker_everywhere() calls in flight. No connection moves meanwhile, because such
     * a call could miss it. */
    _Alignas(64) _Atomic uint32_t asking;
    _Alignas(64) _Atomic uint64_t monitors; /* Mask of the workers that have a client in MONITOR. */
    _Alignas(64) _Atomic uint32_t role_limits; /* Bits of enum role_limit. */
    _Alignas(64) atomic_bool stopping;
    /* During shutdown: the number of workers that have finished their requests, and the number
     * that have closed their WALs (stop.c). */
    _Atomic uint32_t stop_quiet, stop_logs;
    const char *io_name; /* The I/O backend of the shards: "io_uring", "epoll" or both. */
    /* Why a shard fell back to epoll, as static text. NULL if none did. */
    const char *_Atomic why_epoll;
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

/* Asks the process to shut down, for SHUTDOWN or SIGTERM. Any thread may call it. */
void node_stop(void);
/* Exits now: a thread is stuck, so a clean shutdown would hang. Acknowledged writes survive, and
 * the stuck thread's unfinished work is lost as a whole. */
COLD void node_abandon(const char *why) __attribute__((noreturn));
/* Sends a signal to the main thread, which spends its time waiting for signals. */
void node_ring(int signal_number);
/* True while the data is still loading. Any thread may call it. */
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

/* Counts a client that begins (1) or ends (-1) a blocking command. */
static inline void node_count_blocked(int32_t change, bool has_timeout)
{
    atomic_fetch_add_explicit(&node.blocked, change, memory_order_relaxed);
    if (has_timeout) atomic_fetch_add_explicit(&node.blocked_timed, change, memory_order_relaxed);
}

#endif
