/* Preloaded: the main thread of a node hears late that its shards are through with a step of the start, as on a busy
 * machine. Their bell (LOAD_BELL of node/persistence/load.h) is dropped, so it finds out by its look once a second. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <pthread.h>
#include <signal.h>

int pthread_kill(pthread_t thread, int number)
{
    int (*real)(pthread_t, int) = dlsym(RTLD_NEXT, "pthread_kill");
    return number == SIGUSR1 ? 0 : real(thread, number);
}
