/* tests/simulator/processes.c: fork, exec, waiting for children, and signals. The launcher sees a
 * process end, and passes the baton on for it. */
#include "tests/simulator/library.h"

#include <spawn.h>
#include <stdarg.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#define WORDS_MAX 1024
#define PRELOAD "LD_PRELOAD="

static void announce(struct thread *child)
{
    await_arrival(child);
    KERNEL(kill, LAUNCHER_PID, SIGUSR1);
}

API pid_t fork(void)
{
    struct thread *child = process_new(me->process);
    child->handle = me->handle;
    pid_t pid = LIBC(fork)();
    if (pid == 0) arrive(child);
    if (pid < 0) process_bury(child->process);
    if (pid <= 0) return pid;
    for (int fd = 0; fd < FDS_MAX; fd++)
        if ((child->process->fds[fd] = me->process->fds[fd]) != NULL) me->process->fds[fd]->refs++;
    child->process->handles_sigchld = me->process->handles_sigchld;
    announce(child);
    return pid;
}

API pid_t vfork(void)
{
    return fork();
}

/* ---- Starting programs */

/* Returns the environment with this library in it, behind any that a test preloads. */
static char **with_library(char *const *env)
{
    static char preload[4096], *words[WORDS_MAX + 2];
    const char *others = "";
    int count = 0;
    for (; env != NULL && *env != NULL && count < WORDS_MAX; env++) {
        if (strncmp(*env, PRELOAD, strlen(PRELOAD)) == 0)
            others = *env + strlen(PRELOAD);
        else
            words[count++] = *env;
    }
    bool has_it = strstr(others, W->library) != NULL;
    snprintf(preload, sizeof preload, PRELOAD "%s%s%s", others, has_it ? "" : ":",
             has_it ? "" : W->library);
    words[count] = preload;
    words[count + 1] = NULL;
    return words;
}

API int execve(const char *path, char *const *argv, char *const *env)
{
    return result(KERNEL(execve, path, argv, with_library(env)));
}

API int execv(const char *path, char *const *argv)
{
    return execve(path, argv, environ);
}

API int execvp(const char *name, char *const *argv)
{
    return execvpe(name, argv, with_library(environ));
}

API int execl(const char *path, const char *first, ...)
{
    char *argv[WORDS_MAX + 1] = {(char *)first};
    va_list more;
    va_start(more, first);
    for (int i = 1; i < WORDS_MAX && argv[i - 1] != NULL; i++)
        argv[i] = va_arg(more, char *);
    va_end(more);
    return execv(path, argv);
}

API int posix_spawn(pid_t *pid, const char *path, const posix_spawn_file_actions_t *files,
                    const posix_spawnattr_t *attributes, char *const *argv, char *const *env)
{
    __typeof__(posix_spawn) *spawn = LIBC(posix_spawn);
    struct thread *child = W->spawning = process_new(me->process);
    int error = spawn(pid, path, files, attributes, argv, with_library(env));
    if (error == 0)
        announce(child);
    else
        process_bury(child->process);
    W->spawning = NULL;
    return error;
}

/* ---- Waiting for children */

API pid_t waitpid(pid_t pid, int *status, int flags)
{
    for (;;) {
        spend(US);
        long ended = KERNEL(wait4, pid, status, flags | WNOHANG);
        if (ended != 0 || flags & WNOHANG) return result(ended);
        if (block(&W->child_key, NEVER) == EINTR && !me->process->handles_sigchld)
            return result(-EINTR);
    }
}

API pid_t wait3(int *status, int flags, struct rusage *usage)
{
    return waitpid(-1, status, flags);
}

API int waitid(idtype_t type, id_t id, siginfo_t *info, int flags)
{
    EACH_PROCESS (p) {
        if (!(flags & WSTOPPED) || !p->is_alive || !p->is_paused || p->pid != (int)id) continue;
        *info = (siginfo_t){.si_signo = SIGCHLD, .si_code = CLD_STOPPED, .si_pid = id};
        return 0;
    }
    for (;;) {
        info->si_pid = 0;
        long error = KERNEL(waitid, type, id, info, flags | WNOHANG);
        if (error != 0 || info->si_pid != 0 || flags & WNOHANG) return result(error);
        block(&W->child_key, NEVER);
    }
}

/* ---- Signals */

API int kill(pid_t pid, int number)
{
    bool found = false;
    EACH_PROCESS (p) {
        if (!p->is_alive || (pid > 0 ? p->pid != pid : KERNEL(getpgid, p->pid) != -pid)) continue;
        process_signal(p, number);
        found = true;
    }
    return result(found ? 0 : -ESRCH);
}

API int killpg(pid_t group, int number)
{
    return kill(-group, number);
}

/* This suits only a signal that the thread has blocked, and takes with sigtimedwait(). */
API int pthread_kill(pthread_t handle, int number)
{
    wake(&W->signal_key);
    return LIBC(pthread_kill)(handle, number);
}

API int sigtimedwait(const sigset_t *set, siginfo_t *info, const struct timespec *limit)
{
    for (uint64_t end = deadline_in(limit);; block(&W->signal_key, end)) {
        long number = KERNEL(rt_sigtimedwait, set, info, &(struct timespec){0}, sizeof(uint64_t));
        if (number != -EAGAIN || W->now >= end) return result(number);
    }
}

API int sigsuspend(const sigset_t *mask)
{
    sigset_t before, pending;
    sigpending(&pending);
    sigprocmask(SIG_SETMASK, mask, &before);
    while (sigisemptyset(&pending) && block(NULL, NEVER) != EINTR)
        continue;
    sigprocmask(SIG_SETMASK, &before, NULL);
    return result(-EINTR);
}

/* The kernel sends SIGCHLD while another thread holds the baton. So the program's handler gets
 * only the one that process_bury() sends. */
static struct sigaction child_action;

static void on_sigchld(int number, siginfo_t *info, void *context)
{
    if (info->si_code == SI_TKILL) child_action.sa_sigaction(number, info, context);
}

API int sigaction(int number, const struct sigaction *action, struct sigaction *old)
{
    if (number != SIGCHLD) return LIBC(sigaction)(number, action, old);
    struct sigaction installed = action != NULL ? *action : child_action;
    if (old != NULL) *old = child_action;
    child_action = installed;
    attach();
    me->process->handles_sigchld =
        installed.sa_handler != SIG_DFL && installed.sa_handler != SIG_IGN;
    if (me->process->handles_sigchld) {
        installed.sa_sigaction = on_sigchld;
        installed.sa_flags |= SA_SIGINFO;
    }
    return LIBC(sigaction)(number, &installed, NULL);
}

static int control_process(int option, long a, long b, long c, long d)
{
    if (option != PR_SET_PDEATHSIG) return result(KERNEL(prctl, option, a, b, c, d));
    me->process->parent_death_signal = a;
    return 0;
}
EXPORT_AS(prctl, control_process);
