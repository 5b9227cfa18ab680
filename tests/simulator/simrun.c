/* simrun SEED PROGRAM [ARGUMENT...]: runs a program, the driver, and all that it starts in one
 * simulated world. The run has its own pids, mounts and empty network. SIM_TRACE=file keeps the
 * trace. The exit status is the driver's, or one of EXIT_GAVE_UP and EXIT_CANNOT_RUN.
 *
 * This process is pid 1 of the run. It passes the baton on for a process that has ended. */
#include "tests/simulator/world.h"

#include <fcntl.h>
#include <libgen.h>
#include <sched.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/personality.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>

#define NAMESPACES (CLONE_NEWPID | CLONE_NEWNS | CLONE_NEWNET | CLONE_NEWUTS)
/* The baton may stand still for so long in a system call, and for so long in a computation. */
#define WAITING_SECONDS_MAX 10
#define COMPUTING_SECONDS_MAX 300

#define MUST(condition) must(condition, #condition)

static void must(bool holds, const char *what)
{
    if (holds) return;
    fprintf(stderr, "simrun: this machine cannot run the simulator: %s: %s\n", what,
            strerror(errno));
    _exit(EXIT_CANNOT_RUN);
}

static void write_file(const char *path, const char *text)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0644);
    MUST(fd >= 0 && write(fd, text, strlen(text)) == (ssize_t)strlen(text) && close(fd) == 0);
}

/* ---- Setting up */

static void enter_namespaces(void)
{
    char users[64], groups[64];
    snprintf(users, sizeof users, "%d %d 1", getuid(), getuid());
    snprintf(groups, sizeof groups, "%d %d 1", getgid(), getgid());
    if (unshare(NAMESPACES) == 0) return;
    MUST(unshare(CLONE_NEWUSER | NAMESPACES) == 0);
    write_file("/proc/self/setgroups", "deny");
    write_file("/proc/self/uid_map", users);
    write_file("/proc/self/gid_map", groups);
}

/* Makes the run's folders, and hides what the kernel says about the real machine's memory. */
static void make_machine(void)
{
    MUST(mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) == 0);
    MUST(mount("proc", "/proc", "proc", 0, NULL) == 0 && sethostname("localhost", 9) == 0);
    MUST(mount("world", "/dev/shm", "tmpfs", 0, "size=8g") == 0);
    MUST(mkdir(UNDO_FOLDER, 0700) == 0 && mkdir(FILES_FOLDER, 0700) == 0);
    MUST(mount("files", FILES_FOLDER, "tmpfs", 0, "size=32g") == 0);
    MUST(mount("none", "/sys/fs/cgroup", "tmpfs", 0, NULL) == 0 || errno == ENOENT);
    write_file("/dev/shm/meminfo", "MemTotal: 16000000 kB\nMemAvailable: 12000000 kB\n");
    MUST(mount("/dev/shm/meminfo", "/proc/meminfo", NULL, MS_BIND, NULL) == 0);
}

static void make_world(uint64_t seed)
{
    int fd = open(WORLD_FILE, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    MUST(fd >= 0 && ftruncate(fd, sizeof *W) == 0);
    MUST(mmap(W, sizeof *W, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, 0) == W);
    W->seed = W->chance = seed * 0xd1342543de82ef95;
    W->entropy = ~W->seed;
    W->weather = (struct weather){.delay_us = 100, .preempt_percent = 10, .sync_us = 1000};
    W->keeps_trace = getenv("SIM_TRACE") != NULL;
    char self[sizeof W->library / 2] = "";
    MUST(readlink("/proc/self/exe", self, sizeof self - 1) > 0);
    snprintf(W->library, sizeof W->library, "%s/libsim.so", dirname(self));
    struct stat s;
    for (int i = 0; i < 2; i++)
        W->outside[i] = fstat(STDOUT_FILENO + i, &s) == 0 ? s.st_ino : 0;
    MUST(access(W->library, R_OK) == 0 && stat(FILES_FOLDER, &s) == 0);
    W->files_device = s.st_dev;
}

/* Passing the baton is cheapest on one CPU. Short time slices, where the kernel knows them, make
 * it wait less for the other processes of a busy machine. */
static void take_one_cpu(void)
{
    cpu_set_t one = {0};
    CPU_SET(sched_getcpu(), &one);
    sched_setaffinity(0, sizeof one, &one);
    struct {
        uint32_t size, policy;
        uint64_t flags;
        int nice, priority;
        uint64_t slice, unused[2];
    } attributes = {sizeof attributes, .nice = getpriority(PRIO_PROCESS, 0), .slice = 100 * US};
    KERNEL(sched_setattr, 0, &attributes, 0);
}

static void start_driver(char **argv)
{
    W->running = process_new(NULL);
    W->running->state = RUNNABLE;
    W->running->tid = W->running->process->pid = DRIVER_PID;
    if (fork() != 0) return;
    sigprocmask(SIG_SETMASK, &(sigset_t){0}, NULL);
    for (int number = 1; number < NSIG; number++)
        signal(number, SIG_DFL);
    MUST(personality(ADDR_NO_RANDOMIZE) >= 0);
    MUST(dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO) == STDIN_FILENO);
    unsetenv("SIM_TRACE");
    setenv("LD_PRELOAD", W->library, 1);
    setenv("TMPDIR", FILES_FOLDER, 1);
    MUST(execvp(argv[0], argv) == 0);
}

