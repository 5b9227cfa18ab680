/* engines/graph/udf/process.c: the node's pool of JavaScript processes, and the pipes to them. It runs on a query's stack, on any
 * thread. A query borrows a process for one call. It waits for the process in short steps that count as its work, so the query is
 * suspended, times out and is cancelled as if it were computing. A process that is in an unknown state is killed. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "engines/graph/graph.h"
#include "engines/graph/udf/udf_priv.h"
#include "shard/base/clock.h"
#include "shard/base/mem.h"

#define PROCESSES_MAX 4u
#define STEP_NS 100000
#define STEP_WORK (STEP_NS / 20)
#define READ_BYTES 8192u
/* Enough address space for JavaScriptCore to start. */
#define ENGINE_ADDRESS_BYTES (UINT64_C(256) << 30)
/* A query may continue on another thread, so the address of errno must not be kept across a suspension. */
#define OWN_ERRNO __attribute__((noinline))

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct udf_process *idle;
static uint32_t process_count; /* Includes the processes that queries have borrowed. */

/* Waits for an event on `fd`, which may be -1, for one short step at most. Returns false if the
 * query has failed. */
static bool wait_step(struct gctx *c, int fd, short events)
{
    struct pollfd ready = {.fd = fd, .events = events};
    return ppoll(&ready, 1, &(struct timespec){.tv_nsec = STEP_NS}, NULL) > 0 ||
           gctx_work(c, STEP_WORK);
}

/* ---- starting and ending */

/* Starts a process, and returns 0 or an error number. It inherits none of the node's files and
 * environment variables. */
static int spawn(struct udf_process *p, int input, int output)
{
    char limit[24], name[] = "moon", flag[] = GUDF_ENGINE_FLAG, zone[] = "TZ=UTC";
    char *variables[] = {zone, NULL, NULL};
#ifdef __SANITIZE_ADDRESS__
    /* ASan would keep 256 MB of freed memory, which the process's limit would count. */
    char options[] = "ASAN_OPTIONS=quarantine_size_mb=1";
    variables[1] = options;
#endif
    posix_spawn_file_actions_t files;
    (void)snprintf(limit, sizeof limit, "%" PRId64, p->memory_limit);
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_adddup2(&files, input, STDIN_FILENO);
    (void)posix_spawn_file_actions_adddup2(&files, output, STDOUT_FILENO);
    (void)posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
    int error = posix_spawn(&p->pid, "/proc/self/exe", &files, NULL,
                            (char *[]){name, flag, limit, NULL}, variables);
    (void)posix_spawn_file_actions_destroy(&files);
    return error;
}

static OWN_ERRNO bool start(struct gctx *c, struct udf_process *p)
{
    int in[2] = {-1, -1}, out[2] = {-1, -1};
    *p = (struct udf_process){.memory_limit = graph_settings.udf_bytes};
    int error =
        pipe2(in, O_CLOEXEC) < 0 || pipe2(out, O_CLOEXEC) < 0 ? errno : spawn(p, in[0], out[1]);
    (void)close(in[0]);
    (void)close(out[1]);
    p->to = in[1];
    p->from = out[0];
    (void)fcntl(p->to, F_SETFL, O_NONBLOCK);
    (void)fcntl(p->from, F_SETFL, O_NONBLOCK);
    if (error == 0) return true;
    p->pid = 0;
    return gctx_fail(c, UDF_ERROR "the node cannot start a process for JavaScript: %s",
                     strerror(error));
}

/* Waits until the process has ended, and returns its status. If `c` is NULL, it blocks the
 * thread. */
static int reap(struct gctx *c, struct udf_process *p)
{
    int status = 0;
    while (p->pid != 0 && waitpid(p->pid, &status, c != NULL ? WNOHANG : 0) == 0 && c != NULL)
        (void)wait_step(c, -1, 0);
    p->pid = 0;
    return status;
}

static void stop(struct gctx *c, struct udf_process *p)
{
    if (p->pid != 0) (void)kill(p->pid, SIGKILL);
    (void)close(p->to);
    (void)close(p->from);
    (void)reap(c, p);
}

static void discard(struct gctx *c, struct udf_process *p)
{
    stop(c, p);
    mem_free(MEM_EXEC, p, sizeof *p);
    (void)pthread_mutex_lock(&lock);
    process_count--;
    (void)pthread_mutex_unlock(&lock);
}

/* ---- The pool of child processes. */

static struct udf_process *take_idle(bool may_add, bool may_exceed)
{
    (void)pthread_mutex_lock(&lock);
    struct udf_process *p = idle;
    if (p != NULL) {
        idle = p->next;
    } else if (may_add && (may_exceed || process_count < PROCESSES_MAX)) {
        process_count++;
        p = mem_alloc(MEM_EXEC, sizeof *p);
        *p = (struct udf_process){.to = -1, .from = -1};
    }
    (void)pthread_mutex_unlock(&lock);
    return p;
}

