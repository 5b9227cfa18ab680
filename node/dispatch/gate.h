/* node/dispatch/gate.h: replies that depend on what several shards logged: a transaction whose coordinator answers for all
 * of its parts, with a part of its own or without; a command that looked at other shards' keys in place. (An
 * answer that another shard sends by answer.c has waited there already.)
 *
 *   struct gate h = {.shards = 0};
 *   … on the thread that works on it, after the part of each shard, after shard_tx_end(): gate_add(&h, shard) …
 *   uint32_t place = conn_pend(c, 1, NULL);          // before anything later of c is answered
 *   gate_answer(c, place, &h, wire);                  // now or later; wire is copied if it has to wait
 *
 * A reply that waits becomes OUTCOME_UNKNOWN if one of the logs cannot be written. */
#ifndef MOON_NODE_DISPATCH_GATE_H
#define MOON_NODE_DISPATCH_GATE_H

#include "node/dispatch/dispatch.h"

struct gate {
    uint64_t shards; /* bits: those of which lsn is set */
    uint64_t lsn[SHARDS_MAX];
};
/* What is seen of c's shard now must lie inside the cut. Costs a branch where nothing has to. */
static inline void gate_add(struct gate *h, const struct shard *s)
{
    assert_slow(worker_is_held(node.workers[s->index]));
    if (likely(!s->waits)) return;
    uint64_t lsn = shard_gate(s);
    if (lsn <= shard_released(s)) return;
    h->shards |= UINT64_C(1) << s->index;
    h->lsn[s->index] = lsn;
}
/* Answers the place of c (on its worker's thread) once all of it lies inside the cut. */
void gate_answer(struct conn *c, uint32_t place, const struct gate *h, struct bytes wire);
/* The same for a reply that was begun: as conn_reply_end() if nothing of it has to wait. */
void gate_reply(struct conn *c, const struct gate *h, struct reply *reply, size_t start);

/* The same for a reply that lies in c->out from `start` on, and that the caller ends. Later requests of c need not wait for it. */
void gate_output(struct conn *c, const struct gate *h, size_t start);

/* Each pass, and stop.c: answers what may leave. */
bool gate_holds(const struct worker *w); /* any reply */
void gate_look(struct worker *w);
bool gate_pending(const struct worker *w); /* would it? */
void gate_fail_all(struct worker *w);

#endif
