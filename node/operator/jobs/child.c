/* node/operator/jobs/child.c: starts the moonctl binary from this program's directory, and collects what it
 * prints. One thread runs the child, and any thread may describe or cancel it. posix_spawn() shares
 * the address space until the exec, so a node with much memory copies no page tables. */
#include "node/operator/jobs/child.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "node/cluster/member/bus.h"
#include "node/core/node.h"
#include "node/operator/config/config.h"
#include "node/operator/config/tls.h"
#include "shard/base/clock.h"
#include "shard/resp/to_json.h"
#include "shard/rt/sock.h"
#include "shard/rt/tls.h"

#define ARGS_MAX 48u
#define VARIABLES_MAX 64u
#define PRINTED_BYTES_MAX (1u << 20) /* Kept per output stream; the rest is dropped. */
#define CHECK_MS 100
#define GRACE_MS 10000 /* Time between the request to stop and SIGKILL. */

enum { OUTPUT, MESSAGES, STREAMS };

struct child {
    const char *action;
    struct buf words, variables; /* NUL-terminated strings, one after another. */
    void (*hear)(void *ctx, struct bytes line);
    void *hear_ctx;
    atomic_bool cancelled;
    pthread_mutex_t lock; /* Guards the fields below. */
    int64_t started_ms, ended_ms;
    int exit_code;
    struct buf printed[STREAMS];
    /* Where the last line of MESSAGES begins. That line has no newline while it shows progress. */
    size_t line_start;
};

static int64_t wall_ms(void)
{
    return clock_wall_us(&clock_real) / 1000;
}

struct child *child_new(const char *action)
{
    struct child *c = mem_alloc(MEM_CONN, sizeof *c);
    *c = (struct child){.action = action,
                        .words.tag = MEM_CONN,
                        .variables.tag = MEM_CONN,
                        .lock = PTHREAD_MUTEX_INITIALIZER,
                        .started_ms = wall_ms(),
                        .printed = {{.tag = MEM_CONN}, {.tag = MEM_CONN}}};
    return c;
}

static void forget_variables(struct child *c)
{
    if (c->variables.len > 0) explicit_bzero(c->variables.data, c->variables.len);
    buf_free(&c->variables);
}

void child_free(struct child *c)
{
    forget_variables(c);
    buf_free(&c->words);
    buf_free(&c->printed[OUTPUT]);
    buf_free(&c->printed[MESSAGES]);
    mem_free(MEM_CONN, c, sizeof *c);
}

void child_add(struct child *c, const char *fmt, ...)
{
    char word[2 * PATH_MAX];
    va_list args;
    va_start(args, fmt);
    (void)vsnprintf(word, sizeof word, fmt, args);
    va_end(args);
    buf_add(&c->words, word, strlen(word) + 1);
}

void child_set(struct child *c, const char *name, struct bytes value)
{
    buf_addf(&c->variables, "%s=%.*s%c", name, (int)value.len, (const char *)value.data, 0);
}

void child_listen(struct child *c, void (*hear)(void *ctx, struct bytes line), void *ctx)
{
    c->hear = hear;
    c->hear_ctx = ctx;
}

/* In a container, the data directory may be the only place to write. */
const char *child_work_place(void)
{
    const char *given = getenv("TMPDIR"), *usual = given != NULL && given[0] != 0 ? given : "/tmp";
    return access(usual, W_OK | X_OK) == 0 ? usual : node.dir;
}

/* ---- How moonctl connects to the node. */

#define FOUR(text) text text text text
#define NODE_ID_PATTERN FOUR(FOUR("[0-9a-f][0-9a-f]") "[0-9a-f][0-9a-f]")

/* Adds moonctl's TLS options. moonctl connects by IP address, which certificates seldom name. So it
 * verifies this node by its exact certificate, and other members as the cluster bus does: by their
 * CA, and by a node id or tls-cluster-name. If a client certificate is optional it presents none,
 * because the node's own may be valid only for servers. */
static void add_tls(struct child *c, const struct tls_opts *t)
{
    bool has_own = t->client_cert[0] != 0 && t->client_key[0] != 0;
    child_add(c, "--known-cert=%s", t->cert);
    if (t->ca_file[0] != 0) child_add(c, "--cacert=%s", t->ca_file);
    if (t->ca_dir[0] != 0) child_add(c, "--cacertdir=%s", t->ca_dir);
    if (cluster_bus_speaks_tls())
        child_add(c, "--name-pattern=" NODE_ID_PATTERN " %s", t->cluster_name);
    else if (t->ca_file[0] != 0 || t->ca_dir[0] != 0)
        child_add(c, "--name-pattern=*");
    if (t->ask == TLS_ASK_OPTIONAL) return;
    child_add(c, "--cert=%s", has_own ? t->client_cert : t->cert);
    child_add(c, "--key=%s", has_own ? t->client_key : t->key);
    child_set(c, "MOONCTL_KEY_PASS", bytes_of(has_own ? t->client_key_pass : t->key_pass));
}