/* An idle process writes nothing, so its pipe becomes readable only if it has died. */
static bool is_alive(const struct udf_process *p)
{
    return poll(&(struct pollfd){.fd = p->from, .events = POLLIN}, 1, 0) == 0;
}

struct udf_process *udf__borrow(struct gctx *c, uint64_t version)
{
    struct udf_process *p;
    /* A query that cannot be suspended must not wait for a free process, because the queries that
     * hold them may need its thread. */
    while ((p = take_idle(true, c->holds_thread)) == NULL)
        if (!wait_step(c, -1, 0)) return NULL;
    if (version == 0 || p->version != version || p->memory_limit != graph_settings.udf_bytes ||
        !is_alive(p)) {
        stop(c, p);
        if (!start(c, p)) {
            discard(c, p);
            return NULL;
        }
    }
    p->began_ticks = clock_ticks();
    return p;
}

void udf__give_back(struct gctx *c, struct udf_process *p)
{
    (void)pthread_mutex_lock(&lock);
    bool stays = p->version != 0 && process_count <= PROCESSES_MAX;
    if (stays) {
        p->next = idle;
        idle = p;
    }
    (void)pthread_mutex_unlock(&lock);
    if (!stays) discard(c, p);
}

void gudf_stop_idle(void)
{
    for (struct udf_process *p; (p = take_idle(false, false)) != NULL;)
        discard(NULL, p);
}

/* ---- messages */

static bool report_end(struct gctx *c, struct udf_process *p)
{
    int status = reap(c, p);
    if (WIFEXITED(status) && WEXITSTATUS(status) == UDF_EXIT_NO_ENGINE)
        return gctx_fail(c, "ERR User-defined functions need JavaScriptCore: install the package "
                            "libjavascriptcoregtk-4.1-0 on this node");
    if (WIFEXITED(status) && WEXITSTATUS(status) == UDF_EXIT_MEMORY)
        return gctx_fail(c,
                         UDF_ERROR "out of memory: JavaScript took more than %" PRId64
                                   " bytes. Keep less, or raise graph-udf-memory",
                         p->memory_limit);
    struct rlimit addresses;
    if (WIFSIGNALED(status) && WTERMSIG(status) != SIGKILL &&
        getrlimit(RLIMIT_AS, &addresses) == 0 && addresses.rlim_cur < ENGINE_ADDRESS_BYTES)
        return gctx_fail(c, "ERR JavaScriptCore reserves more address space than this node may "
                            "have, though it uses little of it: lift `ulimit -v` (systemd: "
                            "LimitAS), and limit the node by maxmemory or a cgroup");
    return gctx_fail(c, UDF_ERROR "the JavaScript process ended with %s %d: try again",
                     WIFEXITED(status) ? "status" : "signal",
                     WIFEXITED(status) ? WEXITSTATUS(status) : WTERMSIG(status));
}

static bool is_in_time(struct gctx *c, const struct udf_process *p)
{
    uint64_t limit_ms = (uint64_t)graph_settings.udf_timeout_ms, now = clock_ticks();
    return now < p->began_ticks || clock_ticks_to_ns(now - p->began_ticks) / 1000000 < limit_ms ||
           gctx_fail(c,
                     UDF_ERROR "interrupted after %" PRIu64 " ms. Look for an endless loop, or "
                               "raise graph-udf-timeout-ms",
                     limit_ms);
}

/* These two return the bytes transferred, 0 if the pipe is not ready, or -1 if the process has ended. */
static OWN_ERRNO ssize_t write_some(int fd, struct bytes data)
{
    ssize_t n = write(fd, data.data, data.len);
    return n < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : n;
}

static OWN_ERRNO ssize_t read_some(int fd, uint8_t *to)
{
    ssize_t n = read(fd, to, READ_BYTES);
    return n == 0 ? -1 : n < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : n;
}

static bool send_message(struct gctx *c, struct udf_process *p, struct bytes rest)
{
    for (;;) {
        ssize_t n = write_some(p->to, rest);
        if (n < 0) return report_end(c, p);
        rest = bytes_view(rest.data + n, rest.len - (size_t)n);
        if (rest.len == 0) return true;
        if (!gctx_work(c, (size_t)n / 32) || !wait_step(c, p->to, POLLOUT) || !is_in_time(c, p))
            return false;
    }
}

static bool receive_message(struct gctx *c, struct udf_process *p, struct bytes *out)
{
    struct gtext message = {.c = c};
    uint8_t piece[READ_BYTES];
    while (message.len == 0 || message.data[message.len - 1] != 0) {
        if (!wait_step(c, p->from, POLLIN)) return false;
        ssize_t n = read_some(p->from, piece);
        if (n < 0) return report_end(c, p);
        gtext_add(&message, bytes_view(piece, (size_t)n));
        if (c->failed || !is_in_time(c, p)) return false;
    }
    *out = bytes_view(message.data, message.len - 1);
    return true;
}

bool udf__exchange(struct gctx *c, struct udf_process *p, struct bytes message, struct bytes *out)
{
    if (send_message(c, p, message) && receive_message(c, p, out)) return true;
    p->version = 0;
    return false;
}
