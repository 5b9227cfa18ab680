/* node/core/push.h: push messages, which a connection receives without a request: pub/sub, keyspace
 * notifications, client tracking and MONITOR.
 *
 *   conn_push(w, &to, wire)         // to one connection on any worker
 *   worker_notify(w, to, hear, body)  // once per worker; hear() calls conn_push_here()
 *
 * w is the worker on whose shard or connection the event happened, and the caller must hold w's
 * run token. A push is never refused and never blocks the caller.
 *
 * Bounds. Undelivered pushes count against w. Above PUSH_AHEAD_BYTES, w starts no further write
 * or PUBLISH, just as when its WAL lags. Delivered pushes count against the receiving
 * connection, under the output limits of class pubsub. One command, or background work, can make
 * any number of pushes, so whoever makes them asks push_has_room(), and otherwise tells their
 * receivers that they have missed something.
 *
 * Order. A connection gets the pushes of one worker in order, always between two replies.
 * Replies made before the push leave first, and so do replies in flight when it arrives. So a
 * caching client never stores a value after its invalidation. A push caused by the connection's
 * own command follows that command's reply, and possibly later replies.
 *
 * Durability. A push leaves its worker at the end of the loop iteration, when the reply of its
 * command may leave. Under `appendfsync always` both wait for the disk. If the WAL fails, the
 * push is still delivered, because the data in memory did change. */
#ifndef MOON_NODE_CORE_PUSH_H
#define MOON_NODE_CORE_PUSH_H

#include "node/core/worker.h"

#define PUSH_AHEAD_BYTES (4u << 20)

/* Sends a copy of `wire`, whole messages in the connection's protocol. They are dropped if the
 * connection has closed. */
void conn_push(struct worker *w, const struct for_conn *to, struct bytes wire);
/* worker_notify() runs hear() on the thread of worker `to`, between two commands, with a copy of
 * body. */
typedef void push_hear(struct worker *w, struct bytes body);
void worker_notify(struct worker *w, uint32_t to, push_hear *hear, struct bytes body);
/* Like worker_notify() for each worker in the mask `to`. They share one copy of a long body. */
void workers_notify(struct worker *w, uint64_t to, push_hear *hear, struct bytes body);
/* True if the node, and the workspace that this thread works for, have memory for a push of `bytes`. */
bool push_has_room(const struct worker *w, size_t bytes);
/* Like worker_notify(), for a thread that is not a worker. It sends at once, without waiting for
 * any WAL. */
void worker_post(uint32_t to, push_hear *hear, struct bytes body);
/* Appends a push to c's output. Call it on c's own thread between two commands: in hear() or in a
 * module's per-iteration hook. */
void conn_push_parts(struct conn *c, struct bytes head, struct bytes rest);
static inline void conn_push_here(struct conn *c, struct bytes wire)
{
    conn_push_parts(c, wire, BYTES_LIT(""));
}

/* The number of channels and patterns that have subscribers on this node. pubsub/ maintains it. */
extern _Atomic uint64_t push_channels;

/* ---- Sending of pushes, which dispatch/ does at the end of a loop iteration */
struct push;
struct push_work {                  /* The push queues of one worker. */
    struct push *made, **made_tail; /* Pushes created in this loop iteration. */
    uint64_t batches;               /* How often `made` has been emptied. */
    /* Pushes that may leave, right after this iteration's answers are published. */
    struct push *ready, **ready_tail;
    struct inbox in; /* Incoming pushes from any thread. */
    /* Push messages taken from `in` before other workers' answers were read. They are delivered
     * after those answers. */
    struct inbox_link *arrived;
    _Atomic size_t ahead; /* Bytes of push messages created on this worker and not yet delivered. */
};
static inline struct push_work *push_work(const struct worker *w)
{
    return module_state(w, push);
}
/* True if w has pushes that push_publish() has to handle. */
static inline bool push_waits(const struct worker *w)
{
    const struct push_work *work = push_work(w);
    return unlikely(work->made != NULL) || unlikely(work->ready != NULL);
}
/* Sends the pushes that may leave, and holds the rest until the WAL is safe. Call it after the
 * WAL write and after the answers are published. */
void push_publish(struct worker *w);
/* Releases pushes that were held for the WAL. */
void push_let_go(struct worker *w, struct push *list);

#endif
