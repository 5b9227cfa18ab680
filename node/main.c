/* The main thread. It reads the settings, binds the sockets, starts the shards and loads the
 * data (persistence/load.c), and undoes these steps in reverse at shutdown. In between it only
 * waits for signals. */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "engines/child.h"
#include "node/access/acl/acl.h"
#include "node/core/background.h"
#include "node/core/commands.h"
#include "node/core/conn_memory.h"
#include "node/core/restart.h"
#include "node/core/secure.h"
#include "node/core/worker_priv.h"
#include "node/data/persistence/load.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/cpu.h"
#include "shard/base/durable.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/base/planted.h"
#include "shard/base/sandbox.h"
#include "shard/base/thread.h"
#include "shard/link/link.h"
#include "shard/rt/cipher.h"
#include "shard/rt/notify.h"
#include "shard/script/script.h"

#define LOG_FOLLOW_S 10
#define SAVE_PATIENCE_US 30000000u
#define SHARD_STACK_BYTES (8u << 20) /* Scripts and queries recurse, however short memory is. */

struct node node;
static pthread_t main_thread;

void node_stop(void)
{
    if (!atomic_exchange(&node.stopping, true)) node_ring(SIGTERM);
}

void node_ring(int signal_number)
{
    (void)pthread_kill(main_thread, signal_number);
}

static int fail_config(struct buf *why)
{
    (void)fprintf(stderr, "moon: %.*s\n", (int)why->len, (const char *)why->data);
    return 1;
}

/* Decides whether to pin the shards to CPUs, and to which. A node that does not always use the
 * whole machine leaves placement to the kernel. Otherwise a second node would pick the same CPUs
 * while others idle. */
static bool choose_cpus(cpu_set_t *cpus)
{
    bool asked = config.server_cpulist[0] != 0;
    bool fills = config.threads == THREADS_ALL && node.shards == (uint32_t)CPU_COUNT(cpus);
    if (!asked && (node.shards == 1 || !fills)) return false;
    if (asked && !cpu_parse_list(config.server_cpulist, cpus))
        return false; /* Unreachable: the setting was validated. */
    if (sandbox_allows(SANDBOX_SCHEDULING)) return true;
    if (asked)
        log_warning(
            "start",
            "server-cpulist is ignored: a system call filter forbids setting the CPU affinity");
    return false;
}

/* Shard i of n gets every n-th CPU, starting at the i-th. With more shards than CPUs, all shards
 * share all CPUs. */
static void pin(pthread_t thread, uint32_t index, const cpu_set_t *cpus)
{
    cpu_set_t own = *cpus;
    uint32_t seen = 0;
    for (size_t cpu = 0; cpu < CPU_SETSIZE && node.shards <= (uint32_t)CPU_COUNT(cpus); cpu++)
        if (CPU_ISSET(cpu, cpus) && seen++ % node.shards != index) CPU_CLR(cpu, &own);
    int err = thread_pin(thread, &own);
    if (err != 0)
        log_warning("start", "cannot pin shard %u{shard} to its CPU: %s{error}", index,
                    strerror(err));
}

static bool enter_dir(void)
{
    if (!durable_make_folder(config.dir, FOLDER_MODE)) {
        log_warning("start", "cannot create the data directory %s{dir}: %s{error}", config.dir,
                    strerror(errno));
        return false;
    }
    if (chdir(config.dir) != 0 || getcwd(node.dir, sizeof node.dir) == NULL) {
        log_warning("start", "cannot enter the data directory %s{dir}: %s{error}", config.dir,
                    strerror(errno));
        return false;
    }
    return true;
}

static void raise_file_limit(void)
{
    uint32_t fits = config_fit_clients(config.maxclients);
    if (fits >= config.maxclients) return;
    log_warning(
        "start",
        "maxclients %u{maxclients} needs %u open files, more than the limit: maxclients is now %u "
        "(ulimit -n)",
        config.maxclients, config.maxclients + CONFIG_FILES_BESIDE_CLIENTS, fits);
    config.maxclients = fits;
}

