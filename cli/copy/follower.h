/* cli/copy/follower.h: a thread that is a replica of one primary of the source, and writes what it gets into the target. After a broken
 * link it goes on where it was, if the source can; else it copies the slots again, over the old copy. */
#ifndef MOON_CLI_COPY_FOLLOWER_H
#define MOON_CLI_COPY_FOLLOWER_H

#include <pthread.h>

#include "cli/copy/sink.h"

enum follower_state { FOLLOWER_CONNECTS, FOLLOWER_COPIES, FOLLOWER_STREAMS, FOLLOWER_FAILED };
struct follower {
    /* Fixed when it starts. */
    bool is_tracked; /* The stream says which slots it has (tracker.h). */
    uint64_t epoch;  /* The standby's epoch, or 0 if it keeps no roles. */
    const char *source_name;
    const _Atomic double *equal_s; /* The target has all that the source had at this time. */
    bool from_cluster, from_moon, skips_refused;
    bool overwrites; /* The target may have keys of these slots. */

    pthread_mutex_t lock; /* It guards the next six fields. */
    struct slot_set slots;
    struct target from, to;
    char host[256], why[600]; /* `why` is empty while all is well. */
    enum cli_exit failure;

    _Atomic uint32_t state; /* An enum follower_state. */
    _Atomic uint64_t keys, refused;
    _Atomic uint64_t
        applied; /* The offset in the source's stream up to which the target has answered. */
    atomic_bool stops;
    pthread_t thread;
};
MUST_CHECK bool follower_start(struct follower *f, const struct target *from);
/* Call it when its source has another primary. */
void follower_redirect(struct follower *f, const struct target *from);
struct slot_set follower_slots(struct follower *f);
void follower_stop(struct follower *f); /* It first sends what it has received. */

#endif
