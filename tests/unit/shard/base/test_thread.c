#include "shard/base/thread.h"

#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "shard/base/sandbox.h"

struct seen {
    cpu_set_t cpus;
    sigset_t blocked;
    char name[16];
};

static void *look(void *arg)
{
    struct seen *s = arg;
    (void)sched_getaffinity(0, sizeof s->cpus, &s->cpus);
    (void)pthread_sigmask(SIG_BLOCK, NULL, &s->blocked);
    (void)pthread_getname_np(pthread_self(), s->name, sizeof s->name);
    return NULL;
}

static bool runs(void *(*run)(void *), struct seen *s, enum thread_priority priority)
{
    pthread_t thread;
    struct thread_opts opts = {.priority = priority};
    return thread_start_with("looks", run, s, &thread, opts) == 0 &&
           pthread_join(thread, NULL) == 0;
}

static cpu_set_t this_cpu(void)
{
    cpu_set_t one;
    CPU_ZERO(&one);
    CPU_SET((size_t)sched_getcpu(), &one);
    return one;
}

static void *look_from_a_pinned_thread(void *seen)
{
    cpu_set_t one = this_cpu();
    if (thread_pin(pthread_self(), &one) == 0) (void)runs(look, seen, THREAD_NORMAL);
    return NULL;
}

static void test_a_thread_inherits_neither_cpus_nor_signals(void **state)
{
    (void)state;
    struct seen process = {0}, thread = {0};
    (void)look(&process);
    assert_true(runs(look_from_a_pinned_thread, &thread, THREAD_NORMAL));
    assert_string_equal(thread.name, "looks");
    assert_true(CPU_EQUAL(&thread.cpus, &process.cpus));
    assert_true(sigismember(&thread.blocked, SIGTERM));
    assert_false(sigismember(&thread.blocked, SIGSEGV));
    (void)look(&process);
    assert_false(sigismember(&process.blocked, SIGTERM));
}

static bool forbid(uint32_t call)
{
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {.len = sizeof steps / sizeof *steps, .filter = steps};
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 &&
           prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == 0;
}

static bool lives_without(uint32_t call)
{
    struct seen s;
    cpu_set_t one = this_cpu();
    bool is_chown = call == SYS_fchownat;
    return forbid(call) && runs(look, &s, THREAD_URGENT) && runs(look, &s, THREAD_BATCH) &&
           thread_pin(pthread_self(), &one) == (is_chown ? 0 : EPERM) &&
           sandbox_allows(SANDBOX_CHOWN) == !is_chown;
}

/* This test runs first, because a process probes its sandbox only once. */
static void test_a_filter_is_found_out_without_dying_of_it(void **state)
{
    (void)state;
    static const uint32_t calls[] = {SYS_sched_setaffinity, SYS_sched_setscheduler, SYS_setpriority,
                                     SYS_fchownat};
    for (size_t i = 0; i < sizeof calls / sizeof *calls; i++) {
        int status = -1;
        pid_t child = fork();
        if (child == 0) _exit(lives_without(calls[i]) ? 0 : 1);
        assert_int_equal(waitpid(child, &status, 0), child);
        assert_int_equal(status, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_filter_is_found_out_without_dying_of_it),
        cmocka_unit_test(test_a_thread_inherits_neither_cpus_nor_signals),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
