#include "shard/base/sandbox.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

static bool allowed[SANDBOX_KINDS];

/* Makes the system calls with invalid targets, so they have no effect. A seccomp filter still sees
 * them, because it runs before the kernel checks the arguments. */
static void make_calls(enum sandbox_calls calls)
{
    if (calls == SANDBOX_SCHEDULING) {
        (void)sched_setaffinity(-1, sizeof(cpu_set_t), &(cpu_set_t){0});
        (void)sched_setscheduler(-1, SCHED_BATCH, &(struct sched_param){0});
        (void)setpriority(PRIO_PROCESS, (id_t)-1, 0);
    } else {
        int refused = fchownat(-1, "", (uid_t)-1, (gid_t)-1, AT_EMPTY_PATH);
        (void)refused;
    }
}

static bool child_survives(enum sandbox_calls calls)
{
    int status = 0;
    pid_t child = fork();
    if (child == 0) {
        (void)prctl(PR_SET_DUMPABLE, 0); /* Write no core dump if the filter kills this child. */
        make_calls(calls);
        _exit(0);
    }
    while (child > 0 && waitpid(child, &status, 0) < 0)
        if (errno != EINTR) return false;
    return child > 0 && WIFEXITED(status);
}

static void probe(void)
{
    bool is_filtered = prctl(PR_GET_SECCOMP) > 0;
    for (enum sandbox_calls calls = 0; calls < SANDBOX_KINDS; calls++)
        allowed[calls] = !is_filtered || child_survives(calls);
}

void sandbox_probe(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, probe);
}

bool sandbox_allows(enum sandbox_calls calls)
{
    sandbox_probe();
    return allowed[calls];
}
