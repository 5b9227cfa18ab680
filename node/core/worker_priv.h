/* node/core/worker_priv.h: how the main thread starts workers, how a worker opens and closes its WAL,
 * and the listeners of worker 0. */
#ifndef MOON_NODE_CORE_WORKER_PRIV_H
#define MOON_NODE_CORE_WORKER_PRIV_H

#include <stdio.h>

#include "node/core/worker.h"

struct worker_start {
    struct worker *worker;
    pthread_barrier_t *made, *checked;
    /* The main thread sets *go between the two thread barriers. If it is false, the worker's thread
     * exits. */
    const bool *go;
    bool ok;
};
struct worker *worker_new(uint32_t index);
/* Creates the rings for a's requests to b and for b's answers. */
void worker_link(struct worker *a, struct worker *b);
void *worker_main(void *worker_start);
void worker__stop(struct worker *w); /* Runs the shutdown sequence (stop.c). */
/* Opens the worker's WAL. On failure it logs why and returns false. */
bool worker__open_log(struct worker *w);
/* Opens w's WAL while the node is serving and w is paused. dir_fd comes from journal_dir_open(). */
void worker__begin_log(struct worker *w, int dir_fd);
/* Like worker_policy_changed(), but with an explicit fsync policy instead of the setting. */
void worker__set_policy(struct worker *w, enum journal_fsync fsync);
/* Releases the replies that waited for w's WAL. Call it when more of the WAL is written or
 * synced. */
void worker__log_moved(struct worker *w);
/* Turns all replies and answers that wait for w's WAL into OUTCOME_UNKNOWN errors. Call it when
 * the WAL will not become durable, or when the node cannot wait for it. */
void worker__fail_commit_waits(struct worker *w);
/* Handles a permanent WAL failure: calls worker__fail_commit_waits(). Except under `appendfsync
 * always` it turns off commit waits, so reads answer from memory, which is newer than the disk. */
void worker__give_up_commit_waits(struct worker *w);

/* Starts accepting on worker 0, which assigns connections round robin. On failure it logs why
 * and returns false. */
bool listen__open(struct worker *w);
/* Closes the listeners, including those that were only bound. */
void listen__close(struct worker *w);
/* Binds the sockets. This happens before the shards start, so that a port in use is reported at
 * once. */
bool listen__bind(void);

#endif
