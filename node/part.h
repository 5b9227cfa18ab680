/* node/part.h: worker parts: features that live on each worker beside its shard and its connections. A part is a table of
 * functions and states that nobody else looks into, joined by one line in parts.def:
 *
 *   struct pubsub { … };                                            // pubsub.c
 *   const struct worker_part pubsub_part = {.state_bytes = sizeof(struct pubsub), .conn_closed = leave_channels};
 *   … struct pubsub *p = part_state(w, pubsub); …
 *
 * A step costs an indirect call for those who have it, once per pass. What must cost less, or belongs between two other
 * steps, is called by worker.c or dispatch/ by name, which says why. */
#ifndef MOON_NODE_PART_H
#define MOON_NODE_PART_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct conn;
struct worker;

typedef void part_step(struct worker *w);
typedef bool part_asks(const struct worker *w);
typedef void part_conn(struct conn *c);

/* All on the worker's thread; what is NULL is not called. */
struct worker_part {
    /* Of its state on each worker: zeroed, in cache lines of its own, there as long as the worker is. */
    size_t state_bytes;
    bool
        cluster_only; /* outside of cluster mode the steps of a pass and conn_closed are left out, and cost nothing */
    const bool *only_if; /* likewise if this setting, which is fixed at the start, is off */
    /* The shard is there, its data is not. False: why was logged, and the node does not start. */
    bool (*open)(struct worker *w);

    /* A pass: before anything is taken in; when answers are in, for what waited for them or for room, before new requests run;
     * when all requests ran, before the log's frame, messages and replies leave. */
    part_step *pass_begin, *go_on, *pass_end;
    /* Is there something for a pass to do? If nobody says so the thread may sleep, and whoever brings news wakes it. */
    part_asks *pending;
    void (*cron)(struct worker *w, int64_t now_ms); /* once a second */

    part_conn *conn_closed; /* c answers nobody any more, its memory is there still */
    size_t (*conn_bytes)(const struct conn *c); /* beside struct conn, for CLIENT LIST and limits */

    /* The end (stop.c). Is something under way that must be over before the logs are closed? Then the log is, and whoever sees
     * its connection end may start the next node on this directory; then no connection is left. */
    part_asks *owes;
    part_step *close_files, *close;
};

enum part_id {
#define PART(name) PART_##name,
#define PART_OF_CONN(name) PART(name)
#include "node/parts.def"
#undef PART
    PARTS_COUNT
};
enum conn_part_id {
#define PART(name)
#undef PART_OF_CONN
#define PART_OF_CONN(name) CONN_PART_##name,
#include "node/parts.def"
#undef PART
#undef PART_OF_CONN
    CONN_PARTS_COUNT
};
/* A `void *`, which the part gives its type. */
#define part_state(w, name) ((w)->part[PART_##name])
#define CONN_PART(name) CONN_PART_##name

/* Programs for tests bring parts along that are in no list. Before the first worker is made. */
#define PARTS_BESIDE_MAX 2u
void part_join(const struct worker_part *part);

/* ---- worker.c, conn.c and stop.c */
#define PART_STEPS_MAX (PARTS_COUNT + PARTS_BESIDE_MAX + 1u)
extern struct part_steps { /* only those who have the step; then NULL */
    part_step *pass_begin[PART_STEPS_MAX], *go_on[PART_STEPS_MAX], *pass_end[PART_STEPS_MAX];
    part_asks *pending[PART_STEPS_MAX];
    part_conn *conn_closed[PART_STEPS_MAX];
} part_steps;
static inline void parts_run(part_step *const *steps, struct worker *w)
{
    for (; *steps != NULL; steps++)
        (*steps)(w);
}
static inline bool parts_pending(const struct worker *w)
{
    for (part_asks *const *asks = part_steps.pending; *asks != NULL; asks++)
        if ((*asks)(w)) return true;
    return false;
}
void parts_make(struct worker *w); /* their states; by the main thread */
bool parts_open(struct worker *w); /* false: why was logged */
void parts_cron(struct worker *w, int64_t now_ms);
void parts_conn_closed(struct conn *c);
size_t parts_conn_bytes(const struct conn *c);
bool parts_owe(const struct worker *w);
void parts_close_files(struct worker *w);
void parts_close(struct worker *w); /* the last one first */

#endif