static bool all_ok(const struct worker_start *starts)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (!starts[i].ok) return false;
    return true;
}

static void join_all(void)
{
    for (uint32_t i = 0; i < node.shards; i++)
        (void)pthread_join(node.workers[i]->thread, NULL);
}

static void write_pid_file(void)
{
    if (config.pidfile[0] == 0) return;
    FILE *f = fopen(config.pidfile, "w");
    if (f == NULL) {
        log_warning("start", "cannot write the pid file %s{path}: %s{error}", config.pidfile,
                    strerror(errno));
        return;
    }
    (void)fchmod(fileno(f), file_mode_shared(FILE_MODE));
    (void)fprintf(f, "%d\n", (int)getpid());
    (void)fclose(f);
}

/* io_uring needs locked memory, so the first shards may get a ring while the last fall back to
 * epoll. */
static void name_io(void)
{
    uint32_t epolls = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        epolls += node.workers[i]->shard.io->ops->kind == IO_EPOLL;
    node.io_name = epolls == 0 ? "io_uring" : epolls == node.shards ? "epoll" : "io_uring, epoll";
    const char *why = atomic_load(&node.why_epoll);
    if (why != NULL)
        log_warning("start", "%u{count} of %u{shards} shards use epoll: %s{reason}", epolls,
                    node.shards, why);
}

/* Starts the worker threads. On failure the reason has been logged, all threads have ended, and
 * it returns false. */
static bool start_shards(cpu_set_t *cpus)
{
    static struct worker_start starts[SHARDS_MAX];
    static pthread_barrier_t made, checked;
    static bool go;
    (void)pthread_barrier_init(&made, NULL, node.shards + 1);
    (void)pthread_barrier_init(&checked, NULL, node.shards + 1);
    bool pinned = choose_cpus(cpus);
    for (uint32_t i = 0; i < node.shards; i++)
        node.workers[i] = worker_new(i);
    for (uint32_t i = 0; i < node.shards; i++)
        for (uint32_t k = 0; k < node.shards; k++)
            if (i != k) worker_link(node.workers[i], node.workers[k]);
    for (uint32_t i = 0; i < node.shards; i++) {
        starts[i] = (struct worker_start){
            .worker = node.workers[i], .made = &made, .checked = &checked, .go = &go};
        char name[24];
        (void)snprintf(name, sizeof name, "shard-%u", i);
        if (thread_start_with(name, worker_main, &starts[i], &node.workers[i]->thread,
                              (struct thread_opts){.stack_bytes = SHARD_STACK_BYTES}) != 0) {
            log_warning("start", "cannot create thread %u of %u{shards}", i, node.shards);
            exit(1); /* The started threads would wait at the barrier forever. */
        }
        if (pinned) pin(node.workers[i]->thread, i, cpus);
    }
    (void)pthread_barrier_wait(&made);
    go = all_ok(starts);
    if (go) name_io();
    (void)pthread_barrier_wait(&checked);
    if (!go) join_all();
    return go;
}

static void stop_shards(void)
{
    atomic_store(&node.stopping, true);
    for (uint32_t i = 0; i < node.shards; i++)
        reactor_stop(&node.workers[i]->shard.reactor);
    join_all();
}

/* Handles SIGHUP, which only reopens the server log. Settings are changed with CONFIG SET
 * instead. */
static void reload(void)
{
    notify_service("RELOADING=1\nMONOTONIC_USEC=%llu",
                   (unsigned long long)clock_mono_ns(&clock_real) / 1000);
    log_notice("start", "SIGHUP received: reopening the log file");
    notify_service("READY=1");
}

static bool stop_is_put_off(const sigset_t *signals, const char *name)
{
    FOR_MODULES(p, before_stop)
    if (!atomic_load(&node.stopping) && p->before_stop(signals, name)) return true;
    return false;
}

