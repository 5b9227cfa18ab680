/* cli/copy/follower.h: a follower is a thread that acts as a replica of one primary of a Redis,
 * or of a Moon that standby.h cannot follow, and writes what it receives into the target. After a broken link it resumes where it was, if the
 * source can. Otherwise it copies the slots again, over the old copy. */
#ifndef MOON_CLI_COPY_FOLLOWER_H
#define MOON_CLI_COPY_FOLLOWER_H

#include <pthread.h>

#include "cli/copy/site.h"

enum follower_state { FOLLOWER_CONNECTS, FOLLOWER_COPIES, FOLLOWER_STREAMS, FOLLOWER_FAILED };
struct follower {
    /* The following fields do not change after the follower starts. */
    /* The target's epoch as a standby site, or 0 if the target does not support site roles. */
    uint64_t epoch;
    const char *source_name;
    /* The latest time as of which the target has all of the source's data. */
    const _Atomic double *equal_s;
    const struct tag_rules *rules;
    struct slot_set slots;
    bool from_cluster, from_moon, skips_refused;
    bool overwrites; /* The target may already have keys in this follower's slots. */

    pthread_mutex_t lock;      /* Guards the next six fields. */
    struct ancestry_mark seen; /* How far the source's WAL had come when it was last asked. */
    struct target from, to;
    char host[256], why[600]; /* `why` is the current error, or empty. */
    enum cli_exit failure;

    _Atomic uint32_t state; /* An enum follower_state. */
    _Atomic uint64_t keys, refused;
    /* The offset in the source's stream up to which the target has acknowledged all commands. */
    _Atomic uint64_t applied;
    atomic_bool stops;
    pthread_t thread;
};
MUST_CHECK bool follower_start(struct follower *f, const struct target *from);
/* Points the follower at the new primary of its source group. */
void follower_redirect(struct follower *f, const struct target *from);
/* Notes how far the source's WAL has come. Any thread may call it. */
void follower_note_source(struct follower *f, struct ancestry_mark now);
/* Makes the target set its files aside, unless this process has done as much since `since_s`. */
void follower_set_aside(struct sink *sink, enum site_aside kind, double since_s);
/* Stops the follower, after it has sent what it already received. */
void follower_stop(struct follower *f);

#endif
