#include "cli/moon.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define WORDS_MAX 40u

const char *moon_key_file;

static bool path_of_moon(char *path, size_t cap)
{
    ssize_t n = readlink("/proc/self/exe", path, cap - 1);
    if (n <= 0) return false;
    path[n] = 0;
    /* The path from the kernel is absolute, so it contains a slash. */
    char *name = strrchr(path, '/') + 1;
    size_t room = cap - (size_t)(name - path);
    return snprintf(name, room, "moon") < (int)room;
}

static enum cli_exit exit_of(int status, const char *path)
{
    if (!WIFEXITED(status))
        return cli_fail(CLI_FAILED, NULL, "%s ended by signal %d", path, WTERMSIG(status));
    if (WEXITSTATUS(status) == 127)
        return cli_fail(CLI_FAILED, "moonctl and moon belong into one folder.", "cannot run %s",
                        path);
    return (enum cli_exit)WEXITSTATUS(status);
}

/* Executes `moon` in the forked child. */
static void become(const char *path, const char *const *options, int out_fd)
{
    /* Override any log settings from the environment, which could redirect or suppress the
     * report. */
    const char *words[WORDS_MAX] = {path, "--logfile", "", "--loglevel", "warning"};
    uint32_t n = 5;
    if (moon_key_file != NULL && moon_key_file[0] != 0) {
        words[n++] = "--encryption-key-file";
        words[n++] = moon_key_file;
    }
    for (uint32_t i = 0; options[i] != NULL && n + 1 < WORDS_MAX; i++)
        words[n++] = options[i];
    if (out_fd >= 0) {
        int nowhere = open("/dev/null", O_WRONLY);
        (void)dup2(out_fd, STDOUT_FILENO);
        (void)dup2(nowhere, STDERR_FILENO);
    }
    execv(path, (char *const *)(uintptr_t)words);
    _exit(127);
}

/* Reads to the end, or the program would fail at its next write. `out` gets as much as fits. */
static void read_all(int fd, char *out, size_t size)
{
    char rest[512];
    for (size_t used = 0;;) {
        size_t room = size - 1 - used;
        ssize_t n = room > 0 ? read(fd, out + used, room) : read(fd, rest, sizeof rest);
        if (n == 0 || (n < 0 && errno != EINTR)) return;
        if (n > 0 && room > 0) used += (size_t)n;
        out[used] = 0;
    }
}

static enum cli_exit run(const char *const *options, const int *pipe_fds, char *out, size_t size)
{
    char path[PATH_MAX];
    if (!path_of_moon(path, sizeof path))
        return cli_fail(CLI_FAILED, NULL, "cannot tell where moonctl lies");
    fflush(stdout);
    pid_t pid = fork();
    if (pid < 0) return cli_fail(CLI_FAILED, NULL, "cannot start %s: %s", path, strerror(errno));
    if (pid == 0) become(path, options, pipe_fds == NULL ? -1 : pipe_fds[1]);
    if (pipe_fds != NULL) {
        (void)close(pipe_fds[1]);
        read_all(pipe_fds[0], out, size);
        (void)close(pipe_fds[0]);
    }
    int status = 0;
    while (waitpid(pid, &status, 0) < 0)
        if (errno != EINTR)
            return cli_fail(CLI_FAILED, NULL, "cannot wait for %s: %s", path, strerror(errno));
    return exit_of(status, path);
}

enum cli_exit moon_run(const char *const *options)
{
    return run(options, NULL, NULL, 0);
}

enum cli_exit moon_ask(const char *const *options, char *out, size_t size)
{
    int fds[2];
    out[0] = 0;
    if (pipe2(fds, O_CLOEXEC) != 0)
        return cli_fail(CLI_FAILED, NULL, "cannot start moon: %s", strerror(errno));
    return run(options, fds, out, size);
}

pid_t moon_start(const char *const *options)
{
    char path[PATH_MAX];
    fflush(stdout);
    pid_t pid = path_of_moon(path, sizeof path) ? fork() : -1;
    if (pid < 0) (void)cli_fail(CLI_FAILED, NULL, "cannot start moon: %s", strerror(errno));
    if (pid != 0) return pid;
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)setpgid(0, 0); /* Use a separate process group, so that Ctrl-C reaches only moonctl. */
    (void)clearenv();
    become(path, options, -1);
    return -1;
}
