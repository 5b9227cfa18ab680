/* node/operator/config/config.h: the node's settings. Tables of directives (subjects.def) give each one's
 * name, type, default, range and effect. The command line wins over the environment
 * (MOON_<NAME>), then come the file, the profile and the default.
 *
 * Workers read settings as plain fields, because CONFIG SET changes them only while the other
 * workers are paused. A module keeps its settings in a struct of its own (cluster_opts,
 * slowlog_opts), or is handed each new value by the directive's `applied` hook. */
#ifndef MOON_NODE_OPERATOR_CONFIG_CONFIG_H
#define MOON_NODE_OPERATOR_CONFIG_CONFIG_H

#include "shard/base/buf.h"
#include "shard/base/log.h"
#include "shard/exec/shard.h"

#define CONFIG_BIND_MAX 16
/* File descriptors reserved for the WAL, io_uring and listeners. */
#define CONFIG_FILES_BESIDE_CLIENTS 128
enum shard_threads { THREADS_LOAD, THREADS_ALL, THREADS_SHUFFLE };
enum client_class { CLIENT_NORMAL, CLIENT_REPLICA, CLIENT_PUBSUB, CLIENT_CLASSES };

struct config {
    /* Network settings. */
    char bind[CONFIG_BIND_MAX][64];
    uint32_t bind_count;
    uint32_t port, tls_port; /* 0 means no listener. */
    /* Clients of these ports are served in proxy mode. 0 means no listener. */
    uint32_t proxy_port, proxy_tls_port, sentinel_port;
    bool tls_replication;
    char unixsocket[108];
    uint32_t unixsocketperm;  /* 0 leaves the mode to the umask. */
    char unixsocketgroup[64]; /* Empty means the group of the process. */
    uint32_t tcp_backlog, tcp_keepalive_s, timeout_s, maxclients;
    bool protected_mode;
    char requirepass[512]; /* Empty means no password. */
    uint64_t client_query_buffer_limit, proto_max_bulk_len;
    struct {
        uint64_t hard, soft;
        uint32_t soft_seconds;
    } output_limit[CLIENT_CLASSES];
    uint32_t client_write_timeout_ms;
    /* General settings. */
    uint32_t shards; /* 0 means one for each CPU. */
    enum io_kind io;
    enum shard_threads threads;
    /* With pipeline-order strict, a pipeline's requests run in order even across shards. */
    uint32_t strict_order;
    /* A thread that has work for a sleeping shard does that work itself
     * (node/requests/dispatch/borrow.h). */
    bool lending;
    uint32_t databases, hz, io_busy_poll_us;
    char dir[256], logfile[256], pidfile[256], server_cpulist[256];
    enum log_level loglevel;
    enum log_format log_format;
    uint32_t shutdown_timeout_s;
    enum { DEBUG_NO, DEBUG_LOCAL, DEBUG_YES } enable_debug_command, enable_protected_configs;
    bool daemonize;
    bool cluster_enabled; /* The other cluster settings are in node/cluster/member/cluster.h. */
    /* Settings of the WAL. */
    bool appendonly;
    bool log_repair; /* Truncate a damaged WAL and report the loss, instead of refusing to start. */
    /* This process only finds out whether a running node could restart (node/core/restart.h). */
    bool checks_restart;
    bool check_log; /* Run an offline tool such as --check-log on `dir`, then exit. */
    /* The arguments of --copy-log (node/data/persistence/log_copy.c). The first is NULL if it was not
     * given. */
    const char *copy_log[5];
    /* The two arguments of --decrypt-dump (node/data/persistence/dump_file.h), or NULL. */
    const char *decrypt_dump[2];
    enum { ENCRYPT_OFF, ENCRYPT_AES_256_GCM } encrypts;
    char key_file[256]; /* The setting encryption-key-file. */
    enum journal_fsync appendfsync;
    /* Microseconds to sleep for each WAL record that is loaded. A value of -n sleeps one
     * microsecond for every n records. */
    int64_t key_load_delay;
};
extern struct config config;
/* This lock is held while settings are set or printed. Threads that no barrier pauses, such as
 * the main thread, also take it to read them. */
void config_lock(void);
void config_unlock(void);
/* Raises the limit of open files to fit `want` clients. Returns how many clients the limit
 * allows. */
uint32_t config_fit_clients(uint32_t want);

/* Loads the settings from all sources. On failure *why names the file, line, directive, reason
 * and remedy of each fault. With `daemonize yes` it returns in a child process. --help,
 * --version and --check-config print their answer and exit. */
MUST_CHECK bool config_load(int argc, char **argv, struct buf *why);
/* Returns "systemd" or "upstart" if that service manager supervises the node, or NULL. */
const char *config_supervisor(void);
/* Writes the warnings gathered during loading to the server log, which must be open by now. */
void config_log_warnings(void);

/* Copies a setting's current value as CONFIG GET prints it, truncated to fit. */
void config_text(const char *directive, char out[static 256]);

extern _Atomic uint32_t config_rewrites; /* Counts the successful runs of CONFIG REWRITE. */

#endif
