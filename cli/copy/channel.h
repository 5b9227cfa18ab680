/* cli/copy/channel.h: reads the requests to a running import. A source that is lost often just falls
 * silent, and the main thread then waits for it instead of reading requests. So a further thread, the
 * lookout, reads them too, and ends those waits when a cutover is forced. */
#ifndef MOON_CLI_COPY_CHANNEL_H
#define MOON_CLI_COPY_CHANNEL_H

#include <pthread.h>

#include "cli/peer.h"

/* Returns the next message on a subscribed connection. Its data is NULL if none arrived in time. */
struct bytes channel_next(struct peer *p, int wait_ms);

struct lookout {               /* It starts as zero. */
    atomic_bool leaves_source; /* The `gives_up` of the main thread's connections to the source. */
    /* The main thread sets this during a cutover, which must open the source again if it fails. */
    atomic_bool needs_source;
    atomic_bool has_moved, ends;
    struct target at; /* Guarded by the lock. */
    pthread_mutex_t lock;
    pthread_t thread;
};
void lookout_start(struct lookout *l, const struct target *at);
/* Makes it listen at that node of the target. */
void lookout_aim(struct lookout *l, const struct target *at);
void lookout_stop(struct lookout *l);

#endif