static void wait_for_stop(const sigset_t *signals)
{
    const struct timespec look = {.tv_sec = LOG_FOLLOW_S};
    bool saves = false;
    for (;;) {
        int signal_number = sigtimedwait(signals, NULL, &look);
        if (saves) /* Keep the service manager from killing the process while it saves. */
            notify_service("STATUS=Saving all keys\nEXTEND_TIMEOUT_USEC=%u", SAVE_PATIENCE_US);
        if (signal_number == SIGHUP) reload();
        if (signal_number != SIGINT && signal_number != SIGTERM) {
            /* Check for log rotation even when nothing is logged: an open log file that was rotated
             * and deleted still uses disk space. */
            log_follow();
            continue;
        }
        const char *name = signal_number == SIGINT ? "SIGINT" : "SIGTERM";
        if (!atomic_load(&node.stopping))
            restart_is_wanted = false; /* The signal is from outside. */
        if (!saves && stop_is_put_off(signals, name)) {
            saves = true;
            continue;
        }
        if (!atomic_exchange(&node.stopping, true))
            log_notice("stop", "%s{name} received: closing", name);
        return;
    }
}

static sigset_t block_signals(void)
{
    sigset_t signals;
    (void)sigemptyset(&signals);
    (void)sigaddset(&signals, SIGTERM);
    (void)sigaddset(&signals, SIGINT);
    (void)sigaddset(&signals, SIGHUP);
    (void)sigaddset(&signals, LOAD_BELL);
    (void)pthread_sigmask(SIG_BLOCK, &signals, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    return signals;
}

static void log_ready(void)
{
    config_lock(); /* Clients may already be running CONFIG SET. */
    log_notice("start", "%u{shards} shard%s, %s{io}, %s{durability}; data in %s{dir}", node.shards,
               node.shards == 1 ? "" : "s", node.io_name,
               !config.appendonly                       ? "appendonly no"
               : config.appendfsync == JOURNAL_ALWAYS   ? "appendfsync always"
               : config.appendfsync == JOURNAL_EVERYSEC ? "appendfsync everysec"
                                                        : "appendfsync no",
               node.dir);
    log_notice("start", "Ready to accept connections on port %u{port}",
               config.port != 0 ? config.port : config.tls_port);
    config_unlock();
    notify_service("READY=1\nSTATUS=Ready to accept connections");
}

static void init_node(cpu_set_t *usable)
{
    uint8_t key[16];
    rng_secret(key, sizeof key);
    hash_seed(key);
    hash_use_aes();
    rng_hex(node.run_id, 40);
    node.start_wall_us = clock_wall_us(&clock_real);
    atomic_store(&node.next_client_id, 1);
    if (config.cluster_enabled) conn_choose_cluster_ids();
    atomic_store(&node.shared.active_expire, true);
    node.cpus = cpu_usable(usable);
    node.shards = config.shards == 0 ? shards_for_memory(node.cpus) : config.shards;
    if (config.shards == 0 && node.shards < node.cpus)
        log_notice("start", "the limit on memory leaves room for shards on %u of %u{cpus} CPUs",
                   node.shards, node.cpus);
    if (node.shards > SHARDS_MAX) node.shards = SHARDS_MAX;
    node.role_limits |= ROLE_STARTING; /* The settings may have set limits already. */
    script_set_host(&script_host);
    commands_init();
}

/* In test builds, enables the deliberate bugs that MOON_PLANT names. */
static bool plant_mistakes(void)
{
#ifdef MOON_TEST
    const char *words = getenv("MOON_PLANT");
    if (words == NULL) return true;
    if (!plant_words(words)) {
        log_warning("start", "MOON_PLANT=%s: no such mistake", words);
        return false;
    }
    for (uint32_t i = 0; i < PLANT_COUNT; i++)
        if (plant_bits >> i & 1) log_warning("start", "planted: %s", plant_text((enum plant)i));
#endif
    return true;
}

static bool load_keys(struct buf *why)
{
    if (config.key_file[0] != 0)
        return cipher_load(config.key_file, config.encrypts != ENCRYPT_OFF, why) == RC_OK;
    if (config.encrypts != ENCRYPT_OFF)
        buf_addf(why, "encryption-at-rest needs encryption-key-file: `openssl rand -hex 32` makes "
                      "a key");
    return config.encrypts == ENCRYPT_OFF;
}

/* Does what a start can fail at, as far as that leaves the running node alone. */
static bool can_restart(void)
{
    const char *had_wal = getenv(RESTART_CHECK_VARIABLE);
    if (had_wal != NULL && strcmp(had_wal, "yes") == 0 && !config.appendonly) {
        (void)printf("it would start without its WAL, and lose its keys. Set appendonly yes in its "
                     "configuration, or switch the WAL off first with CONFIG SET appendonly no\n");
        return false;
    }
    return log_open("", LOG_WARNING, LOG_TEXT) && secure_load() && acl_start();
}

static bool bind_ports(void)
{
    if (!listen__bind()) return false;
    FOR_MODULES(p, bind)
    if (!p->bind()) return false;
    return true;
}

/* Loads the data, serves until shutdown and stops the workers. Returns false if the data could
 * not be loaded. */
static bool serve(struct io *io, const sigset_t *signals)
{
    bool loaded = true, failed = false;
    background_started();
    node.start_bytes = mem_live_bytes_all();
    FOR_MODULES(p, start)
    p->start();
    FOR_MODULES(p, load)
    loaded = loaded && p->load(io, signals, &failed);
    if (loaded) {
        log_ready();
        wait_for_stop(signals);
    }
    /* After STOPPING, the service manager would wait for the process to exit. */
    notify_service("%sSTATUS=Flushing the WAL", restart_is_wanted ? "" : "STOPPING=1\n");
    FOR_MODULES(p, stop)
    p->stop();
    stop_shards();
    return !failed;
}

int main(int argc, char **argv)
{
    int child_status = engines_run_child(argc, argv);
    if (child_status >= 0) return child_status;
    main_thread = pthread_self();
    file_mode_restrict();
    restart_remember(argc, argv);
    sandbox_probe();
    link_stopping = &node.stopping;
    sigset_t signals = block_signals();
    struct buf why;
    buf_init(&why, MEM_NODE);
    if (!config_load(argc, argv, &why) || !load_keys(&why)) return fail_config(&why);
    /* Change directory first, because a relative logfile path is relative to it. */
    if (!config.check_log && !enter_dir()) return 1;
    if (config.checks_restart && !can_restart()) return 1;
    if (!log_open(config.logfile, config.loglevel, config.log_format)) {
        (void)fprintf(stderr, "moon: cannot open the log file %s: %s\n", config.logfile,
                      strerror(errno));
        return 1;
    }
    if (config.checks_restart) return 0;
    log_set_thread("main");
    config_log_warnings();
    if (!plant_mistakes()) return 1;
    cpu_set_t usable;
    init_node(&usable);
    struct io *io;
    const char *unused;
    struct io_opts file_io = {.kind = IO_EPOLL, .entries = 8, .buffers = 8, .buffer_bytes = 4096};
    enum rc rc = io_open(&file_io, &io, &unused);
    if (rc != RC_OK) {
        log_warning("start", "cannot set up I/O for reading the data files: %s{error}",
                    rc_text(rc));
        return 1;
    }
    FOR_MODULES(p, run_tool)
    {
        int status = p->run_tool(io);
        if (status >= 0) return status;
    }
    if (!load_check_keys(io)) return 1;
    FOR_MODULES(p, choose_shards)
    p->choose_shards(io);
    raise_file_limit();
    if (!shards_fit_memory(node.shards) || !modules_init() || !bind_ports() ||
        !start_shards(&usable))
        return 1;
    write_pid_file();
    bool failed = !serve(io, &signals);
    if (config.pidfile[0] != 0) (void)unlink(config.pidfile);
    if (!failed && restart_is_wanted) restart_now();
    if (failed || restart_is_wanted) return 1;
    log_notice("stop", "Moon is now ready to exit, bye bye...");
    return 0;
}
