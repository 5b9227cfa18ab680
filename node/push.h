/* node/push.h: telling connections what they did not ask for at this moment: pub/sub, notifications, client tracking, MONITOR.
 *
 *   conn_push(w, &of, wire)         // one connection of any worker
 *   worker_tell(w, to, hear, body)  // once per worker, which knows its connections: hear() calls conn_push_here() for each
 *
 * w is the worker on whose shard, or for whose connection, it happened; the caller is its thread, or works in its place (token,
 * barrier). Nothing is ever refused, and nobody is blocked:
 *
 * Bounds. Until they are delivered pushes count on w; over PUSH_AHEAD_BYTES it lets no further writes (or PUBLISH) begin, as when
 * the disk is behind. Delivered ones count on the connection that does not read: output limits of class pubsub.
 *
 * Order. A connection gets the pushes of one worker in their order, always between two replies. What it was answered before the
 * push was made leaves before it, and so do replies that are under way when it arrives: a client that caches never stores a value
 * after it heard that it changed. A push that its own command made comes after the reply of that command, perhaps after later ones.
 *
 * The log. A push leaves its worker after the pass, when the reply of the command that made it may leave: under `appendfsync
 * always` both wait for the disk. If the log fails it is delivered all the same: memory did change. */
#ifndef MOON_NODE_PUSH_H
#define MOON_NODE_PUSH_H

#include "node/worker.h"

#define PUSH_AHEAD_BYTES (4u << 20)

/* wire: whole messages as the connection's protocol has them; copied. Dropped if the connection is gone. */
void conn_push(struct worker *w, const struct for_conn *to, struct bytes wire);
/* hear() runs on the thread of worker `to`, between two commands. body is copied. */
typedef void push_hear(struct worker *w, struct bytes body);
void worker_tell(struct worker *w, uint32_t to, push_hear *hear, struct bytes body);
/* The same from a thread that is no worker: at once, whatever the log has. */
void worker_post(uint32_t to, push_hear *hear, struct bytes body);
/* On c's own thread, between two commands: in hear() and in part steps of a pass. */
void conn_push_here(struct conn *c, struct bytes wire);

/* How many channels and patterns have subscribers on this node. pubsub/ counts them. */
extern _Atomic uint64_t push_channels;

/* ---- dispatch/: the end of a pass, and the log */
struct push;
struct push_work {                  /* of a worker */
    struct push *made, **made_tail; /* by what ran in this pass */
    struct push *ready,
        **ready_tail;           /* these may leave, behind the answers that are published now */
    struct inbox in;            /* from any worker */
    struct inbox_link *arrived; /* taken from there before the answers were */
    _Atomic size_t ahead;       /* bytes that are not delivered yet */
};
static inline struct push_work *push_work(const struct worker *w)
{
    return part_state(w, push);
}
static inline bool push_waits(const struct worker *w) /* something was made, or may leave */
{
    const struct push_work *work = push_work(w);
    return unlikely(work->made != NULL) || unlikely(work->ready != NULL);
}
/* The log's frame is written and answers are visible: what may be told leaves, the rest is held with them. */
void push_publish(struct worker *w);
void push_let_go(struct worker *w, struct push *list); /* it was held */

#endif