/* ---- Watching the run */

/* Ends a run whose baton has stood still: its holder waits in a call that is not simulated, or
 * spins without any call. */
static void check_holder(int seconds)
{
    char path[64], call[100] = "", why[200];
    snprintf(path, sizeof path, "/proc/%d/syscall", W->running->tid);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool computes = read(fd, call, sizeof call - 1) > 0 && strncmp(call, "running", 7) == 0;
    close(fd);
    if (seconds < (computes ? COMPUTING_SECONDS_MAX : WAITING_SECONDS_MAX)) return;
    snprintf(why, sizeof why, "thread %d of process %d keeps the baton; its system call is: %s",
             W->running->tid, W->running->process->pid, call);
    give_up(why);
}

/* Waits for a process to end, for SIGUSR1, or for a second. Returns false in the last case. */
static bool await_an_end(void)
{
    struct pollfd ends[PROCESSES_MAX];
    int pids[PROCESSES_MAX];
    for (int i = 0; i < PROCESSES_MAX; i++) {
        pids[i] = W->processes[i].is_alive ? W->processes[i].pid : 0;
        ends[i] = (struct pollfd){pids[i] != 0 ? KERNEL(pidfd_open, pids[i]) : -1, POLLIN, 0};
    }
    int ready = ppoll(ends, PROCESSES_MAX, &(struct timespec){.tv_sec = 1}, &(sigset_t){0});
    for (int i = 0; i < PROCESSES_MAX; i++) {
        struct process *p = &W->processes[i];
        if (ends[i].fd >= 0) close(ends[i].fd);
        if (ready <= 0 || ends[i].revents == 0 || p->pid != pids[i] || !p->is_alive) continue;
        if (W->running->process != p) {
            usleep(200); /* It was killed, and its killer is about to bury it. */
            continue;
        }
        process_bury(p);
        if (pids[i] != DRIVER_PID) pass_baton(choose());
    }
    return ready != 0;
}

static void supervise(void)
{
    uint64_t seen = NEVER;
    int quiet_seconds = 0;
    while (W->processes[0].is_alive) {
        bool has_news = await_an_end();
        if (W->why_ended[0] != 0) exit(EXIT_GAVE_UP);
        quiet_seconds = seen == W->now ? quiet_seconds + !has_news : 0;
        seen = W->now;
        if (quiet_seconds > 0) check_holder(quiet_seconds);
    }
}

static void report(void)
{
    if (W->why_ended[0] != 0) fprintf(stderr, "simrun: the run has failed: %s\n", W->why_ended);
    fprintf(stderr, "simrun: trace %016lx, %.3f virtual seconds, %lu switches\n", W->hash,
            (double)W->now / SECOND, W->switches);
    FILE *trace = W->keeps_trace ? fopen(getenv("SIM_TRACE"), "we") : NULL;
    if (trace == NULL) return;
    fwrite(W->trace, 1, W->trace_bytes, trace);
    fclose(trace);
}

static int status_of(pid_t child)
{
    int status = 0;
    waitpid(child, &status, 0);
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}

/* SIGUSR1 only interrupts the wait: there is a new process to watch, or the run has failed. */
static void on_news(int number) {}

int main(int argc, char **argv)
{
    if (argc < 3) {
        fprintf(stderr, "usage: simrun SEED PROGRAM [ARGUMENT...]\n");
        return 2;
    }
    enter_namespaces();
    pid_t first = fork();
    MUST(first >= 0);
    if (first != 0) return status_of(first);
    /* When this process ends, the kernel kills all others of the run. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    make_machine();
    make_world(strtoull(argv[1], NULL, 10));
    take_one_cpu();
    sigset_t news = {0};
    sigaddset(&news, SIGUSR1);
    sigprocmask(SIG_BLOCK, &news, NULL);
    signal(SIGUSR1, on_news);
    start_driver(argv + 2);
    atexit(report);
    supervise();
    return status_of(DRIVER_PID);
}
