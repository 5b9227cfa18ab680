#include "node/core/restart.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <sys/auxv.h>
#include <sys/wait.h>
#include <unistd.h>

#include "shard/base/file_mode.h"
#include "shard/base/log.h"

#define SAID_BYTES_MAX 600u

atomic_bool restart_is_wanted;
static char folder[PATH_MAX], program[2 * PATH_MAX];
static char **words, **check_words; /* The latter end with --check-config. */
static bool has_read_input;

void restart_remember(int argc, char **argv)
{
    static char check[] = "--check-config";
    /* This is the path as it was given, so a symbolic link is followed anew. */
    const char *path = (const char *)getauxval(AT_EXECFN); /* NOLINT(performance-no-int-to-ptr) */
    if (getcwd(folder, sizeof folder) == NULL) folder[0] = 0;
    (void)snprintf(program, sizeof program, "%s%s%s", path[0] == '/' ? "" : folder,
                   path[0] == '/' ? "" : "/", path);
    words = mem_zalloc(MEM_NODE, ((size_t)argc + 1) * sizeof *words);
    check_words = mem_zalloc(MEM_NODE, ((size_t)argc + 2) * sizeof *words);
    for (int i = 0; i < argc; i++) {
        size_t bytes = strlen(argv[i]) + 1;
        words[i] = check_words[i] = memcpy(mem_alloc(MEM_NODE, bytes), argv[i], bytes);
        has_read_input |= strcmp(argv[i], "-") == 0 || strcmp(argv[i], "/dev/stdin") == 0 ||
                          strncmp(argv[i], "/dev/fd/", 8) == 0;
    }
    check_words[argc] = check;
}

const char *restart_obstacle(void)
{
    if (has_read_input) return "its configuration came from standard input or a pipe";
    return access(folder, X_OK) != 0 ? "the directory in which it was started cannot be entered"
                                     : NULL;
}

bool restart_has_new_program(void)
{
    struct stat installed, running;
    return stat(program, &installed) != 0 || stat("/proc/self/exe", &running) != 0 ||
           installed.st_ino != running.st_ino || installed.st_dev != running.st_dev;
}

static int spawn_check(pid_t *pid, const posix_spawn_file_actions_t *files, bool has_wal)
{
    static char yes[] = RESTART_CHECK_VARIABLE "=yes", no[] = RESTART_CHECK_VARIABLE "=no";
    size_t count = 0;
    while (environ[count] != NULL)
        count++;
    char **variables = mem_alloc(MEM_NODE, (count + 2) * sizeof *variables);
    variables[0] = has_wal ? yes : no;
    memcpy(variables + 1, environ, (count + 1) * sizeof *variables);
    int error = posix_spawn(pid, program, files, NULL, check_words, variables);
    mem_free(MEM_NODE, variables, (count + 2) * sizeof *variables);
    return error;
}

void restart_check_begin(struct restart_check *check, bool has_wal, struct buf *why)
{
    int ends[2];
    posix_spawn_file_actions_t files;
    *check = (struct restart_check){.output = -1};
    if (restart_obstacle() != NULL || pipe2(ends, O_CLOEXEC | O_NONBLOCK) != 0) {
        buf_addf(why, "%s", restart_obstacle() != NULL ? restart_obstacle() : strerror(errno));
        return;
    }
    (void)posix_spawn_file_actions_init(&files);
    (void)posix_spawn_file_actions_addchdir_np(&files, folder);
    (void)posix_spawn_file_actions_adddup2(&files, ends[1], STDOUT_FILENO);
    (void)posix_spawn_file_actions_adddup2(&files, ends[1], STDERR_FILENO);
    int error = spawn_check(&check->pid, &files, has_wal);
    (void)posix_spawn_file_actions_destroy(&files);
    (void)close(ends[1]);
    if (error == 0) {
        check->output = ends[0];
        return;
    }
    (void)close(ends[0]);
    buf_addf(why, "%s cannot be run: %s", program, strerror(error));
}

bool restart_check_is_over(struct restart_check *check, bool gives_up, struct buf *why)
{
    char said[SAID_BYTES_MAX];
    int status = -1;
    if (check->output < 0) return true;
    if (gives_up) (void)kill(check->pid, SIGKILL);
    if (waitpid(check->pid, &status, gives_up ? 0 : WNOHANG) == 0) return false;
    ssize_t n = read(check->output, said, sizeof said);
    (void)close(check->output);
    for (ssize_t i = 0; i < n; i++)
        if ((uint8_t)said[i] < ' ') said[i] = ' ';
    if (!gives_up && WIFSIGNALED(status))
        buf_addf(why, "%s has crashed (%s): install it again", program,
                 strsignal(WTERMSIG(status)));
    else if (status != 0)
        buf_addf(why, "%s --check-config %s: %.*s", program,
                 gives_up ? "did not end" : "has failed", n > 0 ? (int)n - 1 : 0, said);
    return true;
}

void restart_now(void)
{
    log_notice("stop", "restarting as %s{path}", program);
    (void)umask(FOLDER_MODE & ~file_mode_shared(FOLDER_MODE));
    /* A descriptor that stayed open could hold a lock or a port. */
    for (int fd = STDERR_FILENO + 1, last = getdtablesize();
         close_range((unsigned)fd, ~0u, CLOSE_RANGE_CLOEXEC) != 0 && fd < last; fd++)
        (void)fcntl(fd, F_SETFD, FD_CLOEXEC);
    if (chdir(folder) == 0) (void)execv(program, words);
    log_warning("stop", "cannot restart as %s{path}: %s{error}", program, strerror(errno));
}
