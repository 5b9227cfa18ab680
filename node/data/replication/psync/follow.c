/* node/data/replication/psync/follow.c: the REPLICAOF command, the life cycle of the link thread, and
 * the hand-over of its jobs to worker 0 (see follow.h). */
#include "node/data/replication/psync/follow.h"

#include <stdio.h>
#include <strings.h>

#include "node/data/replication/hooks.h"
#include "node/data/replication/psync/failover_cmd.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/staging.h"
#include "node/data/replication/psync/upstream.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"

/* Holding this lock keeps `current`, the link to the primary, from being freed. Worker 0 holds it
 * while it runs a job of that link. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t job_over = PTHREAD_COND_INITIALIZER;
static struct upstream *current;
static _Atomic uint32_t threads;

/* ---- Passing the link thread's jobs to worker 0. */

bool upstream_call(struct upstream *u, upstream_job *job, void *arg)
{
    assert(worker_is_self(NULL));
    (void)pthread_mutex_lock(&lock);
    assert(u->job == NULL);
    u->job = job;
    u->job_arg = arg;
    (void)pthread_mutex_unlock(&lock);
    replication_wake(1, WAKE_CONTROL);
    (void)pthread_mutex_lock(&lock);
    while (u->job != NULL && upstream_goes_on(u))
        (void)pthread_cond_wait(&job_over, &lock);
    bool done = u->job == NULL;
    u->job = NULL;
    (void)pthread_mutex_unlock(&lock);
    return done && u->error[0] == 0;
}

bool follow_has_job(void)
{
    (void)pthread_mutex_lock(&lock);
    bool has = current != NULL && current->job != NULL;
    (void)pthread_mutex_unlock(&lock);
    return has;
}

enum job_result follow_run_job(struct worker *w)
{
    assert(w->index == 0 && workers_are_paused());
    enum job_result result = JOB_DONE;
    (void)pthread_mutex_lock(&lock);
    if (current != NULL && current->job != NULL) {
        assert(!atomic_load(&current->cancelled));
        result = current->job(w, current, current->job_arg);
        if (result == JOB_DONE) current->job = NULL;
    }
    (void)pthread_mutex_unlock(&lock);
    return result;
}

void follow_notify(void)
{
    (void)pthread_cond_broadcast(&job_over);
}

/* ---- Starting and stopping the link thread, which talks to the primary. */

static void *run_thread(void *arg)
{
    struct upstream *u = arg;
    upstream_run(u);
    assert(!upstream_goes_on(u) && atomic_load(&threads) > 0);
    (void)pthread_mutex_lock(&lock);
    if (current == u) current = NULL;
    (void)pthread_mutex_unlock(&lock);
    mem_free(MEM_NODE, u, sizeof *u);
    atomic_fetch_sub(&threads, 1);
    return NULL;
}

bool follow_has_threads(void)
{
    return atomic_load(&threads) > 0;
}

static void replace_upstream(struct upstream *u)
{
    assert(workers_are_paused() || node_loading());
    (void)pthread_mutex_lock(&lock);
    if (current != NULL) {
        atomic_store(&current->cancelled, true);
        atomic_store(&current->interrupted, true);
    }
    current = u;
    (void)pthread_mutex_unlock(&lock);
    follow_notify();
    config_lock();
    (void)snprintf(replication_opts.host, sizeof replication_opts.host, "%s",
                   u != NULL ? u->host : "");
    replication_opts.port = u != NULL ? u->port : 0;
    config_unlock();
    role_set_limit(ROLE_LINK_DOWN, u != NULL);
    role_set_replica(u != NULL);
    staging_abandon();
}

void follow_start(const char *host, uint32_t port, bool failover)
{
    assert(!config.cluster_enabled && failover == failover_runs());
    struct upstream *u = mem_zalloc(MEM_NODE, sizeof *u);
    (void)snprintf(u->host, sizeof u->host, "%s", host);
    u->port = port;
    u->failover = failover;
    replace_upstream(u);
    log_notice("replication", "this node is a replica of %s{host}:%u{port} now", u->host, port);
    atomic_fetch_add(&threads, 1);
    int err = thread_start("replica", run_thread, u, NULL);
    if (err == 0) return;
    atomic_fetch_sub(&threads, 1);
    log_warning(
        "replication",
        "cannot start the thread for the link to the primary (%s{error}): send REPLICAOF NO ONE, "
        "then try again",
        strerror(err));
}

void follow_stop(void)
{
    assert(workers_are_paused());
    if (!role_is_replica()) return;
    replace_upstream(NULL);
    feed_take_over();
    log_notice("replication", "this node is a primary now");
}

/* ---- The commands and reports that clients see. */

bool follow_primary(struct role_primary *out)
{
    (void)pthread_mutex_lock(&lock);
    const struct upstream *u = current;
    if (u != NULL) {
        int64_t now_ms = replication_now_ms(), down_ms = atomic_load(&u->down_ms);
        memcpy(out->host, u->host, sizeof out->host);
        out->port = u->port;
        out->link = (enum role_link)atomic_load(&u->state);
        out->idle_s = (now_ms - atomic_load(&u->heard_ms)) / 1000;
        out->down_s = down_ms == 0 ? -1 : (now_ms - down_ms) / 1000;
        out->sync_bytes = atomic_load(&u->sync_bytes);
        out->is_stopped = atomic_load(&u->is_stopped);
    }
    (void)pthread_mutex_unlock(&lock);
    return u != NULL;
}

static bool is_stopped(void)
{
    struct role_primary p;
    return follow_primary(&p) && p.is_stopped;
}

bool follow_reconnect(void)
{
    (void)pthread_mutex_lock(&lock);
    bool up = current != NULL && atomic_load(&current->state) == ROLE_CONNECTED &&
              !atomic_exchange(&current->interrupted, true);
    (void)pthread_mutex_unlock(&lock);
    return up;
}

static void change_primary(struct call *c)
{
    assert(workers_are_paused());
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    if (failover_runs()) {
        reply_error(c->reply, "ERR REPLICAOF not allowed while failing over.");
    } else if (bytes_is(c->argv[1], "no") && bytes_is(c->argv[2], "one")) {
        follow_stop();
        reply_ok(c->reply);
    } else if (!replication_read_port(c->argv[2], &port)) {
        reply_error(c->reply, "ERR Invalid master port");
    } else if (!replication_read_host(c->argv[1], host)) {
        reply_error(c->reply, "ERR Invalid master host: give a host name or an address");
    } else if (port == replication_opts.port && strcasecmp(host, replication_opts.host) == 0 &&
               !is_stopped()) {
        reply_status(c->reply, "OK Already connected to specified master");
    } else {
        follow_start(host, port, false);
        reply_ok(c->reply);
    }
}

void follow_run_replicaof(struct call *c)
{
    if (config.cluster_enabled) {
        reply_error(c->reply, "ERR REPLICAOF not allowed in cluster mode.");
    } else if (barrier_begin(call_conn(c)->worker)) {
        change_primary(c);
        barrier_end();
    } else {
        reply_error(c->reply, STOPS_ERROR);
    }
}
