/* node/config/config.h: settings. Their tables (subjects.def) say name, type, preset, range, live or not, effect.
 * Precedence: command line > environment MOON_<NAME> > file > profile > built-in. Modules read plain fields; live
 * ones change only in CONFIG SET, while all other workers are paused (barrier.h).
 *
 * The struct below is what connections, workers and the start read. A module has a struct of its own, in its header
 * (cluster_opts, slowlog_opts), or is given the value when it changes (`applied`). */
#ifndef MOON_NODE_CONFIG_CONFIG_H
#define MOON_NODE_CONFIG_CONFIG_H

#include "shard/base/buf.h"
#include "shard/base/log.h"
#include "shard/exec/shard.h"

#define CONFIG_BIND_MAX 16
#define CONFIG_FILES_BESIDE_CLIENTS 128 /* descriptors of logs, rings, listeners */
enum shard_threads { THREADS_LOAD, THREADS_ALL, THREADS_SHUFFLE };
enum client_class { CLIENT_NORMAL, CLIENT_REPLICA, CLIENT_PUBSUB, CLIENT_CLASSES };

struct config {
    /* network */
    char bind[CONFIG_BIND_MAX][64];
    uint32_t bind_count;
    uint32_t port, tls_port;             /* 0: none */
    uint32_t proxy_port, proxy_tls_port; /* their clients are served in proxy mode; 0: none */
    bool tls_replication;
    char unixsocket[108];
    uint32_t unixsocketperm;  /* 0: as the umask says */
    char unixsocketgroup[64]; /* empty: the process's */
    uint32_t tcp_backlog, tcp_keepalive_s, timeout_s, maxclients;
    bool protected_mode;
    char requirepass[512]; /* empty: none */
    uint64_t client_query_buffer_limit, proto_max_bulk_len;
    struct {
        uint64_t hard, soft;
        uint32_t soft_seconds;
    } output_limit[CLIENT_CLASSES];
    uint32_t client_write_timeout_ms;
    /* general */
    uint32_t shards; /* 0: one per CPU */
    enum io_kind io;
    enum shard_threads threads;
    uint32_t strict_order; /* pipeline-order: over all shards requests run in their order */
    bool
        lending; /* a shard that sleeps is worked on by who has work for it (node/dispatch/borrow.h) */
    uint32_t databases, hz, io_busy_poll_us;
    char dir[256], logfile[256], pidfile[256], server_cpulist[256];
    enum log_level loglevel;
    enum log_format log_format;
    uint32_t shutdown_timeout_s;
    enum { DEBUG_NO, DEBUG_LOCAL, DEBUG_YES } enable_debug_command, enable_protected_configs;
    bool daemonize;
    bool cluster_enabled; /* the rest: node/cluster/cluster.h */
    /* log */
    bool appendonly;
    bool log_repair; /* cut the log at damage instead of refusing to start, saying what was lost */
    bool check_log;  /* --check-log: look at the log of `dir`, report, exit */
    const char *copy_log
        [5]; /* --copy-log: its words (node/persistence/log_copy.c); [0] NULL: not asked for */
    const char *decrypt_dump[2]; /* --decrypt-dump: likewise (node/persistence/dump_file.h) */
    enum { ENCRYPT_OFF, ENCRYPT_AES_256_GCM } encrypts;
    char key_file[256]; /* encryption-key-file */
    enum journal_fsync appendfsync;
    int64_t key_load_delay; /* µs per unit of the log; negative: µs per so many */
};
extern struct config config;
/* Held while directives are set or printed; also by main to read them, which no barrier pauses. */
void config_lock(void);
void config_unlock(void);
/* Raises the limit of open files for so many clients; returns for how many it is enough. */
uint32_t config_fit_clients(uint32_t want);

/* Built-in values, then profile, file, environment, command line. False: *why says file, line, directive,
 * reason and remedy of each fault. With `daemonize yes` it returns in another process. --help, --version and --check-config print and exit by themselves. */
MUST_CHECK bool config_load(int argc, char **argv, struct buf *why);
/* Logs the warnings gathered while loading (accepted without effect, …), when the log is open. */
void config_log_warnings(void);

/* The value in force, as CONFIG GET prints it; cut to fit. */
void config_text(const char *directive, char out[static 256]);

extern _Atomic uint32_t config_rewrites; /* rises with each CONFIG REWRITE */
/* The file, which is there, is at any moment the old one or the new one, whole. The path is absolute. False: errno. */
bool config_replace_file(const char *path, struct bytes text);

#endif