void child_add_own_node(struct child *c, bool with_address)
{
    config_lock();
    const char *bound = config.bind[0] + (config.bind[0][0] == '-');
    bool is_any = config.bind_count == 0 || bound[0] == '*' || sock_scope_of(bound) == SOCK_ANY ||
                  strcmp(bound, "::*") == 0;
    uint32_t port = config.port != 0 ? config.port : config.tls_port;
    if (config.port == 0 && port != 0) add_tls(c, &tls_opts);
    if (with_address && port == 0) {
        child_add(c, "--socket=%s", config.unixsocket);
    } else if (with_address) {
        child_add(c, "--host=%s", !is_any ? bound : bound[0] == ':' ? "::1" : "127.0.0.1");
        child_add(c, "--port=%u", port);
    }
    config_unlock();
}

/* ---- Starting the process */

static void find_moonctl(char *path, size_t cap)
{
    ssize_t n = readlink("/proc/self/exe", path, cap - sizeof "moonctl");
    path[n > 0 ? n : 0] = 0;
    char *slash = strrchr(path, '/');
    memcpy(slash != NULL ? slash + 1 : path, "moonctl", sizeof "moonctl");
}

/* Passes on the environment variables that the child needs for S3. Login
 * credentials in the node's own environment must not reach the child. */
static void choose_variables(struct child *c, char **out)
{
    static char progress[] = "MOONCTL_PROGRESS=yes";
    static const char *const passed[] = {"AWS_", "HOME=", "SSL_CERT_", "LD_LIBRARY_PATH="};
    uint32_t count = 0;
    out[count++] = progress;
    for (size_t at = 0; at < c->variables.len; at += strlen(out[count++]) + 1)
        out[count] = (char *)c->variables.data + at;
    for (char **v = environ; *v != NULL && count + 1 < VARIABLES_MAX; v++)
        for (size_t i = 0; i < COUNT_OF(passed); i++)
            if (strncmp(*v, passed[i], strlen(passed[i])) == 0) out[count++] = *v;
    out[count] = NULL;
}

/* Starts the child, with default signal handling and none of the node's descriptors. Returns 0
 * or an errno. */
static int spawn(struct child *c, char *path, const int *write_ends, pid_t *pid_out)
{
    char *argv[ARGS_MAX] = {path}, *variables[VARIABLES_MAX];
    for (size_t at = 0, n = 1; at < c->words.len; at += strlen(argv[n++]) + 1) {
        assert(n + 1 < ARGS_MAX);
        argv[n] = (char *)c->words.data + at;
    }
    choose_variables(c, variables);
    posix_spawn_file_actions_t files;
    posix_spawnattr_t attributes;
    sigset_t none, all;
    (void)sigemptyset(&none);
    (void)sigfillset(&all);
    (void)posix_spawnattr_init(&attributes);
    (void)posix_spawnattr_setsigmask(&attributes, &none);
    (void)posix_spawnattr_setsigdefault(&attributes, &all);
    (void)posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_adddup2(&files, write_ends[OUTPUT], STDOUT_FILENO);
    (void)posix_spawn_file_actions_adddup2(&files, write_ends[MESSAGES], STDERR_FILENO);
    (void)posix_spawn_file_actions_addopen(&files, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
    (void)posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
    int error = posix_spawn(pid_out, path, &files, &attributes, argv, variables);
    (void)posix_spawn_file_actions_destroy(&files);
    (void)posix_spawnattr_destroy(&attributes);
    return error;
}

/* ---- Collecting the child's output until it ends */

/* Call it under the lock. */
static void end_line(struct child *c, int stream)
{
    struct buf *text = &c->printed[stream];
    if (c->hear != NULL) {
        if (text->len > 1) c->hear(c->hear_ctx, bytes_view(text->data, text->len - 1));
        text->len = 0;
    }
    if (stream == MESSAGES) c->line_start = text->len;
}

/* Reads output of the child. Returns false at the end of the stream. A carriage return begins a
 * line of progress, which replaces the one before it. */
static bool collect(struct child *c, int stream, int fd)
{
    uint8_t data[4096];
    struct buf *text = &c->printed[stream];
    ssize_t n = read(fd, data, sizeof data);
    pthread_mutex_lock(&c->lock);
    for (ssize_t i = 0; i < n; i++) {
        if (stream == MESSAGES && data[i] == '\r')
            text->len = c->line_start;
        else if (text->len < PRINTED_BYTES_MAX)
            buf_add_byte(text, data[i]);
        if (data[i] == '\n') end_line(c, stream);
    }
    pthread_mutex_unlock(&c->lock);
    return n > 0 || (n < 0 && errno == EINTR);
}

/* Returns the exit code, or 128 plus the signal, as a shell does. */
static int watch(struct child *c, pid_t pid, const int *read_ends, int64_t deadline_ms)
{
    struct pollfd fds[STREAMS] = {{.fd = read_ends[OUTPUT], .events = POLLIN},
                                  {.fd = read_ends[MESSAGES], .events = POLLIN}};
    int64_t asked_ms = 0;
    int status = 0;
    while (fds[OUTPUT].fd >= 0 || fds[MESSAGES].fd >= 0) {
        int64_t now_ms = (int64_t)clock_now_ms();
        bool must_stop = c->cancelled || now_ms > deadline_ms || node.stopping;
        if (must_stop && asked_ms == 0) {
            asked_ms = now_ms;
            (void)kill(pid, SIGINT);
        } else if (must_stop && now_ms > asked_ms + GRACE_MS) {
            (void)kill(pid, SIGKILL);
            break;
        }
        if (poll(fds, STREAMS, CHECK_MS) <= 0) continue;
        for (int i = 0; i < STREAMS; i++)
            if (fds[i].revents != 0 && !collect(c, i, fds[i].fd)) fds[i].fd = -1;
    }
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR)
        continue;
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}

