/* Daemonizes the process, on the main thread. A pipe tells the parent whether the child started. */
#include "node/core/background.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static int caller = -1; /* Write end of the pipe to the parent process. */

/* Runs in the parent. Exits with 0 when the child writes a byte, or with 1 if the child dies
 * first. */
static void wait_for_start(int from)
{
    char byte;
    ssize_t n;
    sigset_t none;
    (void)sigemptyset(&none);
    (void)sigprocmask(SIG_SETMASK, &none, NULL); /* Lets Ctrl-C end the wait. */
    do
        n = read(from, &byte, 1);
    while (n < 0 && errno == EINTR);
    _exit(n == 1 ? 0 : 1);
}

void background_begin(void)
{
    int ends[2];
    pid_t child = pipe2(ends, O_CLOEXEC) == 0 ? fork() : -1;
    if (child < 0) {
        (void)fprintf(stderr, "moon: daemonize: %s; staying in the foreground\n", strerror(errno));
        return;
    }
    if (child > 0) {
        (void)close(ends[1]);
        wait_for_start(ends[0]);
    }
    (void)close(ends[0]);
    (void)setsid();
    caller = ends[1];
}

void background_started(void)
{
    if (caller < 0) return;
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    for (int fd = 0; fd < 3 && null >= 0; fd++)
        (void)dup2(null, fd);
    if (null > 2) (void)close(null);
    ssize_t n = write(caller, "", 1);
    (void)n; /* The write fails only if the parent is gone. */
    (void)close(caller);
    caller = -1;
}
