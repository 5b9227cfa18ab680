/* A preloaded library that makes a node's main thread learn late that the shards have finished a
 * step of startup, as on a busy machine. It drops their wake-up signal (LOAD_BELL of
 * node/data/persistence/load.h), so the main thread notices only when it polls, once a second. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>

int pthread_kill(pthread_t thread, int number)
{
    int (*real)(pthread_t, int) = dlsym(RTLD_NEXT, "pthread_kill");
    return number == SIGUSR1 ? 0 : real(thread, number);
}