int child_run(struct child *c, int64_t deadline_ms)
{
    char path[PATH_MAX];
    int output[2] = {-1, -1}, messages[2] = {-1, -1};
    pid_t pid = 0;
    find_moonctl(path, sizeof path);
    int error = pipe2(output, O_CLOEXEC) != 0 || pipe2(messages, O_CLOEXEC) != 0
                    ? errno
                    : spawn(c, path, (const int[]){output[1], messages[1]}, &pid);
    forget_variables(c);
    if (output[1] >= 0) (void)close(output[1]);
    if (messages[1] >= 0) (void)close(messages[1]);
    int code = error == 0 ? watch(c, pid, (const int[]){output[0], messages[0]}, deadline_ms) : 127;
    if (output[0] >= 0) (void)close(output[0]);
    if (messages[0] >= 0) (void)close(messages[0]);
    pthread_mutex_lock(&c->lock);
    if (error != 0)
        buf_addf(&c->printed[MESSAGES], "moonctl: cannot run %s: %s. %s\n", path, strerror(error),
                 error == EACCES ? "Under systemd, add it to the unit's ExecPaths."
                                 : "moonctl and moon belong into one folder.");
    end_line(c, MESSAGES);
    c->exit_code = code;
    c->ended_ms = wall_ms();
    pthread_mutex_unlock(&c->lock);
    return code;
}

/* ---- Functions that other threads may call */

void child_cancel(struct child *c)
{
    if (!child_has_ended(c)) c->cancelled = true;
}

bool child_has_ended(struct child *c)
{
    pthread_mutex_lock(&c->lock);
    bool ended = c->ended_ms != 0;
    pthread_mutex_unlock(&c->lock);
    return ended;
}

void child_describe(struct child *c, struct buf *out)
{
    pthread_mutex_lock(&c->lock);
    const char *state = c->ended_ms == 0    ? "running"
                        : c->exit_code == 0 ? "done"
                        : c->cancelled      ? "cancelled"
                                            : "failed";
    struct bytes messages = buf_bytes(&c->printed[MESSAGES]);
    if (messages.len == 0) messages = BYTES_LIT("");
    buf_addf(out, "{\"action\":\"%s\",\"state\":\"%s\",\"started\":%lld,", c->action, state,
             (long long)c->started_ms);
    if (c->ended_ms != 0)
        buf_addf(out, "\"ended\":%lld,\"exit_code\":%d,", (long long)c->ended_ms, c->exit_code);
    buf_addf(out, "\"output\":");
    to_json_text(out, buf_bytes(&c->printed[OUTPUT]));
    buf_addf(out, ",\"messages\":");
    to_json_text(out, bytes_view(messages.data, c->line_start));
    buf_addf(out, ",\"progress\":");
    to_json_text(out, bytes_view(messages.data + c->line_start, messages.len - c->line_start));
    buf_add_byte(out, '}');
    pthread_mutex_unlock(&c->lock);
}
