#include "cli/backup/chore.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

pid_t chore_start(const char *what, enum cli_exit (*work)(void *ctx), void *ctx)
{
    pid_t parent = getpid();
    (void)fflush(stdout);
    pid_t child = fork();
    if (child < 0) fprintf(stderr, "%s cannot start: %s\n", what, strerror(errno));
    if (child != 0) return child > 0 ? child : 0;
    (void)prctl(PR_SET_PDEATHSIG, SIGTERM);
    enum cli_exit code = getppid() == parent ? work(ctx) : CLI_FAILED;
    (void)fflush(stdout);
    /* Exit without cleanup, because the inherited connections belong to the parent. */
    _exit((int)code);
}

bool chore_is_over(pid_t child)
{
    siginfo_t info = {0};
    return child != 0 && waitid(P_PID, (id_t)child, &info, WEXITED | WNOHANG | WNOWAIT) == 0 &&
           info.si_pid != 0;
}

bool chore_has_ended(pid_t *child, enum cli_exit *code_out)
{
    int status = 0;
    if (*child == 0 || waitpid(*child, &status, WNOHANG) == 0) return false;
    *code_out = WIFEXITED(status) ? (enum cli_exit)WEXITSTATUS(status) : CLI_FAILED;
    *child = 0;
    return true;
}

void chore_interrupt(pid_t child)
{
    if (child != 0) (void)kill(child, SIGTERM);
}

void chore_stop(pid_t *child)
{
    if (*child == 0) return;
    (void)kill(*child, SIGTERM);
    while (waitpid(*child, NULL, 0) < 0 && errno == EINTR) {
    }
    *child = 0;
}
